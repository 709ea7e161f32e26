//! Decides whether a master dials an endpoint itself or through an agent.
//!
//! The address of a Pod on another node's Docker bridge may be some other
//! container's here, and on a master outside the Pod network an address of the
//! Pod range would leave by the default route.

use std::cell::OnceCell;
use std::net::{IpAddr, SocketAddr};

use barque_api::Object;
use barque_api::json::member;
use barque_api::networks::Network;
use barque_api::validation::Fields as _;
use barque_store::{Record, Snapshot};

use super::{Endpoint, PodPort, PodRef};

/// Prefix of the runtime version of nodes, and of the ids of containers, on Docker.
const DOCKER: &str = "docker://";

/// How to reach an endpoint.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    Agent(PodPort),
    /// The direct path works while the agent restarts. The agent's works when
    /// a NetworkPolicy or a network fault blocks the direct one.
    DirectThenAgent(PodPort),
    /// On a network that Barque does not manage (macvlan, routed subnets, external
    /// CNI), the Pod may be reachable even though its agent is not.
    AgentThenDirect(PodPort),
}

/// Why an endpoint must not be dialled.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoRoute {
    #[error("pod {0:?} no longer has this address")]
    Stale(String),
    #[error("several Pods have this address; name one in the endpoint's targetRef")]
    Ambiguous,
    #[error("this master is not on the Pod network, and no agent runs a Pod with this address")]
    OffNetwork,
}

/// What the decision depends on.
pub(super) struct Router<'a> {
    pub snapshot: &'a Snapshot,
    /// The ranges of Barque's Pod network; empty if it is off.
    pub pod_ranges: &'a [Network],
    /// The source address that the kernel picks for a destination, if it has a route.
    pub source_for: &'a dyn Fn(IpAddr) -> Option<IpAddr>,
    /// Whether an address is in the subnet of a container bridge of this machine.
    pub on_local_bridge: &'a dyn Fn(IpAddr) -> bool,
}

