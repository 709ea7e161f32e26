//! The Pod network on test hosts: throughput beside hand-made VXLAN and WireGuard
//! links, and the time from an endpoint's change to its effect on packets.

use std::net::{IpAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_tests::hosts::Role::{MasterAndNode, Node, Spare};
use barque_tests::hosts::{Hosts, NetworkNamespace, Plan};
use barque_tests::wait::{DEADLINE, eventually};
use barque_tests::{Client, docker};
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::engine::Engine;
use crate::measure::median;
use crate::report::Report;

const NO_HOSTS: &str = "test hosts cannot run here";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
/// Endpoint changes measured at each size, and the rest between two.
const CHANGES: usize = 21;
const REST: Duration = Duration::from_secs(1);

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Numbers of Services, in rising order.
    #[arg(long, value_delimiter = ',', default_values_t = [500, 5_000])]
    services: Vec<usize>,
    /// Runs of iperf3 on each path, in turns; the median is reported.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
}

pub async fn run(arguments: &Arguments, report: &mut Report) -> Result<(), String> {
    encrypted(arguments.rounds, report).await?;
    let hosts = Hosts::launch(Plan::new(&[MasterAndNode, Node, Spare, Spare])).await.ok_or(NO_HOSTS)?;
    let client = hosts.client("h1");
    let pods = [pod(&hosts, &client, "h1").await, pod(&hosts, &client, "h2").await];
    Engine::of(&hosts, "h1").await.add_to(report);
    let containers = [by_hand(&hosts, 3, 4).await, by_hand(&hosts, 4, 3).await];
    let bare = [3, 4].map(|number| (hosts.network(&format!("h{number}")), IpAddr::from([10, 200, 0, number])));
    let [ours, containers, bare] = throughputs([&pods, &containers, &bare], arguments.rounds).await;
    report.line(&format!(
        "Pod to Pod {ours:.2} Gbit/s: {:.2} x hand-made VXLAN between containers, {:.2} x between hosts",
        ours / containers,
        ours / bare
    ));
    report.add("network-throughput", json!({"pods": ours, "containers": containers, "hosts": bare}));

    let [(server, address), (caller, _)] = &pods;
    let listener = server.run(|| TcpListener::bind((*address, 80))).expect("a namespace").expect("a free port");
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let measured = service(&client, 0, *address).await;
    let (mut existing, mut open) = (1, true);
    for &count in &arguments.services {
        let created = futures::stream::iter(existing..count).map(|number| service(&client, number, *address));
        let last = created.buffered(16).collect::<Vec<_>>().await.pop();
        existing = existing.max(count);
        await_state(caller, last.unwrap_or(measured), last.is_some() || open).await;
        let mut times = Vec::new();
        for _ in 0..CHANGES {
            sleep(REST).await;
            open = !open;
            let slice = slice(0, *address, if open { 80 } else { 81 });
            let start = Instant::now();
            let _ = client.put(&format!("{SLICES}/s0"), &slice).await.expect("a response").expect(200);
            await_state(caller, measured, open).await;
            times.push(start.elapsed().as_secs_f64() * 1e3);
        }
        let (max, median) = (times.iter().copied().fold(0.0, f64::max), median(times));
        report.line(&format!("endpoint change with {existing} Services: median {median:.0} ms, max {max:.0} ms"));
        report.add("network-endpoint-change", json!({"services": existing, "medianMs": median, "maxMs": max}));
    }
    Ok(())
}

/// Pods of an encrypted cluster, beside a WireGuard link between the same two hosts.
async fn encrypted(rounds: usize, report: &mut Report) -> Result<(), String> {
    let plan = Plan { init_arguments: vec!["--wireguard"], ..Plan::new(&[MasterAndNode, Node]) };
    let hosts = Hosts::launch(plan).await.ok_or(NO_HOSTS)?;
    let client = hosts.client("h1");
    let pods = [pod(&hosts, &client, "h1").await, pod(&hosts, &client, "h2").await];
    let create = "umask 077; wg genkey >/run/wg0.key; wg pubkey </run/wg0.key
        ip link add wg0 type wireguard || wireguard-go wg0 >&2";
    let keys = [hosts.sh("h1", create).await.ok(), hosts.sh("h2", create).await.ok()];
    for (own, other) in [(1, 2), (2, 1)] {
        let (key, remote) = (keys[other - 1].trim(), hosts.ipv4(&format!("h{other}")));
        let script = format!(
            "wg set wg0 listen-port 51820 private-key /run/wg0.key
            wg set wg0 peer {key} endpoint {remote}:51820 allowed-ips 10.200.0.{other}/32
            ip address add 10.200.0.{own}/24 dev wg0
            ip link set wg0 up"
        );
        hosts.sh(&format!("h{own}"), &script).await.ok();
    }
    let in_kernel = hosts.sh("h1", "ip link show type wireguard").await.ok().contains("wg0");
    let implementation = if in_kernel { "kernel" } else { "wireguard-go" };
    let bare = [1, 2].map(|number| (hosts.network(&format!("h{number}")), IpAddr::from([10, 200, 0, number])));
    let [ours, bare] = throughputs([&pods, &bare], rounds).await;
    report.line(&format!(
        "Pod to Pod, encrypted {ours:.2} Gbit/s: {:.2} x hand-made WireGuard between the same hosts ({implementation})",
        ours / bare
    ));
    report.add("network-encrypted-throughput", json!({"pods": ours, "hosts": bare, "implementation": implementation}));
    Ok(())
}

