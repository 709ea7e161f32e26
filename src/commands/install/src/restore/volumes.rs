//! The plan for the volumes, which the drill and the restore share.

use std::collections::BTreeSet;
use std::fmt;

use barque_admin::volume_backups::VolumeBackup;
use barque_api::world::World;
use barque_raft::recovery::RecoveryError;
use barque_store::tables::DecodeError;
use barque_volume_backups::{PlanRequest, RestorePlan};
use serde::Serialize;
use serde_json::Value;

use super::source::{self, Credentials, Opened};
use super::{bucket, master_files};
use crate::error::Error;

/// With these, a copy would take its original's names, use up its ACME limits, write to its bucket or Ceph, or notify
/// and send heartbeats in its name.
const OF_A_COPY: [(&str, Value); 6] = [
    ("notifications", Value::Null),
    ("publish", Value::Null),
    ("acme", Value::Null),
    ("volumes.ceph", Value::Null),
    ("backup.enabled", Value::Bool(false)),
    ("backup.volumes.enabled", Value::Bool(false)),
];

/// What the restored cluster is to be.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanOptions {
    /// How many nodes it will have; by default as many as it had.
    pub nodes: Option<usize>,
    /// It is to run beside its original.
    pub is_copy: bool,
    /// The command starts the master, and so has a flag to delete the Nodes of absent machines.
    pub can_delete_nodes: bool,
}

/// A claim's current backup, which was read to its end.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReadVolume {
    /// `NAMESPACE/NAME`
    pub claim: String,
    /// Its size is that of the stream.
    pub backup: VolumeBackup,
}

impl fmt::Display for ReadVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, backup } = self;
        let (age, kib) = (backup.ago(World::system().now().as_second()), backup.bytes.unwrap_or(0).div_ceil(1024));
        write!(f, "{claim}: {}, {age}, {kib} KiB: {}", backup.id, backup.explanation())
    }
}

/// Makes the plan, and has the backup restored by it. Only a drill `reads_data`.
pub(super) async fn plan(
    backup: &mut Opened,
    flags: &Credentials,
    options: PlanOptions,
    survivors: &BTreeSet<String>,
    reads_data: bool,
) -> Result<RestorePlan, Error> {
    let refused = |error: DecodeError| RecoveryError::Refused(error.to_string());
    let (scratch, now) = (source::private_directory()?, World::system().now());
    let own = master_files::write_trial(backup, &scratch.path().join("own"))?.backups();
    backup.overrides = bucket::settings(backup, flags, &own, options.is_copy).await?;

    let request = PlanRequest {
        config: master_files::write_trial(backup, &scratch.path().join("new"))?.backups(),
        keys: backup.objects.recovery_keys().map_err(refused)?,
        cluster_id: backup.objects.header().cluster_id.clone(),
        survivors: survivors.clone(),
        nodes: options.nodes,
        is_copy: options.is_copy,
        reads_data,
        scratch: scratch.path().join("restic"),
        now: now.as_second(),
    };
    let plan =
        RestorePlan::make(&backup.objects.with_restored_volumes(survivors, now)?, &request).await.map_err(refused)?;
    backup.objects.amend(plan.changes());
    backup.overrides.extend(OF_A_COPY.into_iter().filter(|_| options.is_copy));
    Ok(plan)
}
