//! Runs a controller: list, then follow changes without a gap; one queue;
//! several reconciliations at once, never two of one key.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use barque_api::{Reason, StatusError};
use barque_faults::Place;
use barque_process::tick;
use barque_store::{Event, EventKind, ObjectName, Revision, Snapshot, Term, View};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument as _, debug, error_span, warn};

use crate::client::{Client, EventSource, Write, WriteKind, is_stale_term};
use crate::controller::{Controller, EventNote, Picture, Reconcile, ReconcileContext};
use crate::duty::{DutyContext, is_undecided};
pub use crate::events::record_event;
use crate::events::{EventFilter, record_events};
use crate::panics;
use crate::queue::WorkQueue;

/// Changes read from the history in one go.
const CHANGES_PER_READ: usize = 1_024;
/// Objects looked at before other tasks get their turn.
const OBJECTS_PER_TURN: usize = 256;
/// Objects looked at before the changes that were made meanwhile are.
const OBJECTS_PER_FOLLOW: usize = 1_024;
/// After that many objects, in a look at the whole store: a thread that never
/// sleeps waits its turn on a busy machine, and all duties with it.
const SURVEY_PAUSE: Duration = Duration::from_millis(1);
/// From one look at the changes to the next, for controllers that watch
/// everything: what is written in between is looked at together.
const LOOK_PERIOD: Duration = Duration::from_millis(10);
/// Writes handed to the client in one go.
const WRITES_PER_CALL: usize = 256;

/// Passes whose events may wait to be recorded; those of more are dropped.
const PASSES_WITH_EVENTS: usize = 1_024;

/// Tells a controller that there are changes to look at.
struct News {
    revisions: watch::Receiver<Revision>,
    /// From one look to the next, at least.
    period: Duration,
    /// The next look is not before.
    rested: Instant,
}

impl News {
    fn new(controller: &dyn Controller, view: &View) -> Self {
        let (revisions, period) = if controller.watches_everything() {
            (view.subscribe(), LOOK_PERIOD)
        } else {
            (view.subscribe_to(controller.woken_by()), Duration::ZERO)
        };
        Self { revisions, period, rested: Instant::now() }
    }

    /// Completes when there are changes: at once, unless the last look was a
    /// moment ago. False when there will never be any. Nothing is lost when it
    /// is dropped before.
    async fn come(&mut self) -> bool {
        // The pause comes first: until it is over, changes wake nobody.
        if Instant::now() < self.rested {
            tokio::time::sleep_until(self.rested).await;
        }
        let there_are = self.revisions.changed().await.is_ok();
        self.revisions.mark_unchanged();
        self.rested = Instant::now() + self.period;
        there_are
    }
}

/// When a key is looked at again after a pass.
struct Next {
    /// Even if nothing changes.
    requeue_after: Option<Duration>,
    /// Not before, whatever changes.
    rest: Option<Duration>,
}

/// Runs until the context's token is revoked (by being dropped).
pub async fn run_controller(controller: Arc<dyn Controller>, context: DutyContext) {
    let (notes, recorded) = mpsc::channel(PASSES_WITH_EVENTS);
    tokio::select! {
        () = record(&context, controller.source(), recorded) => {}
        () = work(Arc::clone(&controller), context.clone(), notes) => {}
    }
}

/// Records events off the path of passes, those of several passes together.
async fn record(context: &DutyContext, source: EventSource, mut passes: mpsc::Receiver<Vec<EventNote>>) {
    let filter = EventFilter::default();
    let mut waiting = Vec::new();
    while passes.recv_many(&mut waiting, PASSES_WITH_EVENTS).await > 0 {
        record_events(context, &filter, source, "", waiting.drain(..).flatten().collect()).await;
    }
}

