//! A snapshot and an object in; a refusal out.

use barque_api::Object;
use barque_api::traefik::{GUARD, INGRESS_ROUTES, MIDDLEWARES, PREFIX, TLS_OPTIONS};
use barque_store::{Draft, Key, Op, Snapshot};
use serde_json::{Value, json};

use crate::advice::Advice;
use crate::ports::Wanted;
use crate::rights::{self, Right};
use crate::{INGRESSES, NAMESPACES, Reserved, SERVICES, hosts, limits, review, traefik};

fn object(namespace: &str, name: &str, mut value: Value) -> Object {
    (value["metadata"]["namespace"], value["metadata"]["name"]) = (json!(namespace), json!(name));
    Object::from_value(value).unwrap()
}

fn put(snapshot: &mut Snapshot, storage: &str, object: &Object) {
    snapshot.stage(&Op::Put(Key::new(storage, object.namespace(), object.name()), Draft::encode(object)));
}

fn annotate(snapshot: &mut Snapshot, namespace: &str, annotations: Value) {
    put(snapshot, NAMESPACES, &object("", namespace, json!({"metadata": {"annotations": annotations}})));
}

fn ingress(namespace: &str, name: &str, host: &str) -> Object {
    object(namespace, name, json!({"spec": {"rules": [{"host": host}]}}))
}

/// The name of the refusal's variant, or `Ok`.
fn verdict<E: std::fmt::Debug>(outcome: Result<(), E>) -> String {
    outcome.map_or_else(|error| format!("{error:?}").split(['(', ' ']).next().unwrap().to_owned(), |()| "Ok".to_owned())
}

fn names(snapshot: &Snapshot, storage: &str, new: &Object) -> String {
    let reserved = Reserved { names: vec!["Example.com.".to_owned()], ..Reserved::default() };
    verdict(hosts::check(snapshot, &reserved, storage, new))
}

#[test]
fn a_name_belongs_to_who_lists_it_most_specifically_or_else_uses_it_first() {
    let mut snapshot = Snapshot::default();
    let lists =
        [("wide", "*.a.test"), ("narrow", "x.a.test, *.y.a.test, both.test"), ("sharing", "both.test,*"), ("none", "")];
    for (namespace, list) in lists {
        annotate(&mut snapshot, namespace, json!({hosts::ANNOTATION: list}));
    }
    for (name, host) in [("one", "first.test"), ("two", "*.first.test"), ("three", ""), ("early", "old.a.test")] {
        put(&mut snapshot, INGRESSES, &ingress("plain", name, host));
    }
    put(&mut snapshot, INGRESSES, &ingress("third", "one", "served.first.test"));
    for (namespace, host, expected) in [
        ("wide", "w.a.test", "Ok"),
        ("wide", "*.deep.w.a.test", "Ok"),
        ("wide", "old.a.test", "Ok"),
        ("wide", "x.a.test", "Foreign"),
        ("wide", "z.y.a.test", "Foreign"),
        ("wide", "*.a.test", "Foreign"),
        ("wide", "a.test", "Unlisted"),
        ("wide", "bada.test", "Unlisted"),
        ("wide", "", "NoHost"),
        ("narrow", "x.a.test", "Ok"),
        ("narrow", "*.y.a.test", "Ok"),
        ("narrow", "w.a.test", "Foreign"),
        ("narrow", "both.test", "Ok"),
        ("sharing", "both.test", "Ok"),
        ("sharing", "", "Ok"),
        ("sharing", "free.test", "Unlisted"),
        ("none", "free.test", "Unlisted"),
        ("other", "free.test", "Ok"),
        ("other", "first.test", "Foreign"),
        ("other", "below.first.test", "BelowWildcard"),
        ("other", "served.first.test", "Foreign"),
        ("other", "*.first.test", "Unlisted"),
        ("other", "w.a.test", "Foreign"),
        ("other", "*.free.test", "Unlisted"),
        ("other", "example.com", "Unlisted"),
        ("plain", "first.test", "Ok"),
        ("plain", "old.a.test", "Ok"),
    ] {
        assert_eq!(names(&snapshot, INGRESSES, &ingress(namespace, "new", host)), expected, "{host} in {namespace}");
    }
    assert_eq!(
        review::review(&snapshot).problems,
        ["plain uses the host old.a.test, which another namespace lists or uses"]
    );
}

