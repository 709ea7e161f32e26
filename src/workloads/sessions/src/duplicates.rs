//! Applies [`crate::machine_claims`] to a `Hello`, and keeps the Node condition that names a refused machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::machine::{DUPLICATE_CONDITION, MachineIdentity};
use barque_api::world::format_time;
use barque_runtime::epoch::{self, OUT_OF_SERVICE, Standing};
use barque_runtime::{EventNote, EventType, Liveness, Record, Write, WriteKind, record_event, twins};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::active::{Active, Handle, NODES};
use crate::index::PODS;
use crate::machine_claims::{Facts, Incumbent, Process, Verdict, judge};
use crate::reports::SOURCE;
use crate::server::Inner;
use crate::{machines, node};

/// A session counts as alive until it has missed so many heartbeats.
const MISSED_HEARTBEATS: u32 = 3;
/// A refused agent asks again every few seconds. One that has not for so long is gone.
const FORGET_AFTER: Duration = Duration::from_secs(20);
/// Between two looks at the conditions, while there are any.
const PERIOD: Duration = Duration::from_secs(5);
/// Claims that are remembered. Further ones are told to retry.
const MAX_CLAIMS: usize = 4_096;

/// A process that was not admitted.
struct Claim {
    /// The session that was open at `since`.
    session: Option<u64>,
    since: Instant,
    last: Instant,
    /// The message of the condition, once it is refused.
    refusal: Option<String>,
}

/// The claims of one term.
#[derive(Default)]
pub struct Duplicates {
    /// By node and process.
    claims: Mutex<BTreeMap<(String, u64), Claim>>,
    /// Nodes with a `Hello` between its verdict and its session.
    entering: Mutex<BTreeSet<String>>,
    refused: Notify,
}

/// Keeps other claimants of a node out until it is dropped.
pub struct Entry<'a> {
    duplicates: &'a Duplicates,
    node: &'a str,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.duplicates.entering.lock().remove(self.node);
    }
}

/// Why a machine gets no session.
pub enum Denial {
    /// Not yet.
    Retry,
    /// It must run nothing, for this reason.
    Duplicate(String),
}

/// Admits the agent of `node`. Keep the entry until its session is registered.
pub async fn admit<'a>(
    inner: &Inner,
    active: &'a Active,
    node: &'a str,
    machine: &MachineIdentity,
    process: Process,
) -> Result<Entry<'a>, Denial> {
    let duplicates = &active.duplicates;
    let entry = duplicates.entering.lock().insert(node.to_owned()).then(|| Entry { duplicates, node });
    let entry = entry.ok_or(Denial::Retry)?;
    let (key, now) = ((node.to_owned(), process.id), Instant::now());
    let session = active.session_of(node);
    let id = session.as_ref().map(|session| session.id);
    let since = duplicates.claims.lock().get(&key).filter(|it| it.session == id).map_or(now, |it| it.since);
    let mut facts = facts(inner, active, node, machine).await;
    facts.incumbent = session
        .and_then(|session| last_heartbeat(inner, active, &session))
        .map(|(process, heard)| Incumbent { process, outlived_claim_by: heard.saturating_duration_since(since) });
    let first = facts.recorded.as_ref().map_or_else(|| "another machine".to_owned(), ToString::to_string);
    let refusal = match judge(machine, process, &facts) {
        Verdict::Admit => {
            duplicates.claims.lock().remove(&key);
            return Ok(entry);
        }
        Verdict::Retry => None,
        Verdict::Duplicate => Some(format!(
            "{first} is node {node}, and {machine} claims to be it too. The second runs nothing: run `barque reset` on it"
        )),
        Verdict::Unaccounted => Some(format!(
            "{first} was node {node} and may still run Pods that must be unique, so {machine} runs nothing. If the first is off, \
             run `kubectl taint node {node} {OUT_OF_SERVICE}=:NoExecute`, and remove the taint once the Node is ready"
        )),
    };
    let mut claims = duplicates.claims.lock();
    claims.retain(|_, claim| now.saturating_duration_since(claim.last) < FORGET_AFTER);
    let earlier = claims.remove(&key).and_then(|claim| claim.refusal);
    if claims.len() < MAX_CLAIMS {
        claims.insert(key, Claim { session: id, since, last: now, refusal: refusal.clone().or(earlier) });
    }
    if refusal.is_some() {
        duplicates.refused.notify_one();
    }
    Err(refusal.map_or(Denial::Retry, Denial::Duplicate))
}

