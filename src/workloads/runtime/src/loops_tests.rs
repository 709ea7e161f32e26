//! When the driver starts passes, and what it shows of their errors.

use std::sync::Arc;

use async_trait::async_trait;
use barque_api::StatusError;
use barque_api::world::World;
use barque_store::{Draft, Key, MemoryStore, Op, Record};
use tokio::sync::mpsc;
use tokio::time::timeout;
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

const DEADLINE: Duration = Duration::from_mins(1);
const TIMER: Duration = Duration::from_millis(50);

/// Sends the time and the revision of each pass. Fails while there is a Secret, and sets a timer while there is a Pod.
struct Probe(mpsc::UnboundedSender<(Instant, u64)>);

impl Loop for Probe {
    const NAME: &'static str = "probe";
    const WATCHES: &'static [&'static str] = &["pods", "secrets"];
    const BACKOFF: Backoff = Backoff::new(TIMER, Duration::from_millis(400));

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let snapshot = pass.context.store.view().snapshot();
        self.0.send((Instant::now(), snapshot.revision().0))?;
        if snapshot.count("pods") > 0 {
            pass.again_after(TIMER);
        }
        if snapshot.count("secrets") > 0 { Err("the server\x07 refuses".into()) } else { Ok(()) }
    }
}

fn leader(term: u64) -> DutyContext {
    let token = LeaderToken::new(Term(term), CancellationToken::new());
    DutyContext { store: Arc::new(MemoryStore::default()), client: Arc::new(NoClient), token, world: World::system() }
}

/// Drives a probe, and gives its passes.
fn start(context: &DutyContext) -> impl AsyncFnMut() -> (Instant, u64) {
    let ((sender, mut passes), context) = (mpsc::unbounded_channel(), context.clone());
    tokio::spawn(async move { drive(Probe(sender), &context).await });
    async move || timeout(DEADLINE, passes.recv()).await.unwrap().unwrap()
}

async fn put(context: &DutyContext, resource: &str) -> bool {
    let op = Op::Put(Key::new(resource, "", "a"), Draft::encode(&barque_api::Object::default()));
    context.commit(Vec::new(), vec![op]).await.unwrap()
}

#[tokio::test]
async fn only_watched_changes_and_timers_start_a_pass() {
    let context = leader(1);
    let mut next = start(&context);
    let (_, first) = next().await;
    put(&context, "nodes").await;
    tokio::task::yield_now().await;
    put(&context, "pods").await;
    let (changed, timed) = (next().await, next().await);
    assert_eq!((changed.1, timed.1), (first + 2, first + 2));
    assert!(timed.0 - changed.0 >= TIMER);
}

#[tokio::test]
async fn a_failure_backs_off_and_is_shown_while_it_lasts_in_its_term() {
    let context = leader(1);
    let shown = |term| failures(&context.store.view().snapshot(), Term(term));
    put(&context, "secrets").await;
    let mut next = start(&context);
    let mut last = next().await.0;
    for factor in [1, 2, 4] {
        let now = next().await.0;
        assert!(now - std::mem::replace(&mut last, now) >= TIMER * factor);
    }
    let mut changes = context.store.view().subscribe_to(&[FAILURES.resource()]);
    timeout(DEADLINE, changes.wait_for(|_| !shown(1).is_empty())).await.unwrap().unwrap();
    assert_eq!(
        shown(1).into_iter().map(|(_, line)| line).collect::<Vec<_>>(),
        ["the leader's loop `probe` fails: the server refuses"]
    );
    assert!(shown(2).is_empty());
    context.commit(Vec::new(), vec![Op::Delete(Key::new("secrets", "", "a"))]).await.unwrap();
    timeout(DEADLINE, changes.wait_for(|_| shown(1).is_empty())).await.unwrap().unwrap();
}

#[test]
fn the_record_keeps_its_stored_form() {
    let (mut snapshot, line) = (Snapshot::default(), "publishing by dns fails for the API");
    let about = |subject: &str| vec![(subject.to_owned(), line.to_owned())];
    let old = serde_json::json!({"value": [1, [line]]});
    snapshot.stage(&Table::<serde_json::Value>::new(registry::LOOP_FAILURES).put("a", &old));
    assert!(failures(&snapshot, Term(2)).is_empty(), "one without subjects can be decoded");
    snapshot.stage(&FAILURES.put("a", &Failures::new(Term(1), about("dns"))));
    assert_eq!(failures(&snapshot, Term(1)), about("dns"));
    let record = FAILURES.record(&snapshot, "a").unwrap();
    assert_eq!(record.field(&["value"]).unwrap(), old["value"]);
    assert_eq!(record.field(&["subjects"]).unwrap(), serde_json::json!(["dns"]));
    assert_eq!(record.uid(), "publishfailures.barque-a");
}

#[tokio::test]
async fn a_former_leader_writes_nothing() {
    let context = leader(0);
    assert!(!put(&context, "pods").await);
    assert_eq!(context.store.view().snapshot().count("pods"), 0);
}

#[tokio::test]
async fn subjects_beyond_the_last_line_are_stored_as_affected() {
    let context = leader(1);
    let mut pass = Pass { context: &context, name: "a", next: None, problems: Vec::new(), affected: Affected::new() };
    for number in 0..=MAX_LINES {
        pass.report_about(&format!("volume {number}"), "it fails");
    }
    let mut snapshot = Snapshot::default();
    snapshot.stage(&FAILURES.put("a", &Failures { affected: pass.affected, ..Failures::new(Term(1), pass.problems) }));
    assert_eq!(affected(&snapshot, Term(1), "volume 9"), ["volume 10"]);
    assert!(affected(&snapshot, Term(2), "volume 9").is_empty());
}
