//! The way of masters into an epoch that they have not seen begin.
//!
//! A master that hears of a higher epoch sets its data aside and begins
//! empty. It never founds a group: that the file `rejoin.json` lies in its
//! data directory means that there is one. The leader gives it its vote back
//! when it has caught up, as it does with any member whose role has one.
//!
//! Data that are damaged, or older than what this master has acknowledged, are
//! set aside in the same way: the master is built anew from its peers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use barque_proto::v1::DescribeRequest;
use barque_raft_model::epoch::Epoch;
use barque_store::MasterId;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::{debug, info, warn};

use super::exchange;
use super::restore::aside_name;
use crate::duplicate::probe::refused_for;
use crate::error::OpenError;
use crate::old_peer::OldPeer;
use crate::options::Options;
use crate::peers::introduction::{BootstrapId, Instance, Introduction};
use crate::peers::link::Link;
use crate::state::db::read_resting_meta;
use crate::store::beginning::Stage;
use crate::store::{Core, identity};
use crate::types::term_of;

/// How long a master that starts waits for connections to its peers.
pub(crate) const CONSULTATION: Duration = Duration::from_millis(500);
/// How long a person's order waits for them: it must not overlook a slow one.
const THOROUGH_CONSULTATION: Duration = Duration::from_secs(3);
/// A peer that is connected lives, and its answer is worth waiting for: without
/// it an older copy of the data could vote for a leader that lacks writes.
const ANSWER: Duration = Duration::from_secs(5);

/// A master of which a higher epoch was heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Superseded {
    /// The higher epoch.
    pub epoch: Epoch,
    /// Who is in it.
    pub by: MasterId,
}

/// What the file `rejoin.json` says.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Note {
    /// Where the master has to go, or is being built anew.
    pub epoch: Epoch,
    /// Before its log reaches this index it has no say in elections; see
    /// [`crate::store::beginning`].
    #[serde(default)]
    pub complete_at: u64,
}

/// Names of directories for damaged data begin with this.
const DAMAGED: &str = "damaged";

fn note_path(data_dir: &Path) -> PathBuf {
    data_dir.join("rejoin.json")
}

/// What was written down for the owner of a data directory.
pub(crate) fn noted(data_dir: &Path) -> Result<Option<Note>, OpenError> {
    let path = note_path(data_dir);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io("read", path, error)),
    };
    serde_json::from_str(&text).map(Some).map_err(|error| OpenError::json(&path, &text, error))
}

/// Writes down that the owner of a data directory has to go into an epoch.
pub(crate) fn note(data_dir: &Path, epoch: Epoch) -> Result<(), OpenError> {
    note_begun(data_dir, Note { epoch, complete_at: 0 })
}

/// Writes down that its owner is being built anew.
pub(crate) fn note_begun(data_dir: &Path, note: Note) -> Result<(), OpenError> {
    let text = serde_json::to_string(&note).expect("numbers always encode");
    exchange::write_file(&note_path(data_dir), text.as_bytes())
}

fn damage_path(data_dir: &Path) -> PathBuf {
    data_dir.join("damage.txt")
}

/// Writes down what is wrong with data that were taken for good when they were
/// opened: at the next start nobody may be there who could tell.
pub(crate) fn note_damage(data_dir: &Path, what: &str) -> Result<(), OpenError> {
    exchange::write_file(&damage_path(data_dir), what.as_bytes())
}

/// Ends the note about data that may be the only copy of acknowledged writes.
pub(crate) const QUARANTINED: &str = "the data was kept for manual recovery";

/// Whether a master stopped because it diverged. Its data must not be replaced
/// automatically: it may hold acknowledged writes that no other member has.
#[must_use]
pub fn is_quarantined(data_dir: &Path) -> bool {
    fs::read_to_string(damage_path(data_dir)).is_ok_and(|what| what.ends_with(QUARANTINED))
}

/// Refuses data of which something was written down so.
pub(crate) fn refuse_noted_damage(data_dir: &Path) -> Result<(), OpenError> {
    let path = damage_path(data_dir);
    match fs::read(&path) {
        Ok(what) => Err(OpenError::damaged(data_dir, String::from_utf8_lossy(&what))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(OpenError::io("read", path, error)),
    }
}

/// Forgets that once the log itself says it.
pub(crate) fn forget(data_dir: &Path) -> Result<(), OpenError> {
    let path = note_path(data_dir);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(OpenError::io("remove", path, error)),
        _ => Ok(()),
    }
}

