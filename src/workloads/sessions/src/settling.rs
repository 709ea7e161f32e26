//! Records on each Node where it stands in a new epoch; see [`barque_runtime::epoch`].

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::{Object, Reason, StatusError};
use barque_pki::revocation::records::REVOKED_NODES;
use barque_proto::v1::{Hello, Settled};
use barque_runtime::epoch::{AGENT_LABELS, ANNOTATION, OUT_OF_SERVICE, Standing};
use barque_runtime::{EventNote, EventType, Record, Snapshot, Write, WriteKind, record_event};
use serde_json::json;
use tokio::time::sleep;
use tracing::warn;

use crate::active::{Active, NODES};
use crate::reports::SOURCE;

/// Between two passes, each of which looks at all Nodes.
const PAUSE: Duration = Duration::from_millis(200);
/// After a write was refused.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Nodes that one report may add.
const MAX_FORMER_NODES: usize = 1_024;

/// Marks the Node of an agent that joins now, and so has run nothing in an earlier epoch.
pub fn mark_if_new(active: &Active, hello: &Hello, agent: &mut Object) {
    let epoch = active.term().epoch();
    let is_unknown = || active.context.store.view().snapshot().find(NODES, "", &hello.node_name).is_none();
    if epoch > 0 && hello.highest_term == 0 && is_unknown() {
        agent.set(&["metadata", "annotations", ANNOTATION], json!(Standing::Settled.annotation(epoch)));
    }
}

/// Works while the term lasts.
pub async fn run(active: &Active) {
    if active.term().epoch() == 0 {
        return std::future::pending().await;
    }
    let mut changes = active.context.store.view().subscribe_to(&[NODES]);
    loop {
        changes.mark_unchanged();
        let is_done = pass(active).await;
        if let Some(error) = is_done.as_ref().err().filter(|error| error.reason != Reason::Conflict) {
            warn!(%error, "cannot record which nodes have reported since the restore; will retry");
            sleep(RETRY_PAUSE).await;
        }
        sleep(PAUSE).await;
        if is_done.is_ok() {
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = active.settled.notified() => {}
            }
        }
    }
}

async fn pass(active: &Active) -> Result<(), StatusError> {
    let (snapshot, epoch) = (active.context.store.view().snapshot(), active.term().epoch());
    let (mut additions, mut changed) = (Vec::new(), Vec::new());
    for node in snapshot.list(NODES, None) {
        let standing = Standing::of(node, epoch);
        let session = (standing != Standing::Settled).then(|| active.session_of(&node.key().object.name)).flatten();
        if let Some(settled) = session.and_then(|session| session.settled.lock().clone()) {
            additions.extend(unknown_nodes(&snapshot, &settled).map(|name| placeholder(name, epoch)));
            changed.push((Arc::clone(node), standing, Standing::Settled));
        } else if standing == Standing::Unseen {
            changed.push((Arc::clone(node), standing, Standing::Awaited));
        }
    }
    drop(snapshot);
    let write_all = |writes| active.context.client.write_all(active.term(), SOURCE, writes);
    // First, or the last report would end the wait before the nodes that it names are awaited.
    let mut outcome = Ok(());
    for result in write_all(additions).await {
        match result {
            Ok(node) => warn!(node = %node.key().object.name, "awaiting a node that joined after the backup"),
            Err(error) if error.reason == Reason::AlreadyExists => {}
            Err(error) => outcome = Err(error),
        }
    }
    if outcome.is_err() {
        // Then all stay awaited, but can be declared off.
        changed.retain(|(_, from, _)| *from == Standing::Unseen);
        for (_, _, to) in &mut changed {
            *to = Standing::Awaited;
        }
    }
    let writes = changed.iter().map(|(node, from, to)| record(node, *from, *to, epoch)).collect();
    for ((node, from, _), result) in changed.iter().zip(write_all(writes).await) {
        match result {
            Ok(_) if outdated_taints(node, *from).is_some() => tell_untainted(active, node).await,
            Ok(_) => {}
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// The nodes of a report that the store lacks, unless they were deleted after the reporter last heard of them.
fn unknown_nodes<'a>(snapshot: &'a Snapshot, settled: &'a Settled) -> impl Iterator<Item = &'a str> {
    let is_unknown = |name: &&str| {
        barque_api::names::dns_subdomain(name).is_empty()
            && snapshot.find(NODES, "", name).is_none()
            && snapshot.find(REVOKED_NODES, "", name).is_none_or(|it| it.revision().0 <= settled.former_revision)
    };
    settled.former_nodes.iter().map(String::as_str).filter(is_unknown).take(MAX_FORMER_NODES)
}

/// A Node that its agent fills in when it connects, and that an administrator can declare off.
fn placeholder(name: &str, epoch: u32) -> Write {
    let annotations = json!({AGENT_LABELS: "{}", ANNOTATION: Standing::Awaited.annotation(epoch)});
    let mut node = Object::default();
    node.set(&["apiVersion"], json!("v1"));
    node.set(&["kind"], json!("Node"));
    node.set(&["metadata"], json!({"name": name, "annotations": annotations}));
    Write { resource: NODES, namespace: String::new(), name: name.to_owned(), kind: WriteKind::Create(node) }
}

/// The Node's other taints, if an earlier epoch declared it off. Its machine may have been started since.
fn outdated_taints(node: &Record, standing: Standing) -> Option<serde_json::Value> {
    let node = node.typed::<Node>().ok().filter(|_| standing == Standing::Unseen)?;
    let taints = node.spec.as_ref()?.taints.as_ref()?;
    let others: Vec<_> = taints.iter().filter(|taint| taint.key != OUT_OF_SERVICE).collect();
    (others.len() < taints.len()).then(|| json!(others))
}

fn record(node: &Record, from: Standing, to: Standing, epoch: u32) -> Write {
    let annotations = json!({ANNOTATION: to.annotation(epoch)});
    let mut patch = json!({"metadata": {"resourceVersion": node.revision().to_string(), "annotations": annotations}});
    if let Some(taints) = outdated_taints(node, from) {
        patch["spec"] = json!({"taints": taints});
    }
    let name = node.key().object.name.to_string();
    Write { resource: NODES, namespace: String::new(), name, kind: WriteKind::Patch(patch) }
}

async fn tell_untainted(active: &Active, node: &Record) {
    let note = EventNote {
        resource: NODES,
        object: node.key().object.clone(),
        uid: node.uid().to_owned(),
        kind: EventType::Warning,
        reason: "OutOfServiceOutdated",
        message: format!(
            "Removed the taint {OUT_OF_SERVICE}, which is older than the restore; add it again if the machine is off"
        ),
        field_path: String::new(),
    };
    record_event(&active.context, SOURCE.0, note).await;
}
