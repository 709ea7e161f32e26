//! A new group out of one survivor, when a majority is lost for good.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::Member;
use barque_raft_model::vault::Vault;
use barque_store::{Event, MasterId, Op, Record, Replica, Revision, Snapshot, Term, Txn};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;

use super::found::{Foundation, lay_down};
use super::restore::{all_aside, aside_name, begin_after, known_here, successor};
use super::{Plan, RecoveryError, exchange};
use crate::error::OpenError;
use crate::format::Decoded;
use crate::log::db as log_db;
use crate::log::db::{Contents, Paths};
use crate::options::Options;
use crate::state::{db as state_db, settle};
use crate::store::identity;
use crate::types::{Entry, LogId, Membership, term_of};
use crate::{features, preflight};

/// Entries that are described at most.
const MAX_DESCRIBED: usize = 1_000;
/// Changes of one entry that are described at most.
const MAX_CHANGES: usize = 100;

/// An entry on the disk that the master did not know as committed: whether
/// its writes were acknowledged is not known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unconfirmed {
    /// Its place in the log.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// What it changes, as `put configmaps default/a`.
    pub changes: Vec<String>,
}

/// What a master's data hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// The cluster.
    pub cluster_id: String,
    /// Whose data they are.
    pub master: MasterId,
    /// Their epoch.
    pub epoch: Epoch,
    /// The group's members, and whether they vote.
    pub members: Vec<(Member, bool)>,
    /// Term and index of the last entry: of several survivors, the one with
    /// the highest pair has the most.
    pub last: (u64, u64),
    /// Index of the last entry that was known as committed.
    pub committed: u64,
    /// The store's revision with these entries applied: all writes that were
    /// acknowledged up to it are here.
    pub committed_revision: Revision,
    /// The store's revision with all entries applied.
    pub revision: Revision,
    /// Entries after the committed ones, oldest first.
    pub unconfirmed: Vec<Unconfirmed>,
    /// How many there are; not all may be described.
    pub unconfirmed_count: u64,
}

/// What became of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// What the data held before.
    pub before: Inspection,
    /// The new epoch.
    pub epoch: Epoch,
    /// The new revision.
    pub revision: Revision,
    /// Members that are to vote again when they are back.
    pub rejoining: Vec<String>,
    /// Where the data are as they were.
    pub set_aside: Option<PathBuf>,
}

/// What a master had stored after a revision, in an epoch that has ended.
#[derive(Debug)]
pub struct Later {
    /// Where its data of then are.
    pub path: PathBuf,
    /// The changes that are still known, oldest first.
    pub events: Vec<Arc<Event>>,
    /// Resources of which only later changes are known, and since when.
    pub incomplete: Vec<(Arc<str>, Revision)>,
}

struct Survivor {
    before: Inspection,
    replica: Replica,
    membership: Membership,
    index: u64,
}

/// Says what a master's data hold, and changes nothing of it. The master must
/// not run.
///
/// # Errors
/// When there are none, or they are damaged.
pub fn inspect(options: &Options) -> Result<Inspection, RecoveryError> {
    Ok(read(options)?.before)
}

/// As [`inspect`], with the objects after the whole log.
pub fn inspect_state(options: &Options) -> Result<(Inspection, Snapshot), RecoveryError> {
    let Survivor { before, replica, .. } = read(options)?;
    Ok((before, replica.state().clone()))
}

/// Says what a master had stored after a revision, out of the data that it set
/// aside last: of one that has joined a recovered group these are the writes that
/// the group may lack. The master may run.
///
/// # Errors
/// When nothing was set aside, or it is damaged.
pub fn stored_after(options: &Options, revision: Revision) -> Result<Later, RecoveryError> {
    let dir = &options.data_dir;
    let last = all_aside(dir).max();
    let (.., path) =
        last.ok_or_else(|| RecoveryError::Refused(format!("there is no set-aside data in {}", dir.display())))?;
    let survivor = read(&Options { data_dir: path.clone(), ..options.clone() })?;
    let view = survivor.replica.view();
    let mut later = Later { path, events: Vec::new(), incomplete: Vec::new() };
    for resource in view.changed_resources() {
        let floor = view.floor(&resource);
        // It may never have got that far.
        if let Ok((events, _)) = view.changes(&resource, revision.max(floor), usize::MAX) {
            later.events.extend(events);
        }
        if floor > revision {
            later.incomplete.push((resource, floor));
        }
    }
    later.events.sort_by_key(|event| event.revision());
    Ok(later)
}

