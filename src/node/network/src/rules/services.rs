//! The rules of one Service.

use std::collections::BTreeMap;
use std::net::IpAddr;

use barque_model::compose::ALL_PORTS;
use barque_model::k8s_openapi::api::core::v1::{ServicePort, ServiceSpec};
use ipnet::IpNet;

use super::nat::{Affinity, Frontend};
use super::{Family, Fragment, MASQUERADE, OWN_PODS, Site, identifier};
use crate::balancer::{granted_ports, withdrawn_addresses};
use crate::dead_peers::DeadPeers;
use crate::endpoints::{select, select_hosts};
use crate::records::{Protocol, cidr, digest};
use crate::services::Offer;

/// The API's default for `sessionAffinityConfig.clientIP.timeoutSeconds`.
const AFFINITY_SECONDS: i32 = 10_800;
/// The Service of the API server.
const API_SERVICE: &str = "default/kubernetes";
/// The older form of `loadBalancerSourceRanges`.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// The two addresses of a node that has an external one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Alias {
    pub(crate) external: IpAddr,
    pub(crate) internal: IpAddr,
}

/// The fragment of a Service. External addresses within `reserved` are ignored:
/// they would capture the traffic of another Service or of a Pod.
pub fn fragment(site: &Site, reserved: &[IpNet], offer: &Offer) -> Fragment {
    fragment_avoiding(site, reserved, offer, &DeadPeers::default(), None)
}

/// Like [`fragment`], while some peers are dead, and on a node that may have two addresses.
pub(crate) fn fragment_avoiding(
    site: &Site,
    reserved: &[IpNet],
    offer: &Offer,
    dead: &DeadPeers,
    alias: Option<Alias>,
) -> Fragment {
    let mut out = Fragment::default();
    let Some(spec) = offer.spec().filter(|_| offer.is_proxied()) else { return out };
    let mut external = external_addresses(offer, spec);
    // The status lists only the external address, but NAT delivers its packets to the internal one.
    if let Some(alias) = alias
        && external.get(&alias.external) == Some(&true)
        && granted_ports(&offer.service).is_some()
    {
        external.entry(alias.internal).or_insert(true);
    }
    external.retain(|address, _| !address.is_loopback() && !reserved.iter().any(|range| range.contains(address)));
    let service = Service { site, offer, dead, spec, name: name_of(offer), external, rejects: true };
    for family in Family::BOTH {
        let all = spec.cluster_ip.iter().chain(spec.cluster_ips.iter().flatten()).filter_map(|it| it.parse().ok());
        let Some(cluster_ip) = all.into_iter().find(|address| Family::of(*address) == family) else { continue };
        for port in spec.ports.iter().flatten() {
            service.add_port(&mut out, cluster_ip, port);
        }
        if offer.annotation(ALL_PORTS).is_some() {
            out.forward_all(cluster_ip, &select_hosts(site, offer, family, dead), &service.name);
        }
    }
    out
}

/// Addresses besides the cluster IPs, and whether each is a load balancer's.
pub(crate) fn external_addresses(offer: &Offer, spec: &ServiceSpec) -> BTreeMap<IpAddr, bool> {
    let ingress = offer.service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    // Traffic for a proxying load balancer must really go through it.
    let balancers = ingress.into_iter().flatten().filter(|it| it.ip_mode.as_deref() != Some("Proxy"));
    let balancers = balancers.filter_map(|it| Some((it.ip.as_ref()?.parse().ok()?, true)));
    let balancers = balancers.chain(withdrawn_addresses(&offer.service).into_iter().map(|it| (it, true)));
    spec.external_ips.iter().flatten().filter_map(|it| Some((it.parse().ok()?, false))).chain(balancers).collect()
}

/// Serves a load balancer's port at every address of the node in one family, except loopback.
pub(crate) fn add_everywhere(
    out: &mut Fragment,
    site: &Site,
    offer: &Offer,
    dead: &DeadPeers,
    (family, protocol, number): (Family, Protocol, u16),
    port: &ServicePort,
) {
    let Some(spec) = offer.spec() else { return };
    // A rejection would also hit the spared addresses. Without one, the node itself refuses the connection.
    let service = Service { site, offer, dead, spec, name: name_of(offer), external: BTreeMap::new(), rejects: false };
    service.add_external(out, port, Frontend { family, address: None, protocol, port: number }, true);
}

/// Exempts one address from [`add_everywhere`].
pub(crate) fn spare(out: &mut Fragment, address: IpAddr, protocol: Protocol, port: u16) {
    out.leave(Frontend { family: Family::of(address), address: Some(address), protocol, port });
}

/// Whether a Service's rules for outside clients depend on, or keep, the client's address.
pub(crate) fn needs_client_address(offer: &Offer, spec: &ServiceSpec) -> bool {
    is_local(&spec.external_traffic_policy) || !source_ranges(offer, spec).is_empty()
}

fn name_of(offer: &Offer) -> String {
    identifier(&format!("{}/{}", offer.namespace(), offer.name()))
}

