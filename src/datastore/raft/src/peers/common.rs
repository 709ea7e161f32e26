//! What a new leader knows of the others' logs from their votes.
//!
//! Its first request to a peer assumes that their logs end alike. After a conflict
//! openraft bisects, a dozen round trips with some thousand entries, unless the conflict
//! has a hint. The wire format has none, but a voter reports its last entry. If the last
//! entries of both are of one term, the shorter log is a prefix of the longer one.
//!
//! Only a response of the peer gets a hint. None may be made up here: openraft counts
//! every response as proof that the peer still follows, which confirms reads.

use std::collections::HashMap;

use barque_store::MasterId;
use openraft::raft::{ConflictHint, VoteRequest, VoteResponse};
use parking_lot::Mutex;

use crate::types::{LogId, TypeConfig, term_of};

/// For each voter, the last entry that its log and this master's had in common.
#[derive(Default)]
pub(crate) struct CommonEnds(Mutex<HashMap<MasterId, LogId>>);

/// The last entry of both logs, as far as it can be said from their ends.
fn common_end(own: Option<LogId>, voters: Option<LogId>) -> Option<LogId> {
    let (own, voters) = (own?, voters?);
    (term_of(&own) == term_of(&voters) && voters.index <= own.index).then_some(voters)
}

impl CommonEnds {
    /// Notes what a voter says of its log together with its vote.
    pub fn voted(&self, peer: MasterId, request: &VoteRequest<TypeConfig>, reply: &VoteResponse<TypeConfig>) {
        let granted = reply.vote_granted && reply.vote == request.vote;
        let end = common_end(request.last_log_id, reply.last_log_id).filter(|_| granted);
        let mut ends = self.0.lock();
        match end {
            Some(end) => ends.insert(peer, end),
            None => ends.remove(&peer),
        };
    }

    /// Where the log of a peer ends that lacks the entry `missing`, if its vote tells.
    /// Given once: after another conflict the peer's log is not what it was.
    pub fn take_hint(&self, peer: MasterId, missing: LogId) -> Option<ConflictHint<TypeConfig>> {
        let end = self.0.lock().remove(&peer)?;
        (term_of(&end) == term_of(&missing) && end.index < missing.index).then(|| ConflictHint::new(vec![end]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Vote;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    #[test]
    fn only_logs_that_end_in_one_term_are_known_to_begin_alike() {
        for (own, voters, expected) in [
            (Some(id(2, 9)), Some(id(2, 9)), Some(id(2, 9))),
            (Some(id(2, 9)), Some(id(2, 7)), Some(id(2, 7))),
            // The voter may have entries of the first term that were given up.
            (Some(id(2, 9)), Some(id(1, 7)), None),
            (Some(id(2, 9)), None, None),
            (None, None, None),
        ] {
            assert_eq!(common_end(own, voters), expected, "{own:?} {voters:?}");
        }
    }

    #[test]
    fn the_first_conflict_of_a_voter_gets_the_end_of_its_log_as_a_hint() {
        let (ends, peer) = (CommonEnds::default(), MasterId(2));
        let voted = |granted| {
            let request = VoteRequest::new(Vote::new(3, 1), Some(id(2, 100)));
            ends.voted(peer, &request, &VoteResponse::new(Vote::new(3, 1), Some(id(2, 90)), granted));
        };
        let hint = |missing| ends.take_hint(peer, missing).map(|hint| hint.log_ids);
        voted(false);
        assert_eq!(hint(id(2, 100)), None, "who refuses its vote promises nothing");
        voted(true);
        assert_eq!(hint(id(2, 100)), Some(vec![id(2, 90)]));
        assert_eq!(hint(id(2, 100)), None, "only once");
        voted(true);
        assert_eq!(hint(id(2, 90)), None, "it has lost entries since");
        voted(true);
        assert_eq!(hint(id(3, 200)), None, "it may have got entries since");
    }
}
