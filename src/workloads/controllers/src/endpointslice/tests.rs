use super::*;
use crate::testing::Cluster;
use barque_api::typed;
use barque_runtime::DeleteOptions;
use serde_json::json;

fn cluster() -> Cluster {
    let mut cluster = Cluster::with(|indexes| vec![Arc::new(EndpointSliceController::new(Arc::clone(indexes))) as _]);
    cluster.create(
        "services",
        json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {
            "selector": {"app": "web"}, "clusterIP": "10.0.0.1",
            "ports": [{"name": "http", "port": 80, "targetPort": "web"}]}}),
    );
    cluster
}

fn pod(cluster: &mut Cluster, name: &str, ip: &str, port: u16, ready: bool) {
    let status = if ready { "True" } else { "False" };
    cluster.create(
        "pods",
        json!({"metadata": {"name": name, "namespace": "default", "labels": {"app": "web"}},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "ports": [
                {"name": "web", "containerPort": port, "protocol": "TCP"}]}]},
            "status": {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}],
                "conditions": [{"type": "Ready", "status": status}]}}),
    );
}

fn slices(cluster: &Cluster) -> Vec<EndpointSlice> {
    let snapshot = cluster.snapshot();
    snapshot.list(SLICES, None).map(|record| EndpointSlice::clone(&record.typed().unwrap())).collect()
}

#[test]
fn a_service_without_pods_has_one_empty_slice() {
    let mut cluster = cluster();
    cluster.settle();
    let slices = slices(&cluster);
    assert_eq!(slices.len(), 1);
    assert!(slices[0].endpoints.as_deref().unwrap_or_default().is_empty());
    let labels = slices[0].metadata.labels.as_ref().unwrap();
    assert_eq!(labels[SERVICE_NAME], "web");
    assert_eq!(labels[MANAGED_BY], MANAGER);
}

#[test]
fn the_unproven_pod_of_a_move_gets_traffic_only_if_the_old_one_fails() {
    use barque_api::pod_move::{REPLACES, SERVING_SINCE};
    for (is_old_ready, annotations, expected) in [
        (true, json!({}), false),
        (false, json!({}), true),
        (true, json!({SERVING_SINCE: "2026-01-01T00:00:00Z"}), true),
    ] {
        let mut cluster = cluster();
        pod(&mut cluster, "old", "10.1.0.1", 8080, is_old_ready);
        pod(&mut cluster, "new", "10.1.0.2", 8080, true);
        let old = cluster.object("pods", "default", "old").unwrap();
        let metadata = json!({"labels": {REPLACES: old.uid()}, "annotations": annotations});
        cluster.patch("pods", "default", "new", json!({"metadata": metadata}));
        cluster.settle();
        let is_listed = slices(&cluster)[0].endpoints.iter().flatten().any(|it| it.addresses == ["10.1.0.2"]);
        assert_eq!(is_listed, expected, "{metadata}");
    }
}

#[test]
fn ports_are_resolved_by_name_in_each_pod() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "10.1.0.1", 8080, true);
    pod(&mut cluster, "b", "10.1.0.2", 9090, true);
    cluster.settle();
    let mut ports: Vec<_> = slices(&cluster)
        .iter()
        .map(|slice| {
            let addresses = &slice.endpoints.as_ref().unwrap()[0].addresses;
            (slice.ports.as_ref().unwrap()[0].port.unwrap(), addresses[0].clone())
        })
        .collect();
    ports.sort();
    assert_eq!(ports, [(8080, "10.1.0.1".to_owned()), (9090, "10.1.0.2".to_owned())]);
}

