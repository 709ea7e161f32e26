//! Ways into a new epoch: a cluster out of a backup, a group out of one
//! survivor, and the way back of masters that belonged to an older epoch.
//!
//! All of them lay complete data down beside what is there, and exchange the
//! two by a journal, so that a crash leaves the old or the new.

pub mod exchange;
mod found;
mod recover;
pub(crate) mod rejoin;
mod restore;

use barque_raft_model::backup::BackupError;
use barque_raft_model::epoch::Epoch;
pub use found::found;
pub use recover::{Inspection, Later, Recovered, Unconfirmed, inspect, inspect_state, recover, stored_after};
pub use rejoin::{consult, has_peers, is_quarantined, set_damaged_aside};
pub use restore::{Restored, restore};

use crate::error::OpenError;

/// What a new group needs to know.
#[derive(Debug, Clone)]
pub struct Plan {
    /// All members of the group, this master among them; the others get their
    /// votes once they have caught up. Empty: those that the copy knows.
    pub members: Vec<barque_raft_model::options::Member>,
    /// The highest epoch that is known from elsewhere.
    pub known: Epoch,
    /// The time, for the choice of the new epoch and its first revision.
    pub now: barque_model::k8s_openapi::jiff::Timestamp,
}

/// Why there is no new group.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory, old or new.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The backup.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// There are data already.
    #[error("{} holds data of a master already", path.display())]
    Occupied {
        /// The data directory.
        path: std::path::PathBuf,
    },
    /// There are none.
    #[error("{} holds no data of a master", path.display())]
    Empty {
        /// The data directory.
        path: std::path::PathBuf,
    },
    /// What is asked for makes no sense.
    #[error("{0}")]
    Refused(String),
}
