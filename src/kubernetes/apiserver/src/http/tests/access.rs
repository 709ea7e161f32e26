//! Who may what, as clients meet it.

use std::sync::Arc;

use axum::body::Body;
use barque_api::Resource;
use barque_pipeline::auth::token::service_account::{LAST_USED, SECRET_TYPE};
use barque_pipeline::auth::{Attributes, Authorizer, Decision, User};
use barque_pipeline::pipeline::{ApiService, Permission, RequestContext, Target, attributes};
use barque_store::Snapshot;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::testing::{Answer, Cluster, config_map, pod, request};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const SAR: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

async fn start() -> Cluster {
    Cluster::start().await.with_roles().await
}

/// Sends as the owner of a token, or as the administrator acting as somebody.
async fn send(cluster: &Cluster, who: &str, method: Method, path: &str, body: Option<Value>) -> Answer {
    let mut headers = vec![("content-type", "application/json")];
    let bearer = format!("Bearer {who}");
    match who {
        "admin" => {}
        who if who.len() > 40 || who.ends_with("-token") => headers.push(("authorization", bearer.as_str())),
        who => headers.push(("impersonate-user", who)),
    }
    let body = body.map_or_else(Body::empty, |body| Body::from(body.to_string()));
    cluster.send(request(method, path, &headers, body)).await
}

async fn post(cluster: &Cluster, who: &str, path: &str, body: Value) -> Answer {
    send(cluster, who, Method::POST, path, Some(body)).await
}

async fn get(cluster: &Cluster, who: &str, path: &str) -> Answer {
    send(cluster, who, Method::GET, path, None).await
}

fn cluster_role(name: &str, rules: Value) -> Value {
    json!({"metadata": {"name": name}, "rules": rules})
}

fn binding(name: &str, role: &str, user: &str) -> Value {
    json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": role},
           "subjects": [{"kind": "User", "name": user}]})
}

#[tokio::test]
async fn a_pod_is_bound_by_who_may_create_bindings_or_its_own() {
    let cluster = start().await;
    let namespace = "/api/v1/namespaces/default";
    for (who, resource) in [("old", "bindings"), ("new", "pods/binding")] {
        let rules = json!([{"verbs": ["create"], "apiGroups": [""], "resources": [resource]}]);
        post(&cluster, "admin", &format!("{RBAC}/clusterroles"), cluster_role(who, rules)).await.expect(201);
        let bindings = format!("{RBAC}/namespaces/default/rolebindings");
        post(&cluster, "admin", &bindings, binding(who, who, who)).await.expect(201);
        cluster.create("pods", pod(who)).await.expect("created");
    }
    let body = |name: &str| json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "n1"}});
    let list = format!("{namespace}/bindings");
    post(&cluster, "new", &list, body("old")).await.expect(403);
    post(&cluster, "old", &list, body("old")).await.expect(201);
    post(&cluster, "old", &format!("{namespace}/pods/new/binding"), body("new")).await.expect(403);
    post(&cluster, "new", &format!("{namespace}/pods/new/binding"), body("new")).await.expect(201);
}

#[tokio::test]
async fn roles_open_what_they_name() {
    let cluster = start().await;
    let pods = "/api/v1/namespaces/default/pods";
    assert_eq!(
        get(&cluster, "jane", pods).await.message(),
        "pods is forbidden: User \"jane\" cannot list resource \"pods\" in API group \"\" in the namespace \"default\""
    );
    // Whether there is such a resource is nobody's business who may not ask.
    get(&cluster, "jane", "/apis/none.such/v1/things").await.expect(403);
    get(&cluster, "admin", "/apis/none.such/v1/things").await.expect(404);
    let rules = json!([{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]}]);
    post(&cluster, "admin", &format!("{RBAC}/clusterroles"), cluster_role("reader", rules)).await.expect(201);
    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    post(&cluster, "admin", &bindings, binding("b", "reader", "jane")).await.expect(201);
    get(&cluster, "jane", pods).await.expect(200);
    get(&cluster, "jane", "/api/v1/namespaces/kube-system/pods").await.expect(403);
    get(&cluster, "jane", "/api/v1/namespaces/default").await.expect(403);
    send(&cluster, "admin", Method::DELETE, &format!("{RBAC}/clusterroles/reader"), None).await.expect(200);
    let told = get(&cluster, "jane", pods).await.message();
    assert!(told.ends_with(": RBAC: clusterrole.rbac.authorization.k8s.io \"reader\" not found"), "{told}");
    // Whoever is known may look around.
    for path in ["/apis", "/api/v1", "/openapi/v3", "/version"] {
        get(&cluster, "jane", path).await.expect(200);
    }
}

