//! Services and host ports, from Pods, nodes and a host outside the cluster.

use std::io::ErrorKind::{ConnectionRefused, TimedOut};
use std::net::IpAddr;

use barque_tests::hosts::Role::{MasterAndNode, Node, Outside};
use barque_tests::hosts::{Daemon, Hosts};
use barque_tests::wait::eventually;
use serde_json::{Value, json};

use super::echo::{Echo, exchange};
use super::{condition, dual_stack, pod, service, until};

#[tokio::test(flavor = "multi_thread")]
async fn services_work_across_machines_in_both_families() {
    let Some(hosts) = Hosts::launch(dual_stack(&[MasterAndNode, Node, Outside])).await else { return };
    let kubectl = hosts.kubectl("h1");
    let mut published = pod("client", "h1");
    published["spec"]["containers"][0]["ports"] = json!([
        {"containerPort": 80, "hostPort": 8080},
        {"containerPort": 80, "hostPort": 8080, "protocol": "UDP"},
        {"containerPort": 81, "hostPort": 8081, "hostIP": "127.0.0.1"},
        {"containerPort": 82, "hostPort": 82, "hostIP": hosts.ipv4("h3")},
    ]);
    let [a, b, client] = Echo::pods(&hosts, [pod("a", "h1"), pod("b", "h2"), published]).await;
    let [h1, h2, outside] = ["h1", "h2", "h3"].map(|host| Echo::on_host(&hosts, host));
    kubectl.ok("label pod a b app=web").await;
    let spec = |selector: Value, node_port: u16, mut more: Value| {
        let port = |protocol: &str| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": 8000, "targetPort": 80, "nodePort": node_port});
        json_patch::merge(
            &mut more,
            &json!({"type": "LoadBalancer", "selector": selector, "ports": [port("TCP"), port("UDP")]}),
        );
        more
    };
    let web = service(&hosts, "web", spec(json!({"app": "web"}), 30001, json!({}))).await;
    let policies =
        json!({"externalTrafficPolicy": "Local", "internalTrafficPolicy": "Local", "healthCheckNodePort": 30010});
    let local = service(&hosts, "local", spec(json!({"name": "b"}), 30002, policies)).await;
    let sticky =
        service(&hosts, "sticky", spec(json!({"app": "web"}), 30003, json!({"sessionAffinity": "ClientIP"}))).await;
    let empty = service(&hosts, "empty", spec(json!({"app": "none"}), 30004, json!({}))).await;
    let unused: [IpAddr; 2] = ["10.96.0.9", "fd10:96::9"].map(|it| it.parse().unwrap());

    for family in 0..2 {
        let (node1, node2) = (h1.ips[family], h2.ips[family]);
        assert_eq!(client.reaches(web[family], 8000, &["a", "b"]).await.client, client.ips[family]);
        for from in [&a, &b, &h1, &h2, &outside] {
            from.reaches(node1, 30001, &["a", "b"]).await;
            from.reaches(node1, 8080, &["client"]).await;
        }
        for from in [&a, &h2] {
            from.reaches(web[family], 8000, &["a", "b"]).await;
            for (ip, port) in [(empty[family], 8000), (web[family], 9), (unused[family], 80)] {
                from.fails(ip, port, ConnectionRefused).await;
            }
        }
        outside.fails(node1, 30004, ConnectionRefused).await;
        for port in [30001, 8080] {
            eventually("UDP from outside", || async { exchange(&outside.udp(node1, port)).await }).await;
        }
        assert_eq!(outside.ask(node1, 8080).await.client, outside.ips[family], "host ports keep the source");
        client.reaches(node1, 8080, &["client"]).await;

        assert_eq!(outside.reaches(node2, 30002, &["b"]).await.client, outside.ips[family]);
        outside.fails(node1, 30002, ConnectionRefused).await;
        for inside in [&a, &h1] {
            inside.reaches(node1, 30002, &["b"]).await;
            inside.fails(local[family], 8000, ConnectionRefused).await;
        }
        h2.reaches(local[family], 8000, &["b"]).await;
        let health = |ip| format!("busybox wget -qO- http://{}/", std::net::SocketAddr::new(ip, 30010));
        until(&hosts, "h3", &health(node2)).await;
        until(&hosts, "h3", &format!("{} 2>&1 | grep 503", health(node1))).await;

        let chosen = eventually("an endpoint", || client.tcp(sticky[family], 8000)).await.server;
        for _ in 0..20 {
            assert_eq!(client.ask(sticky[family], 8000).await.server, chosen);
        }
    }
    for port in [8080, 8081] {
        h1.reaches([127, 0, 0, 1].into(), port, &["client"]).await;
    }
    outside.fails(h1.ips[0], 8081, ConnectionRefused).await;
    assert_eq!(a.ask(outside.ips[0], 82).await.server, "h3", "a hostIP does not capture another machine's traffic");

    hosts.sh("h3", &format!("ip route add 10.244.0.0/16 via {}", h1.ips[0])).await.ok();
    for pod in [&a, &b] {
        outside.fails(pod.ips[0], 80, TimedOut).await;
    }

    // Load balancer addresses, routed to a node.
    hosts.sh("h3", &format!("ip route add 192.0.2.0/24 via {}", h1.ips[0])).await.ok();
    let patch = async |part: &[&str], patch: Value| {
        kubectl
            .args(&[&["patch", "service", "web", "--type=merge", "-p", &patch.to_string()], part].concat())
            .await
            .ok()
    };
    let ingress = json!([{"ip": "192.0.2.1", "ipMode": "VIP"}, {"ip": outside.ips[0], "ipMode": "Proxy"}]);
    patch(&["--subresource=status"], json!({"status": {"loadBalancer": {"ingress": ingress}}})).await;
    let balancer = [192, 0, 2, 1].into();
    outside.reaches(balancer, 8000, &["a", "b"]).await;
    a.fails(outside.ips[0], 8000, ConnectionRefused).await;
    patch(&[], json!({"spec": {"loadBalancerSourceRanges": ["203.0.113.0/24"], "externalIPs": ["192.0.2.2"]}})).await;
    outside.fails(balancer, 8000, TimedOut).await;
    outside.reaches([192, 0, 2, 2].into(), 8000, &["a", "b"]).await;
    patch(&[], json!({"spec": {"loadBalancerSourceRanges": [format!(" {}/32 ", outside.ips[0])]}})).await;
    outside.reaches(balancer, 8000, &["a", "b"]).await;

    // A UDP flow leaves an endpoint that is gone, and the table is not replaced for it.
    let table = "nft -a list ruleset | grep '^table inet barque'";
    let handle = hosts.sh("h1", table).await.ok();
    for ip in &web {
        let flow = client.udp(*ip, 8000);
        let first = eventually("an answer", || exchange(&flow)).await.server;
        kubectl.ok(&format!("label pod {first} app-")).await;
        eventually("the other endpoint", || async {
            exchange(&flow).await.ok().filter(|it| it.server != first).ok_or(&first)
        })
        .await;
        kubectl.ok(&format!("label pod {first} app=web")).await;
        client.reaches(*ip, 8000, &["a", "b"]).await;
    }
    assert_eq!(hosts.sh("h1", table).await.ok(), handle);

    // A restarted agent replaces the table, and keeps clients with their endpoints.
    client.ask(sticky[0], 8000).await;
    hosts.stop("h1", Daemon::Agent).await;
    hosts.start("h1", Daemon::Agent);
    until(&hosts, "h1", &format!("test \"$({table})\" != '{}'", handle.trim())).await;
    hosts.sh("h1", &format!("nft list ruleset | grep '{} timeout'", client.ips[0])).await.ok();

    let ours = "$(nft list tables | grep -o 'inet barque.*')";
    for damage in [
        format!("nft flush map {ours} ports/ip"),
        format!("nft flush table {ours}"),
        "iptables -F; ip6tables -F".to_owned(),
        "ip route flush proto 98; ip link delete $(ls /sys/class/net | grep bqv)".to_owned(),
        "nft flush ruleset".to_owned(),
    ] {
        hosts.sh("h1", &damage).await.ok();
        for node in &h1.ips {
            outside.reaches(*node, 30001, &["a", "b"]).await;
        }
    }
    assert_eq!(hosts.sh("h2", "iptables -S | grep -c barque").await.ok().trim(), "5", "each rule is added once");
    let log = hosts.log("h2", Daemon::Agent);
    assert!(!log.contains("nftables"), "an undisturbed table needs no repair: {log}");

    // A firewall that denies Pods by default lets them reach the API, and no other program.
    hosts.sh("h1", "iptables -A INPUT ! -i bqp+ -j ACCEPT; iptables -P INPUT DROP").await.ok();
    until(&hosts, "h1", "kubectl exec a -- nc -w 1 10.96.0.1 443 -e true").await;
    a.fails(h1.ips[0], 80, TimedOut).await;

    // A node without default routes, whose node ports are for one client.
    hosts.stop("h2", Daemon::Agent).await;
    let limits = json!({"externalTraffic": {"interfaces": ["eth0", "absent"], "sources": [outside.ips[1]]}});
    hosts.configure("h2", Daemon::Agent, &limits.to_string());
    let damage = "ip route del default; ip -6 route del default; echo 0 > /proc/sys/net/ipv4/conf/eth0/forwarding";
    hosts.sh("h2", damage).await.ok();
    hosts.start("h2", Daemon::Agent);
    assert!(condition(&hosts, "h2", "False HostNetworkProblem").await.contains("absent"));
    for ip in &web {
        h2.reaches(*ip, 8000, &["a", "b"]).await;
    }
    a.reaches(h2.ips[0], 30001, &["a", "b"]).await;
    outside.reaches(h2.ips[1], 30001, &["a", "b"]).await;
    outside.fails(h2.ips[0], 30001, TimedOut).await;
}
