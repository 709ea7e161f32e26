//! What a change in the store means for the timeline. No I/O.
//!
//! The sources are internal records, volumes and statuses, which teams cannot write. Events are no source: teams can.

use barque_admin::findings::Severity::{self, Info, Warning};
use barque_admin::timeline::Kind;
use barque_api::k8s_openapi::api::core::v1::Service;
use barque_api::volume_move::{self, MOVE, Move};
use barque_apiserver::pipeline::releases::{Phase, RELEASES, Release};
use barque_cluster_settings::versions::{VERSIONS, Version};
use barque_master::vip::HOLDERS;
use barque_network::balancer::{Holder, VIRTUAL_IP};
use barque_runtime::fencing::{LEASES, Lease};
use barque_store::tables::{DecodeError, MEMBERS, Stage, Table, registry};
use barque_store::{Event, EventKind, MasterId, Record, Snapshot};

use crate::operations;

const OPERATIONS: &str = registry::OPERATIONS.resource;
const REGISTER: &str = registry::MEMBERS.resource;
const ROLLBACKS: &str = registry::WORKLOAD_ROLLBACKS.resource;
const VIRTUAL_IPS: &str = registry::VIRTUAL_IPS.resource;
const VOLUMES: &str = "persistentvolumes";
/// The resources that [`fact`] knows.
pub const SOURCES: &[&str] =
    &[OPERATIONS, VERSIONS, REGISTER, VOLUMES, RELEASES, ROLLBACKS, VIRTUAL_IPS, LEASES, "services", "pods"];

/// Something to record.
#[derive(Debug, PartialEq)]
pub enum Fact {
    /// An entry of its own.
    Single(Kind, Severity, String),
    /// Pods or addresses have left a node. Those with the same node and `what` share an entry.
    Departure { node: String, what: String, items: Vec<String> },
}

type Decoded = Result<Option<Fact>, DecodeError>;

fn operation(text: String) -> Fact {
    Fact::Single(Kind::Operation, Info, text)
}

/// `None` for most changes.
pub fn fact(event: &Event, snapshot: &Snapshot) -> Option<Fact> {
    let (old, new) = (event.previous.as_deref(), &*event.record);
    let decoded = match &*new.key().resource {
        OPERATIONS => operations::describe(event).map(|text| text.map(operation)),
        _ if event.kind == EventKind::Deleted => Ok(None),
        VERSIONS if old.is_none() => settings(new),
        REGISTER => member(old, new),
        VOLUMES => Ok(volume(old?, new)),
        RELEASES => release(old, new),
        ROLLBACKS => Ok(rollback(old?, new)),
        VIRTUAL_IPS => api_address(old?, new, snapshot),
        LEASES => fencing(old, new),
        "services" => Ok(service_address(old?, new)),
        "pods" => Ok(eviction(old?, new)),
        _ => Ok(None),
    };
    decoded.unwrap_or_else(|error| Some(Fact::Single(Kind::Problem, Warning, error.to_string())))
}

/// Spares nearly all objects their decoding.
fn mentions(record: &Record, word: &str) -> bool {
    std::str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(word))
}

/// Values are left out, and so is the note, which may quote them.
fn settings(new: &Record) -> Decoded {
    let Version { version, user, changed, .. } = Table::<Version>::new(registry::SETTINGS).decode(new)?;
    let options = if changed.is_empty() { "no option".to_owned() } else { changed.join(", ") };
    Ok(Some(operation(format!("settings version {version} by {user} changed {options}"))))
}

fn member(old: Option<&Record>, new: &Record) -> Decoded {
    let (old, new) = (old.map(|old| MEMBERS.decode(old)).transpose()?, MEMBERS.decode(new)?);
    let verb = match (old.map(|old| old.stage), new.stage) {
        (None | Some(Stage::Named), Stage::Member) => "added",
        (Some(Stage::Named | Stage::Member), Stage::Removed) => "removed",
        _ => return Ok(None),
    };
    Ok(Some(operation(format!("member {} was {verb}", new.name))))
}

fn volume(old: &Record, new: &Record) -> Option<Fact> {
    let read = |volume: &Record| if mentions(volume, MOVE) { Move::of(&volume.object_once()) } else { None };
    let Move { phase, from, to, .. } = read(new).filter(|it| read(old).is_none_or(|old| old.phase != it.phase))?;
    let verb = match phase {
        volume_move::Phase::Copying => "began",
        volume_move::Phase::Switched => "ended",
        volume_move::Phase::Cancelled => "was cancelled",
    };
    let [namespace, claim] = ["namespace", "name"].map(|field| new.text(&["spec", "claimRef", field]));
    Some(operation(format!("the move of volume {namespace}/{claim} from {from} to {to} {verb}")))
}

