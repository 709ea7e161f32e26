//! Published ports at the addresses that a Service does not list.

use std::io::ErrorKind::ConnectionRefused;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use barque_tests::hosts::Role::{MasterAndNode, Outside};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::wait::eventually;
use serde_json::json;

use super::echo::{Echo, exchange};
use super::{create, pod, service, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_port_answers_at_every_address_and_a_loopback_port_only_there() {
    let Some(hosts) = Hosts::launch(Plan::new(&[MasterAndNode, Outside])).await else { return };
    let _pods = Echo::pods(&hosts, [pod("a", "h1")]).await;
    let [node, outside] = ["h1", "h2"].map(|host| Echo::on_host(&hosts, host));
    let localhost = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
    let ports = |port: u16| {
        ["TCP", "UDP"].map(|it| json!({"name": it.to_lowercase(), "protocol": it, "port": port, "targetPort": 80}))
    };
    service(&hosts, "web", json!({"type": "LoadBalancer", "selector": {"name": "a"}, "ports": ports(8000)})).await;
    let metadata = json!({"name": "db", "annotations": {"barque.dev/loopback-ports": "127.0.0.1:8001"}});
    let spec = json!({"selector": {"name": "a"}, "ports": ports(8001)});
    create(&hosts, &json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})).await;

    node.reaches(localhost[0], 8001, &["a"]).await;
    node.fails(localhost[1], 8001, ConnectionRefused).await;
    for address in node.ips.clone() {
        outside.reaches(address, 8000, &["a"]).await;
        outside.fails(address, 8001, ConnectionRefused).await;
    }
    let socket = outside.udp(node.ips[1], 8000);
    eventually("UDP is answered over IPv6", || async { exchange(&socket).await.map_err(|error| error.to_string()) })
        .await;

    // Neither the proxy nor a new address needs the agent.
    hosts.stop("h1", Daemon::Agent).await;
    let floating = IpAddr::from([198, 51, 100, 7]);
    hosts.sh("h1", &format!("ip address add {floating}/32 dev lo")).await.ok();
    hosts.sh("h2", &format!("ip route add {floating}/32 via {}", node.ips[0])).await.ok();
    outside.reaches(floating, 8000, &["a"]).await;
    for address in localhost {
        node.reaches(address, 8000, &["a"]).await;
    }

    hosts.start("h1", Daemon::Agent);
    until(&hosts, "h1", "kubectl delete service web db --ignore-not-found").await;
    for port in [8000, 8001] {
        let free = format!("sockets=$(ss -Hlntu 'sport = :{port}') && test -z \"$sockets\"");
        until(&hosts, "h1", &free).await;
    }
    outside.fails(floating, 8000, ConnectionRefused).await;
}