#[test]
fn conditions_tell_ready_serving_and_terminating_apart() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "10.1.0.1", 8080, true);
    pod(&mut cluster, "b", "10.1.0.2", 8080, false);
    pod(&mut cluster, "c", "10.1.0.3", 8080, true);
    cluster.delete("pods", "default", "c", DeleteOptions::default());
    cluster.settle();
    let slices = slices(&cluster);
    assert_eq!(slices.len(), 1);
    let mut found: Vec<_> = slices[0].endpoints.as_ref().unwrap().iter().collect();
    found.sort_by_key(|endpoint| endpoint.addresses.clone());
    let conditions: Vec<_> = found
        .iter()
        .map(|endpoint| {
            let conditions = endpoint.conditions.as_ref().unwrap();
            (conditions.ready.unwrap(), conditions.serving.unwrap(), conditions.terminating.unwrap())
        })
        .collect();
    assert_eq!(conditions, [(true, true, false), (false, false, false), (false, true, true)]);
}

#[test]
fn whoever_is_published_all_the_same_is_ready_but_does_not_serve() {
    let mut cluster = cluster();
    cluster.patch("services", "default", "web", json!({"spec": {"publishNotReadyAddresses": true}}));
    pod(&mut cluster, "a", "10.1.0.1", 8080, false);
    cluster.settle();
    let endpoints = slices(&cluster)[0].endpoints.clone().unwrap();
    let conditions = endpoints[0].conditions.as_ref().unwrap();
    assert_eq!((conditions.ready, conditions.serving), (Some(true), Some(false)));
}

#[test]
fn sidecars_offer_ports_too() {
    let pod = |policy: &str| -> Pod {
        let ports = json!([{"name": "web", "containerPort": 9090, "protocol": "TCP"}]);
        let sidecar = json!({"name": "s", "restartPolicy": policy, "ports": ports});
        typed::from_value(json!({"spec": {"containers": [{"name": "c"}], "initContainers": [sidecar]}})).unwrap()
    };
    let target_port = Some(IntOrString::String("web".to_owned()));
    let port = ServicePort { port: 80, target_port, ..ServicePort::default() };
    assert_eq!(resolve_port(&port, &pod("Always")).map(|(_, _, number, _)| number), Some(9090));
    assert_eq!(resolve_port(&port, &pod("OnFailure")), None);
}

#[test]
fn a_condition_without_a_time_costs_a_service_no_endpoints() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "10.1.0.1", 8080, true);
    let condition = json!({"type": "example.com/Reached", "status": "True", "reason": "Probed", "message": ""});
    cluster.patch_status("services", "default", "web", json!({"conditions": [condition]}));
    cluster.settle();
    let slices = slices(&cluster);
    assert_eq!(slices.len(), 1);
    assert_eq!(slices[0].endpoints.as_ref().map(Vec::len), Some(1));
}

#[test]
fn slices_are_bounded_and_endpoints_stay_where_they_are() {
    let mut cluster = cluster();
    for number in 0..150 {
        pod(&mut cluster, &format!("p{number:03}"), &format!("10.1.0.{number}"), 8080, true);
    }
    cluster.settle();
    let sizes = |cluster: &Cluster| {
        let mut sizes: Vec<_> = slices(cluster).iter().map(|s| s.endpoints.as_ref().unwrap().len()).collect();
        sizes.sort_unstable();
        sizes
    };
    assert_eq!(sizes(&cluster), [50, 100]);
    let writes = cluster.writes();
    cluster.delete("pods", "default", "p010", DeleteOptions { grace_period_seconds: Some(0), ..Default::default() });
    cluster.settle();
    assert_eq!(sizes(&cluster).iter().sum::<usize>(), 149);
    assert_eq!(cluster.writes() - writes, 1, "only the slice that held it was written");
}

