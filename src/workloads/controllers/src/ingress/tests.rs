use barque_api::traefik::{self, INGRESS_ROUTES, K3S_LABEL, MIDDLEWARES, TLS_OPTIONS};
use barque_config::TRAEFIK_IMAGE;
use barque_runtime::DeleteOptions;
use barque_runtime::ingress::{Addon, GUARD_FILE};

use super::*;
use crate::testing::Cluster;

fn addon(extra_args: &[&str]) -> IngressAddon {
    let extra_args = extra_args.iter().copied().map(str::to_owned).collect();
    IngressAddon::Installed(TraefikOptions { image: TRAEFIK_IMAGE.to_owned(), extra_args, ..TraefikOptions::default() })
}

fn cluster_with(acme: bool) -> Cluster {
    Cluster::with(move |_| vec![Arc::new(Installer { addon: addon(&[]), acme }) as _])
}

fn cluster() -> Cluster {
    cluster_with(false)
}

fn template(cluster: &Cluster) -> Value {
    cluster.object(DEPLOYMENTS, NAMESPACE, NAME).unwrap().get(&["spec", "template"]).unwrap().clone()
}

fn add_node(cluster: &mut Cluster, name: &str, zone: &str, taint: Option<&str>) {
    let taints: Vec<Value> = taint.iter().map(|key| json!({"key": key, "effect": "NoSchedule"})).collect();
    let metadata = json!({"name": name, "labels": {"topology.kubernetes.io/zone": zone}});
    cluster.create("nodes", json!({"metadata": metadata, "spec": {"taints": taints}}));
    cluster.settle();
}

fn replicas(cluster: &Cluster) -> Option<i64> {
    cluster.object(DEPLOYMENTS, NAMESPACE, NAME)?.integer(&["spec", "replicas"])
}

fn removals(cluster: &Cluster) -> usize {
    Installer { addon: IngressAddon::Removed, acme: false }
        .reconcile(&cluster.context(), &ObjectName::new(NAMESPACE, NAME))
        .writes
        .len()
}

#[test]
fn replicas_follow_the_zones() {
    let mut cluster = cluster();
    cluster.settle();
    assert_eq!(replicas(&cluster), None);
    for (name, zone, taint, expected) in [
        ("a1", "a", None, 1),
        ("a2", "a", None, 2),
        ("a3", "a", None, 2),
        ("b1", "b", None, 2),
        ("c1", "c", Some("node.kubernetes.io/unreachable"), 3),
        ("d1", "d", Some("dedicated"), 3),
    ] {
        add_node(&mut cluster, name, zone, taint);
        assert_eq!(replicas(&cluster), Some(expected), "with {name}");
    }
    cluster.delete("nodes", "", "c1", DeleteOptions::default());
    cluster.settle();
    assert_eq!(replicas(&cluster), Some(2));
}

#[test]
fn managed_fields_are_restored_and_others_stay() {
    let mut cluster = cluster();
    add_node(&mut cluster, "a1", "a", None);
    cluster.patch(DEPLOYMENTS, NAMESPACE, NAME, json!({"spec": {"replicas": 0, "minReadySeconds": 7}}));
    cluster.delete(SERVICES, NAMESPACE, NAME, DeleteOptions::default());
    cluster.settle();
    assert_eq!(replicas(&cluster), Some(1));
    assert_eq!(cluster.object(DEPLOYMENTS, NAMESPACE, NAME).unwrap().integer(&["spec", "minReadySeconds"]), Some(7));
    assert_eq!(removals(&cluster), 8);
}

#[test]
fn another_default_class_stays_the_default() {
    let mut cluster = cluster();
    cluster.create(INGRESS_CLASSES, json!({"metadata": {"name": "nginx", "annotations": {DEFAULT_CLASS: "true"}}}));
    add_node(&mut cluster, "a1", "a", None);
    assert_eq!(cluster.object(INGRESS_CLASSES, "", NAME).unwrap().annotation(DEFAULT_CLASS), None);
}

