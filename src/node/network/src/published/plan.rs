//! Decides how a node serves each published port at its other addresses. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use barque_model::k8s_openapi::api::core::v1::{Pod, ServicePort, ServiceSpec};
use barque_model::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use barque_model::published::{Binding, LOOPBACK, LOOPBACK_PORTS, loopback_ports, skipped_entry};

use crate::Inputs;
use crate::balancer::{granted_ports, withdrawn_addresses};
use crate::dead_peers::DeadPeers;
use crate::host::listeners::Listener;
use crate::policy::{self, PodFacts};
use crate::records::{Protocol, Rule};
use crate::rules::services::{add_everywhere, external_addresses, needs_client_address, spare};
use crate::rules::{Family, Fragment, Site};
use crate::services::{Offer, Services};

type Port = (Protocol, u16);

/// What a plan depends on.
pub struct Facts<'a> {
    pub site: &'a Site,
    /// The addresses by which Services list this node.
    pub own: &'a [IpAddr],
    /// Whether the agent's option `externalTraffic` excludes any client.
    pub limits_clients: bool,
    pub services: &'a Services,
    pub inputs: &'a Inputs,
    pub dead: &'a DeadPeers,
    /// Those of other programs; `None` while they are unknown.
    pub listeners: Option<&'a [Listener]>,
}

#[derive(Default)]
pub struct Plan {
    pub rules: Fragment,
    /// The proxy's ports, with their targets.
    pub forwards: BTreeMap<Binding, SocketAddr>,
    /// Where a port is left to someone else.
    pub gaps: BTreeSet<String>,
    /// The Service that has each loopback port.
    owners: BTreeMap<Binding, String>,
    /// Those that [`Self::rules`] serve.
    translated: BTreeSet<Port>,
}

pub fn plan(facts: &Facts<'_>) -> Plan {
    let is_published =
        |offer: &&Offer| offer.annotation(LOOPBACK_PORTS).is_some() || granted_ports(&offer.service).is_some();
    let mut offers: Vec<&Offer> = facts.services.iter().filter(is_published).filter(|it| it.is_proxied()).collect();
    // The older of two Services keeps a loopback port.
    offers.sort_by_key(|offer| offer.service.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let mut plan = Plan::default();
    let offers = || offers.iter().filter_map(|offer| Some((*offer, offer.spec()?)));
    // Those that are only at loopback come first: they took a right that a load balancer does not need.
    for (offer, spec) in offers() {
        let bound: Vec<Binding> = loopback_ports(offer.annotation(LOOPBACK_PORTS).unwrap_or_default()).collect();
        for (port, _) in ports(spec) {
            for binding in LOOPBACK.into_iter().filter_map(|ip| binding(ip, port)).filter(|it| bound.contains(it)) {
                let mut programs = rivals(facts, offer, port).filter(|it| it.answers_at(binding.address.ip()));
                match programs.next() {
                    Some(listener) => plan.skip(offer, binding, &listener.owner),
                    None => drop(plan.forward(offer, binding)),
                }
            }
        }
    }
    for (offer, spec) in offers() {
        let granted = granted_here(offer, facts.own);
        for (port, entry) in ports(spec).filter(|(port, _)| granted.contains(port)) {
            plan.add_balanced(facts, offer, spec, port, entry);
        }
    }
    plan.spare_other_services(facts.services);
    plan
}

/// The programs that have a port, or had it a moment ago and may be restarting.
fn rivals<'a>(facts: &Facts<'a>, offer: &Offer, port: Port) -> impl Iterator<Item = &'a Listener> + use<'a> {
    let created = offer.service.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
    facts.listeners.into_iter().flatten().filter(move |it| it.has(port) && it.excludes(created))
}

fn name_of(offer: &Offer) -> String {
    format!("{}/{}", offer.namespace(), offer.name())
}

fn ports(spec: &ServiceSpec) -> impl Iterator<Item = (Port, &ServicePort)> {
    let entries = spec.ports.iter().flatten();
    entries.filter_map(|it| Some(((Protocol::parse(it.protocol.as_deref())?, u16::try_from(it.port).ok()?), it)))
}

/// `None` for SCTP, which the proxy lacks.
fn binding(ip: IpAddr, (protocol, number): Port) -> Option<Binding> {
    Binding::new(ip, number, &protocol.to_string().to_uppercase())
}

/// The ports that the leader has granted at one of the node's addresses, listed or withdrawn.
fn granted_here(offer: &Offer, own: &[IpAddr]) -> Vec<Port> {
    let status = offer.service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let listed = status.into_iter().flatten().filter_map(|entry| entry.ip.as_ref()?.parse::<IpAddr>().ok());
    let is_here = listed.chain(withdrawn_addresses(&offer.service)).any(|address| own.contains(&address));
    granted_ports(&offer.service).filter(|_| is_here).unwrap_or_default()
}

/// The node's Pods that may be a Service's endpoints. They are known before they start.
fn local_pods<'a>(inputs: &'a Inputs, offer: &Offer, spec: &ServiceSpec) -> Vec<&'a Pod> {
    let is_selected = |pod: &&Pod| {
        let has = |(key, value): (&String, &String)| {
            pod.metadata.labels.as_ref().is_some_and(|labels| labels.get(key) == Some(value))
        };
        pod.metadata.namespace.as_deref() == Some(offer.namespace()) && spec.selector.iter().flatten().all(has)
    };
    inputs.pods.values().map(|pod| &**pod).filter(is_selected).collect()
}

