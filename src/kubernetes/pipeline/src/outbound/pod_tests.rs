//! Routes to Pods.

use std::net::IpAddr;

use barque_store::Store as _;

use super::route::{NoRoute, Route, Router};
use super::{Endpoint, HostPort, PodRef};
use crate::testing::{Cluster, add_node, add_pod};

#[tokio::test]
async fn a_pod_address_is_dialled_only_where_it_leads_to_that_pod() {
    let cluster = Cluster::start().await;
    add_node(&cluster, "here", "10.0.0.1", "docker://28").await;
    add_node(&cluster, "there", "10.0.0.2", "docker://28").await;
    add_node(&cluster, "simulated", "10.0.0.3", "simulated://1").await;
    for (name, node, ip) in [
        ("local", "here", "172.17.0.2"),
        ("rootless", "here", "172.30.0.2"),
        ("finished", "here", "172.17.0.3"),
        ("twin", "there", "172.17.0.2"),
        ("remote", "there", "172.17.0.3"),
        ("routed", "there", "10.244.1.2"),
        ("macvlan", "there", "10.0.0.50"),
        ("shared", "there", "172.31.0.2"),
        ("shared-too", "deleted", "172.31.0.2"),
        ("host", "there", "10.0.0.2"),
        ("orphan", "deleted", "172.17.0.4"),
        ("simulated", "simulated", "10.9.0.1"),
    ] {
        add_pod(&cluster, name, node, ip).await;
    }
    let snapshot = cluster.store.view().snapshot();
    let pod_ranges = ["10.244.0.0/16".parse().unwrap()];
    for (name, ip, on_network, expected) in [
        ("local", "172.17.0.2", false, Ok("direct, then local")),
        ("rootless", "172.30.0.2", false, Ok("rootless, then direct")),
        ("macvlan", "10.0.0.50", false, Ok("macvlan, then direct")),
        ("shared", "172.31.0.2", false, Ok("shared")),
        ("twin", "172.17.0.2", true, Ok("twin")),
        ("orphan", "172.17.0.4", false, Ok("orphan")),
        ("routed", "10.244.1.2", false, Ok("routed")),
        ("routed", "10.244.1.2", true, Ok("direct, then routed")),
        ("host", "10.0.0.2", false, Ok("direct")),
        ("simulated", "10.9.0.1", false, Ok("direct")),
        ("finished", "172.17.0.3", false, Err(NoRoute::Stale("finished".into()))),
        ("local", "172.17.0.9", false, Err(NoRoute::Stale("local".into()))),
        ("", "10.0.0.9", false, Ok("direct")),
        ("", "172.17.0.3", false, Ok("remote")),
        ("", "10.244.1.2", false, Ok("routed")),
        ("", "172.17.0.2", false, Err(NoRoute::Ambiguous)),
        ("", "10.244.9.9", false, Err(NoRoute::OffNetwork)),
    ] {
        let source_for = |target: IpAddr| match target.to_string() {
            target if target.starts_with("172.17.") => Some(IpAddr::from([172, 17, 0, 1])),
            target if target.starts_with("10.244.") && on_network => Some(IpAddr::from([10, 244, 0, 1])),
            _ => Some(IpAddr::from([10, 0, 0, 1])),
        };
        let endpoint = Endpoint {
            server: HostPort { host: ip.into(), port: 443 },
            namespace: Some("default".into()),
            pod: (!name.is_empty()).then(|| PodRef {
                namespace: "default".into(),
                name: name.into(),
                uid: name.into(),
            }),
        };
        let on_local_bridge = |target: IpAddr| target.to_string().starts_with("172.17.");
        let router = Router {
            snapshot: &snapshot,
            pod_ranges: &pod_ranges,
            source_for: &source_for,
            on_local_bridge: &on_local_bridge,
        };
        let chosen = router.routes(&[endpoint]).remove(0).map(|route| match route {
            Route::Direct => "direct".to_owned(),
            Route::Agent(port) => port.pod.name,
            Route::AgentThenDirect(port) => format!("{}, then direct", port.pod.name),
            Route::DirectThenAgent(port) => format!("direct, then {}", port.pod.name),
        });
        assert_eq!(chosen, expected.map(str::to_owned), "{name} at {ip}");
    }
}
