//! Leader duties and the token under which they run.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::world::World;
use barque_api::{Reason, StatusError};
use barque_faults::Place;
use barque_store::{Op, Precondition, Record, RequestId, Store, StoreError, Term, Txn, TxnOutcome, View};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::client::Client;
use crate::metrics::Leading;
use crate::outline::Outline;

/// Proof of leadership under one term. It is handed out when leadership is
/// established and revoked when it is lost; the real fence is `apply`, which
/// refuses writes of another term.
#[derive(Clone)]
pub struct LeaderToken {
    term: Term,
    revoked: CancellationToken,
}

impl LeaderToken {
    /// A token for a term; revoked through the given handle.
    #[must_use]
    pub fn new(term: Term, revoked: CancellationToken) -> Self {
        Self { term, revoked }
    }

    /// The term under which decisions are made.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Whether leadership is known to be lost.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.revoked.is_cancelled()
    }

    /// Completes when leadership is lost.
    pub async fn revoked(&self) {
        self.revoked.cancelled().await;
    }
}

/// What a duty works with.
#[derive(Clone)]
pub struct DutyContext {
    /// The local replica.
    pub store: Arc<dyn Store>,
    /// The door for writes.
    pub client: Arc<dyn Client>,
    /// The term under which to act.
    pub token: LeaderToken,
    /// Clock and randomness.
    pub world: World,
}

/// How long [`DutyContext::commit`] waits for the outcome. On slow disks a write takes several syncs of 5 s.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Between two attempts, while nothing can be written.
const SETTLE_PAUSE: Duration = Duration::from_millis(100);

impl DutyContext {
    /// Writes internal records under the leader's term; false if a precondition failed or the term is over.
    /// Without operations it confirms leadership.
    pub async fn commit(&self, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Result<bool, StoreError> {
        let request_id = RequestId(self.world.new_request_id());
        let txn = Txn { request_id, actor_term: Some(self.token.term()), preconditions, ops };
        Ok(matches!(self.store.propose(txn, COMMIT_TIMEOUT).await?, TxnOutcome::Committed { .. }))
    }

    /// Waits until whatever was written before has been decided. A write without
    /// an answer may be on its way into the log; one that changes nothing goes
    /// the same way behind it, and when that is applied here, so is the other,
    /// or it never will be. Ends early when leadership is lost.
    pub async fn settle(&self) {
        while !self.token.is_revoked() {
            match self.commit(Vec::new(), Vec::new()).await {
                Ok(_) => return,
                Err(error) => debug!(%error, "waiting for earlier writes to commit"),
            }
            tokio::time::sleep(SETTLE_PAUSE).await;
        }
    }
}

/// Whether a failed write may still commit. [`DutyContext::settle`] waits until that is known.
pub fn is_undecided(error: &StatusError) -> bool {
    error.reason == Reason::Timeout
}

/// Something only the leader does.
#[async_trait]
pub trait Duty: Send + Sync + 'static {
    /// Name, by which configuration can switch it off (`scheduler`).
    fn name(&self) -> &'static str;

    /// Runs until the token is revoked. It is dropped then, wherever it is.
    async fn run(&self, context: DutyContext);

    /// Prepares for [`Duty::run`] while this master does not lead. It is dropped,
    /// wherever it is, before that begins and whenever else leadership changes.
    async fn stand_by(&self, _view: &View) {}
}