/// Allows everything, and writes down what it is asked.
#[derive(Default)]
struct Diary(Mutex<Vec<String>>);

impl Authorizer for Diary {
    fn authorize(&self, _: &User, asked: &Attributes, _: &Snapshot) -> Decision {
        self.0.lock().push(format!("{} {}", asked.verb, asked.resource));
        Decision::Allow
    }
}

#[tokio::test]
async fn each_question_about_a_request_is_asked_once() {
    let cluster = Cluster::start().await;
    let diary = Arc::new(Diary::default());
    cluster.pipeline.set_authorizers(vec![Arc::clone(&diary) as _]);
    let config_maps = "/api/v1/namespaces/default/configmaps";
    let (one, limits) = (format!("{config_maps}/c"), "/api/v1/namespaces/default/limitranges/l");
    let limit_range = json!({"metadata": {"name": "l"}, "spec": {"limits": []}});
    for (method, path, body, questions) in [
        (Method::POST, config_maps, Some(config_map("c")), &["create configmaps"][..]),
        (Method::GET, one.as_str(), None, &["get configmaps"]),
        (Method::GET, config_maps, None, &["list configmaps"]),
        (Method::PUT, one.as_str(), Some(config_map("c")), &["update configmaps"]),
        // What makes an object by the way must be allowed both.
        (Method::PUT, limits, Some(limit_range), &["update limitranges", "create limitranges"]),
        (Method::DELETE, one.as_str(), None, &["delete configmaps"]),
    ] {
        let answer = send(&cluster, "admin", method, path, body).await;
        assert!(answer.code.is_success(), "{path}: {:?}", answer.bytes);
        assert_eq!(std::mem::take(&mut *diary.0.lock()), questions, "{path}");
    }
    let headers = [("content-type", "application/apply-patch+yaml")];
    let apply = request(Method::PATCH, &format!("{one}?fieldManager=m"), &headers, config_map("c").to_string().into());
    cluster.send(apply).await.expect(201);
    assert_eq!(*diary.0.lock(), ["patch configmaps", "create configmaps"]);
}

/// A request of somebody without roles, who was allowed this before.
fn permitted(asked: &Attributes) -> RequestContext {
    let user = Arc::new(User { name: "jane".to_owned(), ..User::default() });
    let permission = Permission { user: Arc::clone(&user), asked: Arc::new(asked.clone()) };
    RequestContext { permission: Some(permission), ..RequestContext::for_user(user) }
}

/// A question in which no two attributes are alike, but for the empty ones.
fn scale_of_web() -> Attributes {
    Attributes {
        verb: "get".to_owned(),
        group: "apps".to_owned(),
        version: "v1".to_owned(),
        resource: "deployments".to_owned(),
        subresource: "scale".to_owned(),
        namespace: "default".to_owned(),
        name: "web".to_owned(),
        ..Attributes::default()
    }
}

/// What that question is about.
fn web(cluster: &Cluster) -> Target {
    cluster.target("deployments.apps", "default", "web")
}

#[tokio::test]
async fn a_permission_is_for_one_user() {
    let cluster = start().await;
    let (asked, target) = (scale_of_web(), web(&cluster));
    let may = |context: &RequestContext| {
        let on_target = cluster.pipeline.authorize_target(context, "get", &target, "scale");
        (cluster.pipeline.authorize(context, &asked).is_ok(), on_target.is_ok())
    };
    let context = permitted(&asked);
    assert_eq!(may(&context), (true, true));
    assert_eq!(may(&RequestContext { permission: None, ..context.clone() }), (false, false));
    let namesake = Arc::new(User::clone(&context.user));
    assert_eq!(may(&RequestContext { user: namesake, ..context }), (false, false));
}

