//! Reads from a snapshot what is to be published, and which live machines serve it. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use barque_api::k8s_openapi::api::core::v1::{Node, Service};
use barque_api::node_health::Verdict;
use barque_api::{Object, names};
use barque_master_core::{master_names, vip};
use barque_model::load_balancer::Holder;
use barque_network::addresses::NodeAddresses;
use barque_store::tables::DecodeError;
use barque_store::{MasterId, Record, Snapshot};
use serde_json::Value;

use super::job::{INGRESSES, Kind, Machine, Problem, SERVICES, Subject};

/// On a Service or an Ingress: names with commas, or `true` for the hosts of an Ingress's rules.
pub const ANNOTATION: &str = barque_teams::hosts::PUBLISH;
/// Storage name of Nodes.
pub const NODES: &str = "nodes";
const MAX_NAMES: usize = 16;
/// Leaves room for the prefix of the owner record.
const MAX_NAME_BYTES: usize = 230;
const MAX_ADDRESSES: usize = 100;

/// A master that is connected and serves clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Master {
    /// Its member id.
    pub id: MasterId,
    /// Its name.
    pub name: String,
    /// `None` if it is known only by a host name.
    pub address: Option<IpAddr>,
}

/// What the leader knows beyond the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Health {
    /// The live masters.
    pub masters: Vec<Master>,
    /// The nodes whose machines are down.
    pub down: BTreeSet<String>,
}

/// How the API is published.
#[derive(Clone)]
pub struct Api {
    /// `publish.apiName`
    pub name: Option<String>,
    /// `vip`
    pub vip: Option<IpAddr>,
}

/// Something that asks to be published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// What it is.
    pub subject: Subject,
    /// The names that it asks for, or what is wrong with its annotation.
    pub names: Result<BTreeSet<String>, String>,
    /// Its addresses, without those of dead machines.
    pub addresses: BTreeSet<IpAddr>,
    /// The live machines that serve it.
    pub machines: BTreeSet<Machine>,
    /// The first of them that is a healthy node.
    pub preferred: Option<Machine>,
}

/// All targets: the API first, then the oldest. Adds to `problems` what cannot be one.
pub fn read(
    snapshot: &Snapshot,
    api: Option<&Api>,
    health: &Health,
    problems: &mut Vec<Problem>,
) -> Result<Vec<Target>, DecodeError> {
    let mut annotated = Vec::new();
    for (kind, resource) in [(Kind::Service, SERVICES), (Kind::Ingress, INGRESSES)] {
        for record in snapshot.list(resource, None).filter(|record| mentions(record, ANNOTATION)) {
            let object: &Object = record.object();
            let Some(value) = object.annotation(ANNOTATION).filter(|value| *value != "false") else { continue };
            let subject = Subject { kind, object: record.key().object.to_string(), uid: record.uid().to_owned() };
            if kind == Kind::Service && object.text(&["spec", "type"]) != "LoadBalancer" {
                problems.push(Problem::failed(&subject, "Only a Service of type LoadBalancer can be published"));
            } else {
                annotated.push((subject, object, value));
            }
        }
    }
    if annotated.is_empty() && api.is_none() {
        return Ok(Vec::new());
    }
    annotated.sort_by_cached_key(|(_, object, _)| object.text(&["metadata", "creationTimestamp"]).to_owned());
    let nodes = Nodes::read(snapshot, &health.down);
    let mut targets: Vec<Target> =
        api.map(|api| api_target(snapshot, api, health, &nodes, problems)).transpose()?.into_iter().collect();
    for (subject, object, value) in annotated {
        let shown = texts(object, &["status", "loadBalancer", "ingress"], "ip")
            .into_iter()
            .filter_map(|ip| ip.parse::<IpAddr>().ok());
        let addresses: BTreeSet<IpAddr> =
            shown.filter(|address| !nodes.is_dead(*address)).take(MAX_ADDRESSES).collect();
        let machines: BTreeSet<Machine> =
            addresses.iter().filter_map(|address| nodes.serving.get(address)).flatten().cloned().collect();
        let preferred = machines.iter().find(|it| nodes.healthy.contains(&it.name)).cloned();
        targets.push(Target { subject, names: requested_names(object, value), addresses, machines, preferred });
    }
    Ok(targets)
}

/// Saves decoding the objects that cannot matter.
fn mentions(record: &Record, text: &str) -> bool {
    str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(text))
}

/// One field of each item of a list.
fn texts<'a>(object: &'a Object, list: &[&str], field: &str) -> Vec<&'a str> {
    object.get(list).and_then(Value::as_array).into_iter().flatten().filter_map(|item| item[field].as_str()).collect()
}

