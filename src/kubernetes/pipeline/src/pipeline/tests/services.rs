//! Allocation of addresses and ports.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::Reason;
use barque_api::service_addresses::{self, NODE_PORTS, port_record};
use barque_runtime::WriteKind;
use barque_store::{Limits, Store};
use serde_json::{Value, json};

use crate::options::PipelineOptions;
use crate::pipeline::services::ADDRESSES;
use crate::pipeline::{DeleteOptions, Door, Written};
use crate::testing::{Cluster, parse, service};

fn in_use(cluster: &Cluster, resource: &str) -> BTreeSet<String> {
    let snapshot = cluster.store.view().snapshot();
    snapshot.list(resource, None).map(|record| record.key().object.name.to_string()).collect()
}

fn of_type(name: &str, kind: &str) -> Value {
    let mut service = service(name);
    service["spec"]["type"] = json!(kind);
    service
}

fn with_address(name: &str, address: &str) -> Value {
    let mut service = service(name);
    service["spec"]["clusterIP"] = json!(address);
    service
}

#[tokio::test]
async fn an_address_is_given_kept_and_released() {
    let cluster = Cluster::start().await;
    let written = cluster.create("services", service("a")).await.expect("created");
    let address = written.record.object().text(&["spec", "clusterIP"]).to_owned();
    assert!(address.starts_with("10.96."), "{address}");
    assert_eq!(written.record.object().get(&["spec", "clusterIPs"]), Some(&json!([address])));
    assert_eq!(in_use(&cluster, ADDRESSES), BTreeSet::from([address.clone()]));

    let mut replaced = service("a");
    replaced["metadata"]["namespace"] = json!("default");
    replaced["metadata"]["labels"] = json!({"x": "y"});
    let written = cluster.update("services", Door::Main, replaced).await.expect("updated");
    assert_eq!(written.record.object().text(&["spec", "clusterIP"]), address);

    cluster.delete("services", "a", DeleteOptions::default()).await.expect("deleted");
    assert!(in_use(&cluster, ADDRESSES).is_empty());
}

/// Keeps out that a Service takes the record of another's address with it: a
/// third one could get that address.
#[tokio::test]
async fn an_address_that_is_anothers_by_now_is_not_released() {
    let cluster = Cluster::start().await;
    let address = "10.96.0.77";
    for name in ["a", "b"] {
        cluster.create("services", with_address(name, address)).await.expect("free");
        cluster.delete(ADDRESSES, address, DeleteOptions::default()).await.expect("deleted");
    }
    cluster.create("services", with_address("c", address)).await.expect("free");
    let outside = json!({"spec": {"type": "ExternalName", "externalName": "example.com"}});
    cluster.merge("services", "a", Door::Main, outside).await.expect("patched");
    cluster.delete("services", "b", DeleteOptions::default()).await.expect("deleted");
    assert_eq!(in_use(&cluster, ADDRESSES), BTreeSet::from([address.to_owned()]));
    cluster.delete("services", "c", DeleteOptions::default()).await.expect("deleted");
    assert!(in_use(&cluster, ADDRESSES).is_empty());
}

async fn of_both_families() -> Cluster {
    let options = PipelineOptions { second_service_cidr: "fd00::/108".parse().ok(), ..PipelineOptions::default() };
    Cluster::with(options, Limits::default()).await
}

