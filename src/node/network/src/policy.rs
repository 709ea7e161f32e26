//! Resolves the selectors of NetworkPolicies to addresses. The leader does this
//! once for the cluster, so nodes need not know other nodes' Pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use barque_model::k8s_openapi::api::core::v1::Pod;
use barque_model::k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use barque_model::k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use barque_model::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use barque_model::selector::LabelSelector;
use serde_json::{Value, json};

use crate::records::{Block, Policy, Protocol, Rule, cidr};

/// Policies allow DNS by selecting CoreDNS's Pods. Each node's DNS server stands in
/// for them, with their namespace, label and port names.
const DNS_NAMESPACE: &str = "kube-system";
const DNS_LABEL: (&str, &str) = ("k8s-app", "kube-dns");
pub(crate) const DNS_PORTS: [(Protocol, &str); 2] = [(Protocol::Udp, "dns"), (Protocol::Tcp, "dns-tcp")];

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;

/// What policies can tell about a Pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodFacts {
    /// Its labels.
    pub labels: Labels,
    /// Its addresses; none on the host's network, or once it has ended and its
    /// addresses may be reused.
    pub addresses: Vec<IpAddr>,
    /// Its named ports.
    pub ports: Vec<(Protocol, String, u16)>,
}

impl PodFacts {
    /// Extracts them.
    pub fn of(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::default() };
        let status = pod.status.iter().filter(|status| {
            spec.host_network != Some(true) && !matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
        });
        let addresses = status.flat_map(|status| status.pod_ips.iter().flatten()).filter_map(|it| it.ip.parse().ok());
        let sidecars =
            spec.init_containers.iter().flatten().filter(|it| it.restart_policy.as_deref() == Some("Always"));
        let ports =
            spec.containers.iter().chain(sidecars).flat_map(|it| it.ports.iter().flatten()).filter_map(|port| {
                Some((
                    Protocol::parse(port.protocol.as_deref())?,
                    port.name.clone()?,
                    port.container_port.try_into().ok()?,
                ))
            });
        let labels = pod.metadata.labels.clone().unwrap_or_default();
        Self { labels, addresses: addresses.collect(), ports: ports.collect() }
    }

    /// The numbers that a rule's named ports have in this Pod.
    pub(crate) fn numbers<'a>(&'a self, rule: &'a Rule) -> impl Iterator<Item = (Protocol, u16)> {
        let named = |protocol: Protocol, name: &str| rule.named_ports.iter().any(|it| it.0 == protocol && it.1 == name);
        self.ports.iter().filter(move |port| named(port.0, &port.1)).map(|port| (port.0, port.2))
    }
}

/// A namespace and its Pods that have addresses.
#[derive(Debug, Clone, Default)]
pub struct Namespace {
    /// Its labels.
    pub labels: Labels,
    /// Its Pods by name.
    pub pods: BTreeMap<String, PodFacts>,
}

/// A NetworkPolicy with parsed selectors.
#[derive(Debug)]
pub struct Compiled {
    namespace: String,
    name: String,
    pod_selector: Value,
    subjects: LabelSelector,
    ingress: Option<Vec<CompiledRule>>,
    egress: Option<Vec<CompiledRule>>,
}

#[derive(Debug)]
struct CompiledRule {
    /// The parts that do not depend on other objects.
    fixed: Rule,
    /// Selectors of namespaces (`None`: the policy's own) and of Pods in them.
    peers: Vec<(Option<LabelSelector>, LabelSelector)>,
    /// Named ports are looked up at the peers.
    names_at_peers: bool,
}

/// Whether a selector matches labels.
pub(crate) fn matches(selector: &LabelSelector, labels: &Labels) -> bool {
    selector.matches_with(|key| labels.get(key).map(String::as_str))
}

/// The Pods that a policy isolates. An invalid selector fails closed.
pub(crate) fn subjects(selector: &Value) -> LabelSelector {
    LabelSelector::from_json(selector).unwrap_or_else(|_| LabelSelector::everything())
}