fn release(old: Option<&Record>, new: &Record) -> Decoded {
    let before = old.map(Release::decode).transpose()?.map(|old| old.phase);
    let Release { namespace, name, revision, user, phase, message, undoes, .. } = Release::decode(new)?;
    let is_removal = Release::decode_details(new)?.is_removal;
    let (severity, what) = match (before, phase) {
        (None, _) if is_removal => (Info, format!("removed by {}", user.name)),
        // An automatic rollback is made in the applier's name.
        (None, _) if undoes.is_some() => (Info, format!("{message}, with the rights of {}", user.name)),
        (None, _) => (Info, format!("applied by {}", user.name)),
        (Some(before), _) if before == phase => return Ok(None),
        (_, Phase::Healthy) if !is_removal => (Info, "healthy".to_owned()),
        (_, Phase::Failed) => (Warning, format!("failed: {message}")),
        (_, Phase::RolledBack) => (Warning, format!("rolled back: {message}")),
        _ => return Ok(None),
    };
    Ok(Some(Fact::Single(Kind::Release, severity, format!("{namespace}/{name} revision {revision}: {what}"))))
}

/// `barque_releases` leaves the line in its record of the workload.
fn rollback(old: &Record, new: &Record) -> Option<Fact> {
    let [old, new] = [old, new].map(|state| state.text(&["value", "outcome"]));
    (!new.is_empty() && new != old).then_some(Fact::Single(Kind::Release, Warning, new))
}

fn api_address(old: &Record, new: &Record, snapshot: &Snapshot) -> Decoded {
    let (from, to) = (HOLDERS.decode(old)?.id, HOLDERS.decode(new)?.id);
    let name = |id: MasterId| {
        let id = id.to_string();
        MEMBERS.get(snapshot, &id).map(|member| member.map_or(id, |member| member.name))
    };
    let text = format!("the API's virtual IP {} moved from {} to {}", new.key().object, name(from)?, name(to)?);
    Ok((from != to).then_some(Fact::Single(Kind::Failover, Warning, text)))
}

fn fencing(old: Option<&Record>, new: &Record) -> Decoded {
    let (before, lease) = (old.map(Lease::decode).transpose()?, Lease::decode(new)?);
    let fenced = lease.fenced.iter().filter(|pod| before.as_ref().is_none_or(|it| !it.fenced.contains(*pod)));
    let items: Vec<String> = fenced.map(|pod| format!("{}/{}", pod.namespace, pod.name)).collect();
    let (node, what) = (new.key().object.to_string(), "Pods were fenced".to_owned());
    Ok((!items.is_empty()).then_some(Fact::Departure { node, what, items }))
}

fn service_address(old: &Record, new: &Record) -> Option<Fact> {
    let holder = |record: &Record| {
        let service = mentions(record, VIRTUAL_IP).then(|| record.typed_once::<Service>())?.ok()?;
        Holder::of(&service).map(|holder| holder.node)
    };
    let (node, to) = (holder(old)?, holder(new)?);
    let (what, items) = ("LoadBalancer addresses moved".to_owned(), vec![format!("{} to {to}", new.key().object)]);
    (node != to).then_some(Fact::Departure { node, what, items })
}

/// Why a Pod must leave its node, if the node is the cause. Drains and preemptions are not failovers.
fn eviction_cause(pod: &Record) -> Option<String> {
    const CONDITION: &str = "DisruptionTarget";
    if !mentions(pod, CONDITION) {
        return None;
    }
    let conditions = pod.field(&["status", "conditions"])?;
    let condition = conditions.as_array()?.iter().find(|it| it["type"] == CONDITION && it["status"] == "True")?;
    let cause = match condition["reason"].as_str()? {
        "DeletionByTaintManager" => "the node is down, or has a NoExecute taint",
        "DeletionByPodGC" => "the node no longer exists",
        // Further sentences are about the single Pod.
        "NodeUnfit" | "TerminationByKubelet" => condition["message"].as_str()?.split(". ").next()?,
        _ => return None,
    };
    Some(cause.trim_end_matches('.').to_owned())
}

fn eviction(old: &Record, new: &Record) -> Option<Fact> {
    let cause = eviction_cause(new).filter(|_| eviction_cause(old).is_none())?;
    let (node, items) = (new.text(&["spec", "nodeName"]), vec![new.key().object.to_string()]);
    Some(Fact::Departure { node, what: format!("Pods were evicted ({cause})"), items })
}