/// Runs all duties whenever this master leads, and has them stand by otherwise,
/// until `shutdown`.
///
/// A duty that returns or panics while the token is valid is started again.
pub async fn run_duties(
    store: Arc<dyn Store>,
    client: Arc<dyn Client>,
    world: World,
    duties: Vec<Arc<dyn Duty>>,
    switched_off: HashSet<String>,
    shutdown: CancellationToken,
) {
    let duties: Vec<_> = duties.into_iter().filter(|duty| !switched_off.contains(duty.name())).collect();
    let mut leadership = store.leadership();
    let mut last_term = None;
    loop {
        let current = *leadership.borrow_and_update();
        if current.established {
            barque_faults::reach(Place::DutyStart);
            let token = LeaderToken::new(current.term, shutdown.child_token());
            let context = DutyContext {
                store: Arc::clone(&store),
                client: Arc::clone(&client),
                token: token.clone(),
                world: world.clone(),
            };
            info!(term = %current.term, "leadership established, starting controllers");
            let resumes = last_term.replace(current.term) == Some(current.term);
            let running = async {
                // After a quorum was lost and regained, writes of this term may be uncommitted.
                if resumes {
                    context.settle().await;
                }
                read_ahead(store.view()).await;
                let mut tasks = JoinSet::new();
                for duty in &duties {
                    tasks.spawn(supervise(Arc::clone(duty), context.clone()));
                }
                while tasks.join_next().await.is_some() {}
                std::future::pending::<()>().await;
            };
            let lost = async {
                loop {
                    if leadership.changed().await.is_err() {
                        return;
                    }
                    let now = *leadership.borrow_and_update();
                    if !now.established || now.term != current.term {
                        return;
                    }
                }
            };
            tokio::select! {
                () = running => {}
                () = lost => {}
                () = shutdown.cancelled() => {}
            }
            // Dropping `running` has aborted the tasks; tell clones as well.
            token.revoked.cancel();
            info!(term = %current.term, "leadership lost, controllers stopped");
            if shutdown.is_cancelled() {
                return;
            }
            continue;
        }
        let mut standing_by = JoinSet::new();
        for duty in &duties {
            let (duty, view) = (Arc::clone(duty), Arc::clone(store.view()));
            standing_by.spawn(async move { duty.stand_by(&view).await });
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = shutdown.cancelled() => return,
        }
        standing_by.shutdown().await;
    }
}

/// Objects that one task of [`read_ahead`] reads.
const OBJECTS_PER_TASK: usize = 512;

/// Reads what most duties begin with, the Nodes and the outlines of Pods, with all
/// threads. Left to the duties, which walk in the same order, they are read at the
/// pace of one thread: who has caught up with the first reads the same object as
/// that one, at the same time. A master that has stood by has little left to read.
async fn read_ahead(view: &View) {
    let readers: [(&str, fn(&Record) -> bool, fn(&Record)); 2] = [
        ("nodes", Record::is_typed, |node| drop(node.typed::<Node>())),
        ("pods", Record::is_outlined, |pod| drop(Outline::of(pod))),
    ];
    let snapshot = view.snapshot();
    let mut tasks = JoinSet::new();
    for (resource, is_read, read) in readers {
        let unread: Vec<Arc<Record>> =
            snapshot.list(resource, None).filter(|record| !is_read(record)).cloned().collect();
        // Fewer are not worth a task.
        for part in unread.as_chunks::<OBJECTS_PER_TASK>().0 {
            let part = part.to_vec();
            tasks.spawn(async move {
                for record in &part {
                    read(record);
                }
            });
        }
    }
    // An object that cannot be read, or over which reading panics, is the duties' to deal with.
    while tasks.join_next().await.is_some() {}
}

/// Pause before a duty that ended by itself is started again.
const RESTART_PAUSE: std::time::Duration = std::time::Duration::from_millis(200);

async fn supervise(duty: Arc<dyn Duty>, context: DutyContext) {
    let _leading = Leading::new(duty.name());
    loop {
        let mut attempt = JoinSet::new();
        let (runner, its_context) = (Arc::clone(&duty), context.clone());
        attempt.spawn(async move { runner.run(its_context).await });
        match attempt.join_next().await {
            Some(Err(error)) => warn!(controller = duty.name(), %error, "controller failed; restarting it"),
            _ if context.token.is_revoked() => return,
            _ => warn!(controller = duty.name(), "controller exited early; restarting it"),
        }
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Limits, Op, Replica};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn pods_are_read_ahead_also_if_one_cannot_be() {
        let mut replica = Replica::new(Limits::default());
        for number in 0..2 * OBJECTS_PER_TASK {
            let name = format!("p{number}");
            let node = if number == 0 { json!(5) } else { json!("n") };
            let pod = Object::from_value(json!({"metadata": {"name": name}, "spec": {"nodeName": node}})).unwrap();
            let ops = vec![Op::Put(Key::new("pods", "default", name), Draft::encode(&pod))];
            let txn =
                Txn { request_id: RequestId(number as u128 + 1), actor_term: None, preconditions: Vec::new(), ops };
            replica.apply(Term(1), &[txn]);
        }
        replica.publish();
        read_ahead(replica.view()).await;
        let snapshot = replica.view().snapshot();
        let read = snapshot.list("pods", None).filter(|pod| pod.is_outlined()).count();
        assert_eq!(read, 2 * OBJECTS_PER_TASK - 1);
    }
}