fn requested_names(object: &Object, annotation: &str) -> Result<BTreeSet<String>, String> {
    let listed: Vec<&str> =
        if annotation == "true" { texts(object, &["spec", "rules"], "host") } else { annotation.split(',').collect() };
    let requested: BTreeSet<String> =
        listed.iter().map(|name| name.trim().trim_end_matches('.').to_ascii_lowercase()).collect();
    if requested.len() > MAX_NAMES {
        return Err(format!("An object can publish at most {MAX_NAMES} names"));
    }
    let is_valid = |name: &str| {
        name.len() <= MAX_NAME_BYTES
            && names::domain_name(name.strip_prefix("*.").unwrap_or(name)).is_empty()
            && name.parse::<IpAddr>().is_err()
    };
    if let Some(name) = requested.iter().find(|name| !is_valid(name)) {
        let shown: String = name.chars().take(MAX_NAME_BYTES).collect();
        return Err(format!(
            "{shown:?} is not a DNS name of at most {MAX_NAME_BYTES} characters; correct {ANNOTATION}"
        ));
    }
    Ok(requested)
}

fn api_target(
    snapshot: &Snapshot,
    api: &Api,
    health: &Health,
    nodes: &Nodes,
    problems: &mut Vec<Problem>,
) -> Result<Target, DecodeError> {
    let subject = Subject::api();
    let holder = api.vip.map(|address| vip::holder(snapshot, address)).transpose()?.flatten().map(|holder| holder.id);
    let mut machines = BTreeSet::new();
    for master in health.masters.iter().filter(|master| api.vip.is_none() || holder == Some(master.id)) {
        let name = master.name.clone();
        if let Some(own) = master.address {
            // Any node can report the master's internal address, so only the certificate says whose the external one is.
            let mut certified = master_names::addresses(snapshot, master.id)?.into_iter();
            let external = certified.find(|address| nodes.external.contains(&(own, *address)));
            machines.insert(Machine { name, address: external.unwrap_or(own) });
        } else {
            problems.push(Problem::failed(&subject, format!("Master {name} is left out: it advertises no IP address")));
        }
    }
    let addresses = match api.vip {
        Some(address) => BTreeSet::from([address]),
        None => machines.iter().map(|machine| machine.address).collect(),
    };
    Ok(Target { subject, names: Ok(api.name.iter().cloned().collect()), addresses, machines, preferred: None })
}

#[derive(Default)]
struct Nodes {
    /// The live nodes at each node address and virtual IP. Nodes behind one NAT share an address.
    serving: BTreeMap<IpAddr, Vec<Machine>>,
    /// The names of the live nodes without a fault.
    healthy: BTreeSet<String>,
    /// The addresses of nodes that are down.
    down: BTreeSet<IpAddr>,
    /// The internal and the external address of each node that has both.
    external: BTreeSet<(IpAddr, IpAddr)>,
}

impl Nodes {
    fn read(snapshot: &Snapshot, down: &BTreeSet<String>) -> Self {
        let (mut nodes, mut live) = (Self::default(), BTreeMap::new());
        for record in snapshot.list(NODES, None) {
            let Ok(node) = record.typed::<Node>() else { continue };
            let Some(own) = NodeAddresses::of(&node) else { continue };
            let name = record.key().object.name.to_string();
            nodes.external.extend(own.external.map(|external| (own.internal, external)));
            let listed = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
            let addresses = listed.filter_map(|listed| listed.address.parse::<IpAddr>().ok());
            if down.contains(&name) {
                nodes.down.extend(addresses);
                continue;
            }
            let machine = Machine { name: name.clone(), address: own.external.unwrap_or(own.internal) };
            for address in addresses {
                nodes.serving.entry(address).or_default().push(machine.clone());
            }
            nodes.healthy.extend(Verdict::of(&node).is_healthy().then(|| name.clone()));
            live.insert(name, machine);
        }
        for record in snapshot.list(SERVICES, None).filter(|record| mentions(record, "LoadBalancer")) {
            let Some(holder) = record.typed::<Service>().ok().and_then(|service| Holder::of(&service)) else {
                continue;
            };
            for address in &holder.addresses {
                nodes.serving.insert(*address, live.get(&holder.node).cloned().into_iter().collect());
            }
        }
        nodes
    }

    fn is_dead(&self, address: IpAddr) -> bool {
        self.down.contains(&address) && !self.serving.contains_key(&address)
    }
}

