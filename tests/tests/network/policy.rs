//! NetworkPolicy: seeded random policies, and a model of what they allow.

use std::net::IpAddr;

use barque_tests::hosts::Hosts;
use barque_tests::hosts::Role::{MasterAndNode, Node};
use barque_tests::wait::eventually;
use ipnet::IpNet;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::echo::{Echo, exchange};
use super::{create, dual_stack, pod, service_in};

const PORTS: [(&str, u16); 6] = [("TCP", 80), ("TCP", 81), ("TCP", 82), ("UDP", 80), ("UDP", 81), ("SCTP", 81)];
const ROUNDS: u64 = 16;

struct Subject {
    echo: Echo,
    namespace: &'static str,
    role: &'static str,
    team: &'static str,
    /// The number of its TCP port `http`.
    http: u16,
    service: Vec<IpAddr>,
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The selectors here use one label.
fn selects(selector: &Value, label: &str) -> bool {
    selector["matchLabels"].as_object().is_none_or(|labels| labels.values().all(|it| it == label))
        && list(&selector["matchExpressions"])
            .iter()
            .all(|it| list(&it["values"]).contains(&json!(label)) == (it["operator"] == "In"))
}

/// The model, written from the API's documentation.
fn allowed(policies: &[Value], from: &Subject, to: &Subject, family: usize, (protocol, port): (&str, u16)) -> bool {
    let port_matches = |it: &Value| {
        it["protocol"].as_str().unwrap_or("TCP") == protocol
            && match it["port"].as_u64() {
                Some(first) => (first..=it["endPort"].as_u64().unwrap_or(first)).contains(&port.into()),
                None => it["port"].is_null() || (protocol == "TCP" && port == to.http),
            }
    };
    [("Egress", "to", from, to), ("Ingress", "from", to, from)].into_iter().all(|(direction, peers, own, other)| {
        let covers =
            |range: &Value| range.as_str().unwrap().parse::<IpNet>().unwrap().contains(&other.echo.ips[family]);
        let peer_matches = |peer: &Value| match (peer.get("ipBlock"), peer.get("namespaceSelector")) {
            (Some(block), _) => covers(&block["cidr"]) && !list(&block["except"]).iter().any(covers),
            (_, Some(namespaces)) => selects(namespaces, other.team) && selects(&peer["podSelector"], other.role),
            _ => own.namespace == other.namespace && selects(&peer["podSelector"], other.role),
        };
        let specs = policies.iter().filter(|it| it["metadata"]["namespace"] == own.namespace).map(|it| &it["spec"]);
        let specs: Vec<_> = specs
            .filter(|it| selects(&it["podSelector"], own.role) && list(&it["policyTypes"]).contains(&json!(direction)))
            .collect();
        specs.is_empty()
            || specs.iter().flat_map(|spec| list(&spec[direction.to_lowercase()])).any(|rule| {
                let (peers, ports) = (list(&rule[peers]), list(&rule["ports"]));
                (peers.is_empty() || peers.iter().any(peer_matches))
                    && (ports.is_empty() || ports.iter().any(port_matches))
            })
    })
}

fn policy(namespace: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"namespace": namespace, "name": name}, "spec": spec})
}

fn random_selector(rng: &mut StdRng, key: &str) -> Value {
    let value = ["red", "blue"].choose(rng);
    match rng.random_range(0..3) {
        0 => json!({}),
        1 => json!({"matchLabels": {key: value}}),
        _ => json!({"matchExpressions": [{"key": key, "operator": (["In", "NotIn"].choose(rng)), "values": [value]}]}),
    }
}

