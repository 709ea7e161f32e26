//! Logs, exec and Pod traffic on a node that joined by DNS name, or whose address changes.

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use serde_json::json;

use super::{create, pod, until};

async fn reports(hosts: &Hosts, address: &str) {
    until(hosts, "h1", &format!("kubectl get node h2 -o wide | grep -F ' {address} '")).await;
}

async fn is_reachable_at(hosts: &Hosts, address: &str, peer: &str) {
    reports(hosts, address).await;
    until(hosts, "h1", "kubectl logs moved | grep -x started").await;
    until(hosts, "h1", &format!("kubectl exec moved -- busybox ping -c 1 -W 1 {peer}")).await;
}

#[tokio::test]
async fn a_node_stays_reachable_when_its_address_changes() {
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::MasterAndNode, Role::Spare])).await else { return };
    let [a, b, c, _] = hosts.ipv4("h2").octets();
    let [named, renumbered, detected, nat] = [201, 202, 203, 204].map(|last| format!("{a}.{b}.{c}.{last}"));
    let publish = |address: &str| format!("echo '{address} worker.test' >>/etc/hosts");
    let replace = |address: &str| format!("ip -4 address flush dev eth0; ip address add {address}/24 dev eth0");

    // The name selects a secondary address, not that of the default route.
    hosts.sh("h2", &format!("ip address add {named}/24 dev eth0; {}", publish(&named))).await.ok();
    let token = hosts.barque("h1", &["cluster", "token", "create", "--role=node"]).await.ok();
    let join = ["join-node", token.trim(), "--server", &hosts.url("h1"), "--name=h2", "--address=worker.test"];
    hosts.barque("h2", &join).await.ok();
    hosts.start("h2", Daemon::Agent);
    hosts.node_ready("h2").await;
    let mut moved = pod("moved", "h2");
    moved["spec"]["containers"][0]["command"] = json!(["sh", "-c", "echo started; sleep 3600"]);
    // A slow machine must not turn the interruption into an eviction.
    moved["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    create(&hosts, &moved).await;
    create(&hosts, &pod("peer", "h1")).await;
    let peer = hosts.pod_ready("default", "peer").await;
    let peer = peer["status"]["podIP"].as_str().unwrap();
    let before = hosts.pod_ready("default", "moved").await;
    is_reachable_at(&hosts, &named, peer).await;

    // The running agent follows the name.
    hosts.sh("h2", &format!("{}; {}", publish(&renumbered), replace(&renumbered))).await.ok();
    is_reachable_at(&hosts, &renumbered, peer).await;
    until(&hosts, "h1", "kubectl exec moved -- busybox nslookup -type=a kubernetes.default.svc.cluster.local").await;

    // An address that was never local is kept, for NAT.
    for address in [&nat, &renumbered] {
        hosts.stop("h2", Daemon::Agent).await;
        hosts.configure("h2", Daemon::Agent, &format!("{{address: {address}, addressName: null}}"));
        hosts.start("h2", Daemon::Agent);
        reports(&hosts, address).await;
    }

    // One that was lost while the agent was down is replaced.
    hosts.stop("h2", Daemon::Agent).await;
    hosts.sh("h2", &replace(&detected)).await.ok();
    hosts.start("h2", Daemon::Agent);
    is_reachable_at(&hosts, &detected, peer).await;
    let after = hosts.pod_ready("default", "moved").await;
    assert_eq!(barque_tests::docker::container_ids(&after), barque_tests::docker::container_ids(&before));
}
