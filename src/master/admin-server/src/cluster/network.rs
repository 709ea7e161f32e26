//! Finds faults of the Pod network for `barque cluster status`.
//!
//! This reads a few fields of every Pod, so only the full status has it: the plain one is polled by
//! drills, upgrades and most commands.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use barque_admin::network::{NetworkStatus, abridged};
use barque_admin::routes::GetNetwork;
use barque_api::StatusError;
use barque_api::json::member;
use barque_api::machine::ignores_network_policies;
use barque_api::networks::Network;
use barque_api::node_health::FaultKind as NodeFault;
use barque_api::selector::LabelSelector;
use barque_api::validation::Fields as _;
use barque_config::PodNetworksConfig;
use barque_network::addresses::DIAL_OUT;
use barque_network::records::{CONDITION, ENCRYPTED, ENCRYPTION, SWITCHING};
use barque_pipeline::auth::User;
use barque_store::{Record, Snapshot, Store as _};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::ClusterPaths;

const POLICIES: &str = "networkpolicies.networking.k8s.io";
const MANUAL: &str = "see docs/operate/networking.md";
const ENCRYPTION_MANUAL: &str = "see docs/operate/wireguard.md";
/// Faulty nodes that get a line each.
const MAX_NODE_LINES: usize = 10;

/// A line of [`NetworkStatus::problems`], and what it is about.
#[derive(Debug)]
pub struct Fault {
    pub kind: FaultKind,
    pub line: String,
    /// All the nodes or policies that the line sums up.
    pub covers: Vec<String>,
}

#[derive(Debug)]
pub enum FaultKind {
    /// This node reports it in `NetworkUnavailable`.
    Node(String),
    /// Nodes are switching to encryption.
    Switching,
    /// Nodes do not encrypt, against the setting.
    Unencrypted,
    Other,
}

impl FaultKind {
    pub fn shown_as(self, line: String) -> Fault {
        self.covering(line, Vec::new())
    }

    fn covering(self, line: String, covers: Vec<String>) -> Fault {
        Fault { kind: self, line, covers }
    }
}

impl ClusterPaths {
    pub(super) async fn network(&self, _: &User, _: GetNetwork) -> Result<NetworkStatus, StatusError> {
        Ok(self.inspect_network().await?.0)
    }

    pub(super) async fn inspect_network(&self) -> Result<(NetworkStatus, Vec<Fault>), StatusError> {
        let (snapshot, config) = (self.store.view().snapshot(), self.config.pod_networks.clone());
        let encrypts = self.config.wireguard.is_enabled();
        let status = tokio::task::spawn_blocking(move || inspect(&snapshot, &config, encrypts)).await;
        status.map_err(|error| StatusError::internal(error.to_string()))
    }
}

/// The JSON text of a top-level field.
fn part<'a>(record: &'a Record, name: &str) -> &'a [u8] {
    member(record.bytes(), name).unwrap_or_default()
}

/// Decodes one field of a part; the default if it is absent or null.
fn field<T: DeserializeOwned + Default>(part: &[u8], name: &str) -> T {
    member(part, name).and_then(|text| serde_json::from_slice(text).ok()).unwrap_or_default()
}

fn qualified(record: &Record) -> String {
    let name = &record.key().object;
    format!("{}/{}", name.namespace, name.name)
}

struct Node {
    runtime: String,
    ready: bool,
    pod_cidrs: Vec<Network>,
    /// `NetworkUnavailable`; null until its agent has reported it.
    condition: Value,
    /// Null unless its agent knows encryption, and has been told about it.
    encryption: Value,
    dial_out: bool,
}

impl Node {
    fn read(record: &Record) -> Self {
        let status = part(record, "status");
        let cidrs: Vec<String> = field(part(record, "spec"), "podCIDRs");
        let conditions: Vec<Value> = field(status, "conditions");
        let condition = |kind: &str| conditions.iter().find(|one| one["type"] == kind).cloned().unwrap_or_default();
        let annotations: Map<String, Value> = field(part(record, "metadata"), "annotations");
        Self {
            runtime: field(member(status, "nodeInfo").unwrap_or_default(), "containerRuntimeVersion"),
            ready: conditions.iter().any(|one| one["type"] == "Ready" && one["status"] == "True"),
            pod_cidrs: cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect(),
            condition: condition(CONDITION),
            encryption: condition(ENCRYPTION),
            dial_out: annotations.get(DIAL_OUT).and_then(Value::as_str) == Some("true"),
        }
    }

