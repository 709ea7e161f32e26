//! What a Raft group shares with programs that run none: the format of its backups, encryption at rest, epochs, and
//! the identity of its members. It needs neither openraft nor RocksDB.

pub mod backup;
pub mod envelope;
pub mod epoch;
pub mod options;
pub mod tls;
pub mod vault;
pub mod version;

/// The newest level that this version reads. `barque_raft::features` has the table of levels.
pub const FEATURE_LEVEL: u32 = 4;

/// Of so many voters, how many decide together.
#[must_use]
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
