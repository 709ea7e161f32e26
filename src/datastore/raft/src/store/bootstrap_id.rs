//! Keeps apart clusters that were bootstrapped separately under the same CA. Their
//! terms and log indexes look alike, so Raft would merge their logs.
//!
//! A leader that finds no id commits a random one as an ordinary record, which every
//! version replicates. Each member copies it into `identity.json`, sends it with its
//! requests, and refuses requests with another. A request without one is accepted:
//! its sender has not applied the record yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_raft_model::majority;
use barque_store::tables::{Table, registry};
use barque_store::{MasterId, Precondition, RequestId, Term, Txn};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tonic::Status;
use tracing::{debug, error, info, warn};

use crate::peers::introduction::BootstrapId;
use crate::store::{Core, identity};

const TABLE: Table<Stored> = Table::new(registry::BOOTSTRAP);
const NAME: &str = "id";
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request shows that its sender runs. Members call each other every second.
const CALLER_TTL: Duration = Duration::from_secs(4);

#[derive(Serialize, Deserialize)]
struct Stored {
    /// In hexadecimal.
    id: String,
}

/// The latest requests with a bootstrap id that this master does not have.
#[derive(Default)]
pub(crate) struct Callers {
    /// While it had none.
    unmatched: Mutex<Option<(MasterId, Instant)>>,
    conflicting: Mutex<BTreeMap<MasterId, Instant>>,
}

impl Callers {
    /// On an empty master: a running member of the cluster that it belonged to.
    pub fn bootstrapped(&self) -> Option<MasterId> {
        self.unmatched.lock().filter(|(_, at)| at.elapsed() < CALLER_TTL).map(|(id, _)| id)
    }
}

impl Core {
    pub(crate) fn bootstrap_id(&self) -> Option<BootstrapId> {
        self.links.introduction().bootstrap_id.get().copied()
    }

    fn recorded_bootstrap_id(&self) -> Option<BootstrapId> {
        let stored = TABLE.get(&self.view.snapshot(), NAME).inspect_err(|error| error!(%error, "no bootstrap id"));
        let random = u64::from_str_radix(&stored.ok()??.id, 16).ok()?;
        Some(BootstrapId { epoch: self.epoch, random })
    }

    fn adopt_bootstrap_id(&self, id: BootstrapId) {
        if self.links.introduction().bootstrap_id.set(id).is_err() {
            return;
        }
        match barque_store::aside(|| identity::save_bootstrap_id(&self.data_dir, id)) {
            Ok(()) => info!(%id, "bootstrap id saved"),
            Err(error) => warn!(%id, %error, "cannot save the bootstrap id; it is learned again after a restart"),
        }
    }

    /// On the leader: commits an id unless there is one. Returns whether there is one now.
    pub(crate) async fn ensure_bootstrap_id(&self, term: Term) -> bool {
        if self.recorded_bootstrap_id().is_none() {
            let random = self.bootstrap_id().map_or_else(rand::random, |id| id.random);
            let txn = Txn {
                request_id: RequestId(rand::random()),
                actor_term: Some(term),
                preconditions: vec![Precondition::Absent(TABLE.key(NAME))],
                ops: vec![TABLE.put(NAME, &Stored { id: format!("{random:016x}") })],
            };
            if let Err(error) = self.propose(txn, WRITE_TIMEOUT).await {
                debug!(%error, "the bootstrap id is not committed yet");
            }
        }
        self.learn_bootstrap_id()
    }

    fn learn_bootstrap_id(&self) -> bool {
        self.recorded_bootstrap_id().inspect(|id| self.adopt_bootstrap_id(*id)).is_some()
    }

    /// Refuses a request from a member of another cluster.
    pub(crate) fn check_bootstrap_id(&self, sender: MasterId, theirs: BootstrapId) -> Result<(), Status> {
        let Some(own) = self.bootstrap_id() else {
            *self.callers.unmatched.lock() = Some((sender, Instant::now()));
            // A witness has no records, so it takes its leader's word.
            if self.own.witness && theirs.epoch == self.epoch && self.follows(sender).is_some() {
                self.adopt_bootstrap_id(theirs);
            }
            return Ok(());
        };
        if !own.conflicts_with(theirs) {
            return Ok(());
        }
        let last = self.callers.conflicting.lock().insert(sender, Instant::now());
        if last.is_none_or(|at| at.elapsed() >= CALLER_TTL) {
            error!(peer = %sender, remote = %theirs, local = %own, "refusing a peer with another bootstrap id");
        }
        Err(Status::failed_precondition(format!("master {sender} has bootstrap id {theirs}, this master {own}")))
    }

    /// Why this master must not serve, if it [`is_outnumbered`].
    pub(crate) fn bootstrap_conflict(&self) -> Option<String> {
        let peers: Vec<MasterId> = {
            let mut conflicting = self.callers.conflicting.lock();
            conflicting.retain(|_, at| at.elapsed() < CALLER_TTL);
            conflicting.keys().copied().collect()
        };
        (!peers.is_empty() && is_outnumbered(&peers, &self.voters())).then(|| {
            let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
            format!(
                "the cluster was bootstrapped twice: peers ({}) have another bootstrap id; stop all masters, \
                 and run `barque recover --config FILE` on one that has the right data",
                peers.join(", ")
            )
        })
    }
}

/// Runs until the id is known.
pub(crate) async fn learn(core: Arc<Core>) {
    let mut applied = core.state.applied();
    while core.bootstrap_id().is_none() && !core.learn_bootstrap_id() && applied.changed().await.is_ok() {}
}

/// Whether callers with another id are as many as a quorum. One that is no voter here is
/// a leftover. Several count: a master that bootstrapped alone does not know its former peers.
fn is_outnumbered(callers: &[MasterId], voters: &[MasterId]) -> bool {
    let known = callers.iter().filter(|id| voters.contains(id)).count();
    let counted = if callers.len() - known > 1 { callers.len() } else { known };
    counted >= majority(voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_leftover_master_does_not_stop_a_cluster() {
        let ids = [1, 2, 3, 4].map(MasterId);
        assert!(!is_outnumbered(&ids[3..], &ids[..1]));
        assert!(!is_outnumbered(&ids[2..], &ids[..3]));
        assert!(is_outnumbered(&ids[1..3], &ids[..1]));
        assert!(is_outnumbered(&ids[1..3], &ids[..3]));
    }
}
