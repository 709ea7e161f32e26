//! Decides whether an empty master may bootstrap the cluster that its configuration lists.
//!
//! An empty disk looks the same before the first start and after a loss, and a voter
//! that does not respond may hold the only copy. So every voter must confirm that it is
//! empty. Learners need not be up, but one that has data prevents a bootstrap too.

use barque_proto::v1::DescribeReply;
use barque_store::MasterId;
use tonic::Response;

use crate::store::beginning::Stage;

/// Header of a `Describe` response whose sender knows that the cluster exists, although
/// its log may be empty: it is being rebuilt, or is in a later epoch.
pub(crate) const BOOTSTRAPPED: &str = "barque-bootstrapped";

/// What a configured member says about its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    Unreachable,
    Empty,
    /// It has found all voters empty, and nothing is committed yet.
    Bootstrapping,
    Bootstrapped,
}

impl Peer {
    pub fn of(response: &Response<DescribeReply>) -> Self {
        let reply = response.get_ref();
        let has_history = reply.next_committed_index > 0 || response.metadata().contains_key(BOOTSTRAPPED);
        match Stage::of(reply.beginning) {
            Stage::Blank if !has_history => Self::Empty,
            Stage::Founder if !has_history => Self::Bootstrapping,
            _ => Self::Bootstrapped,
        }
    }
}

/// Why a master does not bootstrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("master {0} says that the cluster exists, so only its leader can admit this one")]
    Exists(MasterId),
    #[error("master {0} does not respond, and a new cluster is bootstrapped only when all voters are up and empty")]
    Unreachable(MasterId),
}

/// Judges the responses of the other members.
pub(crate) fn obstacle(voters: &[(MasterId, Peer)], learners: &[(MasterId, Peer)]) -> Option<Obstacle> {
    if let Some((id, _)) = voters.iter().chain(learners).find(|(_, peer)| *peer == Peer::Bootstrapped) {
        return Some(Obstacle::Exists(*id));
    }
    voters.iter().find(|(_, peer)| *peer == Peer::Unreachable).map(|(id, _)| Obstacle::Unreachable(*id))
}

#[cfg(test)]
mod tests {
    use super::Peer::{Bootstrapped, Bootstrapping, Empty, Unreachable};
    use super::*;

    #[test]
    fn every_voter_must_be_empty_and_no_learner_may_have_data() {
        let numbered = |first, peers: &[Peer]| (first..).map(MasterId).zip(peers.iter().copied()).collect::<Vec<_>>();
        let check = |voters: &[Peer], learners: &[Peer]| obstacle(&numbered(2, voters), &numbered(9, learners));
        assert_eq!(check(&[], &[]), None);
        assert_eq!(check(&[Empty, Bootstrapping], &[Unreachable]), None);
        assert_eq!(check(&[Bootstrapping, Unreachable], &[]), Some(Obstacle::Unreachable(MasterId(3))));
        assert_eq!(check(&[Unreachable, Bootstrapped], &[]), Some(Obstacle::Exists(MasterId(3))));
        assert_eq!(check(&[Empty, Empty], &[Bootstrapped]), Some(Obstacle::Exists(MasterId(9))));
    }
}
