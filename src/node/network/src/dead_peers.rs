//! The peers and masters that have stopped answering this node. It avoids their endpoints on
//! its own authority, so that works without a control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_model::k8s_openapi::api::discovery::v1::Endpoint;
use tokio::time::Instant;

use crate::attachments;
use crate::dead_masters::MasterMonitor;
use crate::probe::PROBE_PORT;
use crate::reachability::{Detector, PROBE_TIMEOUT, answers};
use crate::records::Peer;
use crate::services::{Offer, Services, is_ready};
use crate::topology::{Plan, Topology, gateway};

/// Pause between probes of one peer, while the detector's budget allows.
const PERIOD: Duration = Duration::from_millis(500);

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeadPeers {
    names: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
    /// Dead endpoints of the API, current or recent.
    masters: BTreeSet<SocketAddr>,
    /// Those of `addresses` at which the API responds, as when only a tunnel is broken.
    live_masters: BTreeSet<IpAddr>,
}

impl<'a> FromIterator<&'a Peer> for DeadPeers {
    fn from_iter<T: IntoIterator<Item = &'a Peer>>(peers: T) -> Self {
        let mut dead = Self::default();
        for peer in peers {
            dead.names.insert(peer.name.clone());
            // The address of a node that only dials out may be a master's at another site.
            dead.addresses.extend((!peer.dial_out).then_some(peer.address).into_iter().chain(peer.external));
        }
        dead
    }
}

impl DeadPeers {
    pub(crate) fn contains(&self, peer: &Peer) -> bool {
        self.names.contains(&peer.name)
    }

    /// Whether one of them has this address.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.contains(&address)
    }

    pub(crate) fn masters(&self) -> &BTreeSet<SocketAddr> {
        &self.masters
    }

    /// Whether a Service's endpoint is on one of them. Those of the API name no node.
    pub(crate) fn hosts(&self, offer: &Offer, endpoint: &Endpoint) -> bool {
        match &endpoint.node_name {
            Some(node) => self.names.contains(node),
            None if (offer.namespace(), offer.name()) == ("default", "kubernetes") => {
                address_of(endpoint).is_some_and(|address| {
                    self.masters.iter().any(|master| master.ip() == address)
                        || (self.has_address(address) && !self.live_masters.contains(&address))
                })
            }
            None => address_of(endpoint).is_some_and(|address| self.has_address(address)),
        }
    }

    /// Their endpoints that no Service depends on. Connections to the others have
    /// nowhere better to go, and may outlast the fault.
    pub(crate) fn dispensable(&self, services: &Services) -> BTreeSet<IpAddr> {
        self.dispensable_among(services.iter().filter(|offer| offer.cluster_ip().is_some()))
    }

    /// Like [`Self::dispensable`], for clients that pick endpoints themselves, also those of headless Services.
    pub(crate) fn dispensable_to_proxies(&self, services: &Services) -> BTreeSet<IpAddr> {
        if self.names.is_empty() { BTreeSet::new() } else { self.dispensable_among(services.iter()) }
    }

    fn dispensable_among<'a>(&self, offers: impl Iterator<Item = &'a Offer>) -> BTreeSet<IpAddr> {
        let mut found = BTreeMap::new();
        for offer in offers {
            let is_usable = |endpoint: &Endpoint| is_ready(endpoint) && !self.hosts(offer, endpoint);
            let has_other = match offer.cluster_ip() {
                Some(_) => offer.proxied_endpoints().any(is_usable),
                None => offer.endpoints().any(is_usable),
            };
            for address in offer.endpoints().filter(|endpoint| self.hosts(offer, endpoint)).filter_map(address_of) {
                *found.entry(address).or_insert(true) &= has_other;
            }
        }
        // A silent API port says nothing about the machine's other endpoints.
        for master in self.masters.iter().filter(|master| !self.has_address(master.ip())) {
            found.remove(&master.ip());
        }
        found.retain(|_, dispensable| *dispensable);
        found.into_keys().collect()
    }
}

fn address_of(endpoint: &Endpoint) -> Option<IpAddr> {
    endpoint.addresses.first()?.parse().ok()
}

