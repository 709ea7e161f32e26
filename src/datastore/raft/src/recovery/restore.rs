//! A new cluster out of a backup.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use barque_raft_model::backup::{Header, Reader};
use barque_raft_model::epoch::{Epoch, first_revision};
use barque_raft_model::vault::Vault;
use barque_store::Revision;
use barque_store::tables::{OnRestore, registry};
use tracing::warn;

use super::found::{Foundation, lay_down};
use super::{Plan, RecoveryError, exchange, rejoin};
use crate::features;
use crate::log::db as log_db;
use crate::options::Options;
use crate::store::identity;
use crate::types::PeerNode;

/// Names of directories for older data begin with this.
const ASIDE: &str = "before-epoch-";

/// What became of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// What was restored.
    pub header: Header,
    /// Number of objects.
    pub objects: usize,
    /// The new cluster's epoch.
    pub epoch: Epoch,
    /// The new cluster's revision.
    pub revision: Revision,
    /// Names of the members that are to join.
    pub others: Vec<String>,
    /// Where older data of the directory are now.
    pub set_aside: Option<PathBuf>,
}

/// Makes the data of a new group out of a backup; the members of the plan
/// join it when they start. Nothing is changed before the whole backup was
/// read and checked.
///
/// # Errors
/// When the backup is not intact, its key is missing, or the directory holds
/// data and nobody said to set them aside.
pub fn restore<R: Read>(
    backup: R,
    key: &Vault,
    options: &Options,
    plan: &Plan,
    set_aside: bool,
) -> Result<Restored, RecoveryError> {
    let dir = &options.data_dir;
    exchange::finish(dir)?;
    if exchange::is_occupied(dir) && !set_aside {
        return Err(RecoveryError::Occupied { path: dir.clone() });
    }
    if options.witness {
        let text = "a witness keeps no objects: restore on a master that does".to_owned();
        return Err(RecoveryError::Refused(text));
    }
    let (header, mut contents) = Reader::open(backup)?.contents(key)?;
    features::check_objects(&contents.objects, options.reads)
        .map_err(|error| RecoveryError::Refused(error.to_string()))?;
    let listed = if plan.members.is_empty() { &header.members } else { &plan.members };
    if !listed.iter().any(|member| member.id == options.id) {
        let text = format!("master {} is not among the members of the new cluster", options.id);
        return Err(RecoveryError::Refused(text));
    }
    let known = plan.known.max(Epoch::of(header.term)).max(known_here(dir));
    let epoch = successor(known, options, plan)?;
    let revision = begin_after(header.revision(), plan)?;
    let others = listed.iter().filter(|member| member.id != options.id).map(|member| member.name.clone()).collect();
    let members: BTreeMap<u64, PeerNode> = listed.iter().map(|m| (m.id.0, PeerNode::of(m))).collect();
    let objects = contents.objects.len();
    contents.objects.retain(|record| registry::on_restore(&record.key().resource) != OnRestore::Drop);
    let staging = exchange::staging(dir)?;
    let foundation = Foundation {
        master: options.id,
        epoch,
        // The log's numbers mean nothing across epochs.
        index: 1,
        revision,
        members,
        objects: contents.objects,
        remembered: contents.remembered,
    };
    lay_down(&staging, foundation, &options.vault)?;
    identity::write(&staging, options)?;
    let set_aside = exchange::exchange(dir, &aside_name(epoch))?;
    Ok(Restored { header, objects, epoch, revision, others, set_aside })
}

pub(super) fn successor(known: Epoch, options: &Options, plan: &Plan) -> Result<Epoch, RecoveryError> {
    let next = known.successor(options.id, plan.now);
    next.ok_or_else(|| RecoveryError::Refused(format!("there is no epoch after {known}")))
}

/// The revision at which the new group goes on.
pub(super) fn begin_after(known: Revision, plan: &Plan) -> Result<Revision, RecoveryError> {
    let first = first_revision(known, plan.now);
    first.ok_or_else(|| RecoveryError::Refused(format!("there is no revision far enough after {known}")))
}

/// Name of the directory for data older than an epoch.
pub(super) fn aside_name(epoch: Epoch) -> String {
    format!("{ASIDE}{epoch}")
}

/// What was set aside in a data directory: epochs, numbers within them, places.
pub(super) fn all_aside(data_dir: &Path) -> impl Iterator<Item = (Epoch, u32, PathBuf)> {
    fs::read_dir(data_dir).into_iter().flatten().flatten().filter_map(|item| {
        let name = item.file_name().into_string().ok()?;
        let mut numbers = name.strip_prefix(ASIDE)?.split('-');
        let epoch = numbers.next()?.parse().ok().map(Epoch)?;
        Some((epoch, numbers.next().and_then(|number| number.parse().ok()).unwrap_or(1), item.path()))
    })
}

/// The highest epoch of which a data directory has traces, whatever state it
/// is in: a backup knows nothing of epochs that began after it was made.
pub(super) fn known_here(data_dir: &Path) -> Epoch {
    let aside = all_aside(data_dir).map(|(epoch, ..)| epoch);
    let noted = rejoin::noted(data_dir).ok().flatten().map(|note| note.epoch);
    let logged = log_db::voted_term(data_dir).unwrap_or_else(|error| {
        warn!(%error, "cannot read the log that is being moved aside");
        None
    });
    aside.chain(noted).chain(logged.map(Epoch::of)).max().unwrap_or_default()
}
