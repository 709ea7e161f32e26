//! What agents report becomes writes: statuses of Pods, the node's own status,
//! events. What changes nothing is not written.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, LazyLock};

use barque_api::node_volumes::{self, to_be_emptied};
use barque_api::{Object, Reason, StatusError};
use barque_proto::v1::{AgentEvent, ObjectRef, PodStatusUpdate, StatusBatch, StatusReceipt, StatusRefusal};
use barque_runtime::client::is_stale_term;
use barque_runtime::events::record_events;
use barque_runtime::{
    DeleteOptions, EventNote, EventSource, EventType, ObjectName, Outline, Record, Snapshot, Write, WriteKind,
};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tracing::{debug, warn};

use crate::active::{Active, NODES};
use crate::index::{PODS, VOLUMES, is_on};
use crate::metrics::{SessionMetrics, count};
use crate::revocation::Peer;
use crate::{node, status};

/// Who writes and whom events come from; clients look for this name.
pub const SOURCE: EventSource = EventSource("kubelet");

/// A status that met a conflict is merged anew this often.
const ATTEMPTS: usize = 5;
/// Longest text of an event, in bytes.
const MAX_EVENT_MESSAGE_BYTES: usize = 1_024;
/// Longest reason of an event, in bytes.
const MAX_EVENT_REASON_BYTES: usize = 128;
/// Different reasons of events that agents may use in all.
const MAX_REASONS: usize = 512;

/// Commits a batch; the receipt says what was refused.
pub async fn take_batch(active: &Active, node: &str, batch: StatusBatch, metrics: &SessionMetrics) -> StatusReceipt {
    count(&metrics.status_batches);
    let mut refused = BTreeMap::new();
    // The last report about a Pod is the one that counts.
    let mut open: BTreeMap<String, PodStatusUpdate> =
        batch.pods.into_iter().map(|update| (update.uid.clone(), update)).collect();
    let mut gone_for_good = Vec::new();
    let statuses = async {
        for _ in 0..ATTEMPTS {
            if open.is_empty() {
                break;
            }
            open = attempt(active, node, open, &mut gone_for_good, &mut refused, metrics).await;
        }
        for (uid, _) in open {
            refused.insert(uid, refusal(false, "the Pod keeps changing".to_owned()));
        }
    };
    // Together they can share a commit, and the node's next batch waits for only one.
    tokio::join!(statuses, record(active, node, batch.events));
    remove(active, gone_for_good, &mut refused, metrics).await;
    let_go(active, node, batch.emptied_volumes, &mut refused).await;
    metrics.statuses_refused.fetch_add(refused.len() as u64, std::sync::atomic::Ordering::Relaxed);
    StatusReceipt {
        sequence: batch.sequence,
        term: active.term().0,
        refused: refused.into_iter().map(|(uid, refusal)| StatusRefusal { uid, ..refusal }).collect(),
    }
}

fn refusal(gone: bool, message: String) -> StatusRefusal {
    StatusRefusal { uid: String::new(), gone, message }
}

