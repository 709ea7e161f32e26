//! Compares state digests with the peers', and takes a diverged master out of service.
//!
//! A master that a majority contradicts stops, and its data stays in place: the
//! majority is not always right. Without a majority either way, a follower that
//! differs from its leader refuses clients but goes on voting, so that clients see one
//! state and a returning member can still break the tie.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use barque_proto::v1::DescribeRequest;
use barque_store::MasterId;
use futures::future::join_all;
use tokio::time::timeout;
use tracing::error;

use crate::epoch::Epoch;
use crate::store::Core;
use crate::store::status::majority;
use crate::types::MemberRole;

const COMPARE_INTERVAL: Duration = Duration::from_secs(4);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// The periodic digests and the current one, by which idle replicas are compared.
    pub(crate) fn digests(&self) -> Digests {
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
    let mut tick = core.every(COMPARE_INTERVAL);
    loop {
        tick.tick().await;
        let mut replicas = core.status().members;
        replicas.retain(|replica| replica.member.role != MemberRole::Witness);
        let replies = join_all(replicas.iter().map(|replica| core.digests_of(replica.member.id))).await;
        let peers: BTreeMap<MasterId, Digests> = replies.into_iter().flatten().collect();
        let ours = core.digests();
        for (peer, theirs) in &peers {
            let Some((index, same)) = compare(&ours, theirs) else { continue };
            if same {
                core.next_compared.fetch_max(index + 1, Ordering::Relaxed);
            } else if !core.diverged.swap(true, Ordering::Relaxed) {
                error!(%peer, index, "the state of a peer differs from ours at the same log index");
            }
        }
        let leader = core.leadership.borrow().leader;
        match judge(&ours, &peers, replicas.len(), leader) {
            Verdict::Confirmed => core.differs_from_leader.store(false, Ordering::Relaxed),
            Verdict::DiffersFromLeader => core.differs_from_leader.store(true, Ordering::Relaxed),
            Verdict::Outvoted(index) => core.quarantine(&format!("a majority has another state at log index {index}")),
            Verdict::Unknown => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
