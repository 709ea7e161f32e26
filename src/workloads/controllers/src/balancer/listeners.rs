//! Keeps Services off the ports that other programs serve on the nodes. Pure.
//!
//! Whoever was first keeps a port. A Service was first if its status already has the port at that node, so
//! neither an upgrade nor a program that starts later takes anything from it.

use barque_network::host::listeners::{Listener, Owner, Report};

use crate::balancer::model::{Candidate, Port, Request, Taken};

/// Whether a node forwards a Service's granted ports now.
pub fn forwards(node: &Candidate, request: &Request) -> bool {
    node.addresses.iter().any(|address| request.has_address(address))
}

/// The program that has a port at one of a node's addresses, whether or not the Service was first.
pub fn program(node: &Candidate, request: &Request, port: Port) -> Option<Taken> {
    let report = node.listeners.as_ref()?;
    if matches!(report, Report::Unknown(_)) {
        let user = format!("unknown programs: node {} has not read its listeners", node.name);
        return Some(Taken { port, user, is_temporary: true });
    }
    let addresses = node.addresses.iter().copied().chain(node.alias.map(|(_, internal)| internal));
    let wanted = addresses.filter(|address| request.families.contains(&address.is_ipv4()));
    // The label has dashes where Docker's name may have underscores.
    let is_original = |listener: &Listener| {
        let project = listener.owner.project().map(|name| name.replace('_', "-"));
        project.is_some_and(|name| request.projects.contains(name.trim_matches('-')))
    };
    let listener = report.listeners().iter().find(|it| {
        it.has(port)
            && wanted.clone().any(|address| it.answers_at(address))
            && (it.gone_since.is_none() || (it.excludes(request.created) && !is_original(it)))
    })?;
    let owner = if request.is_of_team { Owner::Unknown } else { listener.owner.clone() };
    let is_gone = listener.gone_since.is_some();
    let user = format!("{owner} on node {}{}", node.name, if is_gone { ", which is stopped" } else { "" });
    Some(Taken { port, user, is_temporary: is_gone || is_original(listener) })
}

/// Like [`program`], unless the Service was first.
pub fn earlier_program(node: &Candidate, request: &Request, port: Port) -> Option<Taken> {
    program(node, request, port).filter(|_| !(request.granted.contains(&port) && forwards(node, request)))
}
