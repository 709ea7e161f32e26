//! Automatic leadership transfers: the transferee learns the reason, and one that fails or does not help delays the next.

use std::time::Duration;

use barque_model::backoff::Backoff;
use barque_store::{MasterId, Term};
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::peers::link::TRANSFER_REASON;
use crate::store::placement::Reason;
use crate::store::{Core, MembershipError, RaftStore};

/// After failed transfers, each of which has held writes back.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A transferee that is slow too within this time stays: the slowness may come with leadership.
const PROBATION: Duration = Duration::from_mins(1);

/// What this master knows of the last transfers. Time is an argument.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// The term that a transfer was to begin, why, and when.
    received: Option<(Term, Reason, Instant)>,
    /// The term of the last failure, the delay after it, and when it was.
    failed: Option<(Term, Duration, Instant)>,
}

impl Transfers {
    fn allows(&self, term: Term, reason: Reason, now: Instant) -> bool {
        let did_not_help = matches!(reason, Reason::SlowDisk | Reason::SlowPeers)
            && self.received.is_some_and(|(of, why, at)| (of, why) == (term, reason) && now < at + PROBATION);
        !did_not_help && self.failed.is_none_or(|(of, delay, at)| of != term || now >= at + delay)
    }

    fn note_failure(&mut self, term: Term, now: Instant) {
        let before = self.failed.filter(|(of, ..)| *of == term);
        self.failed = Some((term, before.map_or(BACKOFF.initial, |(_, delay, _)| BACKOFF.next(delay)), now));
    }
}

impl Core {
    /// False while this leader backs off.
    pub(crate) fn may_resign(&self, reason: Reason) -> bool {
        let term = self.leadership.borrow().term;
        self.transfers.lock().allows(term, reason, Instant::now())
    }

    /// [`Core::hand_to_one_of`], by this leader's own decision.
    pub(crate) async fn resign(
        &self,
        transferees: Vec<MasterId>,
        reason: Reason,
        wait: Duration,
    ) -> Result<MasterId, MembershipError> {
        let announce = |header: Option<MetadataValue<Ascii>>| {
            for (_, link) in self.links.all() {
                link.transfer_reason.write().clone_from(&header);
            }
        };
        announce(Some(serde_json::json!(reason).to_string().parse().expect("the names are ASCII")));
        let result = self.hand_to_one_of(transferees, wait).await;
        announce(None);
        if result.is_err() {
            let term = self.leadership.borrow().term;
            self.transfers.lock().note_failure(term, Instant::now());
        }
        result
    }

    /// Takes in the transfer request of the leader of a term. A later version's reason counts as none.
    pub(crate) fn note_transfer(&self, from: Term, headers: &MetadataMap) {
        let reason = headers.get(TRANSFER_REASON).and_then(|it| serde_json::from_slice::<Reason>(it.as_bytes()).ok());
        self.transfers.lock().received = reason.map(|reason| (Term(from.0.saturating_add(1)), reason, Instant::now()));
    }
}

impl RaftStore {
    /// Why the former leader resigned, in words, if this term began with an automatic transfer.
    #[must_use]
    pub fn transfer_reason(&self, term: Term) -> Option<String> {
        let (of, reason, _) = self.core.transfers.lock().received?;
        (of == term).then(|| reason.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_that_fails_or_does_not_help_delays_the_next() {
        let (term, now) = (Term(2), Instant::now());
        let mut transfers = Transfers { received: Some((term, Reason::SlowDisk, now)), failed: None };
        assert!(!transfers.allows(term, Reason::SlowDisk, now));
        assert!(transfers.allows(term, Reason::SlowDisk, now + PROBATION));
        assert!(transfers.allows(term, Reason::Unfit, now));
        transfers.note_failure(term, now);
        transfers.note_failure(term, now);
        let allows_after = |seconds| transfers.allows(term, Reason::Unfit, now + Duration::from_secs(seconds));
        assert_eq!([1, 2].map(allows_after), [false, true]);
        assert!(transfers.allows(Term(3), Reason::SlowDisk, now));
    }
}
