//! The procedures of docs/operate/wireguard.md: a running cluster switches to WireGuard,
//! replaces its keys, does without its master, and revokes a node.

use std::io::ErrorKind::TimedOut;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};

use barque_tests::hosts::Role::{MasterAndNode, Node};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::wait::{DEADLINE, eventually};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::echo::{BULK_PORT, Echo};
use super::{dual_stack, has_wireguard, pod, service, until};

const LASTING_PORT: u16 = 7000;
const STATE: &str = "var/lib/barque-agent/network/wireguard.json";
/// Counts what the switch forwards between the hosts.
const COUNTERS: &str = "table inet watch {
    counter clear { packets 0 bytes 0; }
    counter encrypted { packets 0 bytes 0; }
    chain forward {
        type filter hook forward priority -200;
        udp dport 8472 counter name clear
        ip daddr 10.244.0.0/16 counter name clear
        ip6 daddr fd10:244::/56 counter name clear
        udp dport { 8473, 8474 } counter name encrypted
    }
}";

/// Waits until a node reports this reason, and returns the two keys in the message.
async fn reports(hosts: &Hosts, node: &str, reason: &str) -> Vec<String> {
    eventually(&format!("{node} reports {reason}"), || async {
        let node = hosts.get(&format!("/api/v1/nodes/{node}")).await?;
        let mut all = node["status"]["conditions"].as_array().unwrap().iter();
        let found = all.find(|it| it["type"] == "PodTrafficUnencrypted").ok_or("no condition")?;
        let words = found["message"].as_str().unwrap().split([' ', ';']);
        let keys: Vec<String> = words.skip(1).take(2).map(str::to_owned).collect();
        if found["reason"] == reason { Ok(keys) } else { Err(found.to_string()) }
    })
    .await
}