/// Sets data of an older epoch aside, to begin empty in a later one.
pub(crate) fn set_aside(data_dir: &Path, epoch: Epoch) -> Result<(), OpenError> {
    let staging = exchange::staging(data_dir)?;
    note(&staging, epoch)?;
    let kept = exchange::exchange(data_dir, &aside_name(epoch))?;
    match kept {
        Some(path) => warn!(%epoch, path = %path.display(), "moved aside data from an older epoch"),
        None => info!(%epoch, "joining an existing cluster"),
    }
    Ok(())
}

/// Sets damaged data aside, so that the replica can be built anew from its
/// peers. Those that were set aside before are removed: one copy is enough for
/// finding out what happened. Gives where they are.
///
/// # Errors
/// When files cannot be moved.
pub fn set_damaged_aside(data_dir: &Path) -> Result<Option<PathBuf>, OpenError> {
    // An exchange that was begun must not be mistaken for the damage.
    exchange::finish(data_dir)?;
    let tidy = || {
        for item in fs::read_dir(data_dir)? {
            let item = item?;
            if item.file_name().to_str().is_some_and(|name| name.starts_with(DAMAGED)) {
                fs::remove_dir_all(item.path())?;
            }
        }
        Ok(())
    };
    tidy().map_err(|error| OpenError::io("tidy", data_dir, error))?;
    let staging = exchange::staging(data_dir)?;
    note(&staging, Epoch::default())?;
    exchange::exchange(data_dir, DAMAGED)
}

/// What a state on disk knows of its cluster; nothing if there is no state that can be read.
#[derive(Default)]
pub(crate) struct Stored {
    pub epoch: Epoch,
    /// With their addresses.
    pub members: Vec<(MasterId, String)>,
}

impl Stored {
    pub async fn load(data_dir: &Path) -> Self {
        let data_dir = data_dir.to_owned();
        tokio::task::spawn_blocking(move || Self::read(&data_dir)).await.unwrap_or_default()
    }

    fn read(data_dir: &Path) -> Self {
        let path = data_dir.join("state");
        if !path.join("CURRENT").exists() {
            return Self::default();
        }
        match read_resting_meta(&path) {
            Ok(meta) => Self {
                epoch: Epoch::of(meta.applied.as_ref().map_or(0, term_of)),
                members: meta.membership.nodes().map(|(id, node)| (MasterId(*id), node.address.clone())).collect(),
            },
            Err(error) => {
                debug!(%error, "cannot reach the stored members");
                Self::default()
            }
        }
    }
}

/// Whether there is anybody from whom a replica could be built anew, as far as
/// its configuration and what is readable of its state say.
#[must_use]
pub fn has_peers(options: &Options) -> bool {
    let stored = Stored::read(&options.data_dir).members;
    let known = options.peers.iter().map(|peer| peer.id).chain(stored.into_iter().map(|(id, _)| id));
    known.into_iter().any(|id| id != options.id)
}

/// What peers told a master that starts.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    /// The highest epoch.
    pub later: Option<Superseded>,
    /// Where it already runs, if it is a copy.
    pub original: Option<String>,
    /// A peer that is too old to serve beside.
    pub old: Option<OldPeer>,
    /// How much of the log it had acknowledged, in which epoch.
    acknowledged: Vec<(Epoch, u64)>,
}

impl Heard {
    /// One more than the index of the last entry that it is known to have
    /// acknowledged in an epoch.
    pub fn acknowledged(&self, epoch: Epoch) -> u64 {
        let told = self.acknowledged.iter().filter(|(of, _)| *of == epoch);
        told.map(|(_, next)| *next).max().unwrap_or(0)
    }
}

/// The highest epoch among the peers that answer and have data, whatever their
/// bootstrap id.
pub async fn consult(options: &Options) -> Option<Superseded> {
    hear_as(options, THOROUGH_CONSULTATION, None, None).await.later
}