#[test]
fn a_users_own_traefik_is_neither_changed_nor_removed() {
    let mut cluster = cluster();
    cluster.create(INGRESS_CLASSES, json!({"metadata": {"name": NAME}}));
    add_node(&mut cluster, "a1", "a", None);
    assert_eq!((replicas(&cluster), removals(&cluster)), (None, 0));
    assert!(cluster.told().iter().any(|event| event.contains("add-on is paused")), "{:?}", cluster.told());
}

#[test]
fn traefik_gets_the_timeouts_and_the_label() {
    let mut cluster = cluster();
    add_node(&mut cluster, "a1", "a", None);
    let template = template(&cluster).to_string();
    for part in ["readtimeout=0", "idleconntimeout=2s", "barque.dev/avoid-dead-nodes"] {
        assert!(template.contains(part), "{part} in {template}");
    }
}

#[test]
fn challenges_are_answered_once_every_ready_replica_has_the_route() {
    let add_pod = |cluster: &mut Cluster, name: &str, mut pod: Value| {
        pod["metadata"]["name"] = json!(name);
        pod["metadata"]["namespace"] = json!(NAMESPACE);
        cluster.create("pods", pod);
    };
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    let (mut before, mut cluster) = (cluster(), cluster_with(true));
    add_node(&mut before, "a1", "a", None);
    add_node(&mut cluster, "a1", "a", None);
    let (old, new) = (template(&before), template(&cluster));
    add_pod(&mut cluster, "traefik-old", old);
    add_pod(&mut cluster, "traefik-new", new);
    assert!(!answers_challenges(&cluster.snapshot()));
    cluster.patch_status("pods", NAMESPACE, "traefik-new", ready.clone());
    assert!(answers_challenges(&cluster.snapshot()));
    cluster.patch_status("pods", NAMESPACE, "traefik-old", ready);
    assert!(!answers_challenges(&cluster.snapshot()));
}

#[test]
fn a_new_ca_restarts_traefik_but_an_upgrade_does_not() {
    for acme in [false, true] {
        let mut cluster = cluster_with(acme);
        let metadata = json!({"name": ca::BUNDLE, "namespace": NAMESPACE});
        cluster.create(CONFIG_MAPS, json!({"metadata": metadata, "data": {"ca.crt": "old"}}));
        add_node(&mut cluster, "a1", "a", None);
        let mut before = template(&cluster);
        assert_eq!(before["metadata"]["annotations"], Value::Null);
        // As a release has left it.
        cluster.patch(DEPLOYMENTS, NAMESPACE, NAME, json!({"metadata": {"annotations": null}}));
        for (bundle, restarts) in [("old", false), ("old new", true), ("new", true), ("new", false)] {
            cluster.patch(CONFIG_MAPS, NAMESPACE, ca::BUNDLE, json!({"data": {"ca.crt": bundle}}));
            cluster.settle();
            assert_eq!(std::mem::replace(&mut before, template(&cluster)) != before, restarts, "{bundle}");
        }
    }
}

#[test]
fn the_pin_has_the_security_fixes_of_the_series_that_tests_run() {
    let patch = TRAEFIK_IMAGE.strip_prefix("docker.io/library/traefik:v3.7.").unwrap();
    assert!(patch.parse::<u32>().unwrap() >= 20);
    assert!(include_str!("../../../../../tests/tools/traefik-image.sh").contains("\nversion=3.7."));
}

const INGRESSES: &str = "ingresses.networking.k8s.io";
const USES: &str = "traefik.ingress.kubernetes.io/router.middlewares";
const OPTIONS: &str = "traefik.ingress.kubernetes.io/router.tls.options";

/// With the first `definitions` of Traefik's CRDs, and a flag under which the guards are objects.
fn with_definitions(definitions: usize) -> Cluster {
    let mut cluster = Cluster::with(|_| IngressDuty::new(addon(&["--core.defaultRuleSyntax=v3"]), false).controllers());
    add_node(&mut cluster, "a1", "a", None);
    for name in &RESOURCES[..definitions] {
        cluster.create(DEFINITIONS, json!({"metadata": {"name": name}}));
        cluster.patch_status(DEFINITIONS, "", name, json!({"conditions": [{"type": "Established", "status": "True"}]}));
    }
    cluster.settle();
    cluster
}