/// One round over a batch; gives back what met a conflict.
async fn attempt(
    active: &Active,
    node: &str,
    open: BTreeMap<String, PodStatusUpdate>,
    gone_for_good: &mut Vec<Arc<Record>>,
    refused: &mut BTreeMap<String, StatusRefusal>,
    metrics: &SessionMetrics,
) -> BTreeMap<String, PodStatusUpdate> {
    let snapshot = active.context.store.view().snapshot();
    let mut updates = Vec::new();
    let mut writes = Vec::new();
    for (uid, update) in open {
        let record = match owned_pod(&snapshot, node, &update.namespace, &update.name, &uid) {
            Ok(record) => record,
            Err(message) => {
                refused.insert(uid, refusal(true, message));
                continue;
            }
        };
        let Ok(reported) = barque_api::json::from_untrusted::<Map<String, Value>>(&update.status) else {
            refused.insert(uid, refusal(false, "the status is not a JSON object".to_owned()));
            continue;
        };
        // An agent that has started anew tells of every Pod that nothing has changed: none is decoded.
        let stored = stored_status(record);
        let merged = status::merge(&stored, reported);
        if merged == stored {
            count(&metrics.statuses_unchanged);
            finished(&update, record, gone_for_good);
            continue;
        }
        writes.push(Write {
            resource: PODS,
            namespace: update.namespace.clone(),
            name: update.name.clone(),
            kind: WriteKind::ReplaceStatus { version: record.revision(), status: Value::Object(merged) },
        });
        updates.push((uid, update));
    }
    if writes.is_empty() {
        return BTreeMap::new();
    }
    // It would keep every version alive that is replaced while this waits.
    drop(snapshot);
    let results = active.context.client.write_all(active.term(), SOURCE, writes).await;
    let mut again = BTreeMap::new();
    for ((uid, update), result) in updates.into_iter().zip(results) {
        match result {
            Ok(record) => {
                count(&metrics.statuses_written);
                finished(&update, &record, gone_for_good);
            }
            Err(error) if matches!(error.reason, Reason::Conflict | Reason::NotFound) && !is_stale_term(&error) => {
                again.insert(uid, update);
            }
            Err(error) => {
                warn!(node, pod = %format_args!("{}/{}", update.namespace, update.name), %error, "Pod status rejected");
                refused.insert(uid, refusal(false, error.to_string()));
            }
        }
    }
    again
}

/// `status` of an object, empty if absent; the rest is only skipped over.
fn stored_status(record: &Record) -> Map<String, Value> {
    let status = barque_api::json::member(record.bytes(), "status");
    status.and_then(|status| serde_json::from_slice(status).ok()).unwrap_or_default()
}

/// The Pod of this name and uid, if it is this node's.
fn owned_pod<'a>(
    snapshot: &'a Snapshot,
    node: &str,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<&'a Arc<Record>, String> {
    let record = snapshot.find(PODS, namespace, name).ok_or("the Pod does not exist")?;
    if record.uid() != uid {
        return Err("the Pod was replaced by another of the same name".to_owned());
    }
    if !is_on(record, node) {
        return Err("the Pod is not assigned to this node".to_owned());
    }
    Ok(record)
}

/// Remembers a Pod that may be removed now.
fn finished(update: &PodStatusUpdate, record: &Arc<Record>, gone_for_good: &mut Vec<Arc<Record>>) {
    let is_terminating = || match Outline::of(record) {
        Some(pod) => pod.metadata.deletion_timestamp.is_some(),
        None => record.object_once().is_terminating(),
    };
    if update.terminated && is_terminating() {
        gone_for_good.push(Arc::clone(record));
    }
}

/// Removes Pods that are marked for deletion and whose containers are gone.
async fn remove(
    active: &Active,
    pods: Vec<Arc<Record>>,
    refused: &mut BTreeMap<String, StatusRefusal>,
    metrics: &SessionMetrics,
) {
    if pods.is_empty() {
        return;
    }
    let writes = pods
        .iter()
        .map(|record| Write {
            resource: PODS,
            namespace: record.key().object.namespace.to_string(),
            name: record.key().object.name.to_string(),
            kind: WriteKind::Delete(DeleteOptions {
                grace_period_seconds: Some(0),
                uid: Some(record.uid().to_owned()),
                ..DeleteOptions::default()
            }),
        })
        .collect();
    let results = active.context.client.write_all(active.term(), SOURCE, writes).await;
    for (record, result) in pods.iter().zip(results) {
        match result {
            Ok(_) => count(&metrics.pods_removed),
            Err(error)
                if error.reason == Reason::NotFound || (error.reason == Reason::Conflict && !is_stale_term(&error)) =>
            {
                debug!(pod = %record.key().object, %error, "the object was already deleted");
            }
            Err(error) => {
                warn!(pod = %record.key().object, %error, "cannot delete a terminated Pod");
                refused.insert(record.uid().to_owned(), refusal(false, error.to_string()));
            }
        }
    }
}