fn is_local(policy: &Option<String>) -> bool {
    policy.as_deref() == Some("Local")
}

fn source_ranges<'a>(offer: &'a Offer, spec: &'a ServiceSpec) -> Vec<&'a str> {
    if let Some(ranges) = spec.load_balancer_source_ranges.as_ref().filter(|it| !it.is_empty()) {
        return ranges.iter().map(String::as_str).collect();
    }
    let annotation = offer.annotation(SOURCE_RANGES);
    annotation.into_iter().flat_map(|it| it.split(',')).filter(|it| !it.trim().is_empty()).collect()
}

struct Service<'a> {
    site: &'a Site,
    offer: &'a Offer,
    dead: &'a DeadPeers,
    spec: &'a ServiceSpec,
    name: String,
    external: BTreeMap<IpAddr, bool>,
    /// Whether a frontend without endpoints rejects its connections.
    rejects: bool,
}

impl Service<'_> {
    fn add_port(&self, out: &mut Fragment, cluster_ip: IpAddr, port: &ServicePort) {
        let Self { spec, name, .. } = self;
        let (Some(protocol), Ok(number)) = (Protocol::parse(port.protocol.as_deref()), port.port.try_into()) else {
            return;
        };
        let family = Family::of(cluster_ip);
        let internal = Frontend { family, address: Some(cluster_ip), protocol, port: number };
        if let Some(chain) = self.balance(out, port, internal, is_local(&spec.internal_traffic_policy)) {
            out.dispatch(internal, &chain, name);
        }
        if name == API_SERVICE {
            for master in select(self.site, self.offer, port, family, false, self.dead) {
                out.member(&format!("api/{family}"), format!("{} . {}", master.ip(), master.port()));
            }
        }

        let granted = granted_ports(&self.offer.service).is_none_or(|ports| ports.contains(&(protocol, number)));
        let addresses = self
            .external
            .iter()
            .filter(|(address, balancer)| Family::of(**address) == family && (granted || !**balancer));
        let addresses =
            addresses.map(|(address, balancer)| (Frontend { address: Some(*address), ..internal }, *balancer));
        let node_port = port.node_port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
        let node_port = node_port.map(|port| (Frontend { address: None, port, ..internal }, false));
        for (frontend, is_balancer) in addresses.chain(node_port) {
            self.add_external(out, port, frontend, is_balancer);
        }
    }

    fn balance(&self, out: &mut Fragment, port: &ServicePort, frontend: Frontend, local: bool) -> Option<String> {
        let Self { spec, name, .. } = self;
        let affinity = (spec.session_affinity.as_deref() == Some("ClientIP")).then(|| {
            let seconds = spec.session_affinity_config.as_ref().and_then(|it| it.client_ip.as_ref()?.timeout_seconds);
            Affinity {
                name: format!("{name}/{}-{}", frontend.protocol, port.port),
                seconds: seconds.unwrap_or(AFFINITY_SECONDS).max(1),
            }
        });
        let targets = select(self.site, self.offer, port, frontend.family, local, self.dead);
        if targets.is_empty() && self.rejects {
            out.reject(frontend);
        }
        out.balance(frontend, if local { "local" } else { "cluster" }, &targets, affinity.as_ref())
    }

    /// Serves a frontend for clients outside the cluster.
    fn add_external(&self, out: &mut Fragment, port: &ServicePort, frontend: Frontend, is_balancer: bool) {
        let Some(anywhere) = self.balance(out, port, frontend, false) else { return };
        let family = frontend.family;
        let mut chain = if is_local(&self.spec.external_traffic_policy) {
            // The policy is for clients outside the cluster. The node and its
            // Pods reach every endpoint, as they would through the balancer.
            let mut rules = OWN_PODS.map(|pods| format!("{family} saddr @{pods}/{family} goto {anywhere}")).to_vec();
            rules.push("jump mark-node-clients".to_owned());
            rules.push(format!("meta mark and {MASQUERADE:#x} != 0 goto {anywhere}"));
            rules.extend(self.balance(out, port, frontend, true).map(|local| format!("goto {local}")));
            shared_chain(out, "external-local", &rules)
        } else {
            out.masqueraded(&anywhere)
        };
        let source_ranges = source_ranges(self.offer, self.spec);
        if is_balancer && !source_ranges.is_empty() {
            let ranges = source_ranges.iter().filter_map(|it| cidr(it)).filter(|it| Family::of(it.addr()) == family);
            let allowed = ranges.map(|range| format!("{family} saddr {range} goto {chain}"));
            chain = shared_chain(out, "source-ranges", &allowed.chain(["drop".to_owned()]).collect::<Vec<_>>());
        }
        out.dispatch(frontend, &chain, &self.name);
    }
}

/// A chain named after its content, which Services with the same rules share.
fn shared_chain(out: &mut Fragment, kind: &str, rules: &[String]) -> String {
    out.chain(format!("{kind}/{:032x}", digest(rules.join("\n").as_bytes())), rules)
}
