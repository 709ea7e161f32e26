//! Which addresses and ports an external IP, a loopback port, a node port or a host port may take.
//!
//! The machines' addresses are shared, so there a port has an owner. Any other address has one as a whole.
//! The load balancer controller decides about the addresses and ports that it gives out.

use std::collections::BTreeSet;
use std::net::IpAddr;

use barque_api::Object;
use barque_api::published::{Binding, LOOPBACK, LOOPBACK_PORTS, loopback_ports};
use barque_api::validation::Fields as _;
use barque_store::Snapshot;
use serde_json::Value;

use crate::Reserved;
use crate::stored::{SERVICES, mentions, of_pod};

/// The protocol and the number.
type Port = (String, u16);

/// Why an address or a port is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The cluster needs it.
    #[error("port {}/{} of the cluster's machines is reserved for {user}", port.1, port.0)]
    Reserved {
        /// The protocol and the number.
        port: Port,
        /// Who needs it.
        user: String,
    },
    /// Another namespace has it on the machines.
    #[error("port {}/{} of the cluster's machines is used by another namespace", .0.1, .0.0)]
    ForeignPort(Port),
    /// Another namespace has it.
    #[error("the address {0} is used by another namespace")]
    ForeignAddress(IpAddr),
}

fn port(entry: &Value, field: &str) -> Option<Port> {
    let number = u16::try_from(entry.int(field)?).ok().filter(|number| *number > 0)?;
    Some((entry.at("protocol").as_str().unwrap_or("TCP").to_owned(), number))
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().map(|it| it.to_canonical())
}

pub(crate) fn bound_ports(service: &Object) -> BTreeSet<Binding> {
    loopback_ports(service.annotation(LOOPBACK_PORTS).unwrap_or_default()).collect()
}

fn at_loopback(binding: Binding) -> (IpAddr, Port) {
    (binding.address.ip(), (binding.protocol().to_owned(), binding.address.port()))
}

/// Those at its external IPs and at loopback.
fn external_ports(service: &Object) -> BTreeSet<(IpAddr, Port)> {
    let spec = service.at("spec");
    let at = |ip: IpAddr| spec.list("ports").iter().filter_map(move |entry| Some((ip, port(entry, "port")?)));
    spec.texts("externalIPs")
        .filter_map(address)
        .flat_map(at)
        .chain(bound_ports(service).into_iter().map(at_loopback))
        .collect()
}

/// Without those that the load balancer has refused it.
fn balanced_ports(service: &Object) -> Vec<(IpAddr, Port)> {
    let mut all = Vec::new();
    for ingress in service.at("status").at("loadBalancer").list("ingress") {
        let listed = ingress.list("ports");
        let ports = if listed.is_empty() { service.at("spec").list("ports") } else { listed };
        let granted = ports.iter().filter(|entry| entry.given("error").is_none());
        all.extend(granted.filter_map(|entry| Some((address(ingress.text("ip"))?, port(entry, "port")?))));
    }
    all
}

fn host_ports(object: &Object, template: &[&str]) -> BTreeSet<Port> {
    let spec = of_pod(object, template, &["spec"]);
    let entries = spec.list("initContainers").iter().chain(spec.list("containers")).flat_map(|it| it.list("ports"));
    entries.filter_map(|entry| port(entry, "hostPort")).collect()
}

/// What a write takes that its object did not have.
#[derive(Debug, Default)]
pub struct Wanted {
    external: Vec<(IpAddr, Port)>,
    host: Vec<Port>,
    node: Vec<Port>,
}

impl Wanted {
    /// By a Service.
    pub fn by_service(new: &Object, old: Option<&Object>) -> Self {
        let node_ports = |service: &Object| -> BTreeSet<Port> {
            let spec = service.at("spec");
            let listed = spec.list("ports").iter().filter_map(|entry| port(entry, "nodePort"));
            listed.chain(port(spec, "healthCheckNodePort")).collect()
        };
        Self {
            external: external_ports(new).difference(&old.map(external_ports).unwrap_or_default()).cloned().collect(),
            node: node_ports(new).difference(&old.map(node_ports).unwrap_or_default()).cloned().collect(),
            host: Vec::new(),
        }
    }

    /// By a Pod, or by the Pod template at `template`.
    pub fn by_pod(new: &Object, old: Option<&Object>, template: &[&str]) -> Self {
        let had = old.map(|old| host_ports(old, template)).unwrap_or_default();
        Self { host: host_ports(new, template).difference(&had).cloned().collect(), ..Self::default() }
    }

