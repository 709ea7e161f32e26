//! Two machines that reach each other only through one-to-one NAT, and a client outside.

use std::net::{IpAddr, Ipv4Addr};

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use serde_json::json;
use tokio::time::Instant;

use super::echo::{BULK_PORT, Echo};
use super::{has_wireguard, pod, service, until};

/// An address that no host has, in a subnet of the bed that is not in use.
fn public(hosts: &Hosts, number: u8) -> Ipv4Addr {
    let [a, b, c, _] = hosts.bed().range().network().octets();
    Ipv4Addr::new(a, b, c + 15, number)
}

/// Makes the switch translate the addresses of `h1` and `h2`, and drop what they send to each other's own.
/// `stray` leads to `h1` too.
fn translate(hosts: &Hosts, [e1, e2]: [Ipv4Addr; 2], stray: Ipv4Addr) {
    let (i1, i2) = (hosts.ipv4("h1"), hosts.ipv4("h2"));
    // With bridge netfilter, a packet for a host's own external address would be bridged back, and dropped.
    let script = format!(
        "bridged=/proc/sys/net/bridge/bridge-nf-call-iptables
        [ ! -e $bridged ] || echo 0 >$bridged
        nft 'table ip sites {{
          chain inbound {{
            type nat hook prerouting priority -100
            dnat to ip daddr map {{ {e1} : {i1}, {e2} : {i2}, {stray} : {i1} }}
          }}
          chain outbound {{
            type nat hook postrouting priority 100
            snat to ip saddr map {{ {i1} : {e1}, {i2} : {e2} }}
          }}
          chain apart {{
            type filter hook forward priority 0
            ct status dnat accept
            ip saddr {{ {i1}, {i2} }} ip daddr {{ {i1}, {i2} }} drop
          }}
        }}'"
    );
    let output = hosts.bed().switch_command("sh").args(["-ec", &script]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Runs `barque` with arguments that contain no spaces.
async fn barque(hosts: &Hosts, host: &str, line: &str) -> String {
    hosts.barque(host, &line.split(' ').collect::<Vec<_>>()).await.ok()
}

async fn token(hosts: &Hosts, role: &str) -> String {
    let create = ["cluster", "token", "create", "--role", role];
    barque_tests::wait::eventually_by_command("a token is created", || async {
        let output = hosts.barque("h1", &create).await;
        if output.status.success() { Ok(output.stdout.trim().to_owned()) } else { Err(output.stderr) }
    })
    .await
}

#[tokio::test]
async fn machines_behind_nat_form_a_cluster_that_clients_reach() {
    if !has_wireguard() {
        return;
    }
    let plan = Plan { routed: true, ..Plan::new(&[Role::Spare, Role::Spare, Role::Outside]) };
    let Some(hosts) = Hosts::bare(plan).await else { return };
    let start = Instant::now();
    let step = |title: &str| eprintln!("[{:5.1}s] {title}", start.elapsed().as_secs_f64());
    let (i1, i2) = (hosts.ipv4("h1"), hosts.ipv4("h2"));
    let [e1, e2, stray] = [1, 2, 9].map(|number| public(&hosts, number));
    translate(&hosts, [e1, e2], stray);
    until(&hosts, "h1", &format!("busybox ping -c 1 -W 1 {e2}")).await;
    hosts.sh("h1", &format!("! busybox ping -c 1 -W 1 {i2}")).await.ok();

    step("install two masters");
    barque(&hosts, "h1", &format!("init --name h1 --address {e1} --external-address {e1} --wireguard")).await;
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    let (voter, node) = (token(&hosts, "voter").await, token(&hosts, "node").await);
    // The nodes join while the only master cannot lose its leadership. One is told both addresses. The other is told
    // only the external one, which the preflight check would take for a mistake: it is of a range for tests.
    for (host, flags) in [("h1", format!("{i1} --external-address {e1}")), ("h2", format!("{e2} --skip-checks"))] {
        barque(&hosts, host, &format!("join-node {node} --server {e1} --name {host} --address {flags}")).await;
    }
    barque(&hosts, "h2", &format!("join {voter} --server {e1} --name h2 --address {e2} --external-address {e2}")).await;
    hosts.start("h2", Daemon::Master);
    hosts.master_ready("h2").await;

    step("a client verifies each master at its external address, and at no other that leads there");
    for address in [e1, e2] {
        until(&hosts, "h3", &format!("kubectl --server https://{address}:6443 get --raw /readyz")).await;
    }
    let elsewhere =
        format!("kubectl --server https://{stray}:6443 get --raw /readyz 2>&1 | grep 'x509: .* not {stray}'");
    until(&hosts, "h3", &elsewhere).await;

    step("the nodes report both addresses");
    for host in ["h1", "h2"] {
        hosts.start(host, Daemon::Agent);
    }
    for (host, internal, external) in [("h1", i1, e1), ("h2", i2, e2)] {
        hosts.node_ready(host).await;
        until(&hosts, "h3", &format!("kubectl get node {host} -o wide | grep -E ' {internal} +{external} '")).await;
    }

    step("Pods reach each other from their own addresses");
    let [a, b] = Echo::pods(&hosts, [pod("a", "h1"), pod("b", "h2")]).await;
    assert_eq!(a.reaches(b.ips[0], BULK_PORT, &["b"]).await.client, a.ips[0]);
    assert_eq!(b.reaches(a.ips[0], 80, &["a"]).await.client, b.ips[0]);

    step("each master reaches the other machine's agent");
    for (master, name) in [(e1, "b"), (e2, "a")] {
        let exec = format!("kubectl --server https://{master}:6443 exec {name} -- busybox hostname | grep -x {name}");
        until(&hosts, "h3", &exec).await;
    }

    step("a LoadBalancer Service lists the external addresses, and responds at both kinds");
    let ports = json!([{"port": 8080, "targetPort": 80}]);
    service(&hosts, "web", json!({"type": "LoadBalancer", "selector": {"name": "b"}, "ports": ports})).await;
    let listed = format!("kubectl get service web -o jsonpath='{{..ingress[*].ip}}' | grep -Fx '{e1} {e2}'");
    until(&hosts, "h3", &listed).await;
    let client = Echo::on_host(&hosts, "h3");
    for address in [e1, e2, i2] {
        client.reaches(IpAddr::V4(address), 8080, &["b"]).await;
    }
    step("done");
}
