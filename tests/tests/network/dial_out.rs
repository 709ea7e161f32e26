//! Nodes that accept no connections, by the commands of docs/operate/nat.md.

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use serde_json::json;
use tokio::time::Instant;

use super::echo::{BULK_PORT, Echo};
use super::{has_wireguard, pod, service, until};

const BEHIND_NAT: [&str; 2] = ["h2", "h3"];

/// Lets a host open connections, under the switch's address, and receive none.
fn put_behind_nat(hosts: &Hosts, host: &str) {
    let address = hosts.ipv4(host);
    let rules = format!(
        "add table ip home; \
         add chain ip home inbound {{ type filter hook forward priority 0; }}; \
         add chain ip home outbound {{ type nat hook postrouting priority 100; }}; \
         add rule ip home inbound ip daddr {address} ct state new drop; \
         add rule ip home outbound ip saddr {address} masquerade"
    );
    let output = hosts.bed().switch_command("nft").arg(rules).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Joins and starts a dial-out node.
pub async fn join_from_behind_nat(hosts: &Hosts, host: &str) {
    let token = hosts.barque("h1", &["cluster", "token", "create", "--role=node"]).await.ok();
    put_behind_nat(hosts, host);
    let (server, address) = (hosts.url("h1"), hosts.ipv4(host).to_string());
    let join = ["join-node", token.trim(), "--server", &server, "--name", host, "--address", &address, "--dial-out"];
    hosts.barque(host, &join).await.ok();
    hosts.start(host, Daemon::Agent);
}

#[tokio::test]
async fn nodes_behind_nat_run_pods_services_logs_and_exec() {
    if !has_wireguard() {
        return;
    }
    let began = Instant::now();
    let step = |what: &str| eprintln!("[{:>3} s] {what}", began.elapsed().as_secs());
    let roles = [Role::MasterAndNode, Role::Spare, Role::Spare];
    let plan = Plan { routed: true, init_arguments: vec!["--wireguard"], ..Plan::new(&roles) };
    let Some(hosts) = Hosts::launch(plan).await else { return };

    step("two nodes join from behind NAT");
    for host in BEHIND_NAT {
        join_from_behind_nat(&hosts, host).await;
    }
    for host in BEHIND_NAT {
        hosts.node_ready(host).await;
    }
    let mut talker = pod("a", "h2");
    talker["spec"]["containers"][0]["command"] = json!(["sh", "-c", "echo started; sleep 3600"]);
    let [a, b, hub] = Echo::pods(&hosts, [talker, pod("b", "h3"), pod("hub", "h1")]).await;

    step("logs, exec and the kubelet endpoints work");
    let logs = "kubectl logs a | grep -x started";
    until(&hosts, "h1", logs).await;
    until(&hosts, "h1", "head -c 3000000 /dev/zero | kubectl exec -i b -- busybox cat | wc -c | grep -x 3000000").await;
    until(&hosts, "h1", "kubectl get --raw /api/v1/nodes/h2/proxy/metrics/cadvisor | grep container_scrape_error")
        .await;

    step("an upgrade reaches the agent");
    until(&hosts, "h1", "echo {} | kubectl create --raw /barque/v1/upgrade/nodes/h3/status -f - | grep instance").await;

    step("Pods reach each other in all directions, under their own addresses");
    let ip = service(&hosts, "b", json!({"selector": {"name": "b"}, "ports": [{"port": 80}]})).await[0];
    assert_eq!(a.reaches(ip, 80, &["b"]).await.client, a.ips[0]);
    assert_eq!(hub.reaches(ip, 80, &["b"]).await.client, hub.ips[0]);
    assert_eq!(b.ask(a.ips[0], BULK_PORT).await.client, b.ips[0]);

    step("the doctor finds the other nodes");
    let doctor =
        format!("'{}' doctor | grep -E 'ok +tunnel +reaches h1, h3'", barque_tests::process::barque().display());
    until(&hosts, "h2", &doctor).await;

    step("the agents call a restarted master again");
    hosts.stop("h1", Daemon::Master).await;
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    until(&hosts, "h1", logs).await;

    step("a stopped agent is named as the cause");
    hosts.stop("h2", Daemon::Agent).await;
    until(&hosts, "h1", "kubectl logs a 2>&1 | grep 'it dials out'").await;
}
