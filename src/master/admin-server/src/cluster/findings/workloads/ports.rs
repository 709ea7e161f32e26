//! Ports that both a Service and another program on a node want. Only one of them gets the clients.

use std::collections::BTreeMap;
use std::net::IpAddr;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::k8s_openapi::api::core::v1::{Node, Service};
use barque_network::addresses::NodeAddresses;
use barque_network::balancer::{granted_ports, withdrawn_addresses};
use barque_network::host::listeners::{Owner, Report};
use barque_network::records::Protocol;
use barque_store::{ObjectName, Record, Snapshot};

const MAX_FINDINGS: usize = 20;
pub const FREE_IT: &str = "to serve it there, stop that program or move it into the cluster; \
                       see docs/applications/load-balancers.md#ports-of-other-programs";
const SEPARATE: &str = "give the program or the Service another port; \
                        see docs/applications/load-balancers.md#ports-of-other-programs";

type Port = (Protocol, u16);

/// A Service's port that a program on a node listens on.
pub struct Clash {
    pub service: ObjectName,
    port: Port,
    node: String,
    owner: Owner,
    /// The Service has the port, so the program gets no clients.
    is_shadowed: bool,
}

impl Clash {
    pub fn describe(&self) -> String {
        format!("{} on node {} uses port {}", self.owner, self.node, name(self.port))
    }
}

fn name((protocol, number): Port) -> String {
    format!("{number}/{}", protocol.to_string().to_uppercase())
}

/// How a Service uses a port at the nodes' addresses.
enum Use {
    NodePort,
    /// It has it at these addresses. A load balancer wants it at the others too.
    At {
        addresses: Vec<IpAddr>,
        wants_all: bool,
    },
}

fn uses(service: &Service, has_balancer: bool) -> Vec<(Port, Use)> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let mut listed = withdrawn_addresses(service);
    listed.extend(ingress.into_iter().flatten().filter_map(|it| it.ip.as_ref()?.parse::<IpAddr>().ok()));
    let granted = granted_ports(service);
    let is_pending = has_balancer
        && listed.is_empty()
        && spec.type_.as_deref() == Some("LoadBalancer")
        && spec.load_balancer_class.is_none();
    let wants_all = is_pending || granted.is_some();
    let mut all = Vec::new();
    for entry in spec.ports.iter().flatten() {
        let port = |number: i32| Protocol::parse(entry.protocol.as_deref()).zip(u16::try_from(number).ok());
        all.extend(entry.node_port.and_then(port).map(|port| (port, Use::NodePort)));
        let Some(port) = port(entry.port) else { continue };
        let mut addresses: Vec<IpAddr> = spec.external_ips.iter().flatten().filter_map(|it| it.parse().ok()).collect();
        if granted.as_ref().is_some_and(|granted| granted.contains(&port)) {
            addresses.extend(&listed);
        }
        all.extend((wants_all || !addresses.is_empty()).then_some((port, Use::At { addresses, wants_all })));
    }
    all
}

/// Spares decoding the many Services that have only a cluster IP.
fn is_external(service: &Record) -> bool {
    service.text(&["spec", "type"]) != "ClusterIP" || service.field(&["spec", "externalIPs"]).is_some()
}

/// The Service that has port 80 or 443 at the nodes' addresses, such as that of a Compose project that moved in.
pub fn web_server(snapshot: &Snapshot) -> Option<&ObjectName> {
    let is_web = |port: &Port| matches!(port, (Protocol::Tcp, 80 | 443));
    let has_port = |service: &Service| granted_ports(service).is_some_and(|ports| ports.iter().any(is_web));
    let mut services = snapshot.list("services", None).filter(|it| is_external(it));
    services.find(|it| it.typed::<Service>().is_ok_and(|service| has_port(&service))).map(|it| &it.key().object)
}

/// `has_balancer` says whether Barque assigns load balancer addresses.
pub fn clashes(snapshot: &Snapshot, has_balancer: bool) -> Vec<Clash> {
    let mut wanted: BTreeMap<Port, Vec<(&ObjectName, Use)>> = BTreeMap::new();
    for record in snapshot.list("services", None).filter(|it| is_external(it)) {
        let Ok(service) = record.typed::<Service>() else { continue };
        for (port, used) in uses(&service, has_balancer) {
            wanted.entry(port).or_default().push((&record.key().object, used));
        }
    }
    let mut found = Vec::new();
    for record in snapshot.list("nodes", None).take_while(|_| !wanted.is_empty()) {
        let Ok(node) = record.typed::<Node>() else { continue };
        let (Some(Report::Known(listeners)), Some(own)) = (Report::of(&node), NodeAddresses::of(&node)) else {
            continue;
        };
        let reported = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let addresses: Vec<IpAddr> = reported.filter_map(|it| it.address.parse().ok()).collect();
        for listener in listeners.iter().filter(|it| !it.ports.is_empty()) {
            let mut bound: Vec<IpAddr> = addresses.iter().copied().filter(|it| listener.answers_at(*it)).collect();
            // Services list the external address, and the node serves the one behind it too.
            bound.extend(own.alias().filter(|(_, internal)| listener.answers_at(*internal)).map(|it| it.0));
            let range = (listener.protocol, *listener.ports.start())..=(listener.protocol, *listener.ports.end());
            for (port, users) in wanted.range(range) {
                for (service, used) in users {
                    let is_shadowed = match used {
                        Use::NodePort => true,
                        Use::At { addresses, .. } if bound.iter().any(|it| addresses.contains(it)) => true,
                        Use::At { wants_all: true, .. } if !bound.is_empty() => false,
                        Use::At { .. } => continue,
                    };
                    if is_shadowed && listener.gone_since.is_some() {
                        continue;
                    }
                    let (node, owner) = (record.key().object.name.to_string(), listener.owner.clone());
                    found.push(Clash { service: ObjectName::clone(service), port: *port, node, owner, is_shadowed });
                }
            }
        }
    }
    found
}

/// One for each port. Both kinds are advisory: a machine may be shared on purpose.
pub fn findings(clashes: &[Clash]) -> Vec<Finding> {
    let mut by_port: BTreeMap<(bool, Port), Vec<&Clash>> = BTreeMap::new();
    for clash in clashes {
        by_port.entry((!clash.is_shadowed, clash.port)).or_default().push(clash);
    }
    let finding = |mut all: Vec<&Clash>| {
        // A program has a socket for each address family.
        all.dedup_by(|next, kept| next.node == kept.node);
        let Clash { service, port, is_shadowed, .. } = all[0];
        let (port, owners) = (name(*port), abridged(all.iter().map(|it| format!("{} on node {}", it.owner, it.node))));
        let finding = if *is_shadowed {
            Finding::new(
                Area::Workloads,
                format!("Service {service} takes the clients of port {port} from {owners}"),
                SEPARATE,
            )
            .coded("PortShadowed", Severity::Warning)
        } else {
            Finding::new(Area::Workloads, format!("Service {service} leaves port {port} to {owners}"), FREE_IT)
                .coded("PortInUse", Severity::Info)
        };
        finding.about(port).affecting(all.iter().map(|it| it.node.clone()))
    };
    by_port.into_values().take(MAX_FINDINGS).map(finding).collect()
}
