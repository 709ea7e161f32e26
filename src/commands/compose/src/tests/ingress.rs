//! Traefik labels.

use super::*;

const RULE: &str = "http.routers.r.rule=Host(`a.test`)";

/// A service with port 80 and these labels, each after `traefik.`.
fn labelled(labels: &[&str]) -> String {
    let labels: Vec<String> = labels.iter().map(|label| format!("traefik.{label}")).collect();
    web(&format!("expose: [80], labels: {}", json!(labels)))
}

fn annotation<'c>(converted: &'c Conversion, ingress: &str, key: &str) -> &'c Value {
    let key = format!("traefik.ingress.kubernetes.io/router.{key}");
    &converted.find("Ingress", ingress)["metadata"]["annotations"][key]
}

#[test]
fn a_router_becomes_an_ingress_of_the_same_rank() {
    let text = labelled(&[
        "enable=true",
        "docker.network=proxy",
        RULE,
        "http.routers.r.service=plain@docker",
        "http.routers.r.entryPoints=http",
        "http.services.plain.loadbalancer.server.port=8000",
        "http.routers.s.rule=Host(`a.test`) && Path(`/x`)",
        "http.routers.s.service=grpc",
        "http.routers.s.priority=7",
        "http.routers.s.tls.certresolver=le",
        "http.services.grpc.loadbalancer.server.scheme=h2c",
    ]);
    let converted = run(&[&text], &[]).unwrap();
    let rules = |path: &str, kind: &str, service: &str, port: u16| {
        let backend = json!({"service": {"name": service, "port": {"number": port}}});
        json!([{"host": "a.test", "http": {"paths": [{"path": path, "pathType": kind, "backend": backend}]}}])
    };
    assert_eq!(converted.find("Ingress", "web-r")["spec"], json!({"rules": rules("/", "Prefix", "web-http", 8000)}));
    let tls = json!([{"hosts": ["a.test"], "secretName": "web-s-tls"}]);
    let secure = json!({"rules": rules("/x", "Exact", "web-h2c", 80), "tls": tls});
    assert_eq!(converted.find("Ingress", "web-s")["spec"], secure);
    for (ingress, expected) in [("web-r", ["14", "web"]), ("web-s", ["7", "websecure"])] {
        assert_eq!(["priority", "entrypoints"].map(|key| annotation(&converted, ingress, key)), expected);
    }
    assert_eq!(converted.find("Service", "web-http")["spec"]["ports"][0]["port"], 8000);
    assert_eq!(converted.warned(), ["labels.traefik.http.routers.s.tls.certresolver"]);
    assert!(converted.warnings[0].message.contains("annotate ingress web-s barque.dev/acme=http-01"));
}

#[test]
fn labels_of_traefik_1_and_of_a_stack_are_read() {
    let converted = run(&[&web("deploy: {labels: ['traefik.frontend.rule=Host:a.test', traefik.port=81]}")], &[]);
    let converted = converted.unwrap();
    let rule = &converted.find("Ingress", "web-frontend")["spec"]["rules"][0];
    assert_eq!(rule["http"]["paths"][0]["backend"]["service"]["port"]["number"], 81);
    assert_eq!((&rule["host"], converted.warned()), (&json!("a.test"), vec![]));
}

#[test]
fn what_an_ingress_cannot_do_gets_no_route() {
    let unexposed = labelled(&[RULE]).replace("expose:", "command: [exposedByDefault=false], expose:");
    for (text, warnings) in [
        (labelled(&[RULE, "enable=false", "http.routers.r.middlewares=auth"]), 0),
        (labelled(&["http.routers.r.rule=Host(`a.test`) && Method(`GET`)", "http.routers.r.tls=true"]), 1),
        (labelled(&[RULE, "http.routers.r.service=api@internal", "http.routers.r.middlewares=auth"]), 1),
        (labelled(&[RULE, "http.services.s.loadbalancer.server.port=http"]), 1),
        (labelled(&["tcp.routers.r.rule=HostSNI(`*`)"]), 1),
        (labelled(&[RULE]).replace("[80]", "[80, 81]"), 1),
        (unexposed, 1),
    ] {
        let converted = run(&[&text], &[]).unwrap();
        assert!(converted.objects.iter().all(|object| object["kind"] != "Ingress"), "{text}");
        assert_eq!(converted.warnings.len(), warnings, "{text}: {:?}", converted.warnings);
    }
}

#[test]
fn a_guard_is_dropped_only_with_a_waiver() {
    for labels in [
        vec![RULE, "http.routers.r.middlewares=auth"],
        vec![RULE, "http.routers.r.tls.options=mutual"],
        vec![RULE, "http.routers.r.entrypoints=web,vpn"],
        vec![RULE, "http.routers.admin.rule=PathRegexp(`^/admin`)", "http.routers.admin.middlewares=auth"],
        vec!["frontend.rule=Host:a.test", "frontend.auth.basic.users=a:b"],
        vec!["one.frontend.rule=Host:a.test", "frontend.whiteList.sourceRange=10.0.0.0/8"],
    ] {
        let (text, key) = (labelled(&labels), labels.last().unwrap().split('=').next().unwrap());
        let error = run(&[&text], &[]).unwrap_err();
        assert_eq!(error.location, format!("services.web.labels.traefik.{key}"));

        let sources = vec![("compose.yaml".to_owned(), text)];
        let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
        let options = Options { waived: vec![key.to_owned()], ..Options::default() };
        let converted = convert(&input, &Memory(&[]), &options).unwrap();
        assert!(converted.objects.iter().any(|object| object["kind"] == "Ingress"), "{key}");
        assert!(converted.warnings.iter().any(|warning| warning.key == error.location), "{key}");
    }
}
