//! What becomes of each claim when the cluster is restored onto new machines. The drill and the restore make this
//! plan in the same way, and the restore stores it: the leader then takes exactly the backups that it names.

mod copy;
pub(crate) mod decide;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use barque_admin::volume_backups::{VolumeBackup, size};
use barque_backup::RecoveryKey;
use barque_config::BackupConfig;
use barque_store::tables::DecodeError;
use barque_store::{Op, Snapshot};
use serde::Serialize;

use crate::claims;

/// What a plan is made from, besides the objects.
#[derive(Default)]
pub struct PlanRequest {
    /// As the restored cluster will have it.
    pub config: BackupConfig,
    /// The cluster.
    pub cluster_id: String,
    /// Its recovery keys.
    pub keys: Vec<RecoveryKey>,
    /// The nodes that keep their volumes.
    pub survivors: BTreeSet<String>,
    /// How many nodes it will have; by default as many as it had.
    pub nodes: Option<usize>,
    /// It is to run beside its original.
    pub is_copy: bool,
    /// Read every claim's backup to its end.
    pub reads_data: bool,
    /// A private directory for temporary files.
    pub scratch: PathBuf,
    /// Unix time.
    pub now: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Action {
    /// It is filled from its backup.
    Restore,
    /// It is filled once somebody has said from which backup.
    Choose,
    /// It has never held data, or belongs to a copy.
    CreateEmpty,
    /// Its data is lost with the machine, which an administrator has to confirm.
    Wait,
    /// Its storage is not lost.
    Keep,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Planned {
    /// `NAMESPACE/NAME`
    claim: String,
    /// The lost node that had it.
    node: Option<String>,
    action: Action,
    backup: Option<VolumeBackup>,
    #[serde(skip)]
    bytes_read: Option<u64>,
}

/// See the module.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RestorePlan {
    /// Where the backups are read.
    bucket: String,
    endpoint: String,
    nodes: usize,
    claims: Vec<Planned>,
    /// By lost node, what its successor needs free.
    room: BTreeMap<String, u64>,
    warnings: Vec<String>,
    problems: Vec<String>,
    #[serde(skip)]
    changes: Vec<Op>,
    #[serde(skip)]
    now: i64,
}

impl RestorePlan {
    /// Reads the bucket, and changes nothing. The snapshot has the volumes as a restore leaves them without a plan.
    pub async fn make(snapshot: &Snapshot, request: &PlanRequest) -> Result<Self, DecodeError> {
        let claims = claims::all(snapshot, &request.config.volumes)?;
        decide::plan(snapshot, request, survey::all(request, &claims).await)
    }

    /// Why claims will not come back as they should. These fail a drill.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// What stores it in the restored cluster.
    pub fn changes(&self) -> Vec<Op> {
        self.changes.clone()
    }

    /// Each `NAMESPACE/NAME` whose backup was read, with the size of the stream.
    pub fn read(&self) -> impl Iterator<Item = (&str, VolumeBackup)> {
        self.claims.iter().filter_map(|planned| {
            let mut backup = planned.backup.clone()?;
            backup.bytes = Some(planned.bytes_read?);
            Some((planned.claim.as_str(), backup))
        })
    }

    fn describe(&self, planned: &Planned) -> String {
        let what = match (planned.action, &planned.backup) {
            (Action::Restore, Some(backup)) => format!("gets backup {}, {}", backup.id, backup.ago(self.now)),
            (Action::Restore, None) => "waits for a backup".to_owned(),
            (Action::Choose, _) => "waits for your choice of a backup".to_owned(),
            (Action::CreateEmpty, _) => "is created empty".to_owned(),
            (Action::Wait, _) => "waits for you".to_owned(),
            (Action::Keep, _) => "keeps what its storage has".to_owned(),
        };
        format!("{} {what}", planned.claim)
    }
}

impl fmt::Display for RestorePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.claims.is_empty(), self.bucket.is_empty()) {
            (true, _) => {}
            (false, true) => writeln!(f, "Plan for the volumes, which have no bucket:")?,
            (false, false) => writeln!(f, "Plan for the volumes, from {} at {}:", self.bucket, self.endpoint)?,
        }
        for (node, bytes) in &self.room {
            writeln!(f, "  The machine that takes the place of {node} needs room for {}:", size(*bytes))?;
            for planned in self.claims.iter().filter(|planned| planned.node.as_ref() == Some(node)) {
                writeln!(f, "    {}", self.describe(planned))?;
            }
        }
        for planned in self.claims.iter().filter(|planned| planned.node.is_none()) {
            writeln!(f, "  {}", self.describe(planned))?;
        }
        if self.room.len() > self.nodes {
            let total = size(self.room.values().copied().fold(0, u64::saturating_add));
            writeln!(f, "  Fewer machines are expected, so they need room for {total} together.")?;
        }
        if self.room.len().min(self.nodes) > 1 {
            let (nodes, minutes) = (self.nodes, crate::placement::WAIT_MINUTES);
            let until = format!("{nodes} have joined, or none has for {minutes} minutes");
            writeln!(f, "  Volumes of several nodes share a machine only once {until}.")?;
        }
        self.warnings.iter().chain(&self.problems).try_for_each(|line| writeln!(f, "  ! {line}"))
    }
}