#[tokio::test]
async fn a_permission_is_for_no_question_that_differs_in_an_attribute() {
    let cluster = start().await;
    let (asked, target) = (scale_of_web(), web(&cluster));
    let may = |given: &Attributes, asked: &Attributes| cluster.pipeline.authorize(&permitted(given), asked).is_ok();
    for (at, text) in asked.texts().into_iter().enumerate() {
        // Empty often means "all", and so does the star in roles.
        let changes = [String::new(), "*".to_owned(), format!("{text}x"), text.to_uppercase()];
        for changed in changes.iter().filter(|changed| changed.as_str() != text) {
            let mut texts = asked.texts();
            texts[at] = changed.as_str();
            let other = Attributes::from_texts(texts);
            assert_ne!(other, asked);
            assert_eq!(other.texts(), texts);
            assert!(may(&other, &other) && !may(&other, &asked) && !may(&asked, &other), "{other:?}");
            let on_target = cluster.pipeline.authorize_target(&permitted(&other), "get", &target, "scale");
            assert!(on_target.is_err(), "{other:?}");
        }
    }
}

#[tokio::test]
async fn a_permission_is_for_no_other_verb_target_or_subresource() {
    let cluster = start().await;
    let target = web(&cluster);
    assert_eq!(attributes("get", &target, "scale"), scale_of_web());
    let namespace = cluster.target("namespaces", "", "web");
    assert_eq!(attributes("get", &namespace, "").namespace, "web", "it lies in itself");
    let of_row = |change: fn(&mut Resource)| {
        let mut row = Resource::clone(&target.resource);
        change(&mut row);
        Target::new(&Arc::new(row), "default", "web")
    };
    let requests = [
        ("get", target.clone(), "scale"),
        ("update", target.clone(), "scale"),
        ("get", target.clone(), "status"),
        ("get", target.clone(), ""),
        ("get", target.named("db"), "scale"),
        ("get", target.named(""), "scale"),
        ("get", Target::new(&target.resource, "other", "web"), "scale"),
        ("get", Target::new(&target.resource, "", "web"), "scale"),
        ("get", Target::new(&target.resource, "web", "default"), "scale"),
        ("get", of_row(|row| row.group = "".into()), "scale"),
        ("get", of_row(|row| row.version = "v2".into()), "scale"),
        ("get", of_row(|row| row.plural = "replicasets".into()), "scale"),
        ("get", namespace.clone(), ""),
        ("get", namespace.named("db"), ""),
    ];
    for (given, (verb, target, subresource)) in requests.iter().enumerate() {
        let context = permitted(&attributes(verb, target, subresource));
        for (asked, (verb, target, subresource)) in requests.iter().enumerate() {
            let allowed = cluster.pipeline.authorize_target(&context, verb, target, subresource).is_ok();
            assert_eq!(allowed, asked == given, "the permission of request {given} for request {asked}");
        }
    }
}