#[test]
fn endpoints_are_meant_for_their_zone_and_follow_their_node() {
    let mut cluster = cluster();
    cluster.create("nodes", json!({"metadata": {"name": "n1", "labels": {ZONE: "east"}}}));
    pod(&mut cluster, "a", "10.1.0.1", 8080, true);
    pod(&mut cluster, "b", "10.1.0.2", 8080, false);
    let mut hints_with = |change: Option<&str>| {
        if let Some(distribution) = change {
            cluster.patch("services", "default", "web", json!({"spec": {"trafficDistribution": distribution}}));
        } else {
            cluster.patch("nodes", "", "n1", json!({"metadata": {"labels": {ZONE: "west"}}}));
        }
        cluster.settle();
        let mut endpoints = slices(&cluster)[0].endpoints.clone().unwrap();
        endpoints.sort_by_key(|endpoint| endpoint.addresses.clone());
        assert_eq!(endpoints[1].hints, None, "an endpoint that is not ready");
        json!([endpoints[0].zone, endpoints[0].hints])
    };
    assert_eq!(hints_with(Some("PreferClose")), json!(["east", {"forZones": [{"name": "east"}]}]));
    assert_eq!(hints_with(None), json!(["west", {"forZones": [{"name": "west"}]}]));
    let both = json!({"forZones": [{"name": "west"}], "forNodes": [{"name": "n1"}]});
    assert_eq!(hints_with(Some("PreferSameNode")), json!(["west", both]));
}

#[test]
fn the_topology_mode_wins_over_the_distribution() {
    let mut cluster = cluster();
    cluster.create("nodes", json!({"metadata": {"name": "n1", "labels": {ZONE: "east"}}}));
    pod(&mut cluster, "a", "10.1.0.1", 8080, true);
    cluster.patch("services", "default", "web", json!({"spec": {"trafficDistribution": "PreferClose"}}));
    for (mode, hinted) in [(Some("Auto"), false), (Some("Disabled"), true), (Some("auto"), false), (None, true)] {
        let annotations = json!({"service.kubernetes.io/topology-mode": mode});
        cluster.patch("services", "default", "web", json!({"metadata": {"annotations": annotations}}));
        cluster.settle();
        let endpoints = slices(&cluster)[0].endpoints.clone().unwrap();
        assert_eq!(endpoints[0].hints.is_some(), hinted, "{mode:?}");
    }
}

/// A node with four processors in each of two zones.
fn two_zones(cluster: &mut Cluster) {
    for (name, zone) in [("n1", "east"), ("n2", "west")] {
        let status = json!({"allocatable": {"cpu": "4"}, "conditions": [{"type": "Ready", "status": "True"}]});
        cluster.create("nodes", json!({"metadata": {"name": name, "labels": {ZONE: zone}}, "status": status}));
    }
}

#[test]
fn the_end_of_the_topology_mode_is_told() {
    let mut cluster = cluster();
    two_zones(&mut cluster);
    pod(&mut cluster, "a", "10.1.0.1", 8080, true);
    pod(&mut cluster, "b", "10.1.0.2", 8080, true);
    cluster.patch("pods", "default", "b", json!({"spec": {"nodeName": "n2"}}));
    let mut told_with = |mode: Option<&str>| {
        let annotations = json!({"service.kubernetes.io/topology-mode": mode});
        cluster.patch("services", "default", "web", json!({"metadata": {"annotations": annotations}}));
        cluster.settle();
        let hinted = slices(&cluster)[0].endpoints.iter().flatten().any(|endpoint| endpoint.hints.is_some());
        (hinted, cluster.told())
    };
    let enabled = "TopologyAwareHintsEnabled: Topology Aware Hints has been enabled, addressType: IPv4".to_owned();
    let disabled = "TopologyAwareHintsDisabled: Topology Aware Hints has been disabled, addressType: IPv4".to_owned();
    assert_eq!(told_with(Some("Auto")), (true, vec![enabled.clone()]));
    assert_eq!(told_with(None), (false, vec![enabled.clone(), disabled.clone()]));
    assert_eq!(told_with(Some("Disabled")), (false, vec![enabled, disabled]), "once");
}