    fn network_fault(&self) -> Option<NodeFault> {
        NodeFault::of_network(self.condition.text("status"), self.condition.text("reason"))
    }

    fn fault(&self, name: &str, all_are_partitioned: bool) -> Option<Fault> {
        let (reason, message) = (self.condition.text("reason"), self.condition.text("message"));
        let effect = match self.network_fault()? {
            NodeFault::Partitioned if all_are_partitioned => "has no working network",
            NodeFault::PeersUnreachable => "cannot reach all other nodes",
            NodeFault::HostNetwork => "has a problem with its machine's network",
            _ => "has no working network and gets no Pods",
        };
        // Nodes write this text, and it ends up on a terminal.
        let line = format!("node {name} {effect} ({reason}): {message}; {MANUAL}").replace(char::is_control, " ");
        Some(FaultKind::Node(name.to_owned()).shown_as(line))
    }

    /// Whether its Pods are on Docker's network or Barque's.
    fn is_managed(&self) -> bool {
        self.runtime.starts_with("docker://") && self.condition.text("reason") != "ExternalCni"
    }

    fn uses_docker_network(&self) -> bool {
        self.condition.is_null()
            || ["DockerNetwork", barque_api::machine::NO_SERVICES].contains(&self.condition.text("reason"))
    }

    fn runs_wireguard(&self) -> bool {
        [ENCRYPTED, SWITCHING].contains(&self.encryption.text("reason"))
    }
}

/// The node and addresses of a Pod that has addresses of its own now.
fn placement(pod: &Record) -> Option<(String, Vec<IpAddr>)> {
    let (spec, status) = (part(pod, "spec"), part(pod, "status"));
    if field::<bool>(spec, "hostNetwork") || field::<String>(status, "phase") != "Running" {
        return None;
    }
    let listed: Vec<Value> = field(status, "podIPs");
    let addresses: Vec<IpAddr> = listed.iter().filter_map(|entry| entry.text("ip").parse().ok()).collect();
    (!addresses.is_empty()).then(|| (field(spec, "nodeName"), addresses))
}

fn inspect(snapshot: &Snapshot, config: &PodNetworksConfig, encrypts: bool) -> (NetworkStatus, Vec<Fault>) {
    let list = |resource: &str| -> Vec<&Record> { snapshot.list(resource, None).map(|record| &**record).collect() };
    diagnose(&list("nodes"), &list("pods"), &list(POLICIES), config, encrypts)
}