fn put(cluster: &mut Cluster, storage: &'static str, name: &str, mut object: Value) {
    (object["metadata"]["namespace"], object["metadata"]["name"]) = (json!("shop"), json!(name));
    let kinds = [(INGRESS_ROUTES, "IngressRoute"), (MIDDLEWARES, "Middleware"), (TLS_OPTIONS, "TLSOption")];
    if let Some((_, kind)) = kinds.into_iter().find(|(custom, _)| *custom == storage) {
        (object["apiVersion"], object["kind"]) = (json!("traefik.io/v1alpha1"), json!(kind));
    }
    cluster.create(storage, object);
    cluster.settle();
}

/// Traefik gives the prefix `/admin` the priority 59, and `/` 33.
fn ingress(path: &str, kind: &str, annotations: Value) -> Value {
    let rule = json!({"host": "a.test", "http": {"paths": [{"path": path, "pathType": kind}]}});
    json!({"metadata": {"annotations": annotations}, "spec": {"rules": [rule]}})
}

/// The variant of each gap, and then the priorities and TLS options of the guards.
fn protection(cluster: &Cluster) -> String {
    let snapshot = cluster.snapshot();
    let addon = Addon::of(&snapshot).unwrap();
    let gaps = addon.routes().into_iter().filter_map(|it| addon.gap(it));
    let mut words: Vec<_> = gaps.map(|it| format!("{it:?}").split(['(', ' ']).next().unwrap().to_owned()).collect();
    let first = words.len();
    for guard in cluster.objects(INGRESSES).into_iter().filter(traefik::is_guard) {
        let shown = traefik::values(&guard, "router.priority").into_iter().chain(guard.annotation(OPTIONS));
        words.extend(shown.map(str::to_owned));
    }
    words[first..].sort();
    words.join(" ")
}

#[test]
fn traefiks_resources_need_all_definitions() {
    for (definitions, expected) in [(9, "NoDefinition 60"), (10, "58")] {
        let mut cluster = with_definitions(definitions);
        put(&mut cluster, MIDDLEWARES, "m", json!({"spec": {"ipAllowList": {"sourceRange": ["10.0.0.1/8"]}}}));
        put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", json!({USES: "shop-m@kubernetescrd"})));
        assert_eq!(protection(&cluster), expected);
        let template = template(&cluster).to_string();
        assert_eq!(template.contains("kubernetescrd"), expected == "58");
        assert_eq!([K3S_LABEL.1, "BARQUE_STRICT"].map(|it| template.contains(it)), [true; 2]);
    }
}

#[test]
fn a_guard_outranks_a_route_whose_restriction_is_not_enforced() {
    for (annotations, expected) in [
        (json!({"nginx.ingress.kubernetes.io/proxy-body-size": "1m"}), ""),
        (json!({"nginx.ingress.kubernetes.io/whitelist-source-range": "0.0.0.0/0"}), ""),
        (json!({"nginx.ingress.kubernetes.io/whitelist-source-range": "10.0.0.0/8"}), "Ignored 60"),
        (json!({"nginx.ingress.kubernetes.io/auth-tls-secret": "ca"}), "Ignored 60"),
        (json!({"nginx.ingress.kubernetes.io/server-snippet": "deny all;"}), "Ignored 60"),
        (json!({"ingress.kubernetes.io/auth-type": "basic"}), "Ignored 60"),
        (json!({USES: "retry@file", "kubernetes.io/ingress.class": "nginx"}), "NoClass 60"),
        (json!({USES: "retry@file", "kubernetes.io/ingress.class": "other"}), ""),
        (json!({USES: "retry@file", "traefik.ingress.kubernetes.io/router.priority": "1"}), "-1"),
        (json!({USES: "retry@file", "traefik.ingress.kubernetes.io/router.priority": "x"}), "Malformed 60"),
        (json!({USES: "retry@file", "traefik.ingress.kubernetes.io/router.entrypoints": "x"}), "NoEntryPoint 60"),
        (json!({"traefik.ingress.kubernetes.io/router.Middleware": "retry@file"}), "Malformed 60"),
        (json!({USES: "login@file"}), "Missing 60"),
        (json!({USES: "login"}), "Missing 60"),
    ] {
        let mut cluster = with_definitions(0);
        cluster.create(INGRESS_CLASSES, json!({"metadata": {"name": "other"}}));
        put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", annotations.clone()));
        assert_eq!(protection(&cluster), expected, "{annotations}");
    }
}