#[test]
fn hints_follow_the_processors_of_the_zones() {
    let mut cluster = cluster();
    two_zones(&mut cluster);
    for number in 1..=4 {
        pod(&mut cluster, &format!("p{number}"), &format!("10.1.0.{number}"), 8080, true);
    }
    cluster.patch("pods", "default", "p4", json!({"spec": {"nodeName": "n2"}}));
    let annotations = json!({"service.kubernetes.io/topology-mode": "Auto"});
    cluster.patch("services", "default", "web", json!({"metadata": {"annotations": annotations}}));
    let meant = |cluster: &mut Cluster| {
        cluster.settle();
        let mut endpoints = slices(cluster)[0].endpoints.clone().unwrap();
        endpoints.sort_by_key(|endpoint| endpoint.addresses.clone());
        let zone = |endpoint: &Endpoint| Some(endpoint.hints.as_ref()?.for_zones.as_ref()?[0].name.clone());
        endpoints.iter().map(|endpoint| zone(endpoint).unwrap_or_default()).collect::<Vec<_>>()
    };
    assert_eq!(meant(&mut cluster), ["west", "east", "east", "west"], "each zone gets half of them");
    let writes = cluster.writes();
    cluster.patch_status("nodes", "", "n1", json!({"allocatable": {"cpu": "5"}}));
    assert_eq!(meant(&mut cluster), ["west", "east", "east", "west"]);
    assert_eq!(cluster.writes(), writes, "a little more is no reason to write");
    cluster.patch_status("nodes", "", "n2", json!({"conditions": [{"type": "Ready", "status": "False"}]}));
    assert_eq!(meant(&mut cluster), [""; 4], "one zone is left");
    let mut told = cluster.told();
    told.dedup();
    let enabled = "TopologyAwareHintsEnabled: Topology Aware Hints has been enabled, addressType: IPv4";
    let disabled = "TopologyAwareHintsDisabled: Insufficient Node information: allocatable CPU or zone not specified \
                    on one or more nodes, addressType: IPv4";
    assert_eq!(told, [enabled, disabled]);
}

#[test]
fn slices_say_when_that_happened_of_which_they_tell() {
    let mut cluster = cluster();
    let told = |cluster: &mut Cluster| {
        cluster.settle();
        cluster.objects(SLICES)[0].annotation(LAST_CHANGE).map(ToOwned::to_owned)
    };
    let turn = |cluster: &mut Cluster, status: &str, time: &str| {
        let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": time});
        cluster.patch_status("pods", "default", "a", json!({"conditions": [ready]}));
    };
    assert_eq!(told(&mut cluster), Some(cluster.now_text()), "when the Service was made");
    pod(&mut cluster, "a", "10.1.0.1", 8080, true);
    turn(&mut cluster, "True", "2026-01-01T00:00:05Z");
    assert_eq!(told(&mut cluster).as_deref(), Some("2026-01-01T00:00:05Z"));
    let writes = cluster.writes();
    turn(&mut cluster, "True", "2026-01-01T00:00:07Z");
    assert_eq!(told(&mut cluster).as_deref(), Some("2026-01-01T00:00:05Z"));
    assert_eq!(cluster.writes(), writes, "the time alone is no reason to write");
    turn(&mut cluster, "False", "2026-01-01T00:00:09Z");
    assert_eq!(told(&mut cluster).as_deref(), Some("2026-01-01T00:00:09Z"));
    cluster.patch("services", "default", "web", json!({"metadata": {"labels": {"a": "b"}}}));
    assert_eq!(told(&mut cluster), None, "no Pod was the reason");
}

#[test]
fn refusals_are_reported() {
    let cluster = cluster();
    let controller = EndpointSliceController::new(Arc::default());
    let mut reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("default", "web"));
    let error = StatusError::forbidden("discovery.k8s.io", "endpointslices", "web-x", "exceeded quota");
    let event = reconcile.batches.remove(0).on_failure.unwrap()(&error).events.remove(0);
    assert_eq!(event.reason, "FailedToUpdateEndpointSlices");
    assert_eq!(event.message, format!("Error updating Endpoint Slices for Service default/web: {error}"));
}
