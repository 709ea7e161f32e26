//! A network that cannot work says why.

use barque_tests::hosts::Role::{MasterAndNode, Spare};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use serde_json::json;

use super::{condition, create, pod, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_working_network_names_the_cause_and_gets_no_pods() {
    // Room for two nodes with one Pod each.
    let master_config = Some("podNetworks: {clusterCidrs: [10.244.0.0/29], nodeMaskSizeIpv4: 30}".to_owned());
    let Some(hosts) = Hosts::launch(Plan { master_config, ..Plan::new(&[MasterAndNode, Spare]) }).await else { return };
    let kubectl = hosts.kubectl("h1");
    kubectl.apply("apiVersion: v1\nkind: Node\nmetadata: {name: other}").await;
    until(&hosts, "h1", "kubectl get node other -o yaml | grep 10.244.0.4/30").await;
    let mut waiting = pod("waiting", "");
    waiting["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "h2"});
    create(&hosts, &waiting).await;

    hosts.install("h2", Daemon::Agent).await;
    hosts.sh("h2", "ip address add 10.244.0.100/24 dev eth0; iptables -A INPUT -p udp --dport 8472 -j DROP").await.ok();
    let taken = hosts.network("h2").run(|| std::net::UdpSocket::bind("0.0.0.0:8472").unwrap()).unwrap();
    hosts.start("h2", Daemon::Agent);
    assert!(condition(&hosts, "h2", "True NoPodCIDR").await.contains("used up"));
    kubectl.ok("delete node other").await;
    condition(&hosts, "h2", "overlaps a host network (10.244.0.0/29 and the address 10.244.0.100/24 of eth0)").await;
    hosts.sh("h2", "ip address delete 10.244.0.100/24 dev eth0").await.ok();
    condition(&hosts, "h2", "True NetworkSetupFailed: UDP port 8472 for VXLAN is in use").await;
    drop(taken);
    assert!(condition(&hosts, "h2", "True TunnelBlocked: no answer from h1").await.contains("UDP port 8472"));
    condition(&hosts, "h1", "False PeersUnreachable: no answer from h2").await;
    assert!(hosts.barque("h1", &["cluster", "status"]).await.stdout.contains("UDP port 8472"));
    assert_eq!(kubectl.ok("get pod waiting -o jsonpath={.spec.nodeName}").await, "");

    hosts.sh("h2", "iptables -D INPUT -p udp --dport 8472 -j DROP").await.ok();
    hosts.pod_ready("default", "waiting").await;
    condition(&hosts, "h1", "False PodNetworkReady").await;

    create(&hosts, &pod("second", "h2")).await;
    until(&hosts, "h1", "kubectl get events | grep \"no free address in the node's podCIDR 10.244.0.4/30\"").await;
    kubectl.ok("delete pod waiting").await;
    assert_eq!(hosts.pod_ready("default", "second").await["status"]["podIP"], "10.244.0.6");
}