fn diagnose(
    nodes: &[&Record],
    pods: &[&Record],
    policies: &[&Record],
    config: &PodNetworksConfig,
    encrypts: bool,
) -> (NetworkStatus, Vec<Fault>) {
    let is_ignored = ignores_network_policies(nodes.iter().map(|node| &**node.object()));
    let nodes: BTreeMap<&str, Node> = nodes.iter().map(|node| (&*node.key().object.name, Node::read(node))).collect();
    let mut holders: BTreeMap<IpAddr, Vec<&Record>> = BTreeMap::new();
    let mut unmigrated_pods = BTreeMap::new();
    let mut bridged = Vec::new();
    for &pod in pods {
        let Some((name, addresses)) = placement(pod) else { continue };
        let Some(node) = nodes.get(name.as_str()).filter(|node| !node.runtime.starts_with("simulated://")) else {
            continue;
        };
        // The Pods of a node that is down still show addresses that may have been reassigned.
        if node.ready {
            for address in &addresses {
                holders.entry(*address).or_default().push(pod);
            }
        }
        let outside = !addresses.iter().any(|address| node.pod_cidrs.iter().any(|cidr| cidr.contains(*address)));
        if node.is_managed() && (outside || node.uses_docker_network()) {
            bridged.push(pod);
        }
        if node.is_managed() && outside && config.has_backend() {
            *unmigrated_pods.entry(name).or_default() += 1;
        }
    }

    let remedy = if config.has_backend() {
        "recreate these Pods on nodes that use the Pod network"
    } else {
        "set podNetworks.backend and move the nodes to the Pod network"
    };
    let mut faults = node_faults(&nodes);
    faults.extend(wireguard_faults(&nodes, encrypts));
    holders.retain(|_, pods| pods.len() > 1);
    if !holders.is_empty() {
        let shared =
            holders.iter().map(|(ip, pods)| format!("{ip} ({})", abridged(pods.iter().copied().map(qualified))));
        let line = format!("duplicate Pod addresses: {}; {remedy}; {MANUAL}", abridged(shared));
        let places = holders.values().flatten().filter_map(|pod| placement(pod)).map(|(node, _)| node);
        faults.push(FaultKind::Other.covering(line, places.collect()));
    }
    let (unenforced, problem) = if is_ignored {
        (
            policies.iter().copied().map(qualified).collect(),
            "no node uses the Pod network, so these NetworkPolicies are not enforced",
        )
    } else {
        (selecting(policies, &bridged), "NetworkPolicies select Pods on Docker's bridge, where they are not enforced")
    };
    if !unenforced.is_empty() {
        let line = format!("{problem}: {}; {remedy}; {MANUAL}", abridged(unenforced.clone()));
        faults.push(FaultKind::Other.covering(line, unenforced.into_iter().collect()));
    }
    let problems = faults.iter().map(|fault| fault.line.clone()).collect();
    let (backend, cluster_cidrs) = (config.backend, config.cluster_cidrs.clone());
    (NetworkStatus { backend, cluster_cidrs, unmigrated_pods, problems }, faults)
}

fn node_faults(nodes: &BTreeMap<&str, Node>) -> Vec<Fault> {
    let all_are_partitioned = nodes.values().all(|it| !it.ready || it.network_fault() == Some(NodeFault::Partitioned));
    let mut faults = nodes.iter().filter_map(|(name, node)| node.fault(name, all_are_partitioned));
    let mut lines: Vec<Fault> = faults.by_ref().take(MAX_NODE_LINES).collect();
    let rest = faults.count();
    if rest > 0 {
        let line = format!("{rest} more nodes report a fault in their NetworkUnavailable condition; {MANUAL}");
        let faulty = nodes.iter().filter(|(_, node)| node.network_fault().is_some()).skip(MAX_NODE_LINES);
        lines.push(FaultKind::Other.covering(line, faulty.map(|(name, _)| (*name).to_owned()).collect()));
    }
    lines
}

/// Nodes whose Pod traffic is in clear text against the setting, and dial-out nodes that are cut off.
fn wireguard_faults(nodes: &BTreeMap<&str, Node>, encrypts: bool) -> Vec<Fault> {
    let names = |wanted: fn(&Node) -> bool| -> Vec<String> {
        let on_network = nodes.iter().filter(|(_, node)| node.is_managed() && !node.uses_docker_network());
        on_network.filter(|(_, node)| wanted(node)).map(|(name, _)| (*name).to_owned()).collect()
    };
    let mut lines = Vec::new();
    let switching = names(|node| node.encryption.text("reason") == SWITCHING);
    for name in switching.iter().take(MAX_NODE_LINES) {
        // The message begins with the node's public keys.
        let detail = nodes[name.as_str()].encryption.text("message").split_once("; ").unwrap_or_default().1;
        let line = format!("node {name} is still switching to encryption: {detail}; {ENCRYPTION_MANUAL}");
        lines.push(FaultKind::Switching.shown_as(line.replace(char::is_control, " ")));
    }
    if switching.len() > MAX_NODE_LINES {
        let rest = switching.len() - MAX_NODE_LINES;
        let line = format!("{rest} more nodes are still switching to encryption; {ENCRYPTION_MANUAL}");
        lines.push(FaultKind::Switching.shown_as(line));
    }

    let (dialling, listening) = (names(|node| node.dial_out), names(|node| !node.dial_out));
    let (kind, problem, affected) = if encrypts {
        let problem = "these nodes do not encrypt Pod traffic; start or upgrade their agents";
        (FaultKind::Unencrypted, problem, names(|node| !node.runs_wireguard()))
    } else {
        let problem = "without wireguard.enabled, the Pods of these dial-out nodes reach no other node";
        let mut affected = names(|node| node.dial_out && !node.runs_wireguard());
        affected.retain(|_| dialling.len() + listening.len() > 1);
        (FaultKind::Other, problem, affected)
    };
    if !affected.is_empty() {
        let line = format!("{problem}: {}; {ENCRYPTION_MANUAL}", abridged(affected.clone()));
        lines.push(kind.covering(line, affected));
    }
    if dialling.len() > 1 && listening.is_empty() {
        let problem = "all nodes dial out, so none can relay their Pod traffic";
        lines.push(FaultKind::Other.shown_as(format!(
            "{problem}; add a node that accepts connections; see docs/operate/nat.md#nodes-that-only-dial-out"
        )));
    }
    lines
}