fn fallback(namespace: &str, name: &str, host: &str) -> Object {
    let metadata = json!({"annotations": {hosts::PRIORITY: "1"}});
    object(namespace, name, json!({"metadata": metadata, "spec": {"rules": [{"host": host}]}}))
}

#[test]
fn a_wildcard_owns_the_free_names_below_it_and_those_in_use_stay() {
    let (mut snapshot, reserved) = (Snapshot::default(), Reserved::default());
    annotate(&mut snapshot, "listing", json!({hosts::ANNOTATION: "listed.shop.test"}));
    put(&mut snapshot, INGRESSES, &ingress("shop", "all", "*.shop.test"));
    put(&mut snapshot, INGRESSES, &fallback("shop", "rest", "*.apps.test"));
    put(&mut snapshot, INGRESSES, &ingress("blog", "old", "blog.shop.test"));
    let metadata = json!({"annotations": {hosts::ACME: "http-01", hosts::PUBLISH: "blog.shop.test"}});
    let certified = json!({"metadata": metadata, "spec": {"tls": [{"hosts": ["blog.shop.test"]}]}});
    for (new, expected) in [
        (ingress("blog", "below", "login.shop.test"), "BelowWildcard"),
        (fallback("blog", "deep", "a.b.shop.test"), "BelowWildcard"),
        (ingress("blog", "apex", "shop.test"), "Ok"),
        (ingress("blog", "below-fallback", "blog.apps.test"), "Ok"),
        (ingress("blog", "second", "blog.shop.test"), "Ok"),
        (ingress("blog", "old", "blog.shop.test"), "Ok"),
        (fallback("blog", "old", "blog.shop.test"), "Ok"),
        (object("blog", "old", certified), "Ok"),
        (ingress("blog", "old", "moved.shop.test"), "BelowWildcard"),
        (ingress("shop", "all", "*.shop.test"), "Ok"),
        (ingress("listing", "listed", "listed.shop.test"), "Ok"),
        (ingress("shop", "own", "login.shop.test"), "Ok"),
        (ingress("shop", "taken", "blog.shop.test"), "Foreign"),
    ] {
        assert_eq!(verdict(hosts::check(&snapshot, &reserved, INGRESSES, &new)), expected, "{}", new.name());
    }
}

#[test]
fn every_way_to_use_a_name_is_checked() {
    let mut snapshot = Snapshot::default();
    annotate(&mut snapshot, "owner", json!({hosts::ANNOTATION: "shop.test"}));
    let (tls, acme) = (json!({"tls": [{"hosts": ["shop.test"]}]}), json!({"annotations": {hosts::ACME: "dns-01"}}));
    for (storage, value, expected) in [
        (INGRESSES, json!({"spec": tls}), "Foreign"),
        (INGRESSES, json!({"spec": {"defaultBackend": {}}}), "NoHost"),
        (INGRESSES, json!({"metadata": {"annotations": {hosts::PUBLISH: "shop.test"}}}), "Foreign"),
        (SERVICES, json!({"metadata": {"annotations": {hosts::PUBLISH: "own.test, SHOP.test."}}}), "Foreign"),
        (SERVICES, json!({"metadata": {"annotations": {hosts::PUBLISH: "false"}}}), "Ok"),
    ] {
        assert_eq!(names(&snapshot, storage, &object("other", "new", value.clone())), expected, "{value}");
    }
    let old = object("other", "old", json!({"spec": tls}));
    put(&mut snapshot, INGRESSES, &old);
    let certified = object("other", "old", json!({"metadata": acme, "spec": tls}));
    assert!(hosts::grows(&certified, Some(&old)) && !hosts::grows(&old, Some(&certified)));
    assert_eq!(names(&snapshot, INGRESSES, &certified), "Foreign", "an old route is no right to a certificate");

    let paths = |matcher: &str, path: &str| {
        let metadata = json!({"annotations": {"traefik.ingress.kubernetes.io/router.pathmatcher": matcher}});
        let spec = json!({"rules": [{"http": {"paths": [{"path": path}]}}]});
        hosts::check_paths(&object("other", "new", json!({"metadata": metadata, "spec": spec}))).is_ok()
    };
    assert!(
        paths("PathRegexp", "/a.*") && !paths("Path", "/`) || Host(`shop.test") && !paths("Host(`a`) || Path", "/")
    );
}

