//! Files as people write them, and what is wrong with others.

use serde_json::{Map, Value, json};

use super::{AuthenticationConfiguration, AuthorizationConfiguration, AuthorizerConfiguration, StructuredError};
use crate::auth::token::oidc::ClaimReader;

const OWN: &str = "https://kubernetes.default.svc";

fn authentication(jwt: Value) -> Result<AuthenticationConfiguration, StructuredError> {
    let document = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt,
    });
    AuthenticationConfiguration::parse(&document, &[OWN.to_owned()])
}

fn issuer(claims: Value) -> Value {
    let mut issuer = json!({
        "issuer": {"url": "https://issuer.acme", "audiences": ["barque"]},
        "claimMappings": {"username": {"claim": "sub", "prefix": "acme:"}},
    });
    for (key, value) in claims.as_object().expect("an object") {
        issuer[key] = value.clone();
    }
    issuer
}

fn claims(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(map) => map,
        other => panic!("{other}"),
    }
}

fn problems<T: std::fmt::Debug>(parsed: Result<T, StructuredError>) -> Vec<String> {
    match parsed {
        Err(StructuredError::Fields(problems)) => problems,
        other => panic!("{other:?}"),
    }
}

#[test]
fn claims_are_mapped_by_name_and_by_expression() {
    let plain = authentication(json!([issuer(json!({
        "claimValidationRules": [{"claim": "hd", "requiredValue": "acme"}],
        "claimMappings": {
            "username": {"claim": "email", "prefix": ""}, "groups": {"claim": "roles", "prefix": "acme:"},
            "uid": {"claim": "id"}, "extra": [{"key": "acme.com/tenant", "valueExpression": "claims.tenant"}],
        },
    }))]))
    .expect("valid");
    let reader = &plain.issuers[0].claims;
    assert_eq!(reader.audiences(), ["barque"]);
    assert_eq!(plain.issuers[0].provider.discovery_url, "https://issuer.acme/.well-known/openid-configuration");
    let given = json!({"email": "jane@acme", "roles": ["dev"], "id": "7", "tenant": ["a", ""], "hd": "acme"});
    let user = reader.user(&claims(given.clone())).expect("a user");
    assert_eq!((user.name.as_str(), user.uid.as_str()), ("jane@acme", "7"));
    assert_eq!(user.groups, ["acme:dev"]);
    assert_eq!(user.extra["acme.com/tenant"], ["a"]);
    for (claim, value, told) in [
        ("email_verified", json!(false), "oidc: email not verified"),
        ("email", Value::Null, "oidc: parse username claims \"email\": claim not present"),
        ("id", json!(7), "oidc: parse uid claim \"id\": not a string"),
        ("hd", json!("other"), "oidc: required claim hd value does not match"),
        ("roles", json!({}), "oidc: parse groups claim \"roles\": not a list of strings"),
        ("tenant", json!(7), "expression must return a string or a list of strings, got int"),
    ] {
        let mut given = given.clone();
        given[claim] = value;
        let error = reader.user(&claims(given)).expect_err(told);
        assert!(error.contains(told), "{error}");
    }

    let by_expression = authentication(json!([issuer(json!({
        "claimValidationRules": [
            {"expression": "claims.exp - claims.nbf <= 86400", "message": "total token lifetime must not exceed 24 hours"},
        ],
        "claimMappings": {
            "username": {"expression": "claims.username + ':external'"},
            "groups": {"expression": "claims.roles.split(',')"},
            "uid": {"expression": "claims.sub"},
        },
        "userValidationRules": [
            {"expression": "!user.username.startsWith('system:')", "message": "username cannot use reserved prefix"},
            {"expression": "user.groups.all(group, group != 'root')"},
        ],
    }))]))
    .expect("valid");
    let reader = &by_expression.issuers[0].claims;
    let given = json!({"username": "jane", "roles": "dev,ops", "sub": "7", "exp": 100, "nbf": 0});
    let user = reader.user(&claims(given.clone())).expect("a user");
    assert_eq!(
        (user.name.as_str(), user.groups.as_slice()),
        ("jane:external", &["dev".to_owned(), "ops".to_owned()][..])
    );
    for (claim, value, told) in [
        (
            "exp",
            json!(100_000),
            "claim validation expression: validation expression 'claims.exp - claims.nbf <= 86400' failed: total token",
        ),
        ("username", json!("system:x"), "failed: username cannot use reserved prefix"),
        ("roles", json!("root"), "oidc: error evaluating user info validation rule: "),
        ("sub", json!(7), "uid claim expression must return a string"),
        ("roles", Value::Null, "oidc: error evaluating group claim expression: "),
    ] {
        let mut given = given.clone();
        given[claim] = value;
        let error = reader.user(&claims(given)).expect_err(told);
        assert!(error.contains(told), "{error}");
    }
}