/// The median Gbit/s of each path. They take turns, so that drift affects all alike.
async fn throughputs<const N: usize>(paths: [&[(NetworkNamespace, IpAddr); 2]; N], rounds: usize) -> [f64; N] {
    let mut rates: [Vec<f64>; N] = std::array::from_fn(|_| Vec::new());
    for _ in 0..rounds {
        for (rates, [from, to]) in rates.iter_mut().zip(paths) {
            rates.push(iperf(&from.0, &to.0, to.1).await);
        }
    }
    rates.map(median)
}

async fn pod(hosts: &Hosts, client: &Client, node: &str) -> (NetworkNamespace, IpAddr) {
    let containers = json!([{"name": "main", "image": docker::IMAGE, "command": ["sleep", "86400"]}]);
    let pod = json!({"metadata": {"name": node}, "spec": {"nodeName": node, "containers": containers}});
    let _ = client.post("/api/v1/namespaces/default/pods", &pod).await.expect("a response").expect(201);
    let pod = hosts.pod_ready("default", node).await;
    (hosts.pod_network(&pod).await, address(&pod["status"]["podIP"]))
}

fn address(field: &Value) -> IpAddr {
    field.as_str().and_then(|text| text.parse().ok()).expect("an address")
}

/// A container behind a VXLAN link, on a host with Docker and without Barque.
async fn by_hand(hosts: &Hosts, own: u8, other: u8) -> (NetworkNamespace, IpAddr) {
    let (host, remote, image) = (format!("h{own}"), hosts.ipv4(&format!("h{other}")), docker::IMAGE);
    let script = format!(
        "ip link add vx up type vxlan id 1 remote {remote} dstport 4789 dev eth0 udpcsum
        ip address add 10.200.0.{own}/24 dev vx
        ip route add 10.200.{other}.0/24 via 10.200.0.{other}
        pid=$(docker inspect -f '{{{{.State.Pid}}}}' $(docker run -d --network none {image} sleep 86400))
        ip link add pod up mtu 1450 type veth peer name eth0 mtu 1450 netns $pid
        ip address add 10.200.{own}.1/24 dev pod
        nsenter -n -t $pid sh -ec 'ip link set eth0 up; ip address add 10.200.{own}.2/24 dev eth0
            ip route add default via 10.200.{own}.1'
        iptables -I DOCKER-USER -j ACCEPT
        echo $pid"
    );
    let pid = hosts.sh(&host, &script).await.ok().trim().parse().expect("a pid");
    (hosts.bed().host(&host).expect("a running host").network_of(pid), [10, 200, own, 2].into())
}

/// Gbit/s of one TCP stream.
async fn iperf(from: &NetworkNamespace, to: &NetworkNamespace, address: IpAddr) -> f64 {
    let serve = || Command::new("iperf3").args(["--server", "--one-off"]).stdout(Stdio::null()).spawn();
    let mut server = to.run(serve).expect("a namespace").expect("iperf3 is installed");
    let rate = eventually("iperf3 connects", || async {
        let send = || Command::new("iperf3").args(["--json", "--time=2", "--client", &address.to_string()]).output();
        let output = from.run(send).expect("a namespace").expect("iperf3 is installed");
        let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        result["end"]["sum_received"]["bits_per_second"].as_f64().ok_or(result)
    })
    .await;
    server.wait().expect("iperf3 ends");
    rate / 1e9
}

fn slice(number: usize, address: IpAddr, port: u16) -> Value {
    let name = format!("s{number}");
    json!({"metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}}, "addressType": "IPv4",
        "endpoints": [{"addresses": [address]}], "ports": [{"port": port}]})
}

/// Creates a Service with one endpoint, and returns its cluster IP.
async fn service(client: &Client, number: usize, endpoint: IpAddr) -> IpAddr {
    let _ = client.post(SLICES, &slice(number, endpoint, 80)).await.expect("a response").expect(201);
    let service = json!({"metadata": {"name": format!("s{number}")}, "spec": {"ports": [{"port": 80}]}});
    let created = client.post("/api/v1/namespaces/default/services", &service).await.expect("a response");
    address(&created.expect(201).json()["spec"]["clusterIP"])
}

/// Connects every millisecond until a Service accepts, or refuses.
async fn await_state(from: &NetworkNamespace, service: IpAddr, open: bool) {
    let deadline = Instant::now() + DEADLINE;
    let connect = || TcpStream::connect_timeout(&(service, 80).into(), REST).is_ok();
    while from.run(connect).expect("a namespace") != open {
        assert!(Instant::now() < deadline, "the change never reached the node");
        sleep(Duration::from_millis(1)).await;
    }
}
