//! Which endpoints of a Service port get new connections from a node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use barque_model::k8s_openapi::api::core::v1::ServicePort;
use barque_model::k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort};

use crate::dead_peers::DeadPeers;
use crate::records::Protocol;
use crate::rules::{Family, Site};
use crate::services::{Offer, gets_traffic, is_ready};

/// The ready endpoints or, if there are none, the terminating ones that still
/// serve. With `local` only this node's count, and topology hints do not.
/// Those on dead peers count only if there are no others: the probes may be wrong.
pub fn select(
    site: &Site,
    offer: &Offer,
    port: &ServicePort,
    family: Family,
    local: bool,
    dead: &DeadPeers,
) -> Vec<SocketAddr> {
    let alive = select_alive(site, offer, port, family, local, dead);
    if alive.is_empty() { select_alive(site, offer, port, family, local, &DeadPeers::default()) } else { alive }
}

/// The addresses behind a Service that forwards all ports. While none is ready they are those that are starting,
/// because the services of a Compose project may need each other to become healthy.
pub(crate) fn select_hosts(site: &Site, offer: &Offer, family: Family, dead: &DeadPeers) -> BTreeSet<IpAddr> {
    let port = offer.spec().and_then(|spec| spec.ports.as_ref()?.first());
    let serving = port.map(|port| select(site, offer, port, family, false, dead)).unwrap_or_default();
    if !serving.is_empty() {
        return serving.iter().map(SocketAddr::ip).collect();
    }
    let is_staying = |it: &&Endpoint| it.conditions.as_ref().is_none_or(|it| it.terminating != Some(true));
    let staying = offer.proxied_endpoints().filter(is_staying).filter(|endpoint| !dead.hosts(offer, endpoint));
    staying.filter_map(|it| it.addresses.first()?.parse().ok()).filter(|it| Family::of(*it) == family).collect()
}

fn select_alive(
    site: &Site,
    offer: &Offer,
    port: &ServicePort,
    family: Family,
    local: bool,
    dead: &DeadPeers,
) -> Vec<SocketAddr> {
    let same_port = |other: &&EndpointPort| {
        other.name.as_deref().unwrap_or_default() == port.name.as_deref().unwrap_or_default()
            && Protocol::parse(other.protocol.as_deref()) == Protocol::parse(port.protocol.as_deref())
    };
    let matching = |wanted: fn(&Endpoint) -> bool| {
        let mut found: BTreeMap<SocketAddr, &Endpoint> = BTreeMap::new();
        for slice in offer.slices.iter().filter(|slice| gets_traffic(slice)) {
            let number = slice.ports.iter().flatten().find(same_port).and_then(|port| u16::try_from(port.port?).ok());
            let Some(number) = number else { continue };
            let in_scope = |endpoint: &&Endpoint| !local || endpoint.node_name.as_ref() == Some(&site.node);
            let endpoints =
                slice.endpoints.iter().flatten().filter(|it| wanted(it) && !dead.hosts(offer, it)).filter(in_scope);
            found.extend(endpoints.filter_map(|endpoint| {
                let address = endpoint.addresses.first()?.parse().ok().filter(|it| Family::of(*it) == family)?;
                Some((SocketAddr::new(address, number), endpoint))
            }));
        }
        found
    };
    let mut found = matching(is_ready);
    if found.is_empty() {
        found = matching(is_draining);
    } else if !local {
        keep_nearest(site, &mut found);
    }
    found.into_keys().collect()
}

fn is_draining(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().is_some_and(|it| it.serving == Some(true) && it.terminating == Some(true))
}

/// Keeps the endpoints hinted for this node, or else for its zone. As in
/// kube-proxy, hints count only if every endpoint has one and one of them matches.
fn keep_nearest(site: &Site, ready: &mut BTreeMap<SocketAddr, &Endpoint>) {
    let for_node = |endpoint: &Endpoint| -> Option<bool> {
        let nodes = endpoint.hints.as_ref()?.for_nodes.as_ref().filter(|nodes| !nodes.is_empty())?;
        Some(nodes.iter().any(|node| node.name == site.node))
    };
    let for_zone = |endpoint: &Endpoint| -> Option<bool> {
        let zones = endpoint.hints.as_ref()?.for_zones.as_ref().filter(|zones| !zones.is_empty())?;
        Some(zones.iter().any(|zone| Some(&zone.name) == site.zone.as_ref()))
    };
    let nearest_first: [&dyn Fn(&Endpoint) -> Option<bool>; 2] = [&for_node, &for_zone];
    for is_hinted in nearest_first {
        let all: Option<Vec<bool>> = ready.values().map(|endpoint| is_hinted(endpoint)).collect();
        if all.is_some_and(|all| all.contains(&true)) {
            ready.retain(|_, endpoint| is_hinted(endpoint) == Some(true));
            return;
        }
    }
}
