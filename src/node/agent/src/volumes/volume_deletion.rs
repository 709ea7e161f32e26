//! Deletes the data of a released node-local or NFS volume when the leader asks, and reports the result.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_proto::v1::{AgentEvent, ObjectRef};

use super::claims;
use super::nfs::directory;
use crate::outbox::Outbox;

/// A deletion that takes longer gets an event, and goes on.
const SLOW_DELETION: Duration = Duration::from_secs(30);
/// Pause while the volume is in use, and after a failure on a local disk.
const PAUSE: Duration = Duration::from_secs(2);
/// Pause after a failure on an NFS server, where each attempt mounts the export.
const NFS_PAUSE: Duration = Duration::from_secs(10);

/// Waits until no Pod here uses the volume, and tries until it succeeds or is dropped.
pub(crate) async fn run(
    data_dir: &Path,
    outbox: &Outbox,
    volume: &Arc<PersistentVolume>,
    is_in_use: impl Fn() -> bool,
) {
    let name = volume.metadata.name.clone().unwrap_or_default();
    let uid = volume.metadata.uid.clone().unwrap_or_default();
    let is_nfs = barque_api::nfs_volumes::is_to_be_emptied(volume);
    let mut reported = String::new();
    let mut report = |problem: String| {
        if problem != reported {
            tracing::warn!(volume = name, problem, "cannot delete a volume's data yet");
            reported.clone_from(&problem);
            outbox.event(AgentEvent {
                name: name.clone(),
                uid: uid.clone(),
                kind: "PersistentVolume".to_owned(),
                r#type: "Warning".to_owned(),
                reason: "VolumeFailedDelete".to_owned(),
                message: problem,
                ..AgentEvent::default()
            });
        }
    };
    loop {
        while is_in_use() {
            tokio::time::sleep(PAUSE).await;
        }
        let mut attempt = pin!(delete(data_dir, volume, is_nfs));
        let result = match tokio::time::timeout(SLOW_DELETION, &mut attempt).await {
            Ok(result) => result,
            Err(_) => {
                let seconds = SLOW_DELETION.as_secs();
                report(format!(
                    "still deleting after {seconds}s: the volume is large, or its storage does not respond"
                ));
                attempt.await
            }
        };
        let Err(problem) = result else { break };
        report(problem);
        tokio::time::sleep(if is_nfs { NFS_PAUSE } else { PAUSE }).await;
    }
    tracing::info!(volume = name, "deleted a volume's data");
    let resource = "persistentvolumes".to_owned();
    outbox.emptied(ObjectRef { resource, name, uid, ..ObjectRef::default() });
}

async fn delete(data_dir: &Path, volume: &Arc<PersistentVolume>, is_nfs: bool) -> Result<(), String> {
    if is_nfs {
        return directory::remove(data_dir, volume).await;
    }
    let (data_dir, volume) = (data_dir.to_owned(), Arc::clone(volume));
    tokio::task::spawn_blocking(move || claims::empty(&data_dir, &volume)).await.map_err(|error| error.to_string())?
}