    /// Whether there is nothing to check.
    pub fn is_empty(&self) -> bool {
        self.external.is_empty() && self.host.is_empty() && self.node.is_empty()
    }

    /// Whether it takes what only one namespace can have.
    pub fn is_exclusive(&self) -> bool {
        !self.external.is_empty()
    }

    /// Refuses a Service that would capture the cluster's own traffic. This holds for everybody: it would shut out
    /// the administrator who could undo it.
    pub fn check_own(&self, snapshot: &Snapshot, reserved: &Reserved) -> Result<(), Refusal> {
        let machines = Machines::read(snapshot, reserved);
        self.on_machines(&machines).chain(&self.node).try_for_each(|port| machines.check(port))
    }

    /// Refuses a loopback port that another namespace has. This too holds for everybody: nodes would not serve it.
    pub fn check_loopback(&self, snapshot: &Snapshot, namespace: &str) -> Result<(), Refusal> {
        if !self.external.iter().any(|(address, _)| address.is_loopback()) {
            return Ok(());
        }
        let others = snapshot.list(SERVICES, None).filter(|it| &*it.key().object.namespace != namespace);
        let taken = others.filter(|it| mentions(it, LOOPBACK_PORTS)).flat_map(|it| bound_ports(&it.object_once()));
        let clash = taken.map(at_loopback).find(|it| self.external.contains(it));
        clash.map_or(Ok(()), |(_, port)| Err(Refusal::ForeignPort(port)))
    }

    /// Refuses what the cluster or another namespace has.
    pub fn check_foreign(&self, snapshot: &Snapshot, reserved: &Reserved, namespace: &str) -> Result<(), Refusal> {
        if self.external.is_empty() && self.host.is_empty() {
            return Ok(());
        }
        let machines = Machines::read(snapshot, reserved);
        let foreign = |resource: &'static str, words: &'static [&'static str]| {
            let others = snapshot.list(resource, None).filter(|it| &*it.key().object.namespace != namespace);
            others.filter(move |it| words.iter().any(|word| mentions(it, word))).map(|it| it.object_once())
        };
        let mut taken: BTreeSet<Port> = BTreeSet::new();
        for service in foreign(SERVICES, &["externalIPs", "LoadBalancer", LOOPBACK_PORTS]) {
            for (address, port) in external_ports(&service).into_iter().chain(balanced_ports(&service)) {
                if machines.addresses.contains(&address) {
                    taken.insert(port);
                } else if self.external.iter().any(|(wanted, _)| *wanted == address) {
                    return Err(Refusal::ForeignAddress(address));
                }
            }
        }
        // The scheduler keeps two host ports apart.
        if self.on_machines(&machines).next().is_some() {
            taken.extend(foreign("pods", &["hostPort"]).flat_map(|pod| host_ports(&pod, &[])));
        }
        for port in self.on_machines(&machines).chain(&self.host) {
            machines.check(port)?;
            if reserved.node_ports.as_ref().is_some_and(|range| range.contains(&port.1)) {
                return Err(Refusal::Reserved { port: port.clone(), user: "node ports".to_owned() });
            }
            if taken.contains(port) {
                return Err(Refusal::ForeignPort(port.clone()));
            }
        }
        Ok(())
    }

    fn on_machines<'a>(&'a self, machines: &'a Machines) -> impl Iterator<Item = &'a Port> {
        self.external.iter().filter(|(address, _)| machines.addresses.contains(address)).map(|(_, port)| port)
    }
}

/// [`Reserved`], with the nodes' addresses and their agents' ports.
type Machines = Reserved;

impl Machines {
    fn read(snapshot: &Snapshot, reserved: &Self) -> Self {
        let mut machines = reserved.clone();
        machines.addresses.extend(LOOPBACK);
        for node in snapshot.list("nodes", None) {
            let listed = node.field(&["status", "addresses"]).unwrap_or_default();
            machines
                .addresses
                .extend(listed.as_array().into_iter().flatten().filter_map(|it| address(it.text("address"))));
            let agent = node.field(&["status", "daemonEndpoints", "kubeletEndpoint"]).unwrap_or_default();
            machines.ports.extend(port(&agent, "Port").map(|port| (port, "the agents".to_owned())));
        }
        machines
    }

    fn check(&self, port: &Port) -> Result<(), Refusal> {
        self.ports.get(port).map_or(Ok(()), |user| Err(Refusal::Reserved { port: port.clone(), user: user.clone() }))
    }
}