/// Finds the [`DeadPeers`], and remembers them across a restart of the agent.
#[derive(Debug)]
pub struct PeerMonitor {
    path: PathBuf,
    detector: Detector,
    masters: MasterMonitor,
    watched: (Arc<Topology>, Option<Arc<Plan>>),
    /// The peers that were down, and the number that had answered, at the last save.
    saved: (BTreeSet<String>, usize),
}

impl PeerMonitor {
    /// Loads what is stored in the network's directory.
    pub fn open(dir: &Path) -> Self {
        let path = dir.join("peers.json");
        let stored =
            attachments::read(&path).inspect_err(|error| tracing::warn!(%error, "ignoring stored probe results"));
        Self {
            path,
            detector: stored.ok().flatten().unwrap_or_default(),
            masters: MasterMonitor::default(),
            watched: Default::default(),
            saved: Default::default(),
        }
    }

    fn down(&self) -> BTreeSet<String> {
        self.detector.targets().filter_map(|(name, target)| target.down_for().map(|_| name.clone())).collect()
    }

    /// The result so far.
    pub fn dead(&self, topology: &Topology) -> DeadPeers {
        let down = self.down();
        let nodes: DeadPeers = topology.peers.iter().filter(|peer| down.contains(&peer.name)).collect();
        let live_masters = self.masters.live().filter(|address| nodes.has_address(*address)).collect();
        DeadPeers { masters: self.masters.dead().collect(), live_masters, ..nodes }
    }

    /// Takes in the endpoints of the Service `default/kubernetes`. Call it before every tick.
    pub fn watch_masters(&mut self, topology: &Topology, services: &Services) {
        if topology.settings.failover.avoid_dead_nodes {
            self.masters.watch(services.api_endpoints(), Instant::now());
        } else {
            self.masters = MasterMonitor::default();
        }
    }

    /// Probes for one tick, from the node with the address `own`.
    pub async fn tick(&mut self, own: IpAddr, topology: &Arc<Topology>, plan: Option<Arc<Plan>>) {
        if !Arc::ptr_eq(&self.watched.0, topology) || self.watched.1 != plan {
            // The peer's gateway is on the path that its Pods' traffic takes.
            let routes = plan.iter().flat_map(|plan| &plan.routes).map(|route| route.range);
            let routed: BTreeSet<_> = routes.filter(|range| range.addr().is_ipv4()).collect();
            let enabled = topology.settings.failover.avoid_dead_nodes;
            self.detector.watch(topology.peers.iter().filter(|_| enabled).filter_map(|peer| {
                let inside = peer.pod_cidrs.iter().find(|range| routed.contains(*range)).map(gateway);
                let outside = (peer.address != own && !peer.dial_out).then_some(peer.address);
                Some((peer.name.clone(), SocketAddr::new(inside.or(outside)?, PROBE_PORT)))
            }));
            self.watched = (Arc::clone(topology), plan);
        }
        // The last tick's result is in effect by now, so a slow disk did not delay it.
        self.save();
        let nodes = self.detector.tick(|_, _| PERIOD, |address| answers(address, PROBE_TIMEOUT));
        tokio::join!(nodes, self.masters.tick(topology.peers.len()));
    }

