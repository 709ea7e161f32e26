//! What the planner reads from Services and Nodes, and what it decides.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use barque_api::k8s_openapi::api::core::v1::{Node, Service};
use barque_api::machine::{has_machine, lacks_services};
use barque_api::node_health::{FaultKind, Verdict, is_widespread};
use barque_config::PoolConfig;
use barque_model::load_balancer::Holder;
use barque_network::addresses::NodeAddresses;
use barque_network::balancer::{granted_ports, withdrawn_addresses};
use barque_network::host::listeners::Report;
use barque_network::records::Protocol;
use barque_network::vip::Subnets;

/// Annotations of a Service: the pool, and the addresses that it requests.
pub const POOL: &str = "barque.io/load-balancer-pool";
pub const ADDRESSES: &str = "barque.io/load-balancer-ips";
/// Label of nodes that take no load balancer traffic.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// Label that names an object's Compose project.
pub(crate) const PROJECT: &str = "app.kubernetes.io/part-of";
/// Key of the taint of silent nodes.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

pub type Port = (Protocol, u16);

/// A node that can take load balancer traffic while it is ready.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Candidate {
    /// Its name.
    pub name: String,
    /// Whether it is ready and its network works.
    pub ready: bool,
    /// It is silent, but not tainted for eviction: the masters may be at fault.
    pub(crate) spared: bool,
    /// It forwards traffic, but cannot run Pods or is partitioned.
    pub(crate) degraded: bool,
    /// It reaches only its own Pods.
    pub(crate) partitioned: bool,
    /// It has a fault of any kind.
    pub(crate) faulty: bool,
    pub(crate) cordoned: bool,
    /// Those that Services list.
    pub(crate) addresses: Vec<IpAddr>,
    /// The external address, and the internal one that it stands for. The node serves both.
    pub(crate) alias: Option<(IpAddr, IpAddr)>,
    /// Only clients on its own network reach it.
    pub(crate) dial_out: bool,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) agent_port: Option<u16>,
    pub(crate) subnets: Option<Subnets>,
    /// What other programs serve on its machine; `None` until its agent reports them.
    pub(crate) listeners: Option<Report>,
}

impl Candidate {
    /// `None` for an excluded node, one without Services, and one that does not report on its
    /// network: simulated nodes, and agents from before virtual IPs.
    pub fn of(node: &Node) -> Option<Self> {
        let status = node.status.as_ref().filter(|_| has_machine(node) && !lacks_services(node))?;
        let verdict = Verdict::of(node);
        let partitioned = verdict.has(&[FaultKind::Partitioned]);
        let labels = node.metadata.labels.clone().unwrap_or_default();
        let agent = status.daemon_endpoints.as_ref().and_then(|it| it.kubelet_endpoint.as_ref());
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let is_tainted = taints.any(|it| it.key == UNREACHABLE && it.effect == "NoExecute");
        let reported = NodeAddresses::of(node);
        let alias = reported.and_then(|it| it.alias());
        let is_listed = |address: &IpAddr| alias.is_none_or(|(_, internal)| *address != internal);
        let candidate = Self {
            name: node.metadata.name.clone()?,
            ready: verdict.forwards_traffic() && !partitioned && !verdict.has(&[FaultKind::NotReady]),
            spared: !is_tainted && verdict.has(&[FaultKind::Silent]),
            degraded: verdict.forwards_traffic() && (partitioned || !verdict.runs_pods()),
            partitioned,
            faulty: !verdict.is_healthy(),
            cordoned: node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)),
            addresses: node_addresses(node).filter(is_listed).collect(),
            alias,
            dial_out: reported.is_some_and(|it| it.dial_out),
            labels,
            agent_port: agent.and_then(|it| it.port.try_into().ok()),
            subnets: Subnets::of(node),
            listeners: Report::of(node),
        };
        Some(candidate).filter(|it| !it.addresses.is_empty() && !it.labels.contains_key(EXCLUDED))
    }

    /// Whether it has carrier on an address's subnet; `None` if it has not reported.
    pub(crate) fn is_on_link(&self, address: IpAddr) -> Option<bool> {
        self.subnets.as_ref().map(|it| it.carrier(address) == Some(true))
    }

    /// Whether a pool's `nodeSelector` matches.
    pub fn may_hold(&self, pool: &PoolConfig) -> bool {
        pool.node_selector.iter().all(|(key, value)| self.labels.get(key) == Some(value))
    }
}

pub fn node_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let all = all.filter(|it| matches!(it.type_.as_str(), "InternalIP" | "ExternalIP"));
    all.filter_map(|it| it.address.parse::<IpAddr>().ok()).filter(|it| !it.is_loopback())
}

/// The addresses in a Service's status.
pub fn shown_addresses(service: &Service) -> Vec<IpAddr> {
    let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    ingress.into_iter().flatten().filter_map(|it| it.ip.as_ref()?.parse().ok()).collect()
}

pub fn ports(service: &Service) -> Vec<Port> {
    let all = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    all.filter_map(|it| Some((Protocol::parse(it.protocol.as_deref())?, it.port.try_into().ok()?))).collect()
}