/// Makes the master the only voter of a new group, in a new epoch, with all
/// that is on its disk; the other members join it when they start. Objects
/// whose last change is unconfirmed get new revisions. With `survivors`, members
/// that are not among them leave the group. The master must not run.
///
/// # Errors
/// When there are no data, or they are damaged, or a named survivor is no
/// member.
pub fn recover(
    options: &Options,
    plan: &Plan,
    survivors: Option<&BTreeSet<String>>,
) -> Result<Recovered, RecoveryError> {
    let survivor = read(options)?;
    let known = plan.known.max(survivor.before.epoch).max(known_here(&options.data_dir));
    let epoch = successor(known, options, plan)?;
    let mut revision = begin_after(survivor.before.revision, plan)?;
    let names: Vec<&str> = survivor.before.members.iter().map(|(member, _)| member.name.as_str()).collect();
    if let Some(unknown) = survivors.into_iter().flatten().find(|name| !names.contains(&name.as_str())) {
        let text = format!("there is no member {unknown:?}; there are: {}", names.join(", "));
        return Err(RecoveryError::Refused(text));
    }
    let stays = |id: u64, name: &str| id == options.id.0 || survivors.is_none_or(|names| names.contains(name));
    let nodes = survivor.membership.nodes().filter(|(id, node)| stays(**id, &node.name));
    let mut members: std::collections::BTreeMap<_, _> = nodes.map(|(id, node)| (*id, node.clone())).collect();
    // Removed, half or wholly, or never added: it has the data, so it is one now.
    members
        .entry(options.id.0)
        .and_modify(|node| node.leaves = false)
        .or_insert_with(|| crate::types::PeerNode { name: options.name.clone(), ..crate::types::PeerNode::default() });
    let voters: BTreeSet<u64> = survivor.membership.voter_ids().collect();
    let returning =
        members.iter().filter(|(id, node)| **id != options.id.0 && node.role.votes() && voters.contains(*id));
    let rejoining = returning.map(|(_, node)| node.name.clone()).collect();
    let state = survivor.replica.state();
    let mut objects: Vec<Arc<Record>> =
        state.resources().iter().flat_map(|name| state.list(name, None).cloned().collect::<Vec<_>>()).collect();
    // Another leader may have given the revisions of unconfirmed changes to others,
    // which clients and agents hold: the same revision must not mean two things.
    let mut doubtful: Vec<_> =
        objects.iter_mut().filter(|record| record.revision() > survivor.before.committed_revision).collect();
    doubtful.sort_by_key(|record| record.revision());
    for record in doubtful {
        revision.0 = revision.0.saturating_add(1);
        *record = Arc::new(record.reseal(revision));
    }
    let remembered = survivor.replica.view().remembered(state.revision());
    let dir = &options.data_dir;
    let staging = exchange::staging(dir)?;
    let foundation =
        Foundation { master: options.id, epoch, index: survivor.index + 1, revision, members, objects, remembered };
    lay_down(&staging, foundation, &options.vault)?;
    identity::write(&staging, options)?;
    let set_aside = exchange::exchange(dir, &aside_name(epoch))?;
    Ok(Recovered { before: survivor.before, epoch, revision, rejoining, set_aside })
}

