//! The timeline's entries about addresses that were moved or withdrawn. No I/O.
//!
//! A controller does not store why it acted, so the reason is the verdict on the node when the change is read.

use barque_admin::findings::Severity::{Info, Warning};
use barque_admin::network::abridged;
use barque_admin::timeline::Kind;
use barque_api::k8s_openapi::api::core::v1::{Node, Service};
use barque_api::node_health::Verdict;
use barque_api::validation::Fields as _;
use barque_master_core::vip::HOLDERS;
use barque_model::load_balancer::{Holder, VIRTUAL_IP};
use barque_network::balancer::NODE_ADDRESSES;
use barque_store::tables::MEMBERS;
use barque_store::{MasterId, Record, Snapshot};

use super::fact::{Decoded, Fact, mentions};

/// What `read` finds in the old record, and no longer in the new one.
fn removed(old: &Record, new: &Record, read: impl Fn(&Record) -> Vec<String>) -> Vec<String> {
    let kept = read(new);
    read(old).into_iter().filter(|it| !kept.contains(it)).collect()
}

/// A node's first bad condition.
fn fault(node: &Node) -> Option<String> {
    let condition = Verdict::of(node).faults.iter().find_map(|fault| fault.condition)?;
    let reason = condition.reason.as_ref().map(|reason| format!(", {reason}")).unwrap_or_default();
    Some(format!("{} is {}{reason}", condition.type_, condition.status))
}

pub fn api_address(old: &Record, new: &Record, snapshot: &Snapshot) -> Decoded {
    let (from, to) = (HOLDERS.decode(old)?.id, HOLDERS.decode(new)?.id);
    let name = |id: MasterId| {
        let id = id.to_string();
        MEMBERS.get(snapshot, &id).map(|member| member.map_or(id, |member| member.name))
    };
    let text = format!("the API's virtual IP {} moved from {} to {}", new.key().object, name(from)?, name(to)?);
    let text = text + " (the holder stopped, was not ready, or lost its link)";
    Ok((from != to).then_some(Fact::Single(Kind::Failover, Warning, text)))
}

pub fn api_endpoints(old: &Record, new: &Record) -> Option<Fact> {
    let object = &new.key().object;
    if &*object.namespace != "default" || &*object.name != "kubernetes" {
        return None;
    }
    let gone = removed(old, new, |endpoints| {
        let mut all = Vec::new();
        for subset in endpoints.field(&["subsets"]).unwrap_or_default().as_array().into_iter().flatten() {
            let port = &subset["ports"][0]["port"];
            all.extend(subset.list("addresses").iter().map(|it| format!("{} port {port}", it.text("ip"))));
        }
        all
    });
    (!gone.is_empty()).then(|| {
        let text = format!("the API was withdrawn where a master is unfit or does not respond: {}", abridged(gone));
        Fact::Single(Kind::Failover, Info, text)
    })
}

/// For a record of `barque_publish`: a DNS name, or what the address hook is told.
pub fn publication(old: &Record, new: &Record) -> Option<Fact> {
    let addresses = |record: &Record| -> Vec<String> {
        let value = record.field(&["value"]).unwrap_or_default();
        value.list("addresses").iter().filter_map(|it| it.as_str()).map(str::to_owned).collect()
    };
    let [from, to] = [old, new].map(|record| record.text(&["value", "machine", "name"]));
    let gone = abridged(removed(old, new, addresses));
    let [kind, object] = ["kind", "object"].map(|field| new.text(&["value", "subject", field]));
    let (kind, subject) = if kind == "api" {
        (Kind::Failover, "the API".to_owned())
    } else {
        (Kind::Application, format!("{kind} {object}"))
    };
    let text = if from != to {
        format!("the address hook points {subject} to {to}, because {from} no longer serves it")
    } else if gone.is_empty() {
        return None;
    } else {
        format!("{subject} is no longer published at {gone}, where no live machine is listed for it")
    };
    Some(Fact::Single(kind, Info, text))
}

pub fn service(old: &Record, new: &Record, snapshot: &Snapshot) -> Option<Fact> {
    if mentions(old, NODE_ADDRESSES) { withdrawal(old, new, snapshot) } else { virtual_ip(old, new, snapshot) }
}

/// The address of a healthy node comes and goes with the Service's spec and Pods, which is no repair.
fn withdrawal(old: &Record, new: &Record, snapshot: &Snapshot) -> Option<Fact> {
    let gone = removed(old, new, |service| {
        let balancer = service.field(&["status", "loadBalancer"]).unwrap_or_default();
        balancer.list("ingress").iter().map(|it| it.text("ip").to_owned()).collect()
    });
    if gone.is_empty() {
        return None;
    }
    let faulty = snapshot.list("nodes", None).filter_map(|record| {
        let node = record.typed::<Node>().ok()?;
        let is_withdrawn = node.status.as_ref()?.addresses.iter().flatten().any(|it| gone.contains(&it.address));
        let why = if is_withdrawn { fault(&node) } else { None };
        why.map(|why| (record.key().object.name.to_string(), why))
    });
    let (nodes, mut reasons): (Vec<String>, Vec<String>) = faulty.unzip();
    reasons.sort_unstable();
    reasons.dedup();
    (!nodes.is_empty()).then(|| Fact::Departure {
        node: abridged(nodes),
        what: format!("LoadBalancer addresses were withdrawn ({})", reasons.join("; ")),
        items: vec![new.key().object.to_string()],
    })
}

fn virtual_ip(old: &Record, new: &Record, snapshot: &Snapshot) -> Option<Fact> {
    let holder = |record: &Record| {
        let service = mentions(record, VIRTUAL_IP).then(|| record.typed_once::<Service>())?.ok()?;
        Holder::of(&service).map(|holder| holder.node)
    };
    let (node, to) = (holder(old)?, holder(new)?);
    let former = snapshot.find("nodes", "", &node).and_then(|record| record.typed::<Node>().ok());
    // The probes of a dead machine fail before its conditions change.
    let why = former.as_deref().and_then(fault).unwrap_or_else(|| "the node is down, or no longer eligible".to_owned());
    let items = vec![format!("{} to {to} ({why})", new.key().object)];
    (node != to).then(|| Fact::Departure { node, what: "LoadBalancer addresses moved".to_owned(), items })
}