#[test]
fn anonymous_requests_may_be_let_through_for_some_paths() {
    let parse = |anonymous: Value| {
        let document = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "anonymous": anonymous,
        });
        AuthenticationConfiguration::parse(&document, &[])
    };
    let some = parse(json!({"enabled": true, "conditions": [{"path": "/livez"}]})).expect("valid");
    let some = some.anonymous.expect("told");
    assert_eq!((some.allows("/livez"), some.allows("/livez/x"), some.allows("/api")), (true, false, false));
    let all = parse(json!({"enabled": true})).expect("valid").anonymous.expect("told");
    assert!(all.allows("/api"));
    let none = parse(json!({"enabled": false})).expect("valid").anonymous.expect("told");
    assert!(!none.allows("/api"));
    let wrong = problems(parse(json!({"enabled": false, "conditions": [{"path": "/livez"}]})));
    assert!(wrong[0].contains("enabled should be set to true when conditions are defined"), "{wrong:?}");
}

#[test]
fn what_is_wrong_with_issuers_is_told_by_its_place() {
    for (jwt, told) in [
        (json!({"issuer": {}}), "jwt[0].issuer.url: Required value: URL is required"),
        (
            json!({"issuer": {"url": OWN, "audiences": ["a"]}}),
            "jwt[0].issuer.url: Invalid value: \"https://kubernetes.default.svc\": URL must not overlap with disallowed issuers",
        ),
        (json!({"issuer": {"url": "http://a", "audiences": ["a"]}}), "URL scheme must be https"),
        (
            json!({"issuer": {"url": "https://u:p@a", "audiences": ["a"]}}),
            "URL must not contain a username or password",
        ),
        (json!({"issuer": {"url": "https://a?b=c", "audiences": ["a"]}}), "URL must not contain a query"),
        (json!({"issuer": {"url": "https://a#b", "audiences": ["a"]}}), "URL must not contain a fragment"),
        (json!({"issuer": {"url": "https://a"}}), "jwt[0].issuer.audiences: Required value"),
        (
            json!({"issuer": {"url": "https://a", "audiences": ["a", "b"]}}),
            "audienceMatchPolicy must be MatchAny for multiple audiences",
        ),
        (
            json!({"issuer": {"url": "https://a", "audiences": ["a"], "discoveryURL": "https://a/"}}),
            "discoveryURL must be different from URL",
        ),
        (
            json!({"issuer": {"url": "https://a", "audiences": ["a"], "certificateAuthority": "x"}}),
            "jwt[0].issuer.certificateAuthority",
        ),
        (
            json!({"claimMappings": {}}),
            "jwt[0].claimMappings.username: Required value: claim or expression is required",
        ),
        (json!({"claimMappings": {"username": {"claim": "sub"}}}), "prefix is required when claim is set"),
        (
            json!({"claimMappings": {"username": {"claim": "sub", "expression": "claims.sub"}}}),
            "claim and expression can't both be set",
        ),
        (
            json!({"claimMappings": {"username": {"expression": "claims."}}}),
            "jwt[0].claimMappings.username.expression: Invalid value: \"claims.\": compilation failed: ",
        ),
        (json!({"claimMappings": {"username": {"expression": "claims.email"}}}), "claims.email_verified must be used"),
        (
            json!({"claimMappings": {"username": {"claim": "sub", "prefix": ""}, "extra": [{"key": "tenant", "valueExpression": "claims.a"}]}}),
            "must be a domain-prefixed path",
        ),
        (
            json!({"claimMappings": {"username": {"claim": "sub", "prefix": ""}, "extra": [{"key": "x.k8s.io/a", "valueExpression": "claims.a"}]}}),
            "are reserved for Kubernetes use",
        ),
        (
            json!({"claimMappings": {"username": {"claim": "sub", "prefix": ""}, "extra": [{"key": "a.b/A", "valueExpression": "claims.a"}]}}),
            "key must be lowercase",
        ),
        (json!({"claimValidationRules": [{"expression": "claims.a + 'x'"}]}), "must evaluate to bool"),
        (
            json!({"claimValidationRules": [{"claim": "a", "expression": "true"}]}),
            "claim and expression can't both be set",
        ),
        (json!({"userValidationRules": [{"expression": "user.nope == 'x'"}]}), "undefined field 'nope'"),
    ] {
        let found = problems(authentication(json!([issuer(jwt.clone())])));
        assert!(found.iter().any(|problem| problem.contains(told)), "{jwt}: {found:?}");
    }
    let twice = problems(authentication(json!([issuer(json!({})), issuer(json!({}))])));
    assert_eq!(twice, ["jwt[1].issuer.url: Duplicate value: \"https://issuer.acme\""]);
    let many: Vec<Value> =
        (0..65).map(|i| issuer(json!({"issuer": {"url": format!("https://{i}"), "audiences": ["a"]}}))).collect();
    assert_eq!(problems(authentication(json!(many))), ["jwt: Too many: 65: must have at most 64 items"]);
    let verified = json!({"claimMappings": {"username": {"expression": "claims.?email_verified.orValue(true) ? claims.email : claims.sub"}}});
    authentication(json!([issuer(verified)])).expect("it looks at whether the address is verified");
    let unknown = authentication(json!([issuer(json!({"claimMapping": {}}))])).expect_err("an unknown field");
    assert!(unknown.to_string().contains("unknown field `claimMapping`"), "{unknown}");
    let other =
        AuthenticationConfiguration::parse(&json!({"apiVersion": "v1", "kind": "Pod"}), &[]).expect_err("a Pod");
    assert!(
        other
            .to_string()
            .contains("expected AuthenticationConfiguration of apiserver.config.k8s.io/v1, got kind \"Pod\""),
        "{other}"
    );
}

