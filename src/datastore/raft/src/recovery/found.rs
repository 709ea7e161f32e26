//! Laying down the data of a new group: the state, an empty log that begins
//! after it, a vote in the new epoch, and a membership in which one master
//! votes alone. The others must have the data before they may vote.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use barque_raft_model::envelope::seal;
use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::Member;
use barque_raft_model::vault::Vault;
use barque_store::{MasterId, Record, Remembered, Revision};
use rocksdb::{WriteBatch, WriteOptions};

use super::{RecoveryError, exchange};
use crate::error::OpenError;
use crate::format::Format;
use crate::log::db as log_db;
use crate::log::db::{PURGED_KEY, Paths, Purpose, VOTE_KEY, VoteRow};
use crate::log::tail::{Tail, TailMark};
use crate::options::Options;
use crate::state::db::{self as state_db, Meta, Rows};
use crate::state::digest::Digest;
use crate::store::identity;
use crate::types::{LogId, Membership, PeerNode, Vote};

/// Memory for writes while data are laid down, in bytes.
const WRITE_BUFFER: usize = 16 << 20;
/// Bytes of records written in one batch.
const BATCH_BYTES: usize = 4 << 20;

/// The data of a new group.
pub(super) struct Foundation {
    pub master: MasterId,
    pub epoch: Epoch,
    /// Index of the last entry in the state.
    pub index: u64,
    /// The store's revision.
    pub revision: Revision,
    /// All members, by id.
    pub members: BTreeMap<u64, PeerNode>,
    pub objects: Vec<Arc<Record>>,
    pub remembered: Vec<Remembered>,
}

/// Makes the data of a new cluster, whose only member so far is their owner. As
/// its configuration names nobody then, a master that loses them waits for the
/// others, and never begins another cluster of the same name.
///
/// # Errors
/// When the directory holds data already, or cannot be written.
pub fn found(options: &Options, own: &Member) -> Result<(), RecoveryError> {
    let dir = &options.data_dir;
    exchange::finish(dir)?;
    if exchange::is_occupied(dir) {
        return Err(RecoveryError::Occupied { path: dir.clone() });
    }
    let staging = exchange::staging(dir)?;
    let foundation = Foundation {
        master: options.id,
        epoch: Epoch::default(),
        index: 0,
        revision: Revision::default(),
        members: BTreeMap::from([(own.id.0, PeerNode::of(own))]),
        objects: Vec::new(),
        remembered: Vec::new(),
    };
    lay_down(&staging, foundation, &options.vault)?;
    identity::write(&staging, options)?;
    exchange::exchange(dir, "before")?;
    Ok(())
}

/// Writes it into an empty directory, durably.
pub(super) fn lay_down(dir: &Path, foundation: Foundation, vault: &Vault) -> Result<(), OpenError> {
    let Foundation { master, epoch, index, revision, members, objects, remembered } = foundation;
    let applied = LogId::new_term_index(epoch.first_term(), index);
    let membership = openraft::Membership::new(vec![BTreeSet::from([master.0])], members)
        .map_err(|error| OpenError::Options(error.to_string()))?;

    let path = dir.join("state");
    let failed = |error| OpenError::database(&path, error);
    let state = state_db::open(&path, WRITE_BUFFER, vault)?;
    let mut digest = Digest::default();
    let mut rows = Rows::new(vault.clone());
    for record in objects {
        digest.add(&record);
        rows.object(&record);
        if rows.bytes() >= BATCH_BYTES {
            state_db::write(&state, rows.take()).map_err(failed)?;
        }
    }
    for entry in &remembered {
        rows.remembered(entry);
        if rows.bytes() >= BATCH_BYTES {
            state_db::write(&state, rows.take()).map_err(failed)?;
        }
    }
    let meta = Meta {
        applied: Some(applied),
        membership: Membership::new(Some(applied), membership),
        revision,
        digest,
        // Whoever knows an older revision has to list anew.
        base_floor: revision,
    };
    state_db::write(&state, rows.finish(&meta)).and_then(|()| state_db::flush(&state)).map_err(failed)?;
    // What cannot be read back must not replace anything.
    drop(state_db::load(&state, &path, vault)?);
    drop(state);

    let paths = Paths::new(dir);
    let failed = |error| OpenError::database(&paths.database, error);
    let mut tail = Tail::create(&paths.tail)?;
    let log = log_db::open_database(&paths.database, WRITE_BUFFER, Purpose::Create)?;
    let mut batch = WriteBatch::default();
    let row = VoteRow { vote: Vote::new(epoch.first_term(), master.0), count: 1 };
    batch.put(VOTE_KEY, seal(VOTE_KEY, &row));
    batch.put(PURGED_KEY, seal(PURGED_KEY, &applied.to_repr()));
    let mut synced = WriteOptions::default();
    synced.set_sync(true);
    log.write_opt(batch, &synced).and_then(|()| log.flush()).map_err(failed)?;
    drop(log);
    tail.lower(TailMark { next_index: index + 1, last_term: epoch.first_term(), votes: row.count })
        .map_err(|error| OpenError::io("write", &paths.tail, error))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| OpenError::io("sync", dir, error))
}