#[tokio::test]
async fn nobody_grants_what_they_do_not_have() {
    let cluster = start().await;
    let (roles, bindings) = (format!("{RBAC}/clusterroles"), format!("{RBAC}/clusterrolebindings"));
    let writes = json!([
        {"verbs": ["create", "update", "patch"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["*"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]},
    ]);
    post(&cluster, "admin", &roles, cluster_role("author", writes)).await.expect(201);
    post(&cluster, "admin", &bindings, binding("author", "author", "jane")).await.expect(201);
    let rule = |verbs: Value| json!([{"verbs": verbs, "apiGroups": [""], "resources": ["pods"]}]);
    post(&cluster, "jane", &roles, cluster_role("small", rule(json!(["get"])))).await.expect(201);
    assert_eq!(
        post(&cluster, "jane", &roles, cluster_role("big", rule(json!(["get", "delete"])))).await.message(),
        "clusterroles.rbac.authorization.k8s.io \"big\" is forbidden: user \"jane\" (groups=[\"system:authenticated\"]) is \
         attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"pods\"], \
         Verbs:[\"delete\"]}"
    );
    post(&cluster, "jane", &bindings, binding("x", "small", "eve")).await.expect(201);
    post(&cluster, "jane", &bindings, binding("y", "cluster-admin", "eve")).await.expect(403);
    let missing = post(&cluster, "jane", &bindings, binding("z", "none", "eve")).await.expect(404);
    assert_eq!(missing["details"]["kind"], "clusterrolebindings");
    // An escalation is refused before what is invalid.
    post(&cluster, "jane", &bindings, binding("a%b", "cluster-admin", "eve")).await.expect(403);
    post(&cluster, "jane", &bindings, binding("a%b", "small", "eve")).await.expect(422);
    post(&cluster, "jane", &bindings, binding("z", "", "eve")).await.expect(400);
    let mut gathers = cluster_role("agg", json!([]));
    gathers["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]});
    let told = post(&cluster, "jane", &roles, gathers).await.message();
    assert!(told.ends_with("must have cluster-admin privileges to use the aggregationRule"), "{told}");
    let patch = |body: Value| {
        let headers = [("content-type", "application/merge-patch+json"), ("impersonate-user", "jane")];
        cluster.send(request(Method::PATCH, &format!("{roles}/small"), &headers, Body::from(body.to_string())))
    };
    patch(json!({"rules": rule(json!(["*"]))})).await.expect(403);
    patch(json!({"metadata": {"finalizers": ["acme.com/x"]}})).await.expect(200);
    // The verbs that allow it.
    let may = json!([
        {"verbs": ["escalate", "bind"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"]},
    ]);
    post(&cluster, "admin", &roles, cluster_role("escalator", may)).await.expect(201);
    post(&cluster, "admin", &bindings, binding("escalator", "escalator", "jane")).await.expect(201);
    post(&cluster, "jane", &roles, cluster_role("big", rule(json!(["*"])))).await.expect(201);
    post(&cluster, "jane", &bindings, binding("y", "cluster-admin", "eve")).await.expect(201);
    get(&cluster, "eve", "/api/v1/nodes").await.expect(200);
}

#[tokio::test]
async fn reviews_answer_for_others_and_for_oneself() {
    let cluster = start().await;
    let ask = |user: &str, groups: Value, verb: &str| {
        json!({"spec": {"user": user, "groups": groups,
                        "resourceAttributes": {"verb": verb, "resource": "pods", "namespace": "default"}}})
    };
    let answer = post(&cluster, "admin", SAR, ask("x", json!(["system:masters"]), "get")).await.expect(201);
    assert_eq!(answer["status"]["allowed"], true);
    assert_eq!(answer["kind"], "SubjectAccessReview");
    assert_eq!(answer["metadata"].as_object().expect("metadata").len(), 1);
    assert_eq!(answer["metadata"]["managedFields"][0]["operation"], "Update");
    let answer = post(&cluster, "admin", SAR, ask("x", json!([]), "get")).await.expect(201);
    assert_eq!(answer["status"], json!({"allowed": false}));
    post(&cluster, "guest-token", SAR, ask("x", json!([]), "get")).await.expect(403);
    for (body, field) in [
        (json!({"spec": {"user": "x"}}), "spec.resourceAttributes"),
        (json!({"spec": {"nonResourceAttributes": {"verb": "get", "path": "/"}}}), "spec.user"),
        (json!({"metadata": {"name": "a"}, "spec": {"user": "x", "resourceAttributes": {"verb": "get"}}}), "metadata"),
        (
            json!({"spec": {"user": "x", "resourceAttributes": {}, "nonResourceAttributes": {}}}),
            "spec.nonResourceAttributes",
        ),
    ] {
        let answer = post(&cluster, "admin", SAR, body).await.expect(422);
        assert!(answer["details"]["kind"].is_null());
        assert_eq!(answer["details"]["causes"][0]["field"], field);
    }
    post(&cluster, "admin", SAR, ask("x", json!("system:masters"), "get")).await.expect(400);
    let narrowed = |operator: &str| {
        let selector = json!({"requirements": [{"key": "a", "operator": operator}]});
        json!({"spec": {"user": "x", "resourceAttributes": {"fieldSelector": selector}}})
    };
    post(&cluster, "admin", SAR, narrowed("In")).await.expect(422);
    let answer = post(&cluster, "admin", SAR, narrowed("Exists")).await.expect(201);
    assert_eq!(answer["status"]["evaluationError"], "spec.resourceAttributes.fieldSelector ignored due to parse error");
    let local = "/apis/authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews";
    let answer = post(&cluster, "admin", local, ask("x", json!([]), "get")).await.expect(201);
    assert_eq!(answer["metadata"]["namespace"], "default");
    let mut other = ask("x", json!([]), "get");
    other["spec"]["resourceAttributes"]["namespace"] = json!("else");
    post(&cluster, "admin", local, other).await.expect(422);

    let own = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let can = json!({"spec": {"nonResourceAttributes": {"verb": "get", "path": "/apis/x"}}});
    assert_eq!(post(&cluster, "guest-token", own, can).await.expect(201)["status"]["allowed"], true);
    let rules = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let body = json!({"spec": {"namespace": "default"}});
    let answer = post(&cluster, "guest-token", rules, body.clone()).await.expect(201);
    assert_eq!(answer["status"]["incomplete"], false);
    let told = answer["status"]["resourceRules"].to_string();
    assert!(told.contains("selfsubjectaccessreviews"), "{told}");
    assert_eq!(post(&cluster, "node-token", rules, body).await.expect(201)["status"]["incomplete"], true);
    post(&cluster, "guest-token", rules, json!({"spec": {}})).await.expect(400);

    let tokens = "/apis/authentication.k8s.io/v1/tokenreviews";
    let review = |token: &str| json!({"spec": {"token": token}});
    let answer = post(&cluster, "admin", tokens, review("guest-token")).await.expect(201);
    assert_eq!(answer["status"]["authenticated"], true);
    assert_eq!(answer["status"]["user"]["username"], "guest");
    let answer = post(&cluster, "admin", tokens, review("x")).await.expect(201);
    assert_eq!(answer["status"], json!({"user": {}, "error": "invalid bearer token"}));
    post(&cluster, "admin", tokens, review("")).await.expect(400);
    post(&cluster, "guest-token", tokens, review("x")).await.expect(403);
}

#[tokio::test]
async fn acting_as_others_must_be_allowed() {
    let cluster = start().await;
    let whoami = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let as_other = |bearer: Option<&'static str>, headers: &[(&'static str, &'static str)]| {
        let mut all = vec![("content-type", "application/json")];
        all.extend(bearer.map(|bearer| ("authorization", bearer)));
        all.extend(headers);
        cluster.send(request(Method::POST, whoami, &all, Body::from("{}")))
    };
    let jane = [("impersonate-user", "jane"), ("impersonate-group", "devs"), ("impersonate-extra-scopes", "x")];
    let answer = as_other(None, &jane).await.expect(201);
    assert_eq!(
        answer["status"]["userInfo"],
        json!({"username": "jane", "groups": ["devs", "system:authenticated"], "extra": {"scopes": ["x"]}})
    );
    let guest = Some("Bearer guest-token");
    assert_eq!(
        as_other(guest, &jane).await.message(),
        "selfsubjectreviews.authentication.k8s.io is forbidden: User \"guest\" cannot impersonate-on:user-info:create \
         resource \"selfsubjectreviews\" in API group \"authentication.k8s.io\" at the cluster scope"
    );
    as_other(None, &[("impersonate-group", "devs")]).await.expect(400);
    let answer = as_other(None, &[("impersonate-user", "system:serviceaccount:a:b")]).await.expect(201);
    assert_eq!(answer["status"]["userInfo"]["groups"][1], "system:serviceaccounts:a");
    as_other(Some("Bearer wrong"), &jane).await.expect(401);
}

#[tokio::test]
async fn acting_as_others_can_be_limited_to_some_requests() {
    let cluster = start().await;
    let rules = json!([
        {"verbs": ["impersonate:user-info"], "apiGroups": ["authentication.k8s.io"], "resources": ["users"],
            "resourceNames": ["jane"]},
        {"verbs": ["impersonate-on:user-info:list"], "apiGroups": [""], "resources": ["pods"]},
    ]);
    let (roles, bindings) = (format!("{RBAC}/clusterroles"), format!("{RBAC}/clusterrolebindings"));
    post(&cluster, "admin", &roles, cluster_role("deputy", rules)).await.expect(201);
    post(&cluster, "admin", &bindings, binding("deputy", "deputy", "guest")).await.expect(201);
    let reads = json!([{"verbs": ["list"], "apiGroups": [""], "resources": ["pods", "secrets"]}]);
    post(&cluster, "admin", &roles, cluster_role("reader", reads)).await.expect(201);
    post(&cluster, "admin", &bindings, binding("reader", "reader", "jane")).await.expect(201);
    let list = |what: &str, who: &'static str| {
        let headers = [("authorization", "Bearer guest-token"), ("impersonate-user", who)];
        cluster.send(request(Method::GET, &format!("/api/v1/{what}"), &headers, Body::empty()))
    };
    list("pods", "jane").await.expect(200);
    let told = list("secrets", "jane").await.message();
    assert!(told.contains("User \"guest\" cannot impersonate-on:user-info:list resource \"secrets\""), "{told}");
    let told = list("pods", "eve").await.message();
    assert!(told.contains("User \"guest\" cannot impersonate:user-info resource \"users\""), "{told}");
    // Who is nobody in particular must not become a node or an account that way.
    list("pods", "system:node:n1").await.expect(403);
    list("pods", "system:serviceaccount:default:default").await.expect(403);
}

#[tokio::test]
async fn a_service_account_is_who_its_token_says() {
    let cluster = start().await;
    let path = "/api/v1/namespaces/default/serviceaccounts/default/token";
    let issued = post(&cluster, "admin", path, json!({"spec": {"expirationSeconds": 600}})).await.expect(201);
    assert_eq!((&issued["kind"], &issued["metadata"]["name"]), (&json!("TokenRequest"), &json!("default")));
    let token = issued["status"]["token"].as_str().expect("a token");
    let whoami = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let me = post(&cluster, token, whoami, json!({})).await.expect(201);
    assert_eq!(me["status"]["userInfo"]["username"], "system:serviceaccount:default:default");
    get(&cluster, token, "/api/v1/namespaces/default/pods").await.expect(403);
    // How others verify it; the role that opens it is for service accounts.
    let document = get(&cluster, token, "/.well-known/openid-configuration").await.expect(200);
    assert_eq!(document["issuer"], "https://kubernetes.default.svc.cluster.local");
    assert_eq!(get(&cluster, token, "/openid/v1/jwks").await.expect(200)["keys"][0]["kty"], "EC");
    get(&cluster, "guest-token", "/openid/v1/jwks").await.expect(403);
    // A node asks for its own Pods only.
    let told = post(&cluster, "node-token", path, json!({})).await.message();
    assert!(told.ends_with("no relationship found between node 'n1' and this object"), "{told}");
    post(&cluster, "guest-token", path, json!({})).await.expect(403);
    send(&cluster, "admin", Method::DELETE, "/api/v1/namespaces/default/serviceaccounts/default", None).await;
    get(&cluster, token, "/api/v1/namespaces/default/pods").await.expect(401);
}

#[tokio::test]
async fn the_console_is_open_for_reading() {
    let cluster = Cluster::start().await;
    let nobody = [("x-anonymous", "true")];
    let page = cluster.send(request(Method::GET, "/console/", &nobody, Body::empty())).await;
    assert_eq!(page.code, 200);
    assert!(page.headers["content-security-policy"].to_str().is_ok_and(|policy| policy.contains("default-src 'none'")));
    assert!(page.bytes.starts_with(b"<!doctype html>"));
    let script = cluster.send(request(Method::GET, "/console/app.js", &nobody, Body::empty())).await;
    assert_eq!(script.headers["content-type"], "text/javascript; charset=utf-8");
    cluster.send(request(Method::GET, "/console/other.js", &nobody, Body::empty())).await.expect(404);
    cluster.send(request(Method::POST, "/console/", &nobody, Body::empty())).await.expect(403);
}

/// Whoever clears up finds the tokens that nobody uses.
#[tokio::test]
async fn the_last_use_of_a_token_in_a_secret_is_noted() {
    let cluster = start().await;
    let context = RequestContext::internal("test", None);
    cluster.pipeline.bootstrap(&context, Some(ApiService { target_port: 6443 })).await.expect("bootstrap");
    let tracking = cluster.find("configmaps", "kube-system", "kube-apiserver-legacy-service-account-token-tracking");
    let since = tracking.expect("made at the start")["data"]["since"].clone();
    let account = cluster.find("serviceaccounts", "default", "default").expect("made at the start");
    let uid = account["metadata"]["uid"].as_str().expect("a uid");
    let tokens = cluster.api.service_accounts.as_ref().expect("there are roles, and tokens");
    let token = tokens.legacy("default", "default", uid, "kept").expect("signed");
    let metadata = json!({"name": "kept", "annotations": {"kubernetes.io/service-account.name": "default"}});
    let data = json!({"token": STANDARD.encode(&token)});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": SECRET_TYPE, "data": data});
    cluster.create("secrets", secret).await.expect("created");
    get(&cluster, &token, "/api").await.expect(200);
    let noted = async {
        loop {
            let secret = cluster.find("secrets", "default", "kept").expect("created above");
            if let Some(day) = secret["metadata"]["labels"][LAST_USED].as_str() {
                return day.to_owned();
            }
            tokio::task::yield_now().await;
        }
    };
    let day = tokio::time::timeout(std::time::Duration::from_mins(1), noted).await.expect("noted in time");
    assert!(since.as_str().is_some_and(|since| since <= day.as_str()), "{since} {day}");
}
