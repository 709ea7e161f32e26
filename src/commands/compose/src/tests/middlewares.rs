//! The middlewares in Traefik labels, a project's own Traefik, and the flag for several refusals.

use super::*;

const RULE: &str = "routers.r.rule=Host(`a.test`)";
const USES: &str = "routers.r.middlewares=m";
const LOGIN: &str = "middlewares.m.basicauth.users=a:hash";

/// A list of labels, each after `traefik.http.`.
fn labels(all: &[&str]) -> Value {
    all.iter().map(|label| format!("traefik.http.{label}")).collect()
}

fn routed(all: &[&str]) -> Value {
    json!({"image": "i", "expose": ["80"], "labels": labels(all)})
}

fn apply(services: &Value, waived: &[&str]) -> Result<Conversion, Error> {
    let sources = vec![("compose.yaml".to_owned(), json!({"services": services}).to_string())];
    let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
    let waived = waived.iter().map(|key| (*key).to_owned()).collect();
    convert(&input, &Memory(&[]), &Options { waived, serves_middlewares: true, ..Options::default() })
}

fn references(converted: &Conversion) -> &Value {
    &converted.find("Ingress", "web-r")["metadata"]["annotations"]["traefik.ingress.kubernetes.io/router.middlewares"]
}

#[test]
fn a_router_keeps_its_middlewares_in_order() {
    let web = routed(&[
        RULE,
        "routers.r.tls=true",
        "routers.r.middlewares=all@docker, zip",
        "middlewares.all.chain.middlewares=log_in,safe",
        "middlewares.safe.headers.STSSeconds=60",
        "middlewares.safe.headers.SSLRedirect=true",
        "middlewares.safe.headers.customRequestHeaders.X-User=",
        "middlewares.zip.compress=true",
        "middlewares.spare.retry.attempts=2",
    ]);
    let other = json!({"image": "i", "labels": labels(&["middlewares.log_in.basicauth.users=a:one, b:two"])});
    let converted = apply(&json!({"web": web, "other": other}), &[]).unwrap();
    assert_eq!(references(&converted), "shop-log-in@kubernetescrd,shop-safe@kubernetescrd,shop-zip@kubernetescrd");
    assert_eq!(converted.find("Ingress", "web-r")["spec"]["ingressClassName"], "traefik");
    for (name, spec) in [
        ("log-in", json!({"basicAuth": {"secret": "log-in-users"}})),
        ("safe", json!({"headers": {"stsSeconds": 60, "customRequestHeaders": {"x-user": ""}}})),
        ("zip", json!({"compress": {}})),
    ] {
        assert_eq!(converted.find("Middleware", name)["spec"], spec);
    }
    let users = json!({"valueFrom": {"secretKeyRef": {"name": "log-in-users", "key": "users"}}});
    assert_eq!(converted.value_of(&users), "a:one\nb:two");
    let dropped = ["safe.headers.SSLRedirect", "spare.retry.attempts"];
    assert_eq!(converted.warned(), dropped.map(|key| format!("labels.traefik.http.middlewares.{key}")));
}

#[test]
fn a_middleware_that_would_protect_less_is_refused() {
    for (all, why) in [
        ([RULE, "routers.r.middlewares=m,m@file", LOGIN], "is not defined"),
        ([RULE, USES, "middlewares.m.ipallowlist.sourcerange=10.0.0.0/8"], "client's address"),
        ([RULE, USES, "middlewares.m.forwardauth.address=http://login"], "has forwardauth"),
        ([RULE, USES, "middlewares.m.basicauth.usersfile=/users"], "has basicauth.usersfile"),
        ([RULE, USES, "middlewares.m.basicauth.users="], "invalid basicauth.users"),
        ([RULE, USES, "middlewares.m.basicauth.realm=staff"], "list of users"),
        ([RULE, USES, "middlewares.m.headers.sslredirect=true"], "redirectScheme"),
        ([RULE, USES, "middlewares.m.chain.middlewares=m"], "exceeds the limit"),
        (["routers.r.rule=PathPrefix(`/admin`)", USES, LOGIN], "/adminx"),
        (["routers.r.rule=PathRegexp(`^/admin`)", USES, LOGIN], "would be open"),
    ] {
        let error = apply(&json!({"web": routed(&all)}), &[]).unwrap_err();
        assert_eq!(error.location, "services.web.labels.traefik.http.routers.r.middlewares");
        assert!(error.message.contains(why) && !error.message.contains("hash"), "{error}");
    }
    let other = json!({"image": "i", "labels": labels(&["middlewares.m.basicauth.users=b:other"])});
    let error = apply(&json!({"web": routed(&[RULE, USES, LOGIN]), "other": other}), &[]).unwrap_err();
    assert!(error.message.contains("conflicting"), "{error}");
}

#[test]
fn middlewares_need_a_cluster_that_serves_them_and_stay_waived() {
    let services = json!({"web": routed(&["routers.r.rule=PathPrefix(`/admin/`)", USES, LOGIN])});
    assert_eq!(references(&apply(&services, &[]).unwrap()), "shop-m@kubernetescrd");
    let error = run(&[&json!({"services": services}).to_string()], &[]).unwrap_err();
    assert!(error.message.contains("Traefik's CRDs"), "{error}");
    let waived = apply(&services, &["middlewares"]).unwrap();
    assert!(references(&waived).is_null() && waived.objects.iter().all(|object| object["kind"] != "Middleware"));
}

#[test]
fn a_waiver_leaves_out_only_a_traefik_and_keeps_the_middlewares_that_it_defines() {
    let mut web = routed(&[RULE, USES]);
    web["depends_on"] = json!(["proxy"]);
    let proxy = json!({"image": "traefik:v3", "ports": ["80:80"], "labels": labels(&[LOGIN])});
    let converted = apply(&json!({"web": web, "proxy": proxy}), &["services.proxy", "services.web"]).unwrap();
    assert!(converted.objects.iter().all(|object| !object["metadata"]["name"].as_str().unwrap().contains("proxy")));
    assert_eq!(references(&converted), "shop-m@kubernetescrd");
    assert_eq!(converted.warned(), ["services.proxy"]);
}

#[test]
fn the_last_flag_of_a_refusal_is_enough() {
    let services = json!({"web": {"image": "i", "userns_mode": "auto", "runtime": "runsc", "ports": ["80:80"]}});
    let error = apply(&services, &[]).unwrap_err();
    let (_, flag) = error.message.rsplit_once("--waive ").unwrap();
    let waived: Vec<&str> = flag.trim_matches('\'').split(',').collect();
    assert_eq!(waived, ["services.web.runtime", "services.web.userns_mode", "ingress-ports"]);
    apply(&services, &waived).unwrap().find("Service", "web-nodeport");
}