async fn work(controller: Arc<dyn Controller>, context: DutyContext, notes: mpsc::Sender<Vec<EventNote>>) {
    let mut news = News::new(controller.as_ref(), context.store.view());
    let mut queue = WorkQueue::named(controller.name());
    let mut tasks: JoinSet<(ObjectName, Result<Next, StatusError>)> = JoinSet::new();
    let mut seen = enqueue_everything(controller.as_ref(), &context, &mut queue).await;
    let started = Instant::now();
    let mut next_resync = started + controller.resync();
    // Which key a task works on, for the case that it panics.
    let mut working: HashMap<tokio::task::Id, (ObjectName, Instant)> = HashMap::new();
    // Not made anew in each round: most controllers have one for every change of a
    // Pod, and both take locks that all of them share to be set up and taken down.
    let mut revoked = pin!(context.token.revoked());
    let mut alarm = pin!(tokio::time::sleep_until(next_resync));
    loop {
        if context.token.is_revoked() {
            return;
        }
        while tasks.len() < controller.concurrency() {
            let Some(key) = queue.take(Instant::now()) else { break };
            let work = pass(Arc::clone(&controller), context.clone(), notes.clone(), started, key.clone());
            let name = controller.name();
            let span = error_span!(target: "barque_span", parent: None, "reconcile", controller = name, %key);
            working.insert(tasks.spawn(work.instrument(span)).id(), (key, Instant::now()));
        }
        queue.show_depth();
        // A key that is due while nobody is free waits for the next task to end.
        let due = if tasks.len() < controller.concurrency() { queue.next_due() } else { None };
        let wake = due.map_or(next_resync, |due| due.min(next_resync));
        if alarm.deadline() != wake {
            alarm.as_mut().reset(wake);
        }
        tokio::select! {
            () = &mut revoked => return,
            there_are = news.come() => {
                if !there_are {
                    return;
                }
                if !follow(controller.as_ref(), &context, &mut seen, &mut queue).await {
                    seen = enqueue_everything(controller.as_ref(), &context, &mut queue).await;
                }
            }
            Some(done) = tasks.join_next_with_id() => {
                let done = done.map(|(id, result)| {
                    if let Some((_, began)) = working.remove(&id) {
                        queue.worked(began.elapsed());
                    }
                    result
                });
                match done {
                    Ok((key, Ok(next))) => {
                        // What the pass itself wrote is looked at in the next one.
                        let now = Instant::now();
                        if let Some(until) = next.rest.and_then(tick::not_before) {
                            queue.rest(&key, until);
                        }
                        queue.done(&key, false, now);
                        // Objects may name times that no clock reaches.
                        if let Some(due) = next.requeue_after.and_then(tick::not_before) {
                            queue.add_at(key, due);
                        }
                    }
                    Ok((key, Err(error))) => {
                        if is_stale_term(&error) {
                            debug!(controller = controller.name(), %key, "a write from a stale term was rejected");
                        } else if matches!(error.reason, Reason::Conflict | Reason::AlreadyExists) {
                            debug!(controller = controller.name(), %key, %error, "conflict, will retry");
                        } else {
                            warn!(controller = controller.name(), %key, %error, "reconciliation failed, will retry");
                        }
                        queue.done(&key, true, Instant::now());
                    }
                    Err(failure) => {
                        // A panic: the back-off keeps a poisonous object from spinning.
                        if let Some((key, _)) = working.remove(&failure.id()) {
                            panics::report(controller.name(), &key);
                            queue.done(&key, true, Instant::now());
                        }
                    }
                }
            }
            () = &mut alarm => {
                if Instant::now() >= next_resync {
                    next_resync = Instant::now() + controller.resync();
                    seen = enqueue_everything(controller.as_ref(), &context, &mut queue).await;
                }
            }
        }
    }
}

/// Storage names of the resources whose objects the controller is told of when
/// it starts.
pub fn surveyed(controller: &dyn Controller, snapshot: &Snapshot) -> Vec<Arc<str>> {
    if surveys_everything(controller) {
        snapshot.resources()
    } else {
        controller.surveys().iter().map(|name| Arc::from(*name)).collect()
    }
}

fn surveys_everything(controller: &dyn Controller) -> bool {
    controller.watches_everything() && controller.surveys().is_empty()
}

/// The watched resources that have changed since a revision: many are woken by every
/// write, and few resources have changed then.
fn changed<'a>(controller: &dyn Controller, snapshot: &'a Snapshot, since: Revision) -> Vec<&'a str> {
    if controller.watches_everything() {
        snapshot.changed_since(since)
    } else {
        controller.watches().iter().copied().filter(|name| snapshot.changed(name) > since).collect()
    }
}

/// The keys that a change concerns; none if the controller panics over it: then
/// it is asked again at the next change or resync.
fn keys_of(controller: &dyn Controller, event: &Event, picture: &Picture) -> Vec<ObjectName> {
    panics::guard(controller.name(), event.record.key(), || controller.keys(event, picture)).unwrap_or_default()
}