#[cfg(test)]
mod tests {
    use barque_model::load_balancer::{CONDITION, VIRTUAL_IP};
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Nodes `n1` and `n2`, at 10.0.0.N and 203.0.113.N, and the objects.
    fn snapshot(objects: Vec<(&str, &str, Value)>) -> Snapshot {
        let nodes = [("n1", 1), ("n2", 2)].map(|(name, number)| {
            let addresses = json!([{"type": "InternalIP", "address": format!("10.0.0.{number}")},
                                   {"type": "ExternalIP", "address": format!("203.0.113.{number}")}]);
            (NODES, name, json!({"apiVersion": "v1", "kind": "Node", "status": {"addresses": addresses}}))
        });
        let mut snapshot = Snapshot::default();
        for (resource, name, mut value) in nodes.into_iter().chain(objects) {
            value["metadata"]["name"] = json!(name);
            value["metadata"]["uid"] = json!(name);
            let key = Key::new(
                resource,
                if [NODES, master_names::NAMES.resource()].contains(&resource) { "" } else { "default" },
                name,
            );
            snapshot.stage(&Op::Put(key, Draft::encode(&Object::from_value(value).unwrap())));
        }
        snapshot
    }

    fn exposed(annotation: &str, addresses: &[&str]) -> Value {
        let ingress: Vec<Value> = addresses.iter().map(|address| json!({"ip": address})).collect();
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"annotations": {ANNOTATION: annotation}},
               "spec": {"type": "LoadBalancer"}, "status": {"loadBalancer": {"ingress": ingress}}})
    }

    fn machines(target: &Target) -> Vec<&str> {
        target.machines.iter().map(|machine| machine.name.as_str()).collect()
    }

    #[test]
    fn a_dead_node_is_left_out_before_the_status_drops_it() {
        let snapshot = snapshot(vec![(SERVICES, "db", exposed("db.example.com", &["203.0.113.1", "203.0.113.2"]))]);
        let health = Health { down: BTreeSet::from(["n1".to_owned()]), ..Health::default() };
        let targets = read(&snapshot, None, &health, &mut Vec::new()).unwrap();
        assert_eq!(targets[0].addresses, BTreeSet::from([ip("203.0.113.2")]));
        assert_eq!(machines(&targets[0]), ["n2"]);
    }

    #[test]
    fn an_ingress_follows_the_holder_of_its_virtual_ip() {
        let holder = Holder { addresses: vec![ip("192.0.2.9")], node: "n2".to_owned(), epoch: 1 };
        let mut service = exposed("false", &["192.0.2.9"]);
        service["status"]["conditions"] = json!([{"type": CONDITION, "status": "True", "reason": VIRTUAL_IP,
            "message": holder.to_string(), "lastTransitionTime": "2027-01-01T00:00:00Z"}]);
        let mut ingress = exposed("true", &["192.0.2.9"]);
        ingress["spec"] = json!({"rules": [{"host": "*.example.com"}, {}]});
        let snapshot = snapshot(vec![(SERVICES, "traefik", service), (INGRESSES, "web", ingress)]);
        let targets = read(&snapshot, None, &Health::default(), &mut Vec::new()).unwrap();
        assert_eq!(targets.len(), 1);
        assert_eq!(targets[0].names, Ok(BTreeSet::from(["*.example.com".to_owned()])));
        assert_eq!(machines(&targets[0]), ["n2"]);
    }

    #[test]
    fn a_master_is_published_at_the_external_address_of_its_machine() {
        let master = |id: u64, address: Option<&str>| Master {
            id: MasterId(id),
            name: format!("m{id}"),
            address: address.map(ip),
        };
        let masters = vec![master(1, Some("10.0.0.1")), master(2, Some("10.0.0.7")), master(3, None)];
        let (api, mut problems) = (Api { name: None, vip: None }, Vec::new());
        let claim = |internal: &str| {
            let addresses = json!([{"type": "InternalIP", "address": internal},
                                   {"type": "ExternalIP", "address": "198.51.100.9"}]);
            json!({"apiVersion": "v1", "kind": "Node", "status": {"addresses": addresses}})
        };
        let snapshot = snapshot(vec![
            (master_names::NAMES.resource(), "1", json!({"names": ["m1", "10.0.0.1", "203.0.113.1"]})),
            (NODES, "stranger1", claim("10.0.0.1")),
            (NODES, "stranger2", claim("10.0.0.7")),
        ]);
        let targets = read(&snapshot, Some(&api), &Health { masters, ..Health::default() }, &mut problems).unwrap();
        assert_eq!(targets[0].addresses, BTreeSet::from([ip("10.0.0.7"), ip("203.0.113.1")]));
        assert!(problems[0].message.contains("m3"));
    }

    #[test]
    fn names_are_normalized_and_checked() {
        let parse = |annotation: &str| requested_names(&Object::default(), annotation);
        assert_eq!(parse("DB.example.com., db.example.com"), Ok(BTreeSet::from(["db.example.com".to_owned()])));
        let many: Vec<String> = (0..=MAX_NAMES).map(|number| format!("n{number}.example.com")).collect();
        let many = many.join(",");
        for bad in ["", "yes", "192.0.2.1", "-a.example.com", "a b.example.com", "_barque.example.com", many.as_str()] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
