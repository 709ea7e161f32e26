//! Serves Services at the nodes' own addresses, where each port has one user.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use barque_network::records::{Protocol, digest};

use crate::balancer::listeners::{earlier_program, forwards, program};
use crate::balancer::model::{Candidate, Cluster, Decision, Placement, Port, Request, Taken};

/// Each address is a rule on every node, so large clusters list only this many.
const MAX_ADDRESSES: usize = 100;
const PORT_IN_USE: &str = "PortInUse";

pub struct Ports<'a> {
    cluster: &'a Cluster,
    owners: BTreeMap<Port, &'a str>,
    /// The nodes' internal addresses, by their external ones.
    internal: BTreeMap<IpAddr, IpAddr>,
}

fn in_use((protocol, number): Port, user: &str) -> String {
    format!("Port {number}/{} is used by {user}", protocol.to_string().to_uppercase())
}

impl<'a> Ports<'a> {
    pub fn new(cluster: &'a Cluster, requests: &'a [Request]) -> Self {
        // In reverse, so that the earlier of two Services that show one port keeps it.
        let owners = requests.iter().rev().flat_map(|it| it.granted.iter().map(move |port| (*port, it.name.as_str())));
        Self {
            cluster,
            owners: owners.collect(),
            internal: cluster.nodes.iter().filter_map(|node| node.alias).collect(),
        }
    }

    /// Who else uses a port on all nodes.
    fn user(&self, request: &Request, port: Port) -> Option<String> {
        let Cluster { nodes, node_ports, used_ports, .. } = self.cluster;
        if port.0 == Protocol::Tcp && nodes.iter().any(|node| node.agent_port == Some(port.1)) {
            return Some("the agents".to_owned());
        }
        if node_ports.as_ref().is_some_and(|it| it.contains(&port.1)) && !request.node_ports.contains(&port.1.into()) {
            return Some("the node port range".to_owned());
        }
        if request.yields_to_traefik && matches!(port, (Protocol::Tcp, 80 | 443)) && !self.owners.contains_key(&port) {
            return Some("the ingress controller".to_owned());
        }
        let owner = self.owners.get(&port).filter(|owner| **owner != request.name);
        used_ports.get(&port).cloned().or_else(|| owner.map(|owner| format!("Service {owner}")))
    }

    /// Who uses a port at a node's listed address, or at the one behind it.
    fn local_user(&self, address: IpAddr, port: Port) -> Option<&String> {
        let mut both = std::iter::once(address).chain(self.internal.get(&address).copied());
        both.find_map(|address| self.cluster.used_locally.get(&(address, port)))
    }

    /// Who keeps a Service from a port at all addresses.
    ///
    /// Agents read one list of ports for all of them. So a port that is added, and is another program's at a node
    /// that serves the Service, is left out everywhere: that node would otherwise lose the ports that it has.
    fn refusal(&self, request: &Request, port: Port) -> Option<Taken> {
        let in_operation = request.ports.iter().any(|port| request.granted.contains(port));
        let mut serving = self.cluster.nodes.iter().filter(|node| in_operation && forwards(node, request));
        let user = self.user(request, port).map(|user| Taken::by(port, user));
        user.or_else(|| serving.find_map(|node| earlier_program(node, request, port)))
    }

    /// Whether nothing uses a port, at any node.
    pub fn is_unused(&self, request: &Request, port: Port) -> bool {
        self.user(request, port).is_none()
            && self.cluster.nodes.iter().all(|node| program(node, request, port).is_none())
    }

