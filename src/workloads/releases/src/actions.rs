//! Reads and writes that both halves of the controller need.

use std::time::Duration;

use barque_api::StatusError;
use barque_pipeline::pipeline::releases;
use barque_pipeline::pipeline::releases::{Phase, RELEASES, Release, WORKLOADS, stuck_pods};
use barque_runtime::{DeleteOptions, DutyContext, EventNote, EventSource, EventType, Write, WriteKind, record_event};
use barque_store::tables::DecodeError;
use barque_store::{Record, Revision, Snapshot};
use tracing::{debug, info};

/// The controller's name.
pub const NAME: &str = "releases";
/// How often rollouts are looked at, while there are any.
pub const TICK: Duration = Duration::from_millis(500);
/// An Event's message may have 1 KiB.
const MAX_EVENT_BYTES: usize = 1_000;

/// The revisions that are progressing. They are decoded again only after a change.
#[derive(Default)]
pub struct Progressing {
    stamp: Revision,
    heads: Vec<Release>,
    /// Revisions that may be progressing too.
    pub undecodable: Vec<DecodeError>,
}

impl Progressing {
    pub fn in_snapshot(&mut self, snapshot: &Snapshot) -> &[Release] {
        if self.stamp != snapshot.changed(RELEASES) {
            self.stamp = snapshot.changed(RELEASES);
            (self.heads, self.undecodable) = (Vec::new(), Vec::new());
            for head in releases::read_heads(snapshot) {
                match head {
                    Ok(head) => self.heads.extend((head.phase == Phase::Progressing).then_some(head)),
                    Err(error) => self.undecodable.push(error),
                }
            }
        }
        &self.heads
    }
}

/// Whether a refused rollback may succeed when repeated.
pub fn is_transient(error: &StatusError) -> bool {
    matches!(error.code(), 409 | 429 | 500..)
}

/// Records a warning about a workload.
pub async fn warn_about(context: &DutyContext, workload: &Record, reason: &'static str, message: &str) {
    let key = workload.key();
    let Some(resource) = WORKLOADS.into_iter().find(|resource| **resource == *key.resource) else { return };
    let note = EventNote {
        resource,
        object: key.object.clone(),
        uid: workload.uid().to_owned(),
        kind: EventType::Warning,
        reason,
        message: message.char_indices().take_while(|(at, _)| *at < MAX_EVENT_BYTES).map(|(_, c)| c).collect(),
        field_path: String::new(),
    };
    record_event(context, NAME, note).await;
}

/// Deletes the Pods that keep a restored StatefulSet from rolling out.
pub async fn unblock(context: &DutyContext, snapshot: &Snapshot, workload: &Record) {
    for pod in stuck_pods(snapshot, workload) {
        let object = &pod.key().object;
        let options = DeleteOptions { uid: Some(pod.uid().to_owned()), ..DeleteOptions::default() };
        let write = Write {
            resource: "pods",
            namespace: object.namespace.to_string(),
            name: object.name.to_string(),
            kind: WriteKind::Delete(options),
        };
        match context.client.write(context.token.term(), EventSource(NAME), write).await {
            Ok(_) => info!(pod = %object, "deleted an unready Pod of a revision that was rolled back"),
            Err(error) => debug!(pod = %object, %error, "cannot delete an unready Pod"),
        }
    }
}