/// Asks the controller about every object as if it had just been added. Gives
/// the revision up to which it has been told of everything.
async fn enqueue_everything(controller: &dyn Controller, context: &DutyContext, queue: &mut WorkQueue) -> Revision {
    let snapshot = context.store.view().snapshot();
    let (resources, mut seen) = (surveyed(controller, &snapshot), snapshot.revision());
    drop(snapshot);
    let mut keys: HashSet<_> = controller.always().into_iter().collect();
    let mut asked = 0_usize;
    for resource in resources {
        let mut last: Option<ObjectName> = None;
        loop {
            // A new snapshot for each turn: one for all would keep every version alive
            // that is replaced meanwhile. What changes after `seen` is followed.
            let picture = Picture::of(context.store.view());
            let turn_ends = (asked + 1).next_multiple_of(OBJECTS_PER_TURN);
            let records = picture.list_after(&resource, None, last.as_ref());
            for record in records.take(turn_ends - asked) {
                let event = Event::new(EventKind::Added, Arc::clone(record), None);
                keys.extend(keys_of(controller, &event, &picture));
                last = Some(record.key().object.clone());
                asked += 1;
            }
            drop(picture);
            if asked < turn_ends {
                break;
            }
            // With many objects this takes a while; others want to run too.
            tokio::task::yield_now().await;
            // Or the history of a busy store would be gone in the end, and all would
            // begin anew. If it is gone even so, the next look finds that out.
            if asked.is_multiple_of(OBJECTS_PER_FOLLOW) {
                follow(controller, context, &mut seen, queue).await;
                if surveys_everything(controller) {
                    tokio::time::sleep(SURVEY_PAUSE).await;
                }
            }
        }
    }
    let mut keys: Vec<_> = keys.into_iter().collect();
    keys.sort();
    for key in keys {
        queue.add(key);
    }
    seen
}

/// Reads the changes since `seen`; false when the history no longer reaches.
async fn follow(
    controller: &dyn Controller,
    context: &DutyContext,
    seen: &mut Revision,
    queue: &mut WorkQueue,
) -> bool {
    let view = context.store.view();
    let picture = Picture::of(view);
    let target = picture.revision();
    for resource in changed(controller, &picture, *seen) {
        let mut after = *seen;
        while after < target {
            let Ok((events, complete)) = view.changes(resource, after, CHANGES_PER_READ) else { return false };
            for event in events {
                for key in keys_of(controller, &event, &picture) {
                    queue.add(key);
                }
            }
            after = complete;
            if after < target {
                tokio::task::yield_now().await;
            }
        }
    }
    *seen = target;
    true
}

async fn pass(
    controller: Arc<dyn Controller>,
    context: DutyContext,
    sender: mpsc::Sender<Vec<EventNote>>,
    started: Instant,
    key: ObjectName,
) -> (ObjectName, Result<Next, StatusError>) {
    let reconcile = {
        let input = ReconcileContext {
            picture: Picture::of(context.store.view()),
            now: context.world.now(),
            running_for: started.elapsed(),
            world: context.world.clone(),
        };
        controller.reconcile(&input, &key)
    };
    let next = Next { requeue_after: reconcile.requeue_after, rest: reconcile.rest };
    let (notes, result) =
        carry_out(context.client.as_ref(), context.token.term(), controller.source(), reconcile).await;
    if !notes.is_empty()
        && let Err(error) = sender.try_send(notes)
    {
        debug!(controller = controller.name(), %error, "event queue is full; dropping events");
    }
    // The next pass must see this one's writes, or it would repeat them with other Pods.
    if result.as_ref().is_err_and(is_undecided) {
        context.settle().await;
    }
    (key, result.map(|()| next))
}