fn random_rule(rng: &mut StdRng, subjects: &[Subject], peers: &str) -> Value {
    let ports = [
        json!({"port": 80}),
        json!({"port": 81, "endPort": 82}),
        json!({"port": "http"}),
        json!({"port": "http", "protocol": "UDP"}),
        json!({"port": 81, "protocol": "UDP"}),
        json!({"protocol": "UDP"}),
        json!({"port": 81, "protocol": "SCTP"}),
    ];
    let ports: Vec<_> = (0..rng.random_range(0..4)).map(|_| ports.choose(rng)).collect();
    let count = rng.random_range(0..3);
    let peer = |_| match rng.random_range(0..5) {
        0 => json!({"podSelector": random_selector(rng, "role")}),
        1 => json!({"namespaceSelector": random_selector(rng, "team")}),
        2 => json!({"namespaceSelector": random_selector(rng, "team"), "podSelector": random_selector(rng, "role")}),
        kind => {
            let one = IpNet::from(subjects.choose(rng).unwrap().echo.ips[kind - 3]);
            let prefix = if rng.random() { 0 } else { one.prefix_len() - 8 };
            json!({"ipBlock": {"cidr": IpNet::new(one.addr(), prefix).unwrap().trunc(), "except": [one]}})
        }
    };
    json!({peers: (0..count).map(peer).collect::<Vec<_>>(), "ports": ports})
}

fn random_policy(rng: &mut StdRng, subjects: &[Subject], namespace: &str, name: &str) -> Value {
    let types = [json!(["Ingress"]), json!(["Egress"]), json!(["Ingress", "Egress"])];
    let mut spec = json!({"podSelector": random_selector(rng, "role"), "policyTypes": types.choose(rng)});
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        spec[direction] = (0..rng.random_range(0..4)).map(|_| random_rule(rng, subjects, peers)).collect();
    }
    policy(namespace, name, spec)
}