/// Reads everything, and applies the whole log.
fn read(options: &Options) -> Result<Survivor, RecoveryError> {
    if options.witness {
        let text = "a witness keeps no objects: recover a master that does".to_owned();
        return Err(RecoveryError::Refused(text));
    }
    let dir = &options.data_dir;
    exchange::finish(dir)?;
    if identity::claim(options)? {
        return Err(RecoveryError::Empty { path: dir.clone() });
    }
    let scans = preflight::run(options)?;
    let path = dir.join("state");
    settle(&path)?;
    let state = state_db::open(&path, options.bounds.write_buffer_bytes, &options.vault)?;
    let state_db::Loaded { meta, restored, .. } = state_db::load_scanned(&state, &path, &options.vault, scans.state)?;
    drop(state);
    let paths = Paths::new(dir);
    let (log, _tail, contents) =
        log_db::open(&paths, options.bounds.write_buffer_bytes, false, &options.vault, scans.log)?;

    let mut replica = Replica::new(options.limits.clone());
    replica.restore(restored);
    let mut membership = meta.membership;
    let mut applied: Option<LogId> = meta.applied;
    let committed = contents.committed.min(contents.last).max(meta.applied);
    let mut unconfirmed = Vec::new();
    let mut unconfirmed_count = 0;
    let mut committed_revision = None;
    let next = applied.as_ref().map_or(0, |id| id.index + 1);
    if next < contents.first_index {
        return Err(OpenError::damaged(&paths.database, format!("entries from {next} on are missing")).into());
    }
    each_entry(&log, &paths, &options.vault, next, &contents, |entry| {
        let id = entry.log_id();
        let is_unconfirmed = committed.is_none_or(|committed| committed < id);
        if is_unconfirmed {
            committed_revision.get_or_insert(replica.state().revision());
        }
        let mut changes = Vec::new();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(batch) => {
                let txns = batch
                    .take_txns()
                    .map_err(|error| OpenError::value(&paths.database, format!("entry {}", id.index), error.into()))?;
                replica.apply(Term(term_of(&id)), &txns);
                changes = describe(&txns);
            }
            EntryPayload::Membership(new) => {
                membership = Membership::new(Some(id), new.clone());
                changes.push("membership".to_owned());
            }
        }
        if is_unconfirmed && !changes.is_empty() {
            unconfirmed_count += 1;
            if unconfirmed.len() < MAX_DESCRIBED {
                unconfirmed.push(Unconfirmed { index: id.index, term: term_of(&id), changes });
            }
        }
        applied = Some(id);
        Ok(())
    })?;
    features::check(replica.state(), options.reads)
        .map_err(|source| OpenError::TooNew { path: dir.clone(), source })?;
    replica.publish();
    let Some(last) = applied else {
        return Err(RecoveryError::Empty { path: dir.clone() });
    };
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let members = membership.nodes().map(|(id, node)| (node.member(*id), voters.contains(id))).collect();
    let vote_term = contents.vote.map_or(0, |row| row.vote.leader_id.term);
    let before = Inspection {
        cluster_id: options.cluster_id.clone(),
        master: options.id,
        epoch: Epoch::of(vote_term.max(term_of(&last))),
        members,
        last: (term_of(&last), last.index),
        committed: committed.map_or(0, |id| id.index),
        committed_revision: committed_revision.unwrap_or(replica.state().revision()),
        revision: replica.state().revision(),
        unconfirmed,
        unconfirmed_count,
    };
    Ok(Survivor { before, replica, membership, index: last.index })
}

fn each_entry(
    log: &rocksdb::DB,
    paths: &Paths,
    vault: &Vault,
    from: u64,
    contents: &Contents,
    mut each: impl FnMut(Entry) -> Result<(), OpenError>,
) -> Result<(), OpenError> {
    let end = contents.last.as_ref().map_or(0, |last| last.index + 1);
    for index in from.max(contents.first_index)..end {
        let key = log_db::entry_key(index);
        let stored = log.get(key).map_err(|error| OpenError::database(&paths.database, error))?;
        let stored = stored.ok_or_else(|| OpenError::damaged(&paths.database, format!("entry {index} is missing")))?;
        let entry = vault.open(&key, &stored).map(|Decoded::<Entry>(entry)| entry);
        each(entry.map_err(|source| OpenError::value(&paths.database, format!("entry {index}"), source))?)?;
    }
    Ok(())
}

fn describe(txns: &[Txn]) -> Vec<String> {
    let ops = txns.iter().flat_map(|txn| &txn.ops);
    let texts = ops.map(|op| match op {
        Op::Put(key, _) => format!("put {key}"),
        Op::Delete(key) => format!("delete {key}"),
    });
    texts.take(MAX_CHANGES).collect()
}