impl<'a> Router<'a> {
    /// The route to each endpoint. Blocks: it may scan all Pods, though only once.
    pub(super) fn routes(&self, endpoints: &[Endpoint]) -> Vec<Result<Route, NoRoute>> {
        let wanted: Vec<IpAddr> = endpoints.iter().filter_map(|endpoint| endpoint.server.host.parse().ok()).collect();
        let scanned: OnceCell<Vec<&'a Record>> = OnceCell::new();
        let holders = |ip: IpAddr| -> Vec<&'a Record> {
            scanned.get_or_init(|| self.scan(&wanted)).iter().copied().filter(|pod| holds(pod, &[ip])).collect()
        };
        endpoints.iter().map(|endpoint| self.route(endpoint, &holders)).collect()
    }

    /// The Pods behind agents that hold one of the addresses.
    fn scan(&self, wanted: &[IpAddr]) -> Vec<&'a Record> {
        let pods = self.snapshot.list("pods", None).map(|pod| &**pod);
        pods.filter(|pod| holds(pod, wanted) && self.is_behind_agent(&pod.object_once())).collect()
    }

    fn route(&self, endpoint: &Endpoint, holders: &dyn Fn(IpAddr) -> Vec<&'a Record>) -> Result<Route, NoRoute> {
        let Ok(ip) = endpoint.server.host.parse::<IpAddr>() else { return Ok(Route::Direct) };
        let record = match &endpoint.pod {
            Some(pod) => Some(find_pod(self.snapshot, pod, ip).ok_or_else(|| NoRoute::Stale(pod.name.clone()))?),
            None => self.owner(ip, endpoint.namespace.as_deref(), holders)?,
        };
        let Some(pod) = record.map(Record::object_once).filter(|pod| self.is_behind_agent(pod)) else {
            let routable = !self.in_pod_range(ip) || self.is_on_pod_network(ip);
            return if routable { Ok(Route::Direct) } else { Err(NoRoute::OffNetwork) };
        };
        let node = pod.text(&["spec", "nodeName"]);
        let address = SocketAddr::new(ip, endpoint.server.port);
        let port = PodPort { node: node.to_owned(), pod: PodRef::of(&pod), address };
        Ok(if self.is_on_pod_network(ip) || self.is_local(node, ip) {
            Route::DirectThenAgent(port)
        } else if self.in_pod_range(ip) || (self.on_local_bridge)(ip) || holders(ip).len() > 1 {
            Route::Agent(port)
        } else {
            Route::AgentThenDirect(port)
        })
    }

    fn in_pod_range(&self, ip: IpAddr) -> bool {
        self.pod_ranges.iter().any(|range| range.contains(ip))
    }

    fn is_on_pod_network(&self, ip: IpAddr) -> bool {
        self.in_pod_range(ip) && (self.source_for)(ip).is_some_and(|source| self.in_pod_range(source))
    }

    /// Whether the node is this machine, and the Pod is on one of its own links.
    fn is_local(&self, node: &str, ip: IpAddr) -> bool {
        let Some(node) = self.snapshot.find("nodes", "", node).map(|node| node.object_once()) else { return false };
        let Some(source) = (self.source_for)(ip) else { return false };
        let internal = node.at("status").list("addresses").iter().filter(|entry| entry.text("type") == "InternalIP");
        internal.filter_map(|entry| entry.text("address").parse::<IpAddr>().ok()).any(|own| {
            // The bridge of a rootless engine is hidden from its host: that route is the uplink's.
            (self.source_for)(own) == Some(own) && (source != own || self.in_pod_range(ip))
        })
    }

    /// False for Pods on the host's network, and for those of simulated nodes or kubelets.
    fn is_behind_agent(&self, pod: &Object) -> bool {
        if pod.at("spec")["hostNetwork"] == true {
            return false;
        }
        let Some(node) = self.snapshot.find("nodes", "", pod.text(&["spec", "nodeName"])) else {
            // Deleting a Node must not turn its Pods' addresses into local ones.
            let containers = pod.at("status").list("containerStatuses");
            return containers.iter().any(|container| container.text("containerID").starts_with(DOCKER));
        };
        let node = node.object_once();
        node.text(&["status", "nodeInfo", "containerRuntimeVersion"]).starts_with(DOCKER)
            && node.text(&["status", "nodeInfo", "kubeletVersion"]).contains("barque")
    }

    /// The Pod behind an address that was written by hand. Addresses outside the
    /// Pod range are not unique, so only the Service's namespace is searched for them.
    fn owner(
        &self,
        ip: IpAddr,
        namespace: Option<&str>,
        holders: &dyn Fn(IpAddr) -> Vec<&'a Record>,
    ) -> Result<Option<&'a Record>, NoRoute> {
        let scope = match namespace {
            _ if self.in_pod_range(ip) => None,
            Some(namespace) => Some(namespace),
            None => return Ok(None),
        };
        let mut owners = holders(ip);
        owners.retain(|pod| scope.is_none_or(|scope| *pod.key().object.namespace == *scope));
        if owners.len() > 1 { Err(NoRoute::Ambiguous) } else { Ok(owners.pop()) }
    }
}

/// The referenced Pod, if it still holds the address.
pub(super) fn find_pod<'a>(snapshot: &'a Snapshot, pod: &PodRef, ip: IpAddr) -> Option<&'a Record> {
    let record: &Record = snapshot.find("pods", &pod.namespace, &pod.name)?;
    ((pod.uid.is_empty() || pod.uid == record.uid()) && holds(record, &[ip])).then_some(record)
}

/// Whether a Pod has one of these addresses now; finished Pods still show the one they
/// released. Reads three fields, without decoding the Pod.
fn holds(pod: &Record, wanted: &[IpAddr]) -> bool {
    #[derive(serde::Deserialize)]
    struct PodIp {
        ip: IpAddr,
    }
    let field = {
        let status = member(pod.bytes(), "status").unwrap_or_default();
        move |name: &str| member(status, name).unwrap_or_default()
    };
    let listed = serde_json::from_slice::<IpAddr>(field("podIP")).is_ok_and(|first| wanted.contains(&first))
        || serde_json::from_slice::<Vec<PodIp>>(field("podIPs"))
            .is_ok_and(|all| all.iter().any(|one| wanted.contains(&one.ip)));
    listed && !matches!(field("phase"), b"\"Succeeded\"" | b"\"Failed\"")
}