fn addresses(written: &Written) -> Vec<String> {
    service_addresses::addresses(written.record.object()).iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn a_service_gets_an_address_of_each_family_that_it_asks_for() {
    let cluster = of_both_families().await;
    let cidrs = cluster.store.view().snapshot().list("servicecidrs.networking.k8s.io", None).next().cloned();
    assert_eq!(cidrs.expect("one").object().get(&["spec", "cidrs"]), Some(&json!(["10.96.0.0/16", "fd00::/108"])));

    let single = cluster.create("services", service("a")).await.expect("created");
    let first = addresses(&single);
    assert!(first.len() == 1 && first[0].starts_with("10.96."), "{first:?}");
    let both = json!({"spec": {"ipFamilyPolicy": "RequireDualStack"}});
    let both = addresses(&cluster.merge("services", "a", Door::Main, both).await.expect("patched"));
    assert!(both.len() == 2 && both[0] == first[0] && both[1].starts_with("fd00::"), "{both:?}");
    assert_eq!(in_use(&cluster, ADDRESSES), BTreeSet::from_iter(both.clone()));

    // Who knows nothing of a second address does not take it away.
    let mut older = with_address("a", &first[0]);
    older["metadata"]["namespace"] = json!("default");
    assert_eq!(addresses(&cluster.update("services", Door::Main, older).await.expect("updated")), both);

    let back = json!({"spec": {"ipFamilyPolicy": "SingleStack"}});
    assert_eq!(addresses(&cluster.merge("services", "a", Door::Main, back).await.expect("patched")), first);
    assert_eq!(in_use(&cluster, ADDRESSES), BTreeSet::from_iter(first));

    let mut newer = with_address("b", "fd00::7");
    newer["spec"]["ipFamilyPolicy"] = json!("PreferDualStack");
    let newer = cluster.create("services", newer).await.expect("free");
    assert_eq!(newer.record.object().get(&["spec", "ipFamilies"]), Some(&json!(["IPv6", "IPv4"])));
    assert_eq!(newer.record.object().text(&["spec", "clusterIP"]), "fd00::7");
    let error = cluster.create("services", with_address("c", "fd00::7")).await.expect_err("taken");
    assert!(error.message.contains("failed to allocate IP fd00::7: provided IP is already allocated"), "{error}");
    for name in ["a", "b"] {
        cluster.delete("services", name, DeleteOptions::default()).await.expect("deleted");
    }
    assert!(in_use(&cluster, ADDRESSES).is_empty());
}

#[tokio::test]
async fn a_chosen_address_must_be_free_and_in_range() {
    let cluster = Cluster::start().await;
    cluster.create("services", with_address("a", "10.96.0.77")).await.expect("free");
    let error = cluster.create("services", with_address("b", "10.96.0.77")).await.expect_err("taken");
    assert!(error.message.contains("failed to allocate IP 10.96.0.77: provided IP is already allocated"), "{error}");
    let error = cluster.create("services", with_address("b", "10.1.0.1")).await.expect_err("outside");
    assert!(error.message.contains("not in the valid range"), "{error}");
    cluster.create("services", with_address("headless", "None")).await.expect("no address");
    assert_eq!(in_use(&cluster, ADDRESSES).len(), 1);
}

#[tokio::test]
async fn node_ports_follow_the_type() {
    let cluster = Cluster::start().await;
    let written = cluster.create("services", of_type("a", "NodePort")).await.expect("created");
    let port = written.record.object().get(&["spec", "ports"]).expect("ports")[0]["nodePort"].as_u64().expect("given");
    assert!((30_086..=32_767).contains(&port), "the lowest are left to those who choose");
    assert_eq!(in_use(&cluster, NODE_PORTS), BTreeSet::from([port.to_string()]));

    let mut second = of_type("b", "NodePort");
    second["spec"]["ports"][0]["nodePort"] = json!(port);
    let error = cluster.create("services", second.clone()).await.expect_err("taken");
    assert!(error.message.contains("spec.ports[0].nodePort") && error.message.contains("already allocated"), "{error}");
    let mut checked = of_type("b", "LoadBalancer");
    checked["spec"]["ports"][0]["nodePort"] = json!(30_001);
    checked["spec"]["healthCheckNodePort"] = json!(30_001);
    checked["spec"]["externalTrafficPolicy"] = json!("Local");
    let error = cluster.create("services", checked).await.expect_err("one port for two purposes");
    assert!(error.message.contains("already allocated"), "{error}");
    second["spec"]["ports"][0]["nodePort"] = json!(80);
    let error = cluster.create("services", second).await.expect_err("outside");
    assert!(error.message.contains("The range of valid ports is 30000-32767"), "{error}");

    let back = json!({"spec": {"type": "ClusterIP"}});
    let written = cluster.merge("services", "a", Door::Main, back).await.expect("patched");
    assert!(written.record.object().get(&["spec", "ports"]).expect("ports")[0].get("nodePort").is_none());
    assert!(in_use(&cluster, NODE_PORTS).is_empty());
    let outside = json!({"spec": {"type": "ExternalName", "externalName": "example.com"}});
    cluster.merge("services", "a", Door::Main, outside).await.expect("patched");
    assert!(in_use(&cluster, ADDRESSES).is_empty());
}

#[tokio::test]
async fn node_ports_stay_with_the_names_of_ports() {
    let cluster = Cluster::start().await;
    let both = |first: u16| json!([{"name": "a", "port": first}, {"name": "b", "port": 81}]);
    let numbers = |written: &Written| -> Vec<Value> {
        let ports = written.record.object().get(&["spec", "ports"]).and_then(Value::as_array);
        ports.expect("ports").iter().map(|port| port["nodePort"].clone()).collect()
    };
    let mut balancer = of_type("a", "LoadBalancer");
    balancer["metadata"]["namespace"] = json!("default");
    balancer["spec"]["ports"] = both(80);
    let given = numbers(&cluster.create("services", balancer.clone()).await.expect("created"));
    balancer["spec"]["ports"] = both(8080);
    assert_eq!(numbers(&cluster.update("services", Door::Main, balancer.clone()).await.expect("updated")), given);

    // Who no longer wants any says which are to go.
    balancer["spec"]["allocateLoadBalancerNodePorts"] = json!(false);
    balancer["spec"]["ports"][1]["nodePort"] = given[1].clone();
    let written = cluster.update("services", Door::Main, balancer).await.expect("updated");
    assert_eq!(numbers(&written), [Value::Null, given[1].clone()]);
    assert_eq!(in_use(&cluster, NODE_PORTS), BTreeSet::from([given[1].to_string()]));
}

#[tokio::test]
async fn the_record_of_a_node_port_follows_its_service_only() {
    let cluster = Cluster::start().await;
    let mut wanted = of_type("a", "NodePort");
    wanted["spec"]["ports"][0]["nodePort"] = json!(30_080);
    let service = parse(json!(cluster.create("services", wanted).await.expect("created").record.object().0));
    let write = async |port: u16, kind: WriteKind| {
        let written = cluster.pipeline.write_port(&Cluster::context(), &port.to_string(), kind).await;
        written.map(drop).map_err(|error| error.reason)
    };
    let take = |port: u16| WriteKind::Create(port_record(port, &service));
    let give_back = |uid: &str| {
        WriteKind::Delete(barque_runtime::DeleteOptions { uid: Some(uid.to_owned()), ..Default::default() })
    };
    assert_eq!(write(30_080, take(30_080)).await, Err(Reason::AlreadyExists));
    assert_eq!(write(30_081, take(30_081)).await, Err(Reason::NotFound), "the Service has another one");
    assert_eq!(write(30_080, give_back("another")).await, Err(Reason::NotFound));
    assert_eq!(write(30_080, give_back(service.uid())).await, Ok(()));
    assert!(in_use(&cluster, NODE_PORTS).is_empty());
    assert_eq!(write(30_080, take(30_080)).await, Ok(()));
    assert_eq!(in_use(&cluster, NODE_PORTS), BTreeSet::from(["30080".to_owned()]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_small_range_is_used_up_exactly_once_each() {
    let options = PipelineOptions { service_cidr: "10.9.0.0/27".parse().expect("valid"), ..PipelineOptions::default() };
    let cluster = Arc::new(Cluster::with(options, Limits::default()).await);
    let tasks: Vec<_> = (0..40)
        .map(|i| {
            let cluster = Arc::clone(&cluster);
            tokio::spawn(async move { cluster.create("services", service(&format!("s{i}"))).await.is_ok() })
        })
        .collect();
    let mut made = 0;
    for task in tasks {
        made += usize::from(task.await.expect("no panic"));
    }
    let addresses: BTreeSet<_> = {
        let snapshot = cluster.store.view().snapshot();
        snapshot.list("services", None).map(|s| s.object().text(&["spec", "clusterIP"]).to_owned()).collect()
    };
    // Network, broadcast and the first address are not given away.
    assert_eq!((made, addresses.len()), (29, 29));
    assert_eq!(addresses, in_use(&cluster, ADDRESSES));
}

#[tokio::test]
async fn an_address_that_the_server_keeps_is_nobodys() {
    let cluster = Cluster::start().await;
    let is_owned = |written: &Written| {
        let entries = written.record.object().get(&["metadata", "managedFields"]).expect("managers");
        entries.to_string().contains("\"f:clusterIP\"")
    };
    assert!(is_owned(&cluster.create("services", with_address("a", "10.96.0.77")).await.expect("created")));
    let again = cluster.create("services", with_address("a", "10.96.0.77")).await.expect_err("it is there");
    assert_eq!(again.reason, Reason::AlreadyExists);
    let mut replaced = service("a");
    replaced["metadata"]["namespace"] = json!("default");
    let written = cluster.update("services", Door::Main, replaced).await.expect("updated");
    assert_eq!(written.record.object().text(&["spec", "clusterIP"]), "10.96.0.77");
    assert!(!is_owned(&written));
}