/// Lets go of volumes whose data the agent has deleted.
async fn let_go(active: &Active, node: &str, volumes: Vec<ObjectRef>, refused: &mut BTreeMap<String, StatusRefusal>) {
    let snapshot = active.context.store.view().snapshot();
    let is_ours = |volume: &ObjectRef| {
        let record = snapshot.find(VOLUMES, "", &volume.name).filter(|record| record.uid() == volume.uid);
        record.is_some_and(|record| to_be_emptied(record.object()) == Some(node))
    };
    // What is not (any more) to be emptied by this node needs no answer.
    let (uids, writes): (Vec<_>, Vec<_>) = volumes
        .into_iter()
        .filter(is_ours)
        .map(|volume| {
            let revision = snapshot.find(VOLUMES, "", &volume.name).map(|record| record.revision().to_string());
            let patch = json!({"metadata": {"uid": volume.uid, "resourceVersion": revision, "finalizers": null}});
            let kind = WriteKind::Patch(patch);
            (volume.uid, Write { resource: VOLUMES, namespace: String::new(), name: volume.name, kind })
        })
        .unzip();
    if writes.is_empty() {
        return;
    }
    let results = active.context.client.write_all(active.term(), SOURCE, writes).await;
    for (uid, result) in uids.into_iter().zip(results) {
        match result {
            Err(error) if error.reason != Reason::NotFound => {
                warn!(node, volume.uid = uid, %error, "cannot delete a reclaimed volume");
                refused.insert(uid, refusal(false, error.to_string()));
            }
            _ => {}
        }
    }
}

/// Records an agent's events about its own Pods and its own node.
async fn record(active: &Active, node: &str, events: Vec<AgentEvent>) {
    let snapshot = active.context.store.view().snapshot();
    let notes: Vec<_> = events.into_iter().filter_map(|event| note(&snapshot, node, event)).collect();
    record_events(&active.context, &active.events, SOURCE, node, notes).await;
}

fn note(snapshot: &Snapshot, node: &str, event: AgentEvent) -> Option<EventNote> {
    let (resource, object, uid) = match event.kind.as_str() {
        "Pod" => {
            let owned = owned_pod(snapshot, node, &event.namespace, &event.name, &event.uid);
            // An event may come after its Pod has gone; it may not be about
            // a Pod of somebody else.
            if let Err(why) = owned
                && snapshot.find(PODS, &event.namespace, &event.name).is_some()
            {
                debug!(node, pod = %event.name, reason = why, "event ignored");
                return None;
            }
            (PODS, ObjectName::new(event.namespace.as_str(), event.name.as_str()), event.uid)
        }
        "Node" if event.name == node => {
            let uid = snapshot.find(NODES, "", node).map(|record| record.uid().to_owned()).unwrap_or_default();
            (NODES, ObjectName::new("", node), uid)
        }
        "PersistentVolume" => {
            let volume = snapshot.find(VOLUMES, "", &event.name)?;
            node_volumes::node(volume.object())
                .or_else(|| to_be_emptied(volume.object()))
                .filter(|other| *other == node)?;
            (VOLUMES, volume.key().object.clone(), volume.uid().to_owned())
        }
        other => {
            debug!(node, kind = other, name = %event.name, "ignoring an event about an unrelated object");
            return None;
        }
    };
    let kind = if event.r#type == "Warning" { EventType::Warning } else { EventType::Normal };
    let mut message = event.message;
    message.truncate(message.floor_char_boundary(MAX_EVENT_MESSAGE_BYTES));
    Some(EventNote {
        resource,
        object,
        uid,
        kind,
        reason: reason(&event.reason),
        message,
        field_path: event.field_path,
    })
}

/// A reason with a static lifetime. A bounded number of different ones is kept.
fn reason(text: &str) -> &'static str {
    static KNOWN: LazyLock<Mutex<HashSet<&'static str>>> = LazyLock::new(Mutex::default);
    const OTHER: &str = "AgentEvent";
    let mut known = KNOWN.lock();
    if let Some(known) = known.get(text) {
        return known;
    }
    if text.is_empty() || text.len() > MAX_EVENT_REASON_BYTES || known.len() >= MAX_REASONS {
        return OTHER;
    }
    let kept: &'static str = Box::leak(text.to_owned().into_boxed_str());
    known.insert(kept);
    kept
}