#[test]
fn a_namespace_cannot_grow_beyond_its_limit_but_keeps_what_it_has() {
    let mut snapshot = Snapshot::default();
    annotate(&mut snapshot, "team", json!({limits::HOSTS.annotation: "1"}));
    for name in ["a", "b"] {
        put(&mut snapshot, INGRESSES, &ingress("team", name, &format!("{name}.test")));
    }
    assert_eq!(names(&snapshot, INGRESSES, &ingress("team", "b", "c.test")), "Ok");
    assert_eq!(names(&snapshot, INGRESSES, &ingress("team", "c", "c.test")), "TooMany");
    let tls = json!([{"hosts": ["a.test"]}, {"hosts": ["a.test", "b.test"]}]);
    let certified = json!({"metadata": {"annotations": {hosts::ACME: "http-01"}}, "spec": {"tls": tls}});
    assert_eq!(names(&snapshot, INGRESSES, &object("team", "c", certified)), "TooMany");
}

#[test]
fn a_loopback_port_needs_a_right_and_has_one_namespace() {
    let service = |namespace: &str, ports: &str| {
        object(namespace, "s", json!({"metadata": {"annotations": {barque_api::published::LOOPBACK_PORTS: ports}}}))
    };
    let (mut reserved, mut snapshot) = (Reserved::default(), Snapshot::default());
    reserved.ports.insert(("TCP".to_owned(), 6443), "the masters".to_owned());
    let held = service("other", "127.0.0.1:5432");
    put(&mut snapshot, SERVICES, &held);
    for (namespace, ports, expected) in [
        ("team", "[::1]:6443", "Reserved Ok"),
        ("team", "127.0.0.1:5432", "Ok ForeignPort"),
        ("team", "127.0.0.1:5432/udp", "Ok Ok"),
        ("other", "127.0.0.1:5432", "Ok Ok"),
    ] {
        let new = service(namespace, ports);
        let wanted = Wanted::by_service(&new, None);
        let (own, taken) = (wanted.check_own(&snapshot, &reserved), wanted.check_loopback(&snapshot, namespace));
        assert_eq!(format!("{} {}", verdict(own), verdict(taken)), expected, "{ports}");
        assert!(crate::rights::adds_loopback_port(&new, None));
    }
    assert!(!crate::rights::adds_loopback_port(&held, Some(&held)));
}

#[test]
fn nothing_captures_a_port_of_the_cluster_or_of_another_namespace() {
    let mut reserved = Reserved { node_ports: Some(30_000..=32_767), ..Reserved::default() };
    reserved.ports.extend([6443, 31_000].map(|port| (("TCP".to_owned(), port), "the masters".to_owned())));
    reserved.addresses.insert([10, 0, 0, 1].into());
    let mut snapshot = Snapshot::default();
    let status =
        json!({"addresses": [{"address": "10.0.0.2"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}});
    put(&mut snapshot, "nodes", &object("", "n", json!({"status": status})));
    let ports = json!([{"port": 80}, {"port": 81, "error": "PortInUse"}]);
    let status = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.2", "ports": ports}, {"ip": "10.0.9.9"}]}});
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}, {"port": 81}]});
    put(&mut snapshot, SERVICES, &object("other", "proxy", json!({"spec": spec, "status": status})));
    let pod = |namespace, port: u16| {
        object(namespace, "p", json!({"spec": {"containers": [{"ports": [{"hostPort": port}]}]}}))
    };
    put(&mut snapshot, "pods", &pod("other", 5432));

    let judge = |wanted: Wanted, namespace: &str| {
        let (own, foreign) =
            (wanted.check_own(&snapshot, &reserved), wanted.check_foreign(&snapshot, &reserved, namespace));
        format!("{} {}", verdict(own), verdict(foreign))
    };
    for (address, port, namespace, expected) in [
        ("10.0.0.1", 6443, "team", "Reserved Reserved"),
        ("::ffff:10.0.0.2", 10250, "team", "Reserved Reserved"),
        ("10.0.0.2", 30_001, "team", "Ok Reserved"),
        ("10.0.0.1", 80, "team", "Ok ForeignPort"),
        ("10.0.0.2", 5432, "team", "Ok ForeignPort"),
        ("10.0.9.9", 9, "team", "Ok ForeignAddress"),
        ("10.0.9.9", 9, "other", "Ok Ok"),
        ("10.0.0.2", 81, "team", "Ok Ok"),
        ("10.0.9.8", 6443, "team", "Ok Ok"),
    ] {
        let service = object(namespace, "s", json!({"spec": {"externalIPs": [address], "ports": [{"port": port}]}}));
        assert_eq!(judge(Wanted::by_service(&service, None), namespace), expected, "{address}:{port}");
        assert!(Wanted::by_service(&service, Some(&service)).is_empty());
    }
    for (port, expected) in [(6443, "Ok Reserved"), (30_001, "Ok Reserved"), (80, "Ok ForeignPort"), (5432, "Ok Ok")] {
        assert_eq!(judge(Wanted::by_pod(&pod("team", port), None, &[]), "team"), expected, "{port}");
    }
    let service = object("team", "s", json!({"spec": {"ports": [{"port": 1, "nodePort": 31_000}]}}));
    assert_eq!(judge(Wanted::by_service(&service, None), "team"), "Reserved Ok");
}

