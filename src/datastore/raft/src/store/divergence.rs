//! Compares state digests with the peers', and takes a diverged master out of service.
//!
//! A master that a majority contradicts stops, and its data stays in place: the
//! majority is not always right. Without a majority either way, a follower that
//! differs from its leader refuses clients but goes on voting, so that clients see one
//! state and a returning member can still break the tie. It campaigns last, and hands
//! over if it is elected. If no peer keeps the leadership, it serves its own state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use barque_model::member::MemberRole;
use barque_proto::v1::DescribeRequest;
use barque_raft_model::epoch::Epoch;
use barque_raft_model::majority;
use barque_store::MasterId;
use futures::future::join_all;
use tokio::time::timeout;
use tracing::{error, warn};

use crate::store::Core;
use crate::store::placement::Reason;

const COMPARE_INTERVAL: Duration = Duration::from_secs(4);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Comparisons after which a leader that refuses clients stops trying to hand over.
const MAX_TRANSFERS: usize = 15;

/// Recent attempts to hand over. Bounded, or two masters could pass leadership back and forth forever.
#[derive(Default)]
struct Transfers {
    attempts: usize,
    idle_rounds: usize,
}

impl Transfers {
    /// Counts one comparison, and returns whether the attempts are used up.
    fn exhausted(&mut self, is_due: bool) -> bool {
        self.idle_rounds = if is_due { 0 } else { self.idle_rounds.saturating_add(1) };
        self.attempts = if self.idle_rounds > MAX_TRANSFERS { 0 } else { self.attempts + usize::from(is_due) };
        is_due && self.attempts > MAX_TRANSFERS
    }
}

/// Digests of one replica's state, by log index.
type Digests = BTreeMap<u64, u64>;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// A majority has this master's state.
    Confirmed,
    /// A majority agrees on another state at this log index.
    Outvoted(u64),
    DiffersFromLeader,
    Unknown,
}

/// The latest log index that both know, and whether they agree there.
fn compare(ours: &Digests, theirs: &Digests) -> Option<(u64, bool)> {
    ours.iter().rev().find_map(|(index, digest)| Some((*index, theirs.get(index)? == digest)))
}

/// `replicas` counts the members that keep objects, this master included.
fn judge(ours: &Digests, peers: &BTreeMap<MasterId, Digests>, replicas: usize, leader: Option<MasterId>) -> Verdict {
    let agrees = |theirs: &Digests| compare(ours, theirs).map(|(_, same)| same);
    if 1 + peers.values().filter(|theirs| agrees(theirs) == Some(true)).count() >= majority(replicas) {
        return Verdict::Confirmed;
    }
    for (index, own) in ours.iter().rev() {
        let others = || peers.values().filter_map(|theirs| theirs.get(index)).filter(|digest| *digest != own);
        if others().any(|digest| others().filter(|other| *other == digest).count() >= majority(replicas)) {
            return Verdict::Outvoted(*index);
        }
    }
    match leader.and_then(|leader| agrees(peers.get(&leader)?)) {
        Some(false) => Verdict::DiffersFromLeader,
        _ => Verdict::Unknown,
    }
}

impl Core {
    /// Whether this member could not serve clients as the leader.
    pub(crate) fn campaigns_last(&self) -> bool {
        self.own.witness || self.differs_from_leader.load(Ordering::Relaxed)
    }

    fn leads_in_doubt(&self) -> bool {
        self.differs_from_leader.load(Ordering::Relaxed) && self.leadership.borrow().leader == Some(self.id)
    }

    /// What peers are told. A leader in doubt tells nothing, or its followers would refuse clients too.
    pub(crate) fn digests(&self) -> Digests {
        if self.leads_in_doubt() { Digests::new() } else { self.own_digests() }
    }

    /// The periodic digests and the current one, by which idle replicas are compared.
    fn own_digests(&self) -> Digests {
        let now = self.state.summary();
        let current = now.applied.filter(|_| !self.own.witness).map(|id| (id.index, now.digest));
        self.state.digests().into_iter().chain(current).map(|(index, digest)| (index, digest.0)).collect()
    }