/// Creates the Node or brings it up to date with what its agent says.
///
/// # Errors
/// What the write pipeline says.
pub async fn refresh_node(
    active: &Active,
    peer: &Peer,
    agent: &Object,
    metrics: &SessionMetrics,
) -> Result<(), StatusError> {
    let name = agent.name();
    let write = |kind| Write { resource: NODES, namespace: String::new(), name: name.to_owned(), kind };
    let mut last = None;
    for attempt in 0..ATTEMPTS {
        let now = active.context.world.now();
        let snapshot = active.context.store.view().snapshot();
        // A Node that was deleted during an earlier attempt must not be created again.
        peer.check(&snapshot, name).map_err(|revoked| StatusError::new(Reason::Forbidden, revoked.to_string()))?;
        let stored = snapshot.find(NODES, "", name).cloned();
        let kind = match &stored {
            None => WriteKind::Create(node::create(agent, now)),
            Some(stored) => {
                // All nodes come to a new leader at once, and nearly all as they were.
                let known = stored
                    .excerpt(|part, field| part == "status" || matches!(field, "labels" | "annotations" | "providerID"))
                    .object;
                if attempt == 0
                    && let Some(message) = node::provider_id_conflict(&known, agent)
                {
                    warn!(node = name, "{message}");
                    let event = AgentEvent {
                        name: name.to_owned(),
                        kind: "Node".to_owned(),
                        r#type: "Warning".to_owned(),
                        reason: "ProviderIDConflict".to_owned(),
                        message,
                        ..AgentEvent::default()
                    };
                    Box::pin(record(active, name, vec![event])).await;
                }
                if let Some(patch) = node::metadata_patch(&known, agent) {
                    WriteKind::Patch(patch)
                } else {
                    let before = node::status_of(&known);
                    let after = node::status(&before, &node::status_of(agent), now);
                    if after == before {
                        return Ok(());
                    }
                    let mut object = Arc::unwrap_or_clone(stored.object_once());
                    object.set(&["status"], Value::Object(after));
                    WriteKind::UpdateStatus(object)
                }
            }
        };
        count(&metrics.node_writes);
        match active.context.client.write(active.term(), SOURCE, write(kind)).await {
            // The pipeline writes some values in another way (canonical
            // quantities): what changes nothing is there already.
            Ok(written) if stored.as_ref().is_some_and(|stored| stored.revision() == written.revision()) => {
                return Ok(());
            }
            // The next round sees the result and writes what is still missing.
            Ok(_) => {}
            Err(error)
                if matches!(error.reason, Reason::Conflict | Reason::AlreadyExists | Reason::NotFound)
                    && !is_stale_term(&error) =>
            {
                last = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    Err(last.unwrap_or_else(|| {
        StatusError::internal("the Node object does not converge to the status that its agent reports")
    }))
}

/// Merges a node's own status.
pub async fn take_node_status(
    active: &Active,
    node: &str,
    reported: &Map<String, Value>,
    metrics: &SessionMetrics,
) -> Result<(), StatusError> {
    for _ in 0..ATTEMPTS {
        let snapshot = active.context.store.view().snapshot();
        // A Node that was deleted comes back only when its agent connects anew.
        let Some(stored) = snapshot.find(NODES, "", node) else { return Ok(()) };
        let before = stored_status(stored);
        let after = node::status(&before, reported, active.context.world.now());
        if after == before {
            return Ok(());
        }
        let mut object = Arc::unwrap_or_clone(stored.object_once());
        object.set(&["status"], Value::Object(after));
        count(&metrics.node_writes);
        let write = Write {
            resource: NODES,
            namespace: String::new(),
            name: node.to_owned(),
            kind: WriteKind::UpdateStatus(object),
        };
        match active.context.client.write(active.term(), SOURCE, write).await {
            Ok(_) => return Ok(()),
            Err(error) if error.reason == Reason::Conflict && !is_stale_term(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Err(StatusError::internal("the Node object keeps changing"))
}