#[test]
fn only_what_a_write_adds_needs_a_right() {
    let workload = |failover: &str, path: &str| {
        let spec = json!({"volumes": [{"nfs": {"path": path}}, {"iscsi": {"lun": 1}}]});
        let template = json!({"metadata": {"annotations": {"barque.dev/failover": failover}}, "spec": spec});
        object("team", "w", json!({"spec": {"template": template}}))
    };
    let needed = |new: &Object, old: Option<&Object>| -> Vec<Right> {
        rights::for_pod(new, old, &["spec", "template"]).into_iter().map(|(right, _)| right).collect()
    };
    let (plain, fenced) = (workload("no", "/a"), workload("fence", "/a"));
    assert_eq!(needed(&fenced, None), [Right::Fencing, Right::Nfs, Right::Iscsi]);
    assert_eq!(needed(&fenced, Some(&plain)), [Right::Fencing]);
    assert_eq!(needed(&workload("fence", "/"), Some(&fenced)), [Right::Nfs]);
    assert_eq!(needed(&plain, Some(&fenced)), []);
}

#[test]
fn the_right_to_mount_gives_no_key_of_the_node() {
    for (volume, expected) in [
        (json!({"glusterfs": {"path": "v"}}), vec![Right::Nfs]),
        (json!({"rbd": {"keyring": "/etc/ceph/keyring", "secretRef": {"name": "s"}}}), vec![Right::Nfs]),
        (json!({"cephfs": {"secretRef": {"name": "s"}}}), vec![Right::Nfs]),
        (json!({"rbd": {"image": "i"}}), vec![Right::Nfs, Right::NodeKeys]),
        (json!({"cephfs": {"secretRef": {"name": ""}}}), vec![Right::Nfs, Right::NodeKeys]),
    ] {
        let pod = object("team", "p", json!({"spec": {"volumes": [volume]}}));
        let needed: Vec<Right> = rights::for_pod(&pod, None, &[]).into_iter().map(|(right, _)| right).collect();
        assert_eq!(needed, expected, "{volume}");
    }
}

#[test]
fn advice_is_only_for_teams_and_only_what_helps() {
    let mut snapshot = Snapshot::default();
    annotate(&mut snapshot, "plain", json!({}));
    let metadata = json!({"labels": {review::LABEL: "true"}, "annotations": {hosts::ANNOTATION: "a.test"}});
    put(&mut snapshot, NAMESPACES, &object("", "shop", json!({"metadata": metadata})));
    let (shop, needed) = (Advice::of(&snapshot, "shop"), [("limits.memory", "9Gi"), ("requests.storage", "60Gi")]);
    assert!(shop.quota("team", needed).ends_with("team create shop --existing --memory 9Gi --storage 60Gi`"));
    assert!(shop.host(&hosts::Refusal::NoHost).ends_with("--hosts 'a.test,*'`"));
    assert_eq!(shop.host(&hosts::Refusal::Unlisted("it's".to_owned())), "");
    assert_eq!(shop.quota("another", needed), "");
    assert_eq!(Advice::of(&snapshot, "plain").quota("team", needed), "");
}