#[test]
fn a_restriction_that_plain_http_bypasses_gets_a_warning() {
    const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";
    for (entry_points, of_root, is_warned) in [
        ("websecure", json!({}), true),
        ("web,websecure", json!({}), false),
        ("websecure", json!({ENTRY_POINTS: "websecure"}), false),
        // It may redirect.
        ("websecure", json!({USES: "retry@file"}), false),
    ] {
        let mut cluster = with_definitions(0);
        put(&mut cluster, INGRESSES, "root", ingress("/", "Prefix", of_root.clone()));
        let restricted = json!({USES: "retry@file", ENTRY_POINTS: entry_points});
        put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", restricted));
        let snapshot = cluster.snapshot();
        let admin = snapshot.find(INGRESSES, "shop", "admin").unwrap().object();
        let warning = Addon::of(&snapshot).unwrap().warning(admin);
        assert_eq!(warning.is_some(), is_warned, "{entry_points} {of_root}: {warning:?}");
        assert!(warning.is_none_or(|it| it.contains("serves http://a.test/admin")));
    }
}

#[test]
fn guards_follow_a_chain_to_its_secret_and_go_with_the_addon() {
    let mut cluster = with_definitions(10);
    put(&mut cluster, MIDDLEWARES, "all", json!({"spec": {"chain": {"middlewares": [{"name": "login"}]}}}));
    put(&mut cluster, MIDDLEWARES, "login", json!({"spec": {"basicAuth": {"secret": "users"}}}));
    put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", json!({USES: "shop-all@kubernetescrd"})));
    let rule = json!({"match": "Host(`b`)", "middlewares": [{"name": "all"}]});
    put(&mut cluster, INGRESS_ROUTES, "route", json!({"spec": {"routes": [rule]}}));
    assert_eq!(protection(&cluster), "Secret Secret 60");
    put(&mut cluster, "secrets", "users", json!({"data": {"users": "YTpi"}}));
    assert_eq!(protection(&cluster), "58");
    cluster.delete(MIDDLEWARES, "shop", "login", DeleteOptions::default());
    cluster.settle();
    assert_eq!(protection(&cluster), "Missing Missing 60");
    let plan = Guards::new(false).reconcile(&cluster.context(), &ObjectName::new(NAMESPACE, NAME));
    assert_eq!(plan.writes.iter().map(|it| it.resource).collect::<Vec<_>>(), [INGRESSES, INGRESS_ROUTES, SERVICES]);
}

#[test]
fn another_ingress_of_the_host_cannot_lift_a_restriction() {
    for (kind, annotations, alone, together) in [
        ("Exact", json!({USES: "retry@file"}), "31", "Outranked 34"),
        (
            "Prefix",
            json!({OPTIONS: "shop-o@kubernetescrd"}),
            "58 shop-o@kubernetescrd",
            "TlsConflict 60 60 shop-o@kubernetescrd",
        ),
        ("Prefix", json!({OPTIONS: "x@file"}), "Missing 60 60 x@file", "Missing 60 60"),
    ] {
        let mut cluster = with_definitions(10);
        put(&mut cluster, TLS_OPTIONS, "o", json!({}));
        put(&mut cluster, INGRESSES, "admin", ingress("/admin", kind, annotations));
        assert_eq!(protection(&cluster), alone);
        put(&mut cluster, INGRESSES, "public", ingress("/", "Prefix", json!({})));
        assert_eq!(protection(&cluster), together);
    }
}

/// The priorities in the guards that are IngressRoutes.
fn route_guards(cluster: &Cluster) -> Vec<i64> {
    let guards = cluster.objects(INGRESS_ROUTES).into_iter().filter(traefik::is_guard);
    let rules = guards.flat_map(|it| it.get(&["spec", "routes"]).unwrap().as_array().unwrap().clone());
    rules.map(|it| it["priority"].as_i64().unwrap()).collect()
}