    async fn digests_of(self: &Arc<Self>, peer: MasterId) -> Option<(MasterId, Digests)> {
        let mut client = self.links.get(peer)?.client()?;
        let reply = timeout(DESCRIBE_TIMEOUT, client.describe(DescribeRequest {})).await.ok()?.ok()?.into_inner();
        let digests = reply.digests.iter().map(|told| (told.log_index, told.digest));
        self.heard(Epoch::of(reply.term), peer).then(|| (peer, digests.collect()))
    }
}

/// See the module's documentation.
pub(crate) async fn run(core: Arc<Core>) {
    let mut tick = core.schedule.every(COMPARE_INTERVAL);
    let mut transfers = Transfers::default();
    loop {
        tick.tick().await;
        let mut replicas = core.status().members;
        replicas.retain(|replica| replica.member.role != MemberRole::Witness);
        let replies = join_all(replicas.iter().map(|replica| core.digests_of(replica.member.id))).await;
        let peers: BTreeMap<MasterId, Digests> = replies.into_iter().flatten().collect();
        let ours = core.own_digests();
        for (peer, theirs) in &peers {
            let Some((index, same)) = compare(&ours, theirs) else { continue };
            if same {
                core.next_compared.fetch_max(index + 1, Ordering::Relaxed);
            } else if !core.diverged.swap(true, Ordering::Relaxed) {
                error!(%peer, index, "state divergence: the state of a peer differs from ours at the same log index");
            }
        }
        let leader = core.leadership.borrow().leader;
        match judge(&ours, &peers, replicas.len(), leader) {
            Verdict::Confirmed => core.differs_from_leader.store(false, Ordering::Relaxed),
            Verdict::DiffersFromLeader => core.differs_from_leader.store(true, Ordering::Relaxed),
            Verdict::Outvoted(index) => core.quarantine(&format!("a majority has another state at log index {index}")),
            Verdict::Unknown => {}
        }
        let mut heirs = core.voters();
        heirs.retain(|id| *id != core.id && peers.contains_key(id));
        let is_due = core.leads_in_doubt() && !heirs.is_empty();
        if transfers.exhausted(is_due) {
            warn!("no other master took over leadership; serving this master's diverged state");
            core.differs_from_leader.store(false, Ordering::Relaxed);
        } else if is_due {
            let heir = heirs[transfers.attempts % heirs.len()];
            if let Err(error) = core.resign(vec![heir], Reason::Unfit, TRANSFER_TIMEOUT).await {
                warn!(transferee = %heir, %error, "this diverged master could not transfer leadership");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_is_not_passed_back_and_forth_forever() {
        let gives_up = |period: usize| {
            let mut transfers = Transfers::default();
            (0..1000_usize).any(|round| transfers.exhausted(round.is_multiple_of(period)))
        };
        assert!(gives_up(1) && gives_up(2));
        assert!(!gives_up(MAX_TRANSFERS + 2), "separate elections do not add up");
    }

    #[test]
    fn only_a_majority_that_agrees_stops_a_master() {
        let ours = Digests::from([(64, 1), (70, 2)]);
        // The first peer leads.
        for (peers, replicas, expected) in [
            (vec![], 1, Verdict::Confirmed),
            (vec![], 3, Verdict::Unknown),
            (vec![(71, 9), (71, 9)], 3, Verdict::Unknown),
            (vec![(70, 9), (64, 1)], 3, Verdict::Confirmed),
            (vec![(64, 9), (64, 9)], 3, Verdict::Outvoted(64)),
            (vec![(64, 8), (64, 9)], 3, Verdict::DiffersFromLeader),
            (vec![(70, 9)], 2, Verdict::DiffersFromLeader),
            (vec![(70, 9), (70, 9)], 5, Verdict::DiffersFromLeader),
            (vec![(70, 2), (70, 9), (70, 9)], 5, Verdict::Unknown),
            (vec![(70, 2), (70, 9), (70, 9), (70, 9)], 5, Verdict::Outvoted(70)),
        ] {
            let told = (1..).map(MasterId).zip(peers.iter().map(|digest| Digests::from([*digest]))).collect();
            assert_eq!(judge(&ours, &told, replicas, Some(MasterId(1))), expected, "{peers:?} of {replicas}");
        }
    }
}