/// Names of the policies that select at least one of the Pods.
fn selecting(policies: &[&Record], pods: &[&Record]) -> BTreeSet<String> {
    let mut unmatched: HashMap<&str, Vec<(&Record, LabelSelector)>> = HashMap::new();
    for &policy in policies {
        let selector = Value::Object(field(part(policy, "spec"), "podSelector"));
        if let Ok(selector) = LabelSelector::from_json(&selector) {
            unmatched.entry(&*policy.key().object.namespace).or_default().push((policy, selector));
        }
    }
    let mut matched = BTreeSet::new();
    for pod in pods {
        let Some(candidates) = unmatched.get_mut(&*pod.key().object.namespace) else { continue };
        let labels: Map<String, Value> = field(part(pod, "metadata"), "labels");
        let found = candidates.extract_if(.., |(_, selector)| selector.matches(&labels));
        matched.extend(found.map(|(policy, _)| qualified(policy)));
    }
    matched
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::Object;
    use barque_store::{Draft, Key, Revision};
    use serde_json::json;

    use super::*;

    fn record(name: &str, spec: Value, status: Value) -> Record {
        let metadata = json!({"name": name, "uid": name, "labels": {"app": name}});
        let object = Object::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap();
        Record::seal(Key::new(Arc::from("any"), "ns", name), &Draft::encode(&object), Revision(1))
    }

    fn node(name: &str, runtime: &str, status: &str, reason: &str) -> Record {
        let condition = json!({"type": "NetworkUnavailable", "status": status, "reason": reason, "message": "a\nb"});
        let ready = json!({"type": "Ready", "status": if name == "down" { "Unknown" } else { "True" }});
        let status = json!({"nodeInfo": {"containerRuntimeVersion": runtime}, "conditions": [condition, ready]});
        record(name, json!({"podCIDRs": ["10.244.1.0/24"]}), status)
    }

    #[test]
    fn a_half_migrated_cluster_shows_what_is_left() {
        let nodes = [
            node("new", "docker://28", "False", "PodNetworkReady"),
            node("old", "docker://28", "False", "DockerNetwork"),
            node("cni", "docker://28", "False", "ExternalCni"),
            node("down", "docker://28", "False", "ExternalCni"),
            node("sim", "simulated://1", "False", ""),
        ];
        let placed = [
            ("a", "new", "172.17.0.2"),
            ("b", "old", "172.17.0.2"),
            ("done", "old", "172.17.0.2"),
            ("host", "old", "172.17.0.2"),
            ("fake", "sim", "172.17.0.2"),
            ("moved", "new", "10.244.1.2"),
            ("external", "cni", "10.88.0.2"),
            ("stale", "down", "10.88.0.2"),
        ];
        let pods = placed.map(|(name, node, ip)| {
            let status = json!({"phase": if name == "done" { "Succeeded" } else { "Running" }, "podIPs": [{"ip": ip}]});
            record(name, json!({"nodeName": node, "hostNetwork": name == "host"}), status)
        });
        let policies =
            placed.map(|(name, ..)| record(name, json!({"podSelector": {"matchLabels": {"app": name}}}), json!({})));
        let with = |config| diagnose(&nodes.each_ref(), &pods.each_ref(), &policies.each_ref(), &config, false).0;
        let status = with(PodNetworksConfig::vxlan());
        assert_eq!(json!(status.unmigrated_pods), json!({"new": 1, "old": 1}));
        let [duplicates, unenforced] = status.problems.as_slice() else { panic!("{status:?}") };
        assert!(duplicates.contains(": 172.17.0.2 (ns/a, ns/b); recreate"), "{duplicates}");
        assert!(unenforced.contains("not enforced: ns/a, ns/b; recreate"), "{unenforced}");
        let before = with(PodNetworksConfig::default());
        assert!(before.unmigrated_pods.is_empty() && before.problems[0].contains("set podNetworks.backend"));
    }

    #[test]
    fn without_the_pod_network_every_policy_is_a_fault_unless_cni_plugins_run() {
        let policy = record("idle", json!({"podSelector": {}}), json!({}));
        for (reason, expected) in [("DockerNetwork", 1), ("ExternalCni", 0)] {
            let node = node("n", "docker://28", "False", reason);
            let problems = diagnose(&[&node], &[], &[&policy], &PodNetworksConfig::default(), false).0.problems;
            assert_eq!(problems.len(), expected, "{problems:?}");
            assert!(problems.iter().all(|line| line.contains("not enforced: ns/idle; set podNetworks.backend")));
        }
    }

    /// Each node is its reason for [`ENCRYPTION`], and whether it dials out.
    fn check_wireguard(encrypts: bool, states: &[(&str, bool)], expected: &[&str]) {
        let nodes = ["a", "b"].into_iter().zip(states).map(|(name, &(reason, dial_out))| {
            let ready = Node::read(&node(name, "docker://28", "False", "PodNetworkReady"));
            let encryption = json!({"reason": reason, "message": "keys: none; clear with\nb"});
            (name, Node { encryption, dial_out, ..ready })
        });
        let lines: Vec<_> = wireguard_faults(&nodes.collect(), encrypts).into_iter().map(|it| it.line).collect();
        assert_eq!(lines.len(), expected.len(), "{lines:?}");
        assert!(lines.iter().zip(expected).all(|(line, part)| line.contains(*part)), "{lines:?}");
    }

    #[test]
    fn clear_text_and_stranded_dial_out_nodes_are_named() {
        check_wireguard(true, &[(ENCRYPTED, false), (ENCRYPTED, true)], &[]);
        check_wireguard(false, &[("", false), ("", false)], &[]);
        check_wireguard(false, &[("", true)], &[]);
        check_wireguard(true, &[(SWITCHING, false), ("", false)], &["to encryption: clear with b; see", "agents: b;"]);
        check_wireguard(false, &[("", false), ("Disabled", true)], &["reach no other node: b;"]);
        check_wireguard(true, &[(ENCRYPTED, true), (ENCRYPTED, true)], &["none can relay"]);
    }

    #[test]
    fn faulty_nodes_are_listed_up_to_a_limit() {
        let mut nodes = vec![node("a", "docker://28", "False", "PeersUnreachable")];
        nodes.extend((0..20).map(|n| node(&format!("n{n}"), "docker://28", "True", "NoVxlan")));
        let (NetworkStatus { problems, .. }, faults) =
            diagnose(&nodes.iter().collect::<Vec<_>>(), &[], &[], &PodNetworksConfig::vxlan(), false);
        assert_eq!(faults[MAX_NODE_LINES].covers.len(), 11);
        assert_eq!(
            problems[0],
            "node a cannot reach all other nodes (PeersUnreachable): a b; see docs/operate/networking.md"
        );
        assert!(problems[1].starts_with("node n0 has no working network"), "{problems:?}");
        assert!(problems[MAX_NODE_LINES].starts_with("11 more nodes"), "{problems:?}");
    }
}