/// Asks all peers to which there is a connection within `patience`.
pub(crate) async fn hear(options: &Options, patience: Duration) -> Heard {
    // What another cluster says this master acknowledged must not condemn its data.
    hear_as(options, patience, identity::bootstrap_id(&options.data_dir), Instance::generate(&options.wiring)).await
}

async fn hear_as(
    options: &Options,
    patience: Duration,
    bootstrap_id: Option<BootstrapId>,
    instance: Option<Instance>,
) -> Heard {
    let Stored { epoch, members } = Stored::load(&options.data_dir).await;
    let mut addresses: BTreeMap<MasterId, String> = members.into_iter().collect();
    // Configuration knows better than a membership of before.
    addresses.extend(options.peers.iter().map(|peer| (peer.id, peer.address.clone())));
    addresses.remove(&options.id);
    let answers = addresses.into_iter().map(|(id, address)| async move {
        // Nobody listens to what happens to the link.
        let (events, _) = mpsc::unbounded_channel();
        let introduction = Introduction::new(bootstrap_id, instance, None);
        let link = Link::start_with(id, address, options.wiring.clone(), options.timings.clone(), events, introduction);
        let asked = async {
            let mut client = tokio::select! {
                client = link.ready_client(patience) => client?,
                () = link.refused() => return None,
            };
            let reply = match timeout(ANSWER, client.describe(DescribeRequest {})).await.ok()? {
                Ok(reply) => reply.into_inner(),
                Err(status) => return refused_for(&status, epoch).map(Err),
            };
            let own = reply.acknowledged.iter().filter(|told| told.node_id == options.id.0);
            let acknowledged = own.map(|told| told.next_log_index).max().unwrap_or(0);
            let counts = reply.cluster_id == options.cluster_id && Stage::of(reply.beginning) != Stage::Blank;
            let old = OldPeer::of(&reply.name, &reply.version, reply.term, epoch);
            counts.then_some(Ok((Superseded { epoch: Epoch::of(reply.term), by: id }, acknowledged, old)))
        };
        let answer = asked.await;
        link.stop();
        answer
    });
    let outcomes: Vec<Result<_, String>> = join_all(answers).await.into_iter().flatten().collect();
    let answers: Vec<(Superseded, u64)> = outcomes.iter().flatten().map(|(told, next, _)| (*told, *next)).collect();
    Heard {
        old: outcomes.iter().flatten().find_map(|(.., old)| old.clone()),
        original: outcomes.into_iter().find_map(Result::err),
        later: answers.iter().map(|(told, _)| *told).max_by_key(|told| told.epoch),
        acknowledged: answers.iter().map(|(told, next)| (told.epoch, *next)).collect(),
    }
}

impl Core {
    /// Stops at once because there is a higher epoch.
    pub(crate) fn supersede(self: &Arc<Self>, epoch: Epoch, by: MasterId) {
        // Before anybody hears of it: whoever does must find that it has stopped.
        self.stop.cancel();
        let first = self.superseded.send_if_modified(|slot| {
            let first = slot.is_none();
            slot.get_or_insert(Superseded { epoch, by });
            // Whoever hears of it must find that nothing is taken any more.
            self.stop.cancel();
            first
        });
        if !first {
            return;
        }
        warn!(local_epoch = %self.epoch, %epoch, peer = %by, "found a cluster with a later epoch; shutting down");
        let core = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = core.raft.shutdown().await {
                debug!(%error, "raft did not stop cleanly");
            }
        });
        // Without the note it would hear of it again.
        if let Err(error) = note(&self.data_dir, epoch) {
            warn!(%error, "cannot record the later epoch");
        }
    }

    /// Asks a peer, with which there is a connection now, for its epoch.
    pub(crate) async fn compare_epochs(self: Arc<Self>, peer: MasterId) {
        let Some(told) = self.ask(peer).await else { return };
        self.heard(Epoch::of(told.term.0), peer);
        if told.stage == Stage::Blank {
            self.welcome(peer).await;
        }
    }

    /// Takes note of a peer's epoch; whether it is this master's.
    pub(crate) fn heard(self: &Arc<Self>, epoch: Epoch, from: MasterId) -> bool {
        if epoch > self.epoch {
            self.supersede(epoch, from);
        }
        epoch == self.epoch
    }
}