#[test]
fn ingress_routes_own_hosts_and_guards_do_not() {
    let (mut snapshot, reserved) = (Snapshot::default(), Reserved::default());
    let route = |namespace: &str, rule: &str| object(namespace, "r", json!({"spec": {"routes": [{"match": rule}]}}));
    put(&mut snapshot, INGRESS_ROUTES, &route("a", "Host(`route.test`)"));
    put(&mut snapshot, INGRESSES, &ingress("a", "i", "ingress.test"));
    let mut guard = ingress("kube-system", "g", "ingress.test");
    guard.set(&["metadata", "labels", GUARD.0], json!(GUARD.1));
    put(&mut snapshot, INGRESSES, &guard);
    for (storage, new, expected) in [
        (INGRESS_ROUTES, route("b", "Host(`free.test`)"), "Ok"),
        (INGRESS_ROUTES, route("b", "Host(`ingress.test`)"), "Foreign"),
        (INGRESS_ROUTES, route("b", "Host(`free.test`) || Path(`/`)"), "NoHost"),
        (INGRESSES, ingress("b", "i", "route.test"), "Foreign"),
    ] {
        assert_eq!(verdict(hosts::check(&snapshot, &reserved, storage, &new)), expected, "{new:?}");
    }
    assert!(review::review(&snapshot).problems.is_empty());
}

#[test]
fn traefiks_resources_and_references_stay_in_their_namespace() {
    let mut snapshot = Snapshot::default();
    for namespace in ["a", "a-b", "c"] {
        annotate(&mut snapshot, namespace, json!({}));
    }
    let to = |service: Value| json!({"spec": {"routes": [{"services": [service]}]}});
    let uses = |key: &str, value: &str| json!({"metadata": {"annotations": {(format!("{PREFIX}{key}")): value}}});
    for (storage, name, value, is_allowed) in [
        (INGRESS_ROUTES, "x", to(json!({"name": "web", "namespace": "a"})), true),
        (INGRESS_ROUTES, "x", to(json!({"name": "web", "namespace": "c"})), false),
        (INGRESS_ROUTES, "x", to(json!({"name": "b-web", "kind": "TraefikService"})), false),
        (INGRESS_ROUTES, "x", to(json!({"name": "api@internal"})), false),
        (MIDDLEWARES, "login", json!({"spec": {"basicAuth": {"secret": "s"}}}), true),
        (MIDDLEWARES, "b.login", json!({}), false),
        (MIDDLEWARES, "x", json!({"spec": {"forwardAuth": {"address": "http://web.c"}}}), false),
        (TLS_OPTIONS, "x", json!({}), true),
        (TLS_OPTIONS, "default", json!({}), false),
        ("tlsstores.traefik.io", "default", json!({}), false),
        ("ingressroutetcps.traefik.io", "x", json!({}), false),
        (INGRESSES, "x", uses("router.middlewares", "a-x@kubernetescrd, kube-system-x@kubernetescrd"), true),
        (INGRESSES, "x", uses("router.Middlewares", "a-b-x@kubernetescrd"), false),
        (SERVICES, "x", uses("service.serverstransport", "c-x@kubernetescrd"), false),
    ] {
        let new = object("a", name, value);
        assert_eq!(traefik::overreach(&snapshot, storage, &new, None).is_none(), is_allowed, "{new:?}");
        assert_eq!(traefik::overreach(&snapshot, storage, &new, Some(&new)), None);
    }
}

#[test]
fn traefiks_annotations_are_read_in_every_spelling() {
    let with = |entries: &[(&str, &str)]| {
        let annotations: Value =
            entries.iter().map(|(name, value)| (format!("{PREFIX}router.{name}"), *value)).collect();
        object("team", "i", json!({"metadata": {"annotations": annotations}}))
    };
    let rule = "Host(`a`) || Path";
    assert_eq!(verdict(hosts::check_paths(&with(&[("pathMatcher", "Path")]))), "Ok");
    assert_eq!(verdict(hosts::check_paths(&with(&[("pathMatcher", rule)]))), "Path");
    assert_eq!(verdict(hosts::check_paths(&with(&[("pathmatcher", "Path"), ("PATHMATCHER", rule)]))), "Path");
    assert!(hosts::is_fallback(&with(&[("Priority", "1")])));
    assert!(!hosts::is_fallback(&with(&[("priority", "1"), ("Priority", "1000")])));
}
