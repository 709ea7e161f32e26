//! The names that Docker's DNS gives a service. Many are no valid names of Services,
//! so the nodes' DNS servers read them from an annotation.

use std::collections::BTreeMap;

use barque_api::names::dns_1035_label;

use crate::node::Node;
use crate::project::{Project, object_name};
use crate::{Error, confine, order};

/// Names that an agent reads from one annotation.
const MAX_NAMES: usize = 256;
/// Replicas that have a name with their number.
const MAX_NUMBERED: u32 = 16;
const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// The names of one service, beside that of its own Service.
#[derive(Default)]
pub struct Names {
    /// Those that are Services too.
    pub services: Vec<String>,
    /// Those of the annotation.
    pub listed: Vec<String>,
}

/// Gives each name to the first service that asks for it.
#[derive(Default)]
struct Table {
    owners: BTreeMap<String, String>,
    names: BTreeMap<String, Names>,
}

impl Table {
    /// Gives a service a name, or says why not.
    fn claim(&mut self, service: &str, name: &str, as_service: bool) -> Result<(), String> {
        let name = name.to_ascii_lowercase();
        match self.owners.get(&name) {
            Some(owner) if owner == service => return Ok(()),
            Some(owner) => return Err(format!("{name:?} already resolves to the service {owner:?}")),
            None if !is_host_name(&name) => return Err(format!("{name:?} is not a host name")),
            None => {}
        }
        let names = self.names.entry(service.to_owned()).or_default();
        if as_service && dns_1035_label(&name).is_empty() {
            names.services.push(name.clone());
        } else if names.listed.len() < MAX_NAMES {
            names.listed.push(name.clone());
        } else {
            return Err(format!("a service has at most {MAX_NAMES} names"));
        }
        self.owners.insert(name, service.to_owned());
        Ok(())
    }

    fn claim_or_warn(&mut self, at: &Node<'_>, service: &str, name: &str, as_service: bool) {
        if let Err(why) = self.claim(service, name, as_service) {
            at.warn(format!("not carried over: {why}"));
        }
    }
}

fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    name.len() <= MAX_NAME_BYTES && name.split('.').all(is_label)
}

/// The names by service. A service's own name wins over an alias, and an alias over a derived name.
pub fn of(project: &Project<'_>) -> Result<BTreeMap<String, Names>, Error> {
    let services = project.services()?;
    let mut table = Table::default();
    table.owners.extend(services.iter().map(|(name, _)| (object_name(name), (*name).to_owned())));
    for (name, service) in &services {
        table.claim_or_warn(service, name, name, false);
    }
    for (name, service) in &services {
        for alias in aliases(service)? {
            table.claim_or_warn(&alias, name, alias.required()?, true);
        }
    }
    for (name, service) in &services {
        let hostname = service.get("hostname");
        if let Some(text) = hostname.text()?.filter(|text| is_host_name(text)) {
            table.claim_or_warn(&hostname, name, text, false);
        }
        for item in service.get("links").items() {
            let (target, alias) = order::link(item.required()?);
            table.claim_or_warn(&item, target, alias, false);
        }
    }
    for (name, service) in &services {
        for derived in derived(project, name, service)?.into_iter().filter(|name| is_host_name(name)) {
            if table.names.get(*name).is_some_and(|names| names.listed.len() == MAX_NAMES) {
                service.warn(format!("not carried over: only the first {MAX_NAMES} of its names resolve"));
                break;
            }
            // A name that the file gives to another service is meant for that one.
            table.claim(name, &derived, false).ok();
        }
    }
    Ok(table.names)
}

/// `container_name`, and the aliases on all networks.
fn aliases<'a>(service: &Node<'a>) -> Result<Vec<Node<'a>>, Error> {
    let mut aliases = service.get("container_name").items();
    for (_, settings) in service.get("networks").entries()? {
        aliases.extend(settings.get("aliases").items());
    }
    Ok(aliases)
}

/// The names that Compose, its first version, and Swarm make up.
fn derived(project: &Project<'_>, name: &str, service: &Node<'_>) -> Result<Vec<String>, Error> {
    let prefix = project.docker_name();
    let mut found = vec![format!("{prefix}_{name}"), format!("tasks.{name}"), format!("tasks.{prefix}_{name}")];
    let mut on_networks = vec![name.to_owned()];
    for alias in aliases(service)? {
        on_networks.push(alias.required()?.to_owned());
    }
    if !service.get("container_name").is_set() {
        let count = [&service.value["deploy"]["replicas"], &service.value["scale"]];
        let count = count.into_iter().find_map(|count| count.as_str()?.parse::<u32>().ok());
        for number in 1..=count.unwrap_or(1).min(MAX_NUMBERED) {
            found.extend([format!("{prefix}-{name}-{number}"), format!("{prefix}_{name}_{number}")]);
            on_networks.push(format!("{prefix}-{name}-{number}"));
        }
    }
    for network in confine::networks(project, service)? {
        found.extend(on_networks.iter().map(|host| format!("{host}.{}", network.name)));
    }
    Ok(found)
}
