use barque_runtime::DeleteOptions;
use barque_settings::TRAEFIK_IMAGE;

use super::*;
use crate::testing::Cluster;

fn controller(features: IngressFeatures) -> IngressController {
    let options = TraefikOptions { image: TRAEFIK_IMAGE.to_owned(), ..TraefikOptions::default() };
    IngressController(IngressAddon::Installed(options), features)
}

fn cluster_with(features: IngressFeatures) -> Cluster {
    Cluster::with(move |_| vec![Arc::new(controller(features)) as _])
}

fn cluster() -> Cluster {
    cluster_with(IngressFeatures::default())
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
    IngressController(IngressAddon::Removed, IngressFeatures::default())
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
fn only_new_clusters_get_the_timeouts_and_the_label() {
    for (defaults, expected) in [(Defaults::V2, false), (Defaults::V3, true)] {
        let mut cluster = cluster_with(IngressFeatures { defaults, acme: false });
        add_node(&mut cluster, "a1", "a", None);
        let template = template(&cluster).to_string();
        for part in ["readtimeout=0", "idleconntimeout=2s", "barque.dev/avoid-dead-nodes"] {
            assert_eq!(template.contains(part), expected, "{part} in {template}");
        }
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
    let (mut before, mut cluster) = (cluster(), cluster_with(IngressFeatures { defaults: Defaults::V3, acme: true }));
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
fn a_new_ca_restarts_traefik_only_if_it_has_the_route() {
    for acme in [false, true] {
        let features = IngressFeatures { defaults: Defaults::V3, acme };
        let mut cluster = cluster_with(features);
        add_node(&mut cluster, "a1", "a", None);
        let metadata = json!({"name": "kube-root-ca.crt", "namespace": NAMESPACE});
        cluster.create(CONFIG_MAPS, json!({"metadata": metadata, "data": {"ca.crt": "another"}}));
        let plan = controller(features).reconcile(&cluster.context(), &ObjectName::new(NAMESPACE, NAME));
        assert_eq!(plan.writes.len(), usize::from(acme));
    }
}

#[test]
fn the_pin_has_the_security_fixes_of_the_series_that_tests_run() {
    let patch = TRAEFIK_IMAGE.strip_prefix("docker.io/library/traefik:v3.7.").unwrap();
    assert!(patch.parse::<u32>().unwrap() >= 20);
    assert!(include_str!("../../../../tests/tools/traefik-image.sh").contains("\nversion=3.7."));
}