/// A session's process and its last heartbeat, unless that is overdue.
fn last_heartbeat(inner: &Inner, active: &Active, session: &Handle) -> Option<(Process, Instant)> {
    let period = inner.options.heartbeat_period(active.context.store.view().snapshot().count(NODES));
    Some(*session.last_heartbeat.lock()).filter(|(_, heard)| heard.elapsed() < period * MISSED_HEARTBEATS)
}

async fn facts(inner: &Inner, active: &Active, node: &str, machine: &MachineIdentity) -> Facts {
    let (snapshot, epoch) = (active.context.store.view().snapshot(), active.term().epoch());
    let Some(record) = snapshot.find(NODES, "", node).cloned() else { return Facts::default() };
    let recorded = node::machine(&record);
    if recorded.as_ref().is_none_or(|recorded| machine.continues(recorded)) {
        return Facts { recorded, ..Facts::default() };
    }
    // The index may be being rebuilt, and this thread serves heartbeats.
    let objects = || barque_store::aside(|| active.objects_of(node)).1;
    let may_be_writing = Standing::of(&record, epoch) != Standing::Settled
        || objects().iter().any(|pod| &*pod.key().resource == PODS && twins::may_be_writing(&snapshot, pod));
    drop(snapshot);
    let responds = machines::responds(&record).await;
    let leading_for = inner.liveness.leading_for();
    Facts {
        incumbent: None,
        recorded,
        silent_for: inner.liveness.last_seen(node).map_or(leading_for, |age| age.min(leading_for)),
        responds,
        may_be_writing,
        is_declared_off: epoch::is_declared_off(&record, epoch),
    }
}

/// The message of a Node's condition.
fn reported(node: &Record) -> Option<String> {
    let node = node.typed::<Node>().ok()?;
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.find(|condition| condition.type_ == DUPLICATE_CONDITION)?.message.clone()
}

/// Keeps the conditions of all Nodes true to the claims. Never returns.
pub async fn report(active: &Active) {
    let (duplicates, started) = (&active.duplicates, Instant::now());
    // The conditions of an earlier leader stay until their machines have had the time to ask this one.
    let _ = timeout(FORGET_AFTER, duplicates.refused.notified()).await;
    loop {
        let mut wanted = BTreeMap::new();
        for ((node, _), claim) in duplicates.claims.lock().iter().filter(|(_, it)| it.last.elapsed() < FORGET_AFTER) {
            wanted.extend(claim.refusal.clone().map(|message| (node.clone(), message)));
        }
        let nodes: Vec<_> = active.context.store.view().snapshot().list(NODES, None).cloned().collect();
        let mut is_idle = true;
        for node in nodes {
            let (wanted, reported) = (wanted.remove(&*node.key().object.name), reported(&node));
            is_idle &= wanted.is_none() && reported.is_none();
            if wanted != reported && (wanted.is_some() || started.elapsed() >= FORGET_AFTER) {
                write(active, &node, wanted).await;
            }
        }
        if is_idle {
            duplicates.refused.notified().await;
        } else {
            tokio::time::sleep(PERIOD).await;
        }
    }
}

async fn write(active: &Active, node: &Record, message: Option<String>) {
    let (context, name) = (&active.context, &node.key().object);
    let mut object = Object::clone(&node.object_once());
    let mut conditions = object.get(&["status", "conditions"]).and_then(Value::as_array).cloned().unwrap_or_default();
    conditions.retain(|condition| condition["type"] != DUPLICATE_CONDITION);
    if let Some(message) = &message {
        let now = format_time(context.world.now());
        let condition = json!({
            "type": DUPLICATE_CONDITION, "status": "True", "reason": "MachineRefused", "message": message,
            "lastHeartbeatTime": now, "lastTransitionTime": now,
        });
        conditions.insert(0, condition);
    }
    object.set(&["status", "conditions"], Value::Array(conditions));
    let kind = WriteKind::UpdateStatus(object);
    let write = Write { resource: NODES, namespace: String::new(), name: name.name.to_string(), kind };
    match (context.client.write(active.term(), SOURCE, write).await, message) {
        (Err(error), _) => warn!(node = %name.name, %error, "cannot update the condition DuplicateMachine; will retry"),
        (Ok(_), None) => {}
        (Ok(_), Some(message)) => {
            let note = EventNote {
                resource: NODES,
                object: name.clone(),
                uid: node.uid().to_owned(),
                kind: EventType::Warning,
                reason: DUPLICATE_CONDITION,
                message,
                field_path: String::new(),
            };
            record_event(context, SOURCE.0, note).await;
        }
    }
}
