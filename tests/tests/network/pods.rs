//! Addresses and routes of Pods.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use barque_tests::hosts::Role::{MasterAndNode, Node, Outside};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::tools;
use ipnet::IpNet;
use serde_json::json;
use socket2::Type;
use tokio::net::UdpSocket;

use super::echo::{BULK_PORT, Echo, SILENCE, exchange};
use super::{condition, dual_stack, pod, service, until};

/// Every Pod reaches every Pod in each family, with its own address as the source.
async fn full_mesh(pods: &[&Echo]) {
    for from in pods {
        for to in pods {
            for (source, target) in from.ips.iter().zip(&to.ips) {
                assert_eq!(from.reaches(*target, 80, &[&to.name]).await.client, *source);
                assert_eq!(from.ask(*target, BULK_PORT).await.server, to.name);
            }
        }
    }
}

/// Whether a datagram that `send` aims at a port of a Pod arrives.
async fn arrives(to: &Echo, ip: IpAddr, send: impl FnOnce(SocketAddr)) -> bool {
    let socket = to.socket(ip, Type::DGRAM, None);
    socket.bind(&SocketAddr::new(ip, 0).into()).unwrap();
    let socket = UdpSocket::from_std(socket.into()).unwrap();
    send(socket.local_addr().unwrap());
    tokio::time::timeout(SILENCE, socket.recv(&mut [0; 8])).await.is_ok()
}

fn send_as(from: &Echo, source: IpAddr, to: SocketAddr, payload: &[u8]) {
    let socket = from.socket(source, Type::DGRAM, None);
    socket.set_ip_transparent_v4(true).unwrap();
    socket.bind(&SocketAddr::new(source, 0).into()).unwrap();
    socket.send_to(payload, &to.into()).unwrap();
}