impl Compiled {
    /// Parses a policy. Whatever is invalid in it allows nothing.
    pub fn new(namespace: &str, name: &str, spec: &NetworkPolicySpec) -> Self {
        let isolates = |direction: &str| spec.policy_types.iter().flatten().any(|it| it == direction);
        let ingress = spec.ingress.iter().flatten().map(|it| CompiledRule::new(&it.from, &it.ports, false));
        let egress = spec.egress.iter().flatten().map(|it| CompiledRule::new(&it.to, &it.ports, true));
        let pod_selector = json!(spec.pod_selector.clone().unwrap_or_default());
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subjects: subjects(&pod_selector),
            pod_selector,
            ingress: (isolates("Ingress") || !isolates("Egress")).then(|| ingress.collect()),
            egress: isolates("Egress").then(|| egress.collect()),
        }
    }

    /// Whether it isolates a Pod of its namespace with these labels.
    pub fn isolates(&self, labels: &Labels) -> bool {
        matches(&self.subjects, labels)
    }

    /// Whether a Pod can affect the result of [`Self::resolve`].
    pub fn depends_on(&self, namespace: &str, namespace_labels: &Labels, pod: &PodFacts) -> bool {
        self.ingress.iter().chain(&self.egress).flatten().any(|rule| {
            rule.selectors(namespace == self.namespace, namespace_labels).any(|it| matches(it, &pod.labels))
                || (rule.names_at_peers && pod.numbers(&rule.fixed).next().is_some())
        })
    }

    /// The policy as nodes need it.
    pub fn resolve(&self, namespaces: &BTreeMap<String, Namespace>) -> Policy {
        let all = |rules: &Vec<CompiledRule>| rules.iter().map(|it| it.resolve(&self.namespace, namespaces)).collect();
        Policy {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            pod_selector: self.pod_selector.clone(),
            ingress: self.ingress.as_ref().map(all),
            egress: self.egress.as_ref().map(all),
        }
    }
}

impl CompiledRule {
    fn new(peers: &Option<Vec<NetworkPolicyPeer>>, ports: &Option<Vec<NetworkPolicyPort>>, egress: bool) -> Self {
        let (peers, ports) = (peers.as_deref().unwrap_or_default(), ports.as_deref().unwrap_or_default());
        let mut fixed = Rule {
            any_peer: peers.is_empty(),
            any_port: ports.is_empty(),
            blocks: peers.iter().filter_map(|peer| block(peer.ip_block.as_ref()?)).collect(),
            ..Rule::default()
        };
        for port in ports {
            let Some(protocol) = Protocol::parse(port.protocol.as_deref()) else { continue };
            match &port.port {
                None => fixed.ports.push((protocol, 0, u16::MAX)),
                Some(IntOrString::String(name)) => fixed.named_ports.push((protocol, name.clone())),
                Some(IntOrString::Int(first)) => {
                    let ends = u16::try_from(*first).ok().zip(u16::try_from(port.end_port.unwrap_or(*first)).ok());
                    fixed.ports.extend(ends.filter(|(a, b)| a <= b).map(|(first, last)| (protocol, first, last)));
                }
            }
        }
        let parse = |selector: &meta::LabelSelector| {
            LabelSelector::from_json(&json!(selector)).unwrap_or_else(|_| LabelSelector::nothing())
        };
        let peers = peers.iter().filter(|peer| peer.namespace_selector.is_some() || peer.pod_selector.is_some());
        let peers = peers.map(|peer| {
            let pods = peer.pod_selector.as_ref().map_or_else(LabelSelector::everything, parse);
            (peer.namespace_selector.as_ref().map(parse), pods)
        });
        Self { names_at_peers: egress && !fixed.named_ports.is_empty(), fixed, peers: peers.collect() }
    }

    /// The Pod selectors that apply in a namespace.
    fn selectors<'a>(&'a self, is_own: bool, labels: &'a Labels) -> impl Iterator<Item = &'a LabelSelector> {
        let peers = self.peers.iter().filter(move |peer| peer.0.as_ref().map_or(is_own, |it| matches(it, labels)));
        peers.map(|peer| &peer.1)
    }

    fn resolve(&self, own: &str, namespaces: &BTreeMap<String, Namespace>) -> Rule {
        let mut rule = self.fixed.clone();
        for (name, namespace) in namespaces {
            let selectors: Vec<_> = self.selectors(name == own, &namespace.labels).collect();
            if name == DNS_NAMESPACE {
                rule.dns =
                    selectors.iter().any(|it| it.matches_with(|key| (key == DNS_LABEL.0).then_some(DNS_LABEL.1)));
            }
            if selectors.is_empty() && !self.names_at_peers {
                continue;
            }
            for pod in namespace.pods.values() {
                let selected = selectors.iter().any(|selector| matches(selector, &pod.labels));
                for &address in &pod.addresses {
                    if selected {
                        rule.pods.insert(address);
                    }
                    let is_peer = selected || rule.any_peer || rule.blocks.iter().any(|it| it.contains(address));
                    if self.names_at_peers && is_peer {
                        let targets = pod.numbers(&self.fixed).map(|(protocol, port)| (address, protocol, port));
                        rule.named_targets.extend(targets);
                    }
                }
            }
        }
        rule
    }
}

fn block(block: &IPBlock) -> Option<Block> {
    let except = block.except.iter().flatten().map(|except| cidr(except)).collect::<Option<_>>()?;
    Some(Block { cidr: cidr(&block.cidr)?, except })
}