/// Waits until every pair, port and family, directly and through Services, is as the
/// model says. Returns how many of them are denied and allowed.
async fn matrix(subjects: &[Subject], policies: &[Value]) -> [usize; 2] {
    eventually(&format!("the matrix of {}", json!(policies)), || async {
        let mut probes = Vec::new();
        for (from, to) in subjects.iter().flat_map(|from| subjects.iter().map(move |to| (from, to))) {
            // A Service's port is its target port plus 1,000.
            let ways = to.echo.ips.iter().map(|ip| (*ip, 0)).chain(to.service.iter().map(|ip| (*ip, 1_000)));
            for ((ip, offset), (protocol, port)) in ways.flat_map(|way| PORTS.map(|port| (way, port))) {
                let is_self = std::ptr::eq(from, to);
                if is_self && protocol != "TCP" {
                    continue;
                }
                let expected = is_self || allowed(policies, from, to, ip.is_ipv6().into(), (protocol, port));
                probes.push(async move {
                    let (from, to) = (&from.echo, &to.echo);
                    let got = match protocol {
                        "TCP" => from.tcp(ip, port + offset).await.is_ok_and(|it| it.server == to.name),
                        "UDP" => exchange(&from.udp(ip, port + offset)).await.is_ok_and(|it| it.server == to.name),
                        _ => from.sctp(ip, port + offset, to).await,
                    };
                    if got == expected {
                        Ok(got)
                    } else {
                        Err(format!("{} to {} at {ip} {protocol} {port}: {got}", from.name, to.name))
                    }
                });
            }
        }
        let results: Vec<bool> = futures::future::join_all(probes).await.into_iter().collect::<Result<_, String>>()?;
        Ok::<_, String>([false, true].map(|kind| results.iter().filter(|it| **it == kind).count()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn reachability_follows_the_model() {
    let Some(hosts) = Hosts::launch(dual_stack(&[MasterAndNode, Node])).await else { return };
    let kubectl = hosts.kubectl("h1");
    for (namespace, team) in [("left", "red"), ("right", "blue")] {
        kubectl.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": {"team": team}}}).to_string()).await;
    }
    let mut subjects = Vec::new();
    for (name, node, namespace, role, http) in [
        ("a", "h1", "left", "red", 80),
        ("b", "h1", "left", "blue", 81),
        ("c", "h2", "left", "red", 82),
        ("d", "h1", "right", "red", 81),
        ("e", "h2", "right", "blue", 80),
    ] {
        let mut pod = pod(name, node);
        json_patch::merge(&mut pod["metadata"], &json!({"namespace": namespace, "labels": {"role": role}}));
        pod["spec"]["containers"][0]["ports"] = json!([{"name": "http", "containerPort": http}]);
        let ports = PORTS.map(|(protocol, port)| {
            json!({"name": format!("{}{port}", protocol.to_lowercase()), "protocol": protocol, "port": port + 1_000, "targetPort": port})
        });
        let service = service_in(&hosts, namespace, name, json!({"selector": {"name": name}, "ports": ports})).await;
        let [echo] = Echo::pods(&hosts, [pod]).await;
        subjects.push(Subject {
            echo,
            namespace,
            role,
            team: if namespace == "left" { "red" } else { "blue" },
            http,
            service,
        });
    }
    assert_eq!(matrix(&subjects, &[]).await[0], 0);

    let apply = async |policies: &[Value]| {
        kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": policies}).to_string()).await
    };
    let mut totals = [0, 0];
    for seed in 0..ROUNDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let policies = [("left", "p"), ("left", "q"), ("right", "p")]
            .map(|(place, name)| random_policy(rng, &subjects, place, name));
        apply(&policies).await;
        let counts = matrix(&subjects, &policies).await;
        totals = [totals[0] + counts[0], totals[1] + counts[1]];
    }
    assert!(totals.iter().all(|count| *count > 1_500), "both outcomes are well covered: {totals:?}");
    kubectl.ok("delete networkpolicies --all --all-namespaces").await;

    // Labels of Pods and of namespaces are followed.
    let red = |key: &str| json!({"matchLabels": {key: "red"}});
    let from = json!([{"namespaceSelector": red("team"), "podSelector": red("role")}]);
    let policies = [policy(
        "left",
        "p",
        json!({"podSelector": red("role"), "policyTypes": ["Ingress"], "ingress": [{"from": from}]}),
    )];
    apply(&policies).await;
    matrix(&subjects, &policies).await;
    kubectl.ok("label --overwrite -n left pod b role=red").await;
    subjects[1].role = "red";
    matrix(&subjects, &policies).await;
    kubectl.ok("label --overwrite namespace right team=red").await;
    (subjects[3].team, subjects[4].team) = ("red", "red");
    matrix(&subjects, &policies).await;
    // Its own node reaches an isolated Pod, for probes.
    let h1 = Echo::on_host(&hosts, "h1");
    h1.ask(subjects[0].echo.ips[0], 80).await;
    h1.fails(subjects[2].echo.ips[0], 80, std::io::ErrorKind::TimedOut).await;

    // A Pod's very first packets are filtered: to Pods, to its node and to DNS.
    let only = json!([{"to": [{"namespaceSelector": {}}], "ports": [{"port": 81}]}]);
    apply(&[policy("default", "p", json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": only}))]).await;
    let (open, node) = (subjects[3].echo.ips[0], h1.ips[0]);
    let script = format!(
        "nc -w 1 {open} 80 & nc -w 1 {node} 81 & (timeout 1 nslookup a.left.svc.cluster.local >/dev/null && echo resolved) & nc {open} 81; wait"
    );
    let mut first = pod("first", "h1");
    first["spec"]["initContainers"] = json!([{"name": "init", "image": barque_tests::docker::IMAGE, "command": ["sh", "-c", format!("exec 2>/dev/null; {script}")]}]);
    create(&hosts, &first).await;
    let address = hosts.pod_ready("default", "first").await["status"]["podIP"].clone();
    assert_eq!(kubectl.ok("logs first -c init").await.trim(), format!("d {}", address.as_str().unwrap()));
    for host in ["h1", "h2"] {
        let log = hosts.log(host, barque_tests::hosts::Daemon::Agent);
        assert!(!log.contains("nftables"), "every change was an update that the kernel took: {log}");
    }
}