/// A VXLAN payload with an empty UDP datagram, for the tunnel device that `ip -j -d link` describes.
fn encapsulate(device: &serde_json::Value, source: IpAddr, to: SocketAddr) -> Vec<u8> {
    let (IpAddr::V4(source), IpAddr::V4(target)) = (source, to.ip()) else { unreachable!() };
    let id = (device["linkinfo"]["info_data"]["id"].as_u64().unwrap() as u32) << 8;
    let mac: Vec<u8> =
        device["address"].as_str().unwrap().split(':').map(|it| u8::from_str_radix(it, 16).unwrap()).collect();
    let mut ip = [&[0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0][..], &source.octets(), &target.octets()].concat();
    let sum: u32 = ip.chunks(2).map(|it| u32::from(u16::from_be_bytes([it[0], it[1]]))).sum();
    ip[10..12].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
    let udp = [&[4, 0][..], &to.port().to_be_bytes(), &[0, 8, 0, 0]].concat();
    [&[8, 0, 0, 0][..], &id.to_be_bytes(), &mac, &[2, 0, 0, 0, 0, 1, 8, 0], &ip, &udp].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_in_routed_zones_reach_each_other_and_nobody_forges_a_source() {
    let Some(hosts) = Hosts::launch(Plan { routed: true, ..dual_stack(&[MasterAndNode, Node, Outside]) }).await else {
        return;
    };
    assert!(hosts.sh("h2", "iptables -S FORWARD").await.ok().contains("-P FORWARD DROP"));
    let [a, b, c] = Echo::pods(&hosts, [pod("a", "h1"), pod("b", "h1"), pod("c", "h2")]).await;
    let [h1, h2, outside] = ["h1", "h2", "h3"].map(|host| Echo::on_host(&hosts, host));
    let node = hosts.get("/api/v1/nodes/h2").await.unwrap();
    let ranges: Vec<IpNet> = serde_json::from_value(node["spec"]["podCIDRs"].clone()).unwrap();
    assert!(ranges[0].contains(&c.ips[0]) && ranges[1].contains(&c.ips[1]), "{:?} in {ranges:?}", c.ips);
    full_mesh(&[&a, &b, &c]).await;
    assert_eq!(hosts.kubectl("h1").ok("exec c -- cat /sys/class/net/eth0/mtu").await.trim(), "1450");
    for family in 0..2 {
        for node in [&h1, &h2] {
            node.reaches(c.ips[family], 80, &["c"]).await;
            c.reaches(node.ips[family], 80, &[&node.name]).await;
        }
        assert_eq!(c.reaches(outside.ips[family], 80, &["h3"]).await.client, h2.ips[family], "masqueraded");
        for (source, expected) in [(&a, true), (&b, false), (&outside, false)] {
            let arrived = arrives(&c, c.ips[family], |to| send_as(&a, source.ips[family], to, b"x")).await;
            assert_eq!(arrived, expected, "a sends as {}", source.ips[family]);
        }
    }
    h1.fails([10, 244, 200, 1].into(), 80, ErrorKind::HostUnreachable).await;

    let links: serde_json::Value =
        serde_json::from_str(&hosts.sh("h2", "ip -j -d link show type vxlan").await.ok()).unwrap();
    for (sender, expected) in [(&h1, true), (&outside, false), (&a, false), (&c, false)] {
        let send = |to| send_as(sender, sender.ips[0], (h2.ips[0], 8472).into(), &encapsulate(&links[0], b.ips[0], to));
        assert_eq!(arrives(&c, c.ips[0], send).await, expected, "tunnel traffic from {}", sender.name);
    }

    // Nor does a Service lead there.
    service(
        &hosts,
        "detour",
        json!({"type": "NodePort", "ports": [{"port": 1, "protocol": "UDP", "nodePort": 30001}]}),
    )
    .await;
    for port in [80, 8472] {
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": "detour", "labels": {"kubernetes.io/service-name": "detour"}},
            "endpoints": [{"addresses": [h2.ips[0]]}], "ports": [{"port": port, "protocol": "UDP"}]});
        hosts.kubectl("h1").apply(&slice.to_string()).await;
        until(&hosts, "h2", &format!("nft list ruleset | grep -F '{} . {port}'", h2.ips[0])).await;
        assert_eq!(exchange(&a.udp(h2.ips[0], 30001)).await.is_ok(), port == 80);
    }
    let send = |to| send_as(&a, a.ips[0], (h2.ips[0], 30001).into(), &encapsulate(&links[0], b.ips[0], to));
    assert!(!arrives(&c, c.ips[0], send).await);

    // Addresses survive a restart, and one that was freed meanwhile is not reused at once.
    let before = hosts.pod_ready("default", "a").await;
    hosts.kill("h1", Daemon::Agent).await;
    hosts.kubectl("h1").ok("delete pod b --force").await;
    hosts.start("h1", Daemon::Agent);
    let count = |n: usize| {
        format!(
            "test $(ip -o link | grep -c bqp) = {n}; test $(ls /var/lib/barque-agent/network/attachments | wc -l) = {n}"
        )
    };
    until(&hosts, "h1", &count(1)).await;
    let [d] = Echo::pods(&hosts, [pod("d", "h1")]).await;
    assert!(d.ips != a.ips && d.ips != b.ips, "{:?}", d.ips);
    let after = hosts.pod_ready("default", "a").await;
    for field in ["podIPs", "containerStatuses"] {
        assert_eq!(after["status"][field], before["status"][field]);
    }
    full_mesh(&[&a, &c, &d]).await;

    // After a power cut the Pod gets a new sandbox, and the old one's attachment is removed.
    drop((c, h2));
    hosts.bed().power_off("h2").unwrap();
    hosts.bed().boot("h2").unwrap();
    hosts.start("h2", Daemon::Agent);
    let restarted = "kubectl wait pod/c --timeout=20s --for=jsonpath='{.status.containerStatuses[0].restartCount}'=1";
    until(&hosts, "h1", restarted).await;
    let c = Echo::in_pod(&hosts, "default", "c").await;
    hosts.assert_engine("h2", "pod=c").await;
    full_mesh(&[&a, &c]).await;
    until(&hosts, "h2", &count(1)).await;

    // A node that is gone leaves no route and no tunnel.
    hosts.stop("h2", Daemon::Agent).await;
    hosts.kubectl("h1").ok("delete node h2").await;
    until(&hosts, "h1", &format!("test -z \"$(ip route show {}; ip link show type vxlan)\"", ranges[0])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_routes_connect_pods_of_the_agent_and_of_cni_plugins() {
    if !tools::CNI_PLUGINS.available() {
        return;
    }
    let plan = Plan { init_arguments: vec!["--pod-network", "direct"], ..Plan::new(&[MasterAndNode, Node]) };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    hosts.stop("h2", Daemon::Agent).await;
    hosts.configure("h2", Daemon::Agent, "cni: {configDir: /run/net.d}");
    hosts.sh("h2", "mkdir /run/net.d").await.ok();
    hosts.start("h2", Daemon::Agent);
    condition(&hosts, "h2", "True NetworkSetupFailed: /run/net.d: no CNI configuration").await;
    let config = json!({"cniVersion": "1.0.0", "name": "pods", "plugins": [
        {"type": "ptp", "capabilities": {"ipRanges": true},
         "ipam": {"type": "host-local", "dataDir": "/run/ipam", "routes": [{"dst": "0.0.0.0/0"}]}},
        {"type": "tuning", "sysctl": {"net.core.somaxconn": "777"}},
    ]});
    hosts.sh("h2", &format!("echo '{config}' > /run/net.d/10-pods.conflist")).await.ok();
    condition(&hosts, "h2", "False ExternalCni").await;

    let [a, b, c] = Echo::pods(&hosts, [pod("a", "h1"), pod("b", "h2"), pod("c", "h2")]).await;
    full_mesh(&[&a, &b, &c]).await;
    assert_eq!(hosts.sh("h1", "ip link show type vxlan").await.ok(), "");
    let kubectl = hosts.kubectl("h1");
    assert_eq!(kubectl.ok("exec a -- cat /sys/class/net/eth0/mtu").await.trim(), "1500");
    assert_eq!(kubectl.ok("exec b -- cat /proc/sys/net/core/somaxconn").await.trim(), "777", "the whole chain ran");
    let ip = service(&hosts, "b", json!({"selector": {"name": "b"}, "ports": [{"port": 80}]})).await[0];
    for client in [&a, &b, &c, &Echo::on_host(&hosts, "h1")] {
        client.reaches(ip, 80, &["b"]).await;
    }
    assert!(kubectl.ok("exec c -- nslookup b.default.svc.cluster.local").await.contains(&ip.to_string()));
    hosts.sh("h2", &format!("test -e /run/ipam/pods/{}", b.ips[0])).await.ok();
    kubectl.ok("delete pod b").await;
    until(&hosts, "h2", &format!("test ! -e /run/ipam/pods/{}", b.ips[0])).await;
}
