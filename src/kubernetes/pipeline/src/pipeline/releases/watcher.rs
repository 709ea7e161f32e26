//! Whether anybody watches releases. The leader may have that controller switched off, so the controller records the
//! term in which it runs.

use std::time::Duration;

use barque_api::manifest::CAUSE_UNWATCHED;
use barque_api::{Reason, StatusError};
use barque_store::tables::{Table, registry};
use barque_store::{Op, Snapshot, Store, Term};
use tokio::time::timeout;

use crate::pipeline::Pipeline;

/// What to tell people while [`is_watched`] is false.
pub const UNWATCHED: &str = "the leader does not watch releases: do not switch off the controller `releases`";

/// How long a new leader may take to start the controller.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const WATCHERS: Table<Term> = Table::new(registry::RELEASE_WATCHERS);
const LEADER: &str = "leader";

/// The operation with which the controller announces itself.
pub fn watcher(term: Term) -> Op {
    WATCHERS.put(LEADER, &term)
}

/// Whether the controller is known to have started in this term. It overwrites any other record.
pub fn is_watched(snapshot: &Snapshot, term: Term) -> bool {
    WATCHERS.get(snapshot, LEADER) == Ok(Some(term))
}

/// Waits until the present leader watches releases. False if the store shuts down first.
async fn until_watched(store: &dyn Store) -> bool {
    // A master may learn of a term before or after it applies that term's record.
    let (mut changes, mut leadership) = (store.view().subscribe_to(&[WATCHERS.resource()]), store.leadership());
    loop {
        let term = leadership.borrow_and_update().term;
        if is_watched(&store.view().snapshot(), term) {
            return true;
        }
        let changed = tokio::select! {
            biased;
            changed = changes.changed() => changed,
            changed = leadership.changed() => changed,
        };
        if changed.is_err() {
            return false;
        }
    }
}

impl Pipeline {
    /// Whether the present leader watches releases. False for a moment after each election.
    pub fn watches_releases(&self) -> bool {
        let term = self.store.leadership().borrow().term;
        is_watched(&self.store.view().snapshot(), term)
    }

    /// Refuses with 409 unless the leader watches releases, or with 503 if that is not known yet.
    pub(in crate::pipeline) async fn require_watcher(&self) -> Result<(), StatusError> {
        let before = *self.store.leadership().borrow();
        let watched = timeout(START_TIMEOUT, until_watched(&*self.store)).await;
        let now = *self.store.leadership().borrow();
        match watched {
            Ok(true) => Ok(()),
            Err(_) if now.leader.is_some() && now.term == before.term => {
                let error = StatusError::new(Reason::Conflict, format!("{UNWATCHED}; nothing was changed"));
                Err(error.with_cause(CAUSE_UNWATCHED, UNWATCHED))
            }
            _ => Err(StatusError::new(Reason::ServiceUnavailable, "a leader is being elected; nothing was changed")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use barque_store::{MemoryStore, RequestId, Txn};
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_wait_ends_once_the_record_and_the_term_agree_whichever_comes_first() {
        let store = MemoryStore::default();
        let announce = |id, term| {
            let ops = vec![watcher(term)];
            store.propose(
                Txn { request_id: RequestId(id), actor_term: None, preconditions: Vec::new(), ops },
                START_TIMEOUT,
            )
        };
        let mut record_last = pin!(until_watched(&store));
        assert_eq!(record_last.as_mut().now_or_never(), None);
        announce(1, Term(1)).await.unwrap();
        assert_eq!(record_last.now_or_never(), Some(true));

        announce(2, Term(2)).await.unwrap();
        let mut term_last = pin!(until_watched(&store));
        assert_eq!(term_last.as_mut().now_or_never(), None);
        store.set_term(Term(2));
        assert_eq!(term_last.now_or_never(), Some(true));
    }
}
