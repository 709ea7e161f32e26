//! The procedure of docs/operate/networking.md that moves a cluster from Docker's bridge to
//! the Pod network.

use std::io::ErrorKind;

use barque_tests::hosts::Role::{MasterAndNode, Node, Outside};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::process;
use barque_tests::wait::eventually;
use serde_json::json;

use super::echo::Echo;
use super::{condition, pod, service, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_dockers_bridge_moves_node_by_node() {
    let plan = Plan {
        old_docker: true,
        program: process::previous_barque(),
        init_arguments: vec!["--pod-network", "none"],
        ..Plan::new(&[MasterAndNode, Node, Outside])
    };
    if plan.program.is_none() {
        barque_prerequisites::not_run("the upgrade before the migration needs the last release: make test-mixed");
    }
    let Some(hosts) = Hosts::launch(plan).await else { return };
    let kubectl = hosts.kubectl("h1");
    let [a, b] = Echo::pods(&hosts, [pod("a", "h1"), pod("b", "h2")]).await;
    assert_eq!(a.ips, b.ips);
    let spec = |name: &str, port: u16| json!({"type": "NodePort", "selector": {"name": name}, "ports": [{"port": 80, "nodePort": port}]});
    let (to_a, to_b) =
        (service(&hosts, "a", spec("a", 30001)).await[0], service(&hosts, "b", spec("b", 30002)).await[0]);
    let containers = "get pods -o jsonpath={..containerID}";
    let running = kubectl.ok(containers).await;
    let restart = async |host: &str, daemon| {
        hosts.stop(host, daemon).await;
        hosts.set_program(host, &process::barque());
        hosts.start(host, daemon);
    };

    // Old and new work together: a new agent with the old master, then the reverse.
    restart("h1", Daemon::Agent).await;
    condition(&hosts, "h1", "False DockerNetwork").await;
    restart("h1", Daemon::Master).await;
    hosts.master_ready("h1").await;
    b.reaches(service(&hosts, "later", spec("b", 30003)).await[0], 80, &["b"]).await;
    restart("h2", Daemon::Agent).await;
    condition(&hosts, "h2", "False DockerNetwork").await;
    let outside = Echo::on_host(&hosts, "h3");
    let (h1, h2) = (hosts.ipv4("h1").into(), hosts.ipv4("h2").into());
    a.reaches(to_a, 80, &["a"]).await;
    outside.reaches(h2, 30002, &["b"]).await;
    a.fails(to_b, 80, ErrorKind::ConnectionRefused).await;
    let status = async || hosts.barque("h1", &["cluster", "status"]).await.stdout;
    assert!(status().await.contains(&a.ips[0].to_string()), "{}", status().await);

    hosts.configure("h1", Daemon::Master, "podNetworks: {backend: vxlan, clusterCidrs: [10.244.0.0/16]}");
    restart("h1", Daemon::Master).await;
    for node in ["h1", "h2"] {
        condition(&hosts, node, "False PodNetworkReady").await;
    }
    assert_eq!(kubectl.ok(containers).await, running);
    let migrate = async |name: &str, node: &str| {
        kubectl.ok(&format!("drain {node} --ignore-daemonsets --delete-emptydir-data --force")).await;
        kubectl.ok(&format!("delete pods --all-namespaces --field-selector spec.nodeName={node}")).await;
        kubectl.ok(&format!("uncordon {node}")).await;
        Echo::pods(&hosts, [pod(name, node)]).await
    };
    let [a] = migrate("a", "h1").await;
    b.reaches(to_a, 80, &["a"]).await;
    b.reaches(a.ips[0], 80, &["a"]).await;
    until(&hosts, "h1", &format!("kubectl exec b -- nslookup a.default.svc.cluster.local | grep {to_a}")).await;
    outside.reaches(h2, 30002, &["b"]).await;
    a.fails(to_b, 80, ErrorKind::ConnectionRefused).await;
    let [b] = migrate("b", "h2").await;
    hosts.assert_engine("h2", "pod=b").await;
    assert_eq!(a.reaches(to_b, 80, &["b"]).await.client, a.ips[0]);
    outside.reaches(h1, 30002, &["b"]).await;
    eventually("no problem is left", || async {
        let status = status().await;
        if status.contains("networking.md") { Err(status) } else { Ok(()) }
    })
    .await;

    // A Docker network of the operator's choice stays in use.
    hosts.sh("h2", "docker network create --subnet 172.30.0.0/24 own").await.ok();
    hosts.configure("h2", Daemon::Agent, "runtime: {docker: {network: own}}");
    restart("h2", Daemon::Agent).await;
    condition(&hosts, "h2", "False DockerNetwork").await;
    let [c] = Echo::pods(&hosts, [pod("c", "h2")]).await;
    assert_eq!(c.ips[0].to_string(), "172.30.0.2");
    c.reaches(to_a, 80, &["a"]).await;
    until(&hosts, "h1", &format!("kubectl exec c -- nslookup a.default.svc.cluster.local | grep {to_a}")).await;

    // A master that has lost the option does not take the network from running Pods.
    hosts.configure("h1", Daemon::Master, "podNetworks: {backend: none}");
    restart("h1", Daemon::Master).await;
    hosts.master_ready("h1").await;
    restart("h1", Daemon::Agent).await;
    let again = service(&hosts, "again", spec("b", 30004)).await[0];
    b.reaches(again, 80, &["b"]).await;
    a.reaches(again, 80, &["b"]).await;
}
