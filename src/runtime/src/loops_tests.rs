//! The driver, on a paused clock.

use std::sync::Arc;

use async_trait::async_trait;
use barque_api::StatusError;
use barque_api::world::World;
use barque_store::{Draft, Key, MemoryStore, Op, Record, Store};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{Client, EventSource, LeaderToken, Write};

struct NoClient;

#[async_trait]
impl Client for NoClient {
    async fn write(&self, _: Term, _: EventSource, _: Write) -> Result<Arc<Record>, StatusError> {
        Err(StatusError::internal("these loops write no objects"))
    }

    async fn write_all(&self, _: Term, _: EventSource, _: Vec<Write>) -> Vec<Result<Arc<Record>, StatusError>> {
        Vec::new()
    }
}

/// Fails while there is a Secret, and asks for a timer while there is a Pod.
struct Probe(Arc<Mutex<Vec<Instant>>>);

impl Loop for Probe {
    const NAME: &'static str = "probe";
    const WATCHES: &'static [&'static str] = &["pods", "secrets"];
    const REST: Duration = Duration::from_secs(1);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        self.0.lock().push(Instant::now());
        let snapshot = pass.context.store.view().snapshot();
        if snapshot.count("pods") > 0 {
            pass.again_after(Duration::from_secs(20));
        }
        if snapshot.count("secrets") > 0 { Err("the server\nrefuses".into()) } else { Ok(()) }
    }
}

struct Running {
    context: DutyContext,
    passes: Arc<Mutex<Vec<Instant>>>,
    began: Instant,
}

impl Running {
    fn start() -> Self {
        let store = Arc::new(MemoryStore::default());
        let token = LeaderToken::new(store.leadership().borrow().term, CancellationToken::new());
        let context = DutyContext { store, client: Arc::new(NoClient), token, world: World::system() };
        let (passes, driven) = (Arc::<Mutex<Vec<Instant>>>::default(), context.clone());
        let probe = Probe(Arc::clone(&passes));
        tokio::spawn(async move { drive(probe, &driven).await });
        Self { context, passes, began: Instant::now() }
    }

    /// Writes, and lets so many milliseconds pass.
    async fn write(&self, op: Op, then_ms: u64) {
        assert_eq!(self.context.commit(Vec::new(), vec![op]).await, Ok(true));
        sleep(Duration::from_millis(then_ms)).await;
    }

    /// In quarters of a second.
    fn passes(&self) -> Vec<u128> {
        self.passes.lock().iter().map(|at| (*at - self.began).as_millis() / 250).collect()
    }

    fn problems(&self, term: Term) -> Vec<String> {
        problems(&self.context.store.view().snapshot(), term)
    }
}

fn put(resource: &str, name: &str) -> Op {
    Op::Put(Key::new(resource, "", name), Draft::encode(&barque_api::Object::default()))
}

#[tokio::test(start_paused = true)]
async fn only_watched_changes_and_timers_start_a_pass() {
    let running = Running::start();
    sleep(Duration::from_secs(5)).await;
    running.write(put("nodes", "a"), 5_000).await;
    running.write(put("pods", "a"), 100).await;
    running.write(put("pods", "b"), 100).await;
    running.write(put("pods", "c"), 30_000).await;
    assert_eq!(running.passes(), [0, 40, 44, 124], "at the start, a change, two within the rest, the timer");
}

#[tokio::test(start_paused = true)]
async fn a_failure_backs_off_and_is_shown_while_it_lasts_in_its_term() {
    let running = Running::start();
    let term = running.context.token.term();
    sleep(Duration::from_secs(5)).await;
    running.write(put("secrets", "a"), 1_000).await;
    assert!(running.problems(term).is_empty(), "a short failure is not stored");
    running.write(put("pods", "a"), 7_000).await;
    assert_eq!(running.passes(), [0, 20, 21, 23, 27, 35, 51]);
    assert_eq!(running.problems(term), ["the leader's loop `probe` fails: the serverrefuses"]);
    assert!(running.problems(Term(term.0 + 1)).is_empty());
    running.write(Op::Delete(Key::new("secrets", "", "a")), 15_000).await;
    assert_eq!(running.context.store.view().snapshot().count(FAILURES.resource()), 0);
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_writes_nothing() {
    let mut context = Running::start().context;
    context.token = LeaderToken::new(Term(context.token.term().0 - 1), CancellationToken::new());
    assert_eq!(context.commit(Vec::new(), vec![put("pods", "a")]).await, Ok(false));
    assert_eq!(context.store.view().snapshot().count("pods"), 0);
}