/// Executes the writes of a reconciliation and gives back the events to
/// record: those of writes that succeeded even if a later one failed.
pub async fn carry_out(
    client: &dyn Client,
    term: Term,
    source: EventSource,
    reconcile: Reconcile,
) -> (Vec<EventNote>, Result<(), StatusError>) {
    let mut told = Vec::new();
    for batch in reconcile.batches {
        let (mut failure, mut tolerated) = (None, None);
        let mut waiting = batch.writes.into_iter();
        while !waiting.as_slice().is_empty() && failure.is_none() {
            let (writes, notes): (Vec<Write>, Vec<Vec<EventNote>>) =
                waiting.by_ref().take(WRITES_PER_CALL).map(|planned| (planned.write, planned.notes)).unzip();
            let deletes: Vec<bool> = writes.iter().map(is_delete).collect();
            barque_faults::reach(Place::DutyWrites);
            let results = client.write_all(term, source, writes).await;
            for ((result, notes), delete) in results.into_iter().zip(notes).zip(deletes) {
                match result {
                    Ok(_) => told.extend(notes),
                    Err(error) if delete && error.reason == Reason::NotFound => {}
                    Err(error) if batch.best_effort && !is_stale_term(&error) => {
                        debug!(source = source.0, %error, "a write failed; continuing with the rest of the batch");
                        tolerated = tolerated.or(Some(error));
                    }
                    // The caller must learn of it, whatever else failed.
                    Err(error) if is_undecided(&error) => failure = Some(error),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        let ends = failure.is_some();
        if let Some(error) = failure.or(tolerated) {
            if let Some(on_failure) = batch.on_failure.filter(|_| !is_stale_term(&error)) {
                let aftermath = on_failure(&error);
                for write in aftermath.writes {
                    if let Err(second) = client.write(term, source, write).await {
                        debug!(source = source.0, error = %second, "the failure handler of a batch also failed");
                        break;
                    }
                }
                told.extend(aftermath.events);
            }
            if ends {
                return (told, Err(error));
            }
        }
    }
    for write in reconcile.writes {
        let delete = is_delete(&write);
        match client.write(term, source, write).await {
            Ok(_) => {}
            Err(error) if delete && error.reason == Reason::NotFound => {}
            Err(error) => return (told, Err(error)),
        }
    }
    told.extend(reconcile.events);
    (told, Ok(()))
}

fn is_delete(write: &Write) -> bool {
    matches!(write.kind, WriteKind::Delete(_))
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use barque_api::Object;
    use barque_api::world::World;
    use barque_store::{Draft, Key, MemoryStore, Op, Record, RequestId, Store, Txn};
    use parking_lot::Mutex;
    use serde_json::json;
    use tokio::task::yield_now;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::client::DeleteOptions;
    use crate::controller::{Aftermath, Batch, EventType, OnFailure};
    use crate::duty::LeaderToken;

    const DEADLINE: Duration = Duration::from_mins(1);
    /// Turns of all tasks that are over long before a pause is.
    const A_FEW_TURNS: usize = 20;

    struct NoClient;

    #[async_trait]
    impl Client for NoClient {
        async fn write(&self, _: Term, _: EventSource, _: Write) -> Result<Arc<Record>, StatusError> {
            Err(StatusError::internal("nothing is written"))
        }

        async fn write_all(
            &self,
            _: Term,
            _: EventSource,
            writes: Vec<Write>,
        ) -> Vec<Result<Arc<Record>, StatusError>> {
            writes.iter().map(|_| Err(StatusError::internal("nothing is written"))).collect()
        }
    }

    /// Notes which ConfigMaps it was told of, and at which revisions it looked. Some
    /// it works on, and over some it panics.
    struct Onlooker {
        everything: bool,
        told: Mutex<Vec<(String, Revision)>>,
        worked_on: Mutex<Vec<String>>,
    }

    impl Controller for Onlooker {
        fn name(&self) -> &'static str {
            "onlooker"
        }

        fn source(&self) -> EventSource {
            EventSource("onlooker")
        }

        fn watches(&self) -> &'static [&'static str] {
            &["configmaps"]
        }

        fn woken_by(&self) -> &'static [&'static str] {
            &["configmaps/own"]
        }

        fn watches_everything(&self) -> bool {
            self.everything
        }

        fn keys(&self, event: &Event, picture: &Picture) -> Vec<ObjectName> {
            let object = &event.record.key().object;
            self.told.lock().push((object.name.to_string(), picture.revision()));
            assert_ne!(&*object.name, "unreadable", "planted");
            if object.name.starts_with("work") { vec![object.clone()] } else { Vec::new() }
        }

        fn reconcile(&self, _: &ReconcileContext, key: &ObjectName) -> Reconcile {
            self.worked_on.lock().push(key.name.to_string());
            assert_ne!(&*key.name, "work-unfit", "planted");
            Reconcile::done()
        }
    }

    struct Scene {
        store: Arc<MemoryStore>,
        onlooker: Arc<Onlooker>,
    }

    impl Scene {
        /// With an onlooker that has been told of what was there before it.
        async fn start(everything: bool) -> Self {
            let onlooker = Arc::new(Onlooker { everything, told: Mutex::default(), worked_on: Mutex::default() });
            let scene = Self { store: Arc::default(), onlooker };
            scene.create("before").await;
            tokio::spawn(run_controller(Arc::clone(&scene.onlooker) as _, scene.context()));
            scene.until_told("before").await;
            scene
        }

        fn context(&self) -> DutyContext {
            DutyContext {
                store: Arc::clone(&self.store) as _,
                client: Arc::new(NoClient),
                token: LeaderToken::new(Term(1), CancellationToken::new()),
                world: World::system(),
            }
        }

        async fn create(&self, name: &str) {
            let object = Object::from_value(json!({"metadata": {"name": name, "namespace": "default"}}));
            let draft = Draft::encode(&object.expect("an object"));
            let txn = Txn {
                request_id: RequestId(u128::from(self.store.view().revision().0)),
                actor_term: None,
                preconditions: Vec::new(),
                ops: vec![Op::Put(Key::new("configmaps", "default", name), draft)],
            };
            self.store.propose(txn, DEADLINE).await.expect("applied");
        }

        fn has_told(&self, name: &str) -> bool {
            self.onlooker.told.lock().iter().any(|(told, _)| told == name)
        }

        async fn until_told(&self, name: &str) {
            let told = async {
                while !self.has_told(name) {
                    yield_now().await;
                }
            };
            assert!(tokio::time::timeout(DEADLINE, told).await.is_ok(), "{name}");
        }
    }

    async fn a_few_turns() {
        for _ in 0..A_FEW_TURNS {
            yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_failure_is_told_whether_or_not_it_ends_the_pass() {
        for best_effort in [false, true] {
            let note = EventNote {
                resource: "configmaps",
                object: ObjectName::new("default", "kept"),
                uid: "u1".to_owned(),
                kind: EventType::Warning,
                reason: "FailedDelete",
                message: String::new(),
                field_path: String::new(),
            };
            let on_failure: OnFailure =
                Box::new(move |_: &StatusError| Aftermath { events: vec![note], ..Aftermath::default() });
            let (namespace, name) = ("default".to_owned(), "kept".to_owned());
            let kind = WriteKind::Delete(DeleteOptions::default());
            let batch = Batch::of([Write { resource: "configmaps", namespace, name, kind }]);
            let batches = vec![Batch { on_failure: Some(on_failure), best_effort, ..batch }];
            let reconcile = Reconcile { batches, ..Reconcile::default() };
            let (told, result) = carry_out(&NoClient, Term(1), EventSource("onlooker"), reconcile).await;
            assert_eq!((told.len(), result.is_ok()), (1, best_effort));
        }
    }

    #[tokio::test]
    async fn a_look_at_very_many_objects_keeps_up_with_changes() {
        let onlooker = Arc::new(Onlooker { everything: false, told: Mutex::default(), worked_on: Mutex::default() });
        let scene = Scene { store: Arc::default(), onlooker };
        for number in 0..2 * OBJECTS_PER_FOLLOW {
            scene.create(&format!("old-{number}")).await;
        }
        let (context, mut queue) = (scene.context(), WorkQueue::default());
        let look = enqueue_everything(&*scene.onlooker, &context, &mut queue);
        let first = Arc::downgrade(&scene.store.view().snapshot());
        let change = async {
            scene.create("work").await;
            assert_eq!(first.strong_count(), 0, "a replaced snapshot is kept alive");
        };
        let (seen, ()) = tokio::join!(look, change);
        assert_eq!((seen, queue.len()), (scene.store.view().revision(), 1));
    }

    #[tokio::test]
    async fn who_watches_everything_is_told_at_once_and_then_of_many_changes_together() {
        let scene = Scene::start(true).await;
        let began = Instant::now();
        scene.create("first").await;
        a_few_turns().await;
        assert!(scene.has_told("first"), "nothing was to be waited for");
        for number in 0..200 {
            scene.create(&format!("more-{number}")).await;
            yield_now().await;
        }
        scene.until_told("more-199").await;
        let looks: HashSet<Revision> = scene.onlooker.told.lock().iter().map(|(_, revision)| *revision).collect();
        let periods = began.elapsed().as_millis() / LOOK_PERIOD.as_millis();
        // One at the start, one for the first change.
        assert!(looks.len() as u128 <= periods + 2, "{} looks in {periods} periods", looks.len());
    }

    #[tokio::test]
    async fn an_object_over_which_a_controller_panics_holds_up_no_other() {
        let scene = Scene::start(true).await;
        for name in ["unreadable", "work-unfit", "work"] {
            scene.create(name).await;
        }
        let times = |name: &str| scene.onlooker.worked_on.lock().iter().filter(|other| *other == name).count();
        let worked_on = async {
            while times("work") < 1 || times("work-unfit") < 2 {
                yield_now().await;
            }
        };
        let in_time = tokio::time::timeout(DEADLINE, worked_on).await.is_ok();
        assert!(in_time, "the others are worked on, and it is tried again: {:?}", scene.onlooker.worked_on.lock());
    }

    #[tokio::test]
    async fn changes_of_other_names_wake_nobody_and_are_told_later() {
        let scene = Scene::start(false).await;
        scene.create("other").await;
        a_few_turns().await;
        assert!(!scene.has_told("other"));
        scene.create("own").await;
        scene.until_told("own").await;
        assert!(scene.has_told("other"));
    }
}