#[test]
fn an_ingress_cannot_lift_the_restriction_of_an_ingress_route() {
    let admin = |priority: i64| {
        let rule = "Host(`a.test`) && PathPrefix(`/api/admin`)";
        json!({"match": rule, "priority": priority, "middlewares": [{"name": "retry@file"}]})
    };
    let open = json!({"match": "Host(`a.test`) && Path(`/api/x`)"});
    let sibling = json!({"match": "Host(`a.test`)", "priority": 100});
    for (rules, annotations, gap, guards) in [
        (json!([admin(0)]), json!({}), "Outranked", vec![56]),
        (json!([admin(0)]), json!({USES: "retry@file"}), "54", vec![41]),
        (json!([admin(70), open]), json!({}), "", vec![69, 31]),
        (json!([admin(70), sibling]), json!({}), "Outranked", vec![101, 101]),
    ] {
        let mut cluster = with_definitions(10);
        put(&mut cluster, INGRESSES, "api", ingress("/api", "Prefix", annotations));
        put(&mut cluster, INGRESS_ROUTES, "admin", json!({"spec": {"routes": rules}}));
        assert_eq!((protection(&cluster).as_str(), route_guards(&cluster)), (gap, guards), "{rules}");
    }
}

#[test]
fn no_wider_route_can_lift_the_restriction_of_an_ingress() {
    let route = |rule: &str| json!({"spec": {"routes": [{"match": rule, "priority": 100}]}});
    let on_host = |host: Value| {
        let mut all = ingress("/", "Prefix", json!({"traefik.ingress.kubernetes.io/router.priority": "100"}));
        all["spec"]["rules"][0]["host"] = host;
        all
    };
    for (definitions, storage, rival, expected) in [
        (10, INGRESS_ROUTES, route("Host(`a.test`)"), "Outranked 101"),
        (10, INGRESS_ROUTES, route("PathPrefix(`/admin`)"), "Outranked 101"),
        (10, INGRESS_ROUTES, route("Host(`a.test`) && !PathPrefix(`/admin`)"), "58"),
        (9, INGRESS_ROUTES, route("Host(`a.test`)"), "58"),
        (10, INGRESSES, on_host(json!("*.test")), "Outranked 101"),
        (10, INGRESSES, on_host(Value::Null), "Outranked 101"),
        (10, INGRESSES, on_host(json!("b.test")), "58"),
    ] {
        let mut cluster = with_definitions(definitions);
        put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", json!({USES: "retry@file"})));
        put(&mut cluster, storage, "rival", rival.clone());
        assert_eq!(protection(&cluster), expected, "{rival}");
    }
}

#[test]
fn an_ingress_that_loses_its_class_stays_guarded_until_another_controller_serves_it() {
    let status = |addresses: &[&str]| json!({"loadBalancer": {"ingress": addresses.iter().map(|ip| json!({"ip": ip})).collect::<Vec<_>>()}});
    let mut cluster = with_definitions(0);
    cluster.patch_status(SERVICES, NAMESPACE, NAME, status(&["10.0.0.1", "10.0.0.2"]));
    put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", json!({USES: "retry@file"})));
    cluster.patch(INGRESSES, "shop", "admin", json!({"spec": {"ingressClassName": "typo"}}));
    for (address, expected) in [("10.0.0.1", "NoClass 60"), ("10.0.9.9", "")] {
        cluster.patch_status(INGRESSES, "shop", "admin", status(&[address]));
        cluster.settle();
        assert_eq!(protection(&cluster), expected, "{address}");
    }
}

#[test]
fn a_rejected_guard_holds_up_only_its_own_route() {
    let mut cluster = with_definitions(0);
    put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", json!({USES: "retry@file"})));
    put(&mut cluster, INGRESSES, "api", ingress("/api", "Prefix", json!({USES: "retry@file"})));
    assert_eq!(protection(&cluster), "54 58");
    cluster.limit(INGRESSES, 0);
    cluster.patch(INGRESSES, "shop", "admin", json!({"metadata": {"annotations": {USES: "login@file"}}}));
    cluster.delete(INGRESSES, "shop", "api", DeleteOptions::default());
    cluster.settle();
    assert_eq!(protection(&cluster), "Missing 58");
    cluster.limit(INGRESSES, 10);
    cluster.advance(std::time::Duration::from_secs(10));
    cluster.settle();
    assert_eq!(protection(&cluster), "Missing 60");
}

