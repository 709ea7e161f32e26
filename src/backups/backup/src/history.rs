//! The epochs that a cluster descends from. Each restore or recovery begins one, and nothing tells whether the
//! cluster before it has ended or goes on elsewhere. So a cluster writes only below its own epoch in the bucket, and
//! reads only below those that are listed here.

use barque_config::S3Config;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Snapshot};
use serde::{Deserialize, Serialize};

const TABLE: Table<History> = Table::new(registry::BACKUP_HISTORY);
const NAME: &str = "cluster";
const MAX_EPOCHS: usize = 64;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct History {
    /// Those after epoch 0, ascending.
    epochs: Vec<u32>,
    /// When a leader first saw the last one, as Unix time.
    pub since: i64,
    /// The cluster is a copy, and its original has this `s3://BUCKET/PREFIX`, which is empty without a bucket.
    pub copy_of: Option<String>,
    /// Only carried along: with it, a master of 0.6.0 verifies no backups by default.
    has_early_backups: bool,
}

impl History {
    /// As it is stored, or else as it would be.
    pub fn of(snapshot: &Snapshot) -> Result<Self, DecodeError> {
        Ok(TABLE.get(snapshot, NAME)?.unwrap_or_default())
    }

    /// Whether the snapshot has the record.
    pub fn is_stored(snapshot: &Snapshot) -> bool {
        TABLE.record(snapshot, NAME).is_some()
    }

    /// Stores it.
    pub fn put(&self) -> Op {
        TABLE.put(NAME, self)
    }

    /// The last one.
    pub fn epoch(&self) -> u32 {
        self.epochs.last().copied().unwrap_or(0)
    }

    /// All of them, the last first.
    pub fn epochs(&self) -> impl Iterator<Item = u32> {
        self.epochs.iter().rev().copied().chain([0])
    }

    /// Adds one that the cluster has been in.
    pub fn add(&mut self, epoch: u32) {
        if let Err(position) = self.epochs.binary_search(&epoch)
            && epoch > 0
        {
            self.epochs.insert(position, epoch);
            self.epochs.drain(..self.epochs.len().saturating_sub(MAX_EPOCHS));
        }
    }

    /// Makes this one the last, at a Unix time. A later one can only be that of a restore under a wrong clock.
    pub fn enter(&mut self, epoch: u32, now: i64) {
        self.epochs.retain(|known| *known <= epoch);
        self.add(epoch);
        self.since = now;
    }

    /// False for a copy in its original's place.
    pub fn may_write_to(&self, s3: &S3Config) -> bool {
        self.copy_of.as_deref() != Some(&s3.location())
    }
}