/// A LoadBalancer Service that is Barque's to serve.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// `namespace/name`.
    pub name: String,
    pub ports: Vec<Port>,
    pub node_ports: Vec<i32>,
    /// For each of its families, the primary first: whether it is IPv4.
    pub families: Vec<bool>,
    pub requires_all_families: bool,
    pub pool: Option<String>,
    pub requested: Vec<String>,
    /// With `externalTrafficPolicy: Local`: the nodes with serving endpoints, and
    /// whether one of them is ready.
    pub local: Option<BTreeMap<String, bool>>,
    /// The nodes with ready endpoints, under either policy.
    pub hosts: BTreeSet<String>,
    /// What it has now.
    pub shown: Vec<IpAddr>,
    pub withdrawn: Vec<IpAddr>,
    pub holder: Option<Holder>,
    pub granted: Vec<Port>,
    /// It is a team's, so it does not get Traefik's ports even while Traefik's Service lacks them.
    pub yields_to_traefik: bool,
    /// It is a team's, which must not learn what else runs on the machines.
    pub is_of_team: bool,
    /// The Compose projects whose clients it takes over: its own, or for the ingress add-on those with an Ingress.
    pub projects: BTreeSet<String>,
    /// Its creation, in Unix seconds.
    pub created: i64,
}

impl Request {
    /// `local`, `hosts` and what concerns teams are left for the caller to fill.
    pub fn of(name: String, service: &Service) -> Self {
        let spec = service.spec.clone().unwrap_or_default();
        let annotation = |key: &str| service.metadata.annotations.as_ref()?.get(key).cloned();
        let requested = annotation(ADDRESSES).or(spec.load_balancer_ip).unwrap_or_default();
        Self {
            name,
            ports: ports(service),
            node_ports: spec.ports.iter().flatten().filter_map(|it| it.node_port).collect(),
            families: spec.ip_families.iter().flatten().map(|it| it == "IPv4").collect(),
            requires_all_families: spec.ip_family_policy.as_deref() == Some("RequireDualStack"),
            pool: annotation(POOL),
            requested: requested.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect(),
            local: (spec.external_traffic_policy.as_deref() == Some("Local")).then(BTreeMap::new),
            hosts: BTreeSet::new(),
            shown: shown_addresses(service),
            withdrawn: withdrawn_addresses(service),
            holder: Holder::of(service),
            yields_to_traefik: false,
            is_of_team: false,
            created: service.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second()),
            projects: service.metadata.labels.iter().filter_map(|labels| labels.get(PROJECT).cloned()).collect(),
            granted: granted_ports(service).unwrap_or_default(),
        }
    }

    /// Whether nodes forward its granted ports at an address now.
    pub fn has_address(&self, address: &IpAddr) -> bool {
        self.shown.contains(address) || self.withdrawn.contains(address)
    }
}

/// A port that has another user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken {
    pub port: Port,
    pub user: String,
    /// See [`TakenPort::is_temporary`](barque_runtime::forecast::TakenPort::is_temporary).
    pub is_temporary: bool,
}

impl Taken {
    pub fn by(port: Port, user: String) -> Self {
        Self { port, user, is_temporary: false }
    }
}

/// Everything besides the requests that a plan depends on.
#[derive(Debug, Default)]
pub struct Cluster {
    pub revision: u64,
    pub pools: Vec<PoolConfig>,
    pub nodes: Vec<Candidate>,
    /// Nodes that still count as ready, but whose machines do not answer.
    pub down: BTreeSet<String>,
    /// Addresses that are not handed out, with their users.
    pub used_addresses: BTreeMap<IpAddr, String>,
    /// Ports that are used at every node address, with their users.
    pub used_ports: BTreeMap<Port, String>,
    /// Ports that are used at one address, with their users.
    pub used_locally: BTreeMap<(IpAddr, Port), String>,
    pub node_ports: Option<RangeInclusive<u16>>,
}

impl Cluster {
    /// Whether most of the nodes that forward traffic are degraded.
    pub fn most_are_degraded(&self) -> bool {
        let live = self.nodes.iter().filter(|node| node.ready || node.degraded);
        is_widespread(live.clone().filter(|node| node.degraded).count(), live.count())
    }

    /// Whether only degraded nodes can serve a Service: they have all its endpoints, and no other node may or can
    /// forward to those.
    pub fn depends_on_degraded(&self, request: &Request) -> bool {
        let closed = self.nodes.iter().filter(|node| node.degraded && (node.partitioned || request.local.is_some()));
        !request.hosts.is_empty()
            && closed.filter(|node| request.hosts.contains(&node.name)).count() == request.hosts.len()
    }
}

/// How a Service is served.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Placement {
    #[default]
    Pending,
    /// At these addresses, with those of its ports that are marked true; and at those that were withdrawn.
    Nodes(Vec<IpAddr>, Vec<(Port, bool)>, Vec<IpAddr>),
    Virtual(Holder),
}

/// The reason and message of a warning event.
pub type Warning = (&'static str, String);

/// The plan for one Service.
#[derive(Debug, Clone, Default)]
pub struct Decision {
    pub placement: Placement,
    pub warning: Option<Warning>,
    /// The ports that it gets at no address.
    pub taken: Vec<Taken>,
    /// Those that other programs have at some of the nodes, which therefore do not serve it.
    pub taken_at_some: Vec<Taken>,
}

impl Decision {
    pub fn pending(reason: &'static str, message: String) -> Self {
        Self { warning: Some((reason, message)), ..Self::default() }
    }
}