/// Whether NetworkPolicies let every client reach a Pod through a Service's port.
fn admits_everyone(inputs: &Inputs, pod: &Pod, (protocol, number): Port, entry: &ServicePort) -> bool {
    let facts = PodFacts::of(pod);
    let target = match &entry.target_port {
        None => Some(number),
        Some(IntOrString::Int(target)) => u16::try_from(*target).ok(),
        Some(IntOrString::String(name)) => facts.ports.iter().find(|it| it.1 == *name).map(|it| it.2),
    };
    let has_port = |rule: &Rule, target: u16| {
        rule.ports.iter().any(|it| it.0 == protocol && (it.1..=it.2).contains(&target))
            || facts.numbers(rule).any(|named| named == (protocol, target))
    };
    let selecting = inputs.policies.iter().filter(|it| {
        pod.metadata.namespace.as_ref() == Some(&it.namespace)
            && policy::matches(&policy::subjects(&it.pod_selector), &facts.labels)
    });
    let isolating: Vec<&Vec<Rule>> = selecting.filter_map(|it| it.ingress.as_ref()).collect();
    let is_open = |rule: &Rule| rule.any_peer && (rule.any_port || target.is_some_and(|it| has_port(rule, it)));
    isolating.is_empty() || isolating.into_iter().flatten().any(is_open)
}

impl Plan {
    /// Gives a loopback port to a Service unless another has it, and returns its target.
    fn forward(&mut self, offer: &Offer, binding: Binding) -> Option<SocketAddr> {
        let target = SocketAddr::new(offer.cluster_ip()?.parse().ok()?, binding.address.port());
        let name = name_of(offer);
        let owner = self.owners.entry(binding).or_insert_with(|| name.clone()).clone();
        if owner != name {
            self.skip(offer, binding, format_args!("Service {owner}"));
            return None;
        }
        self.forwards.insert(binding, target);
        Some(target)
    }

    fn skip(&mut self, offer: &Offer, binding: Binding, owner: impl Display) {
        self.gaps.insert(format!("{}{owner} has it", skipped_entry(binding, offer.namespace(), offer.name())));
    }

    fn add_balanced(&mut self, facts: &Facts<'_>, offer: &Offer, spec: &ServiceSpec, port: Port, entry: &ServicePort) {
        let (protocol, number) = port;
        // A stopped Compose project stays in the report, but the leader has decided that this Service replaces it.
        let is_replaced = |it: &Listener| it.gone_since.is_some() && it.owner.project().is_some();
        let (local, mut foreign): (Vec<&Listener>, Vec<&Listener>) =
            rivals(facts, offer, port).partition(|it| it.address.is_loopback());
        foreign.retain(|it| !is_replaced(it));
        if facts.listeners.is_none() {
            self.gaps.insert("ports at other addresses: the machine's listeners are unknown".to_owned());
        }
        for listener in &foreign {
            let address = SocketAddr::new(listener.address, number);
            self.gaps.insert(format!("{address}/{protocol}: {} has it", listener.owner));
        }
        let has_wildcard = |ip: IpAddr| foreign.iter().any(|it| it.address.is_unspecified() && it.answers_at(ip));
        let cluster_ips = spec.cluster_ip.iter().chain(spec.cluster_ips.iter().flatten());
        let cluster_ips: BTreeSet<IpAddr> = cluster_ips.filter_map(|it| it.parse().ok()).collect();
        for ip in cluster_ips.iter().copied().filter(|ip| facts.listeners.is_some() && !has_wildcard(*ip)) {
            let family = Family::of(ip);
            add_everywhere(&mut self.rules, facts.site, offer, facts.dead, (family, protocol, number), entry);
            self.translated.insert(port);
            for address in foreign.iter().map(|it| it.address).filter(|it| Family::of(*it) == family) {
                spare(&mut self.rules, address, protocol, number);
            }
        }

        let pods = local_pods(facts.inputs, offer, spec);
        // A socket at loopback would keep such a Pod from binding the same port.
        if pods.iter().any(|pod| pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))) {
            return;
        }
        // `localhost` has two addresses. Serving the free one would take the clients of the other's owner.
        if LOOPBACK.into_iter().any(has_wildcard) {
            return;
        }
        for binding in LOOPBACK.into_iter().filter_map(|ip| binding(ip, port)) {
            let service = self.owners.get(&binding).filter(|owner| **owner != name_of(offer));
            let program = local.iter().find(|it| it.address == binding.address.ip()).map(|it| it.owner.to_string());
            if let Some(owner) = service.map(|owner| format!("Service {owner}")).or(program) {
                return self.skip(offer, binding, owner);
            }
        }
        // The proxy's connections come from the node, so whatever filters by the client's address would pass them.
        // At loopback that changes nothing: those clients can use the cluster IP.
        let proxies_ipv6 = cluster_ips.iter().all(IpAddr::is_ipv4)
            && !facts.limits_clients
            && !needs_client_address(offer, spec)
            && pods.iter().all(|pod| admits_everyone(facts.inputs, pod, port, entry));
        for ip in LOOPBACK {
            let Some(mut binding) = binding(ip, port) else { continue };
            let Some(target) = self.forward(offer, binding) else { continue };
            if ip.is_ipv6() && proxies_ipv6 {
                self.forwards.remove(&binding);
                binding.address.set_ip(Ipv6Addr::UNSPECIFIED.into());
                self.forwards.insert(binding, target);
            }
        }
    }

    /// While a Service has no endpoints, its virtual or external IP on this node must not lead to another Service.
    fn spare_other_services(&mut self, services: &Services) {
        for offer in services.iter().filter(|offer| granted_ports(&offer.service).is_none()) {
            let Some(spec) = offer.spec() else { continue };
            for ((protocol, number), _) in ports(spec).filter(|(port, _)| self.translated.contains(port)) {
                for address in external_addresses(offer, spec).into_keys() {
                    spare(&mut self.rules, address, protocol, number);
                }
            }
        }
    }
}
