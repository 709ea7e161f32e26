//! Whether anybody watches releases. A leader of an earlier version has no such controller, and a
//! newer one may have it switched off, so the controller records the term in which it runs.

use std::time::Duration;

use barque_api::{Reason, StatusError};
use barque_store::{Key, Op, Snapshot, Term};
use tokio::time::Instant;

use crate::pipeline::Pipeline;
use crate::records;

/// What to tell people while [`is_watched`] is false.
pub const UNWATCHED: &str =
    "the leader does not watch releases: upgrade all masters, and do not switch off the controller `releases`";

/// How long a new leader may take to start the controller.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

fn key() -> Key {
    Key::new("releasewatchers.barque", "", "leader")
}

/// The operation with which the controller announces itself.
pub fn watcher(term: Term) -> Op {
    records::put(key(), &term)
}

/// Whether the controller has started in this term.
pub fn is_watched(snapshot: &Snapshot, term: Term) -> bool {
    snapshot.get(&key()).and_then(|record| records::read::<Term>(record)) == Some(term)
}

impl Pipeline {
    /// Whether the present leader watches releases. False for a moment after each election.
    pub fn watches_releases(&self) -> bool {
        let term = self.store.leadership().borrow().term;
        is_watched(&self.store.view().snapshot(), term)
    }

    /// Refuses with 409 unless the leader watches releases, or with 503 if that is not known yet.
    pub(in crate::pipeline) async fn require_watcher(&self) -> Result<(), StatusError> {
        let (before, deadline) = (*self.store.leadership().borrow(), Instant::now() + START_TIMEOUT);
        while !self.watches_releases() {
            if Instant::now() >= deadline {
                let now = *self.store.leadership().borrow();
                return Err(if now.leader.is_some() && now.term == before.term {
                    StatusError::new(Reason::Conflict, format!("{UNWATCHED}; nothing was changed"))
                } else {
                    StatusError::new(Reason::ServiceUnavailable, "a leader is being elected; nothing was changed")
                });
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}
