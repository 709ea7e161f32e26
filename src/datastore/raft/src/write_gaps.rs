//! How long writes stall when the leader changes: from the last contact with the old
//! leader (on that leader, with a quorum) until an entry of the new term is applied.
//! Most of that is failure detection, during which a follower still names a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_store::Term;
use tokio::time::Instant;

use crate::metrics::CHANGES;

/// The latest gaps, by the term that ended each.
#[derive(Debug, Default)]
pub(crate) struct WriteGaps {
    /// The last term that committed an entry.
    term: u64,
    last_contact: Option<Instant>,
    gaps: BTreeMap<Term, Duration>,
}

impl WriteGaps {
    /// The leader of `term` was working at this time.
    pub fn contact(&mut self, term: u64, at: Instant) {
        if term == self.term {
            self.last_contact = self.last_contact.max(Some(at));
        }
    }

    /// An entry of the current term has been applied.
    pub fn applied(&mut self, term: u64, now: Instant) {
        if term <= self.term {
            return;
        }
        self.term = term;
        // A master that has just started did not see the gap begin.
        let Some(since) = self.last_contact else { return };
        self.last_contact = Some(now);
        self.gaps.insert(Term(term), now - since);
        if self.gaps.len() > CHANGES {
            self.gaps.pop_first();
        }
    }

    pub fn by_term(&self) -> BTreeMap<Term, Duration> {
        self.gaps.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_spans_detection_and_terms_that_committed_nothing() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut gaps = WriteGaps::default();
        gaps.applied(1, at(0));
        gaps.contact(1, at(100));
        gaps.applied(1, at(400));
        gaps.contact(2, at(500));
        gaps.contact(3, at(558));
        gaps.applied(3, at(570));
        assert_eq!(gaps.by_term(), BTreeMap::from([(Term(3), Duration::from_millis(470))]));
    }
}
