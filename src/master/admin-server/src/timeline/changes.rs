//! What a change in the store means for the timeline. No I/O.
//!
//! The sources are internal records, volumes and statuses, which teams cannot write. Events are no source: teams can.
//! They can also write the marks of a move, so those entries use their budget.

use barque_admin::findings::Severity::{Info, Warning};
use barque_admin::timeline::Kind;
use barque_api::volume_copies::{CURRENT, Current};
use barque_api::volume_move::{self, MOVE, Move};
use barque_api::volume_restore::{Cause, Restore};
use barque_pipeline::pipeline::releases::{Phase, RELEASES, Release};
use barque_runtime::fencing::{LEASES, Lease};
use barque_settings_rollout::versions::{self, VERSIONS, Version};
use barque_store::tables::{MEMBERS, Stage, Table, registry};
use barque_store::{Event, EventKind, Record, Snapshot};

use super::fact::{Decoded, Fact, mentions};
use super::{addresses, moves};
use crate::operations;

const OPERATIONS: &str = registry::OPERATIONS.resource;
const REGISTER: &str = registry::MEMBERS.resource;
const ROLLBACKS: &str = registry::WORKLOAD_ROLLBACKS.resource;
const VIRTUAL_IPS: &str = registry::VIRTUAL_IPS.resource;
const NAMES: &str = registry::PUBLISHED_NAMES.resource;
const HOOKS: &str = registry::PUBLISHED_HOOKS.resource;
const VOLUMES: &str = "persistentvolumes";
/// The resources that [`fact`] knows.
pub const SOURCES: &[&str] = &[
    OPERATIONS,
    VERSIONS,
    REGISTER,
    VOLUMES,
    RELEASES,
    ROLLBACKS,
    VIRTUAL_IPS,
    NAMES,
    HOOKS,
    LEASES,
    "endpoints",
    "nodes",
    "services",
    "pods",
    "replicasets.apps",
    "replicationcontrollers",
];

fn operation(text: String) -> Fact {
    Fact::Single(Kind::Operation, Info, text)
}

/// `None` for most changes.
pub fn fact(event: &Event, snapshot: &Snapshot) -> Option<Fact> {
    let (old, new) = (event.previous.as_deref(), &*event.record);
    let decoded = match &*new.key().resource {
        OPERATIONS => operations::describe(event).map(|text| text.map(operation)),
        "pods" if event.kind == EventKind::Deleted => Ok(moves::undone(new)),
        _ if event.kind == EventKind::Deleted => Ok(None),
        VERSIONS if old.is_none() => settings(new, snapshot),
        REGISTER => member(old, new),
        VOLUMES => Ok(volume(old?, new)),
        RELEASES => release(old, new),
        ROLLBACKS => Ok(rollback(old?, new)),
        VIRTUAL_IPS => addresses::api_address(old?, new, snapshot),
        NAMES | HOOKS => Ok(addresses::publication(old?, new)),
        "endpoints" => Ok(addresses::api_endpoints(old?, new)),
        LEASES => fencing(old, new),
        "nodes" => Ok(moves::ranked_last(old?, new)),
        "services" => Ok(addresses::service(old?, new, snapshot)),
        "pods" => {
            Ok(old.map_or_else(|| moves::begun(new), |old| eviction(old, new).or_else(|| moves::ended(old, new))))
        }
        "replicasets.apps" | "replicationcontrollers" => Ok(moves::failed(old?, new)),
        _ => Ok(None),
    };
    decoded.unwrap_or_else(|error| Some(Fact::Single(Kind::Problem, Warning, error.to_string())))
}

/// Values are left out, and so is the note, which may quote them.
fn settings(new: &Record, snapshot: &Snapshot) -> Decoded {
    let new = Table::<Version>::new(registry::SETTINGS).decode(new)?;
    let why =
        if versions::is_undo(snapshot, &new)? { ", to undo a change that its author did not confirm" } else { "" };
    let Version { version, user, changed, .. } = new;
    let options = if changed.is_empty() { "no option".to_owned() } else { changed.join(", ") };
    Ok(Some(operation(format!("settings version {version} by {user} changed {options}{why}"))))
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

/// The first record of a volume's copy, and one that its own node has made, change nothing for its users.
fn current_copy(old: &Record, new: &Record) -> Option<Fact> {
    let read = |volume: &Record| if mentions(volume, CURRENT) { Current::of(&volume.object_once()) } else { None };
    let current = read(new).filter(|it| read(old).is_none_or(|old| old.identity != it.identity))?;
    let [namespace, claim] = ["namespace", "name"].map(|field| new.text(&["spec", "claimRef", field]));
    let failed = Restore::of(&new.object_once()).filter(|restore| restore.cause() == Some(Cause::LoadFailed));
    let what = match (current.from, failed) {
        (Some(from), Some(_)) => format!("went back to its copy {}, because a dump did not load", from.id),
        (Some(from), None) => format!("was switched to its copy {} on {}", from.id, current.node),
        (None, _) if current.is_elsewhere => format!("has a later copy than the one on {}", current.node),
        (None, _) => return None,
    };
    Some(operation(format!("volume {namespace}/{claim} {what}")))
}

fn volume(old: &Record, new: &Record) -> Option<Fact> {
    volume_move(old, new).or_else(|| current_copy(old, new))
}

fn volume_move(old: &Record, new: &Record) -> Option<Fact> {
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
    let Release { namespace, name, revision, user, phase, message, undoes, details, .. } = Release::decode(new)?;
    let is_removal = details.is_removal;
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

fn fencing(old: Option<&Record>, new: &Record) -> Decoded {
    let (before, lease) = (old.map(Lease::decode).transpose()?, Lease::decode(new)?);
    let fenced = lease.fenced.iter().filter(|pod| before.as_ref().is_none_or(|it| !it.fenced.contains(*pod)));
    let items: Vec<String> = fenced.map(|pod| format!("{}/{}", pod.namespace, pod.name)).collect();
    let (node, what) = (new.key().object.to_string(), "Pods were fenced".to_owned());
    Ok((!items.is_empty()).then_some(Fact::Departure { node, what, items }))
}

/// The reason and message of a Pod's condition `DisruptionTarget`, unless a drain has set it.
fn disruption(pod: &Record) -> Option<[String; 2]> {
    const CONDITION: &str = "DisruptionTarget";
    if !mentions(pod, CONDITION) {
        return None;
    }
    let conditions = pod.field(&["status", "conditions"])?;
    let condition = conditions.as_array()?.iter().find(|it| it["type"] == CONDITION && it["status"] == "True")?;
    let fields = ["reason", "message"].map(|field| condition[field].as_str().unwrap_or_default().to_owned());
    (fields[0] != "EvictionByEvictionAPI").then_some(fields)
}

fn eviction(old: &Record, new: &Record) -> Option<Fact> {
    let [reason, message] = disruption(new).filter(|_| disruption(old).is_none())?;
    let pod = new.key().object.to_string();
    let cause = match reason.as_str() {
        "DeletionByTaintManager" => "the node is down, or has a NoExecute taint",
        "DeletionByDeviceTaintManager" => "a device has a NoExecute taint",
        "DeletionByPodGC" => "the node no longer exists",
        // Further sentences are about the single Pod.
        "NodeUnfit" | "TerminationByKubelet" => message.split(". ").next()?.trim_end_matches('.'),
        "PreemptionByScheduler" => return Some(Fact::Preemption(pod)),
        _ => return None,
    };
    let node = new.text(&["spec", "nodeName"]);
    Some(Fact::Departure { node, what: format!("Pods were evicted ({cause})"), items: vec![pod] })
}