    fn save(&mut self) {
        let now = (self.down(), self.detector.targets().filter(|(_, target)| target.has_answered()).count());
        if now == self.saved {
            return;
        }
        for peer in now.0.difference(&self.saved.0) {
            tracing::warn!(peer, "node is unreachable; not routing to its endpoints");
        }
        for peer in self.saved.0.difference(&now.0) {
            tracing::info!(peer, "routing to the node's endpoints again");
        }
        self.saved = now;
        if let Err(error) = attachments::write(&self.path, &self.detector) {
            tracing::warn!(%error, "cannot store probe results");
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_model::k8s_openapi::api::core::v1::ServicePort;
    use serde_json::{Value, json};

    use super::*;
    use crate::endpoints::select;
    use crate::rules::{Family, Site};
    use crate::services::SERVICE_NAME;

    /// Of endpoints 10.0.0.1, 10.0.0.2, ...: which get connections, and which lose theirs.
    fn check(mut endpoints: Value, chosen: &[u8], reset: &[u8]) {
        let ip = |number: &u8| IpAddr::from([10, 0, 0, *number]);
        for (endpoint, number) in endpoints.as_array_mut().unwrap().iter_mut().zip(1..) {
            endpoint["addresses"] = json!([ip(&number)]);
        }
        let metadata = json!({"name": "web", "labels": {SERVICE_NAME: "web"}});
        let service = json!({"metadata": metadata, "spec": {"clusterIP": "10.96.0.9"}});
        let slice =
            json!({"metadata": metadata, "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints});
        let services = Services::new(
            std::iter::once(Arc::new(barque_model::typed::from_value(service).unwrap())),
            std::iter::once(Arc::new(barque_model::typed::from_value(slice).unwrap())),
        );
        let dead = DeadPeers { names: ["dead".to_owned()].into(), addresses: [ip(&1)].into(), ..DeadPeers::default() };
        let dns = ([169, 254, 0, 1].into(), "169.254.0.2:53".parse().unwrap());
        let site = Site { node: "own".to_owned(), zone: Some("a".to_owned()), bridge: None, dns };
        let found = select(&site, services.get("", "web").unwrap(), &ServicePort::default(), Family::V4, false, &dead);
        assert!(found.iter().map(SocketAddr::ip).eq(chosen.iter().map(ip)), "{endpoints}: {found:?}");
        assert!(dead.dispensable(&services).into_iter().eq(reset.iter().map(ip)), "{endpoints}");
        assert_eq!(dead.dispensable_to_proxies(&services), dead.dispensable(&services), "{endpoints}");

        let mut offer = services.get("", "web").unwrap().clone();
        Arc::make_mut(&mut offer.service).spec = None;
        let mut headless = Services::default();
        headless.set(&Arc::new((String::new(), "web".to_owned())), Some(Arc::new(offer)));
        assert!(dead.dispensable(&headless).is_empty(), "{endpoints}");
        assert_eq!(dead.dispensable_to_proxies(&headless), dead.dispensable(&services), "{endpoints}");
    }

    #[test]
    fn endpoints_of_dead_peers_are_the_last_resort() {
        let (dead, live) = (json!({"nodeName": "dead"}), json!({"nodeName": "live"}));
        check(json!([dead, live]), &[2], &[1]);
        check(json!([{}, {}]), &[2], &[1]);
        check(json!([dead, dead]), &[1, 2], &[]);
        check(json!([dead, {"conditions": {"ready": false}}]), &[1], &[]);
        check(json!([dead, {"conditions": {"ready": false, "serving": true, "terminating": true}}]), &[2], &[]);
        let hinted = |node: &str, zone: &str| json!({"nodeName": node, "hints": {"forZones": [{"name": zone}]}});
        check(json!([hinted("dead", "a"), hinted("live", "b")]), &[2], &[1]);
    }

    #[test]
    fn probes_of_masters_decide_for_the_api_and_for_no_other_service() {
        let master = SocketAddr::from(([10, 0, 0, 1], 6443));
        let endpoint: Endpoint = serde_json::from_value(json!({"addresses": [master.ip()]})).unwrap();
        let avoided = |dead: &DeadPeers| {
            ["kubernetes", "database"].map(|name| {
                let service = json!({"metadata": {"namespace": "default", "name": name}});
                let service = Arc::new(barque_model::typed::from_value(service).unwrap());
                dead.hosts(&Offer { service, slices: Vec::new() }, &endpoint)
            })
        };
        assert_eq!(avoided(&DeadPeers { masters: [master].into(), ..DeadPeers::default() }), [true, false]);
        let node = DeadPeers { addresses: [master.ip()].into(), ..DeadPeers::default() };
        assert_eq!(avoided(&node), [true, true]);
        assert_eq!(avoided(&DeadPeers { live_masters: [master.ip()].into(), ..node }), [false, true]);
    }
}
