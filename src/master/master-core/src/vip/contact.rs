//! Tracks this master's contact with a quorum, more closely than readiness does. A
//! partitioned master stays ready for ten seconds, too long to keep the virtual IP.

use std::time::Duration;

use barque_store::Store;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Pause between two reads.
const PROBE_PERIOD: Duration = Duration::from_millis(250);
/// Contact is interrupted after this long without a confirmed read.
const MAX_GAP: Duration = Duration::from_secs(1);
/// After an outage, the holder has this long to regain contact too.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The latest run of reads that a quorum confirmed.
#[derive(Debug, Clone, Copy)]
pub struct Contact {
    since: Instant,
    /// When the last one was confirmed.
    pub last: Instant,
}

impl Contact {
    fn confirmed(before: Option<Self>, now: Instant) -> Self {
        Self { since: before.filter(|it| it.is_current(now)).map_or(now, |it| it.since), last: now }
    }

    /// Whether a write is likely to commit now, and not when an outage ends.
    pub fn is_current(self, now: Instant) -> bool {
        now - self.last < MAX_GAP
    }

    /// Whether it has lasted so long that a master without contact is at fault itself.
    pub fn is_settled(self) -> bool {
        self.last - self.since >= SETTLE_TIME
    }
}

/// Reads for as long as `contact` has a receiver.
pub async fn probe(store: impl Store, contact: watch::Sender<Option<Contact>>) {
    while !contact.is_closed() {
        if store.read_barrier(super::UNREADY).await.is_ok() {
            contact.send_modify(|it| *it = Some(Contact::confirmed(*it, Instant::now())));
        }
        sleep(PROBE_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contact_outlasts_an_election_but_must_settle_after_an_outage() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let after = |reads: &[u64]| reads.iter().fold(None, |it, ms| Some(Contact::confirmed(it, at(*ms)))).unwrap();
        let elected = after(&[0, 250, 1_100]);
        assert!(elected.is_settled() && elected.is_current(at(1_400)));
        assert!(!elected.is_current(at(1_100) + super::super::UNREADY), "no takeover when all lose the quorum");
        assert!(!after(&[0, 250, 1_100, 9_000, 9_250]).is_settled());
        assert!(after(&[0, 9_000, 9_500, 10_000]).is_settled());
    }
}