    pub fn decide(&mut self, request: &'a Request) -> Decision {
        let mut taken: Vec<Taken> = request.ports.iter().filter_map(|port| self.refusal(request, *port)).collect();
        let ports: Vec<_> = request.ports.iter().map(|port| (*port, taken.iter().all(|it| it.port != *port))).collect();
        let free = || ports.iter().filter(|it| it.1).map(|it| it.0);
        let mut clash = taken.first().map(|it| in_use(it.port, &it.user));
        // A Service in operation does not lose its ports over one that was added.
        if let Some(clash) = clash.as_ref().filter(|_| !free().any(|port| request.granted.contains(&port))) {
            let message = format!("{clash}; choose another port, or configure loadBalancers.pools");
            return Decision { taken, ..Decision::pending(PORT_IN_USE, message) };
        }
        let programs = |node: &Candidate| -> Vec<Taken> {
            free().filter_map(|port| earlier_program(node, request, port)).collect()
        };
        let (mut addresses, mut taken_locally, mut of_programs) = (self.addresses(request), None, Vec::new());
        for node in &self.cluster.nodes {
            let found = programs(node);
            if !found.is_empty() && node.addresses.iter().any(|it| addresses.contains(it)) {
                addresses.retain(|it| !node.addresses.contains(it));
                of_programs.push(found);
            }
        }
        // A node that may soon be free says most about the Service's prospects.
        let of_programs = of_programs.into_iter().min_by_key(|all| !all.iter().all(|it| it.is_temporary));
        let of_programs: Vec<Taken> = of_programs.unwrap_or_default();
        clash = clash.or_else(|| of_programs.first().map(|it| in_use(it.port, &it.user)));
        if addresses.is_empty() && !of_programs.is_empty() {
            // Without any address it would forget that it was first at the nodes that are away.
            let away = self.cluster.nodes.iter().filter(|node| !node.ready && programs(node).is_empty());
            addresses = away.flat_map(|node| &node.addresses).copied().filter(|it| request.has_address(it)).collect();
            addresses.sort();
        }
        addresses.retain(|address| {
            let used = free().find_map(|port| Some((port, self.local_user(*address, port)?)));
            if let Some((port, user)) = used {
                clash.get_or_insert_with(|| format!("{} at {address}", in_use(port, user)));
                taken_locally.get_or_insert_with(|| Taken::by(port, user.clone()));
            }
            used.is_none()
        });
        if addresses.is_empty() {
            let no_node = || Decision::pending("NoNodes", "No ready node has an address to serve it at".to_owned());
            taken.extend(taken_locally.map_or(of_programs, |it| vec![it]));
            return clash.map_or_else(no_node, |clash| Decision { taken, ..Decision::pending(PORT_IN_USE, clash) });
        }
        if addresses.len() > MAX_ADDRESSES {
            // Not the lowest ones, which would all be in one zone.
            addresses.sort_by_cached_key(|it| (!request.shown.contains(it), digest(it.to_string().as_bytes())));
            addresses.truncate(MAX_ADDRESSES);
            addresses.sort();
        }
        // A node that lacks only a local endpoint, as after a reboot, must not lose a port to a later program.
        let shadows = |node: &Candidate| free().any(|port| program(node, request, port).is_some());
        let kept = self.cluster.nodes.iter().filter(|node| (!node.ready || shadows(node)) && programs(node).is_empty());
        let withdrawn = kept.flat_map(|node| &node.addresses).copied().filter(|it| {
            request.has_address(it)
                && !addresses.contains(it)
                && free().all(|port| self.local_user(*it, port).is_none())
        });
        let withdrawn: Vec<_> = withdrawn.take(MAX_ADDRESSES).collect();
        self.owners.extend(free().map(|port| (port, request.name.as_str())));
        let warning = clash.map(|clash| (PORT_IN_USE, clash));
        Decision {
            placement: Placement::Nodes(addresses, ports, withdrawn),
            warning,
            taken,
            taken_at_some: of_programs,
        }
    }

    fn addresses(&self, request: &Request) -> Vec<IpAddr> {
        let is_shown = |node: &Candidate| node.addresses.iter().any(|it| request.shown.contains(it));
        let (is_common, only_hosts) = (self.cluster.most_are_degraded(), self.cluster.depends_on_degraded(request));
        let serves = |node: &Candidate| {
            node.ready || (node.spared && is_shown(node)) || (is_common && node.degraded && forwards(node, request))
        };
        let best_first: [&dyn Fn(&Candidate) -> bool; 4] = [
            &|node| only_hosts && request.hosts.contains(&node.name),
            &|node| serves(node) && request.local.as_ref().is_some_and(|local| local.contains_key(&node.name)),
            &serves,
            // If no node is ready, more likely the masters are cut off from them.
            &is_shown,
        ];
        // Most clients cannot reach a node that dials out, so within each tier it is the last resort.
        let tiers = best_first.into_iter().flat_map(|fits| [(fits, false), (fits, true)]);
        let mut choices = tiers.map(|(fits, dial_out)| {
            let nodes = self.cluster.nodes.iter().filter(|node| node.dial_out == dial_out && fits(node));
            let all = nodes.flat_map(|node| &node.addresses);
            all.copied().filter(|it| request.families.contains(&it.is_ipv4())).collect::<BTreeSet<_>>()
        });
        choices.find(|it| !it.is_empty()).into_iter().flatten().collect()
    }
}