fn with_guard_file() -> Cluster {
    let mut cluster = Cluster::with(|_| IngressDuty::new(addon(&[]), false).controllers());
    add_node(&mut cluster, "a1", "a", None);
    cluster
}

fn guard_file(cluster: &Cluster) -> String {
    cluster.object(CONFIG_MAPS, NAMESPACE, NAME).unwrap().text(&["data", GUARD_FILE]).to_owned()
}

#[test]
fn a_guard_in_the_file_is_no_object_and_no_template() {
    let mut cluster = with_guard_file();
    put(&mut cluster, INGRESSES, "admin", ingress("/{{{a}}\u{85}", "Exact", json!({USES: "login@file"})));
    assert_eq!(protection(&cluster), "Missing");
    let text = guard_file(&cluster);
    assert!(text.is_ascii() && !text.contains("{{"), "{text}");
    let file: Value = serde_json::from_str(&text).unwrap();
    let routers: Vec<_> = file["http"]["routers"].as_object().unwrap().values().collect();
    let rule = r#"Host("a.test") && Path("/{{{a}}\u0085")"#;
    assert_eq!(routers, [&json!({"rule": rule, "priority": rule.len() + 1, "service": "traefik-guard"})]);
    let snapshot = cluster.snapshot();
    let addon = Addon::of(&snapshot).unwrap();
    assert!(addon.is_refused(addon.routes()[0]));
}

#[test]
fn guards_are_objects_until_no_pod_needs_them_and_external_dns_skips_them() {
    let mut cluster = with_guard_file();
    let labels = json!({"app.kubernetes.io/name": NAME, MANAGED_BY.0: MANAGED_BY.1});
    let metadata = json!({"name": "traefik-old", "namespace": NAMESPACE, "labels": labels});
    cluster.create("pods", json!({"metadata": metadata, "spec": {"containers": [{"name": NAME, "image": "t"}]}}));
    put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", json!({USES: "login@file"})));
    assert!(guard_file(&cluster).contains("refusing-"));
    let guard = cluster.objects(INGRESSES).into_iter().find(traefik::is_guard).unwrap();
    assert_eq!(guard.annotation("external-dns.alpha.kubernetes.io/controller"), Some("barque"));
    let after = |cluster: &mut Cluster, seconds: u64| {
        cluster.advance(std::time::Duration::from_secs(seconds));
        cluster.settle();
        protection(cluster)
    };
    assert_eq!(after(&mut cluster, 60), "Missing 60");
    cluster.patch_status("pods", NAMESPACE, "traefik-old", json!({"phase": "Succeeded"}));
    assert_eq!(after(&mut cluster, 6), "Missing 60");
    assert_eq!(after(&mut cluster, 11), "Missing");
    assert!(cluster.object(SERVICES, NAMESPACE, "traefik-guard").is_none());
}

#[test]
fn a_traefik_without_guards_is_updated_and_guarded_while_its_pods_serve() {
    let mut cluster = with_guard_file();
    let current = template(&cluster);
    let pod = json!({"containers": [{"name": NAME, "image": "t", "args": ["--ping=true"]}]});
    let labels = json!({"app.kubernetes.io/name": NAME, MANAGED_BY.0: MANAGED_BY.1});
    let metadata = json!({"name": "traefik-old", "namespace": NAMESPACE, "labels": labels});
    cluster.create("pods", json!({"metadata": metadata, "spec": pod}));
    cluster.patch(DEPLOYMENTS, NAMESPACE, NAME, json!({"spec": {"template": {"spec": pod}}}));
    put(&mut cluster, INGRESSES, "admin", ingress("/admin", "Prefix", json!({USES: "login@file"})));
    assert_eq!((template(&cluster), protection(&cluster).as_str()), (current, "Missing 60"));
}