fn nft_in_switch(hosts: &Hosts, arguments: &[&str]) -> String {
    let output = hosts.bed().switch_command("nft").args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn packets(hosts: &Hosts, counter: &str) -> u64 {
    let listing = nft_in_switch(hosts, &["list", "counter", "inet", "watch", counter]);
    listing.split_whitespace().skip_while(|word| *word != "packets").nth(1).unwrap().parse().unwrap()
}

async fn restart_master_with(hosts: &Hosts, yaml: &str) {
    hosts.stop("h1", Daemon::Master).await;
    hosts.configure("h1", Daemon::Master, yaml);
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
}

/// Both ends of a connection from the host `h1` to a Pod's Service. Its source is translated.
fn connect(hosts: &Hosts, to: &Echo, cluster_ip: IpAddr) -> [TcpStream; 2] {
    let listener = to.network.run(|| TcpListener::bind((to.ips[0], LASTING_PORT))).unwrap().unwrap();
    let address = SocketAddr::new(cluster_ip, LASTING_PORT);
    let client = hosts.network("h1").run(|| TcpStream::connect_timeout(&address, DEADLINE)).unwrap().unwrap();
    [client, listener.accept().unwrap().0]
}

fn is_open([client, server]: &[TcpStream; 2]) -> std::io::Result<()> {
    for (mut from, mut to) in [(client, server), (server, client)] {
        to.set_read_timeout(Some(DEADLINE))?;
        from.write_all(&[0; 4_000])?;
        to.read_exact(&mut [0; 4_000])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_switches_to_wireguard_and_never_falls_back() {
    if !has_wireguard() {
        return;
    }
    let start = Instant::now();
    let step = |what: &str| eprintln!("{:>4} s: {what}", start.elapsed().as_secs());
    let plan = Plan { routed: true, old_docker: true, ..dual_stack(&[MasterAndNode, Node]) };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    // A slow machine must not turn a restart into an eviction.
    let lasting = |mut pod: Value| {
        pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
        pod
    };
    let [a, b] = Echo::pods(&hosts, [pod("a", "h1"), pod("b", "h2")].map(lasting)).await;
    hosts.assert_engine("h2", "pod=b").await;
    let ports = json!([{"name": "echo", "port": 80}, {"name": "lasting", "port": LASTING_PORT}]);
    let to_b = service(&hosts, "b", json!({"selector": {"name": "b"}, "ports": ports})).await[0];
    a.reaches(to_b, 80, &["b"]).await;
    let connection = connect(&hosts, &b, to_b);
    let containers = "get pods -o jsonpath={..containerID}";
    let running = hosts.kubectl("h1").ok(containers).await;
    let works = async || {
        for family in [0, 1] {
            assert_eq!(a.reaches(b.ips[family], 80, &["b"]).await.client, a.ips[family]);
            // These Pods have the MTU of VXLAN.
            a.ask(b.ips[family], BULK_PORT).await;
        }
        assert_eq!(a.reaches(to_b, 80, &["b"]).await.client, a.ips[0]);
        is_open(&connection).expect("a connection from before the switch");
    };

    step("switching");
    restart_master_with(&hosts, "wireguard: {enabled: true, keyRotationSeconds: 20}").await;
    reports(&hosts, "h1", "Encrypted").await;
    let first_keys = reports(&hosts, "h2", "Encrypted").await;
    nft_in_switch(&hosts, &[COUNTERS]);
    works().await;
    for host in ["h1", "h2"] {
        until(&hosts, host, "test -z \"$(ip link show type vxlan)\"").await;
    }

    step("a new Pod, behind a NetworkPolicy");
    let from_a = json!([{"from": [{"podSelector": {"matchLabels": {"name": "a"}}}], "ports": [{"port": 80}]}]);
    let policy =
        json!({"metadata": {"name": "c"}, "spec": {"podSelector": {"matchLabels": {"name": "c"}}, "ingress": from_a}});
    let policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
    let _ = hosts.client("h1").post(policies, &policy).await.unwrap().expect(201);
    let [c] = Echo::pods(&hosts, [pod("c", "h2")]).await;
    until(&hosts, "h1", "kubectl exec c -- busybox grep -x 1420 /sys/class/net/eth0/mtu").await;
    a.reaches(c.ips[0], 80, &["c"]).await;
    a.fails(c.ips[0], 81, TimedOut).await;

    step("both keys are replaced");
    eventually("h2 has two new keys", || async {
        let keys = reports(&hosts, "h2", "Encrypted").await;
        if keys.iter().any(|key| first_keys.contains(key)) { Err(keys.join(" ")) } else { Ok(()) }
    })
    .await;
    works().await;

    step("no master, and an agent that must restore its devices");
    // With the default period, no key is under way when the master stops.
    restart_master_with(&hosts, "wireguard: {keyRotationSeconds: null}").await;
    for host in ["h1", "h2"] {
        until(&hosts, host, &format!("grep -q 'Seconds\":604800' /{STATE}")).await;
    }
    for (host, peer) in [("h1", "h2"), ("h2", "h1")] {
        let stored = std::fs::read(hosts.bed().disk(peer).unwrap().join(STATE)).unwrap();
        for key in serde_json::from_slice::<Value>(&stored).unwrap()["keys"].as_array().unwrap() {
            let shaken = format!("wg show all latest-handshakes | awk '$3 > 0' | grep -F {}", key["public"]);
            until(&hosts, host, &shaken).await;
        }
    }
    hosts.stop("h1", Daemon::Master).await;
    hosts.stop("h2", Daemon::Agent).await;
    works().await;
    hosts.sh("h2", "for device in $(wg show interfaces); do ip link delete $device; done").await.ok();
    a.fails(b.ips[0], 80, TimedOut).await;
    assert!(b.tcp(a.ips[0], 80).await.is_err());
    hosts.start("h2", Daemon::Agent);
    works().await;

    step("a master that has lost the option");
    hosts.configure("h1", Daemon::Master, "wireguard: null");
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    let later = service(&hosts, "later", json!({"selector": {"name": "a"}, "ports": [{"port": 80}]})).await[0];
    b.reaches(later, 80, &["a"]).await;
    works().await;
    assert!(hosts.kubectl("h1").ok(containers).await.starts_with(running.trim()), "no Pod has restarted");

    step("revoking a node");
    hosts.barque("h1", &["cluster", "revoke", "node", "h2"]).await.ok();
    until(&hosts, "h1", "peers=$(wg show all peers); test -z \"$peers\"").await;
    assert!(b.tcp(a.ips[0], 80).await.is_err() && a.tcp(b.ips[0], 80).await.is_err());
    assert_eq!(packets(&hosts, "clear"), 0);
    assert_ne!(packets(&hosts, "encrypted"), 0);

    step("resetting it");
    hosts.barque("h2", &["reset", "--yes"]).await.ok();
    hosts.sh("h2", "test -z \"$(ip link | grep bqv)\"; test ! -e /var/lib/barque-agent/network").await.ok();
    step("done");
}
