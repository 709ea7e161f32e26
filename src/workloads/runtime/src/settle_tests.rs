//! A controller must not decide again while a write of its own may still commit: it
//! would, for one, delete other Pods on top of the first ones.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::world::World;
use barque_api::{Object, Reason, StatusError};
use barque_store::{Draft, Key, Leadership, MemoryStore, Op, RequestId, Store, StoreError, Txn, TxnOutcome};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    Client, Controller, Duty, DutyContext, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext,
    Record, Revision, Term, View, Write, WriteKind, run_controller, run_duties,
};

/// A leader whose writes get no response and commit only with the next proposal, and a
/// controller on it that creates a ConfigMap.
struct Stalled {
    store: MemoryStore,
    uncommitted: Mutex<Option<Txn>>,
    leadership: watch::Sender<Leadership>,
    /// A write ends with the loss of the quorum, not with a timeout.
    loses_quorum: bool,
    /// Whether each pass saw the ConfigMap.
    passes: mpsc::UnboundedSender<bool>,
}

impl Store for Stalled {
    fn propose(&self, txn: Txn, timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
        let earlier = self.uncommitted.lock().take();
        async move {
            if let Some(earlier) = earlier {
                self.store.propose(earlier, timeout).await?;
            }
            self.store.propose(txn, timeout).await
        }
        .boxed()
    }

    fn read_barrier(&self, timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
        self.store.read_barrier(timeout)
    }

    fn view(&self) -> &Arc<View> {
        self.store.view()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }
}

#[async_trait]
impl Client for Stalled {
    async fn write(&self, _: Term, _: EventSource, write: Write) -> Result<Arc<Record>, StatusError> {
        let object = Object::from_value(json!({"metadata": {"name": write.name}})).unwrap();
        let ops = vec![Op::Put(Key::new(write.resource, "default", write.name.as_str()), Draft::encode(&object))];
        *self.uncommitted.lock() =
            Some(Txn { request_id: RequestId(1), actor_term: None, preconditions: Vec::new(), ops });
        if self.loses_quorum {
            self.leadership.send_modify(|leadership| leadership.established = false);
            std::future::pending::<()>().await;
        }
        Err(StatusError::new(Reason::Timeout, "the outcome is unknown"))
    }

    async fn write_all(&self, _: Term, _: EventSource, writes: Vec<Write>) -> Vec<Result<Arc<Record>, StatusError>> {
        writes.iter().map(|_| Err(StatusError::internal("the controller has no batches"))).collect()
    }
}

impl Controller for Stalled {
    fn name(&self) -> &'static str {
        "stalled"
    }

    fn source(&self) -> EventSource {
        EventSource("stalled")
    }

    fn watches(&self) -> &'static [&'static str] {
        &["configmaps"]
    }

    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new("default", "a")]
    }

    fn keys(&self, _: &Event, _: &Picture) -> Vec<ObjectName> {
        Vec::new()
    }

    fn reconcile(&self, context: &ReconcileContext, _: &ObjectName) -> Reconcile {
        let exists = context.snapshot.count("configmaps") > 0;
        let _ = self.passes.send(exists);
        if exists {
            return Reconcile::done();
        }
        let (namespace, name) = ("default".to_owned(), "a".to_owned());
        Reconcile::write(Write { resource: "configmaps", namespace, name, kind: WriteKind::Create(Object::default()) })
    }
}

struct StalledDuty(Arc<Stalled>);

#[async_trait]
impl Duty for StalledDuty {
    fn name(&self) -> &'static str {
        "stalled"
    }

    async fn run(&self, context: DutyContext) {
        run_controller(Arc::clone(&self.0) as _, context).await;
    }

    /// The quorum is back, in the same term.
    async fn stand_by(&self, _view: &View) {
        self.0.leadership.send_modify(|leadership| leadership.established = true);
    }
}

/// Whether the first two passes saw the ConfigMap.
async fn first_passes(loses_quorum: bool) -> [Option<bool>; 2] {
    let (passes, mut seen) = mpsc::unbounded_channel();
    let leadership = watch::Sender::new(Leadership { term: Term(1), leader: None, established: true });
    let (store, uncommitted) = (MemoryStore::default(), Mutex::default());
    let leader = Arc::new(Stalled { store, uncommitted, leadership, loses_quorum, passes });
    let duties: Vec<Arc<dyn Duty>> = vec![Arc::new(StalledDuty(Arc::clone(&leader)))];
    let (store, client) = (Arc::clone(&leader) as Arc<dyn Store>, leader as Arc<dyn Client>);
    tokio::spawn(run_duties(store, client, World::system(), duties, HashSet::new(), CancellationToken::new()));
    let both = async { [seen.recv().await, seen.recv().await] };
    tokio::time::timeout(Duration::from_mins(1), both).await.unwrap()
}

#[tokio::test]
async fn the_pass_after_a_timeout_sees_the_write() {
    assert_eq!(first_passes(false).await, [Some(false), Some(true)]);
}

#[tokio::test]
async fn a_leader_that_regains_its_quorum_sees_its_earlier_writes() {
    assert_eq!(first_passes(true).await, [Some(false), Some(true)]);
}