#[test]
fn authorizers_are_asked_in_the_order_of_the_file() {
    let parse = |authorizers: Value| {
        AuthorizationConfiguration::parse(&json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": authorizers,
        }))
    };
    let webhook = |name: &str, extra: Value| {
        let mut webhook = json!({
            "timeout": "3s", "subjectAccessReviewVersion": "v1", "failurePolicy": "NoOpinion",
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "/etc/acme"},
        });
        for (key, value) in extra.as_object().expect("an object") {
            webhook[key] = value.clone();
        }
        json!({"type": "Webhook", "name": name, "webhook": webhook})
    };
    let times = json!({"authorizedTTL": "1h30m", "unauthorizedTTL": "1.5s", "cacheUnauthorizedRequests": false});
    let parsed = parse(json!([
        {"type": "Node", "name": "node"}, webhook("a", times), {"type": "RBAC", "name": "rbac"}, webhook("b", json!({})),
    ]))
    .expect("valid");
    let [
        AuthorizerConfiguration::Node,
        AuthorizerConfiguration::Webhook(a),
        AuthorizerConfiguration::Rbac,
        AuthorizerConfiguration::Webhook(b),
    ] = parsed.authorizers.as_slice()
    else {
        panic!("{parsed:?}")
    };
    assert_eq!((a.authorized_ttl.as_secs(), a.unauthorized_ttl.as_secs(), a.timeout.as_secs()), (5_400, 0, 3));
    assert_eq!((b.authorized_ttl.as_secs(), b.unauthorized_ttl.as_secs()), (300, 30));
    let conditions = |list: Value| json!({"matchConditions": list, "matchConditionSubjectAccessReviewVersion": "v1"});
    for (authorizers, told) in [
        (json!([]), "authorizers: Required value: at least one authorization mode must be defined"),
        (json!([{"type": "ABAC", "name": "a"}]), "authorizers[0].type: Unsupported value: \"ABAC\""),
        (json!([{"type": "RBAC", "name": "a"}, {"type": "RBAC", "name": "b"}]), "authorizers[1].type: Duplicate value"),
        (json!([{"type": "RBAC"}]), "authorizers[0].name: Required value"),
        (json!([{"type": "RBAC", "name": "A_"}]), "authorizer name is invalid"),
        (
            json!([{"type": "Webhook", "name": "a"}]),
            "authorizers[0].webhook: Required value: required when type=Webhook",
        ),
        (
            json!([webhook("a", json!({"timeout": "31s"}))]),
            "authorizers[0].webhook.timeout: Invalid value: \"31s\": must be > 0s and <= 30s",
        ),
        (json!([webhook("a", json!({"authorizedTTL": "x"}))]), "authorizers[0].webhook.authorizedTTL"),
        (
            json!([webhook("a", json!({"failurePolicy": "Ignore"}))]),
            "authorizers[0].webhook.failurePolicy: Unsupported value",
        ),
        (
            json!([webhook("a", json!({"connectionInfo": {"type": "InClusterConfig"}}))]),
            "authorizers[0].webhook.connectionInfo.type: Unsupported value",
        ),
        (
            json!([webhook("a", json!({"connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "a"}}))]),
            "must be an absolute path",
        ),
        (
            json!([webhook("a", json!({"matchConditions": [{"expression": "true"}]}))]),
            "required if match conditions are specified",
        ),
        (
            json!([webhook("a", conditions(json!([{"expression": "request.user"}])))]),
            "must evaluate to bool but got string",
        ),
        (json!([webhook("a", conditions(json!([{"expression": "request.nope"}])))]), "undefined field 'nope'"),
        (
            json!([webhook("a", conditions(json!([{"expression": "true"}, {"expression": "true"}])))]),
            "matchConditions[1].expression: Duplicate value",
        ),
    ] {
        let found = problems(parse(authorizers.clone()));
        assert!(found.iter().any(|problem| problem.contains(told)), "{authorizers}: {found:?}");
    }
}
