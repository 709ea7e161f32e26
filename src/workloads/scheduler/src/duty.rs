//! The duty: follows the store, plans all waiting Pods in one go, commits
//! binds in chunks. While a chunk is being committed its Pods count as placed,
//! so the next plan need not wait; what fails is taken back and tried again.

mod groups;
mod mirror;
mod panics;
mod status;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::world::format_time;
use barque_api::{Reason, StatusError};
use barque_runtime::duty::is_undecided;
use barque_runtime::events::{EventFilter, record_events_of};
use barque_runtime::{
    Duty, DutyContext, EventKind, EventNote, EventSource, EventType, ObjectName, Revision, View, Write, WriteKind,
};
use mirror::Mirror;
use panics::Planning;
use parking_lot::Mutex;
use status::{Attempt, Kind, Room, Scheduled, Update, Updates};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::devices::{self, ClaimStep};
use crate::failure::{Causes, Failure, Rejection};
use crate::gang::Group;
use crate::metrics::{METRICS, Outcome, Scheduling};
use crate::plan::{Bind, Plan, Preemption, Preparation, keeps_nomination, plan};
use crate::pod::{Condition, PodInfo};
use crate::profile::{Plugin, Profiles};
use crate::queue::{BACKOFF_BASE, BACKOFF_CAP, PendingQueue};
use crate::state::{ClusterState, Effect, PodChange};
use crate::storage::Step;
use crate::{SCHEDULER_NAME, writes};

/// How the scheduler works.
#[derive(Debug, Clone)]
pub struct SchedulerOptions {
    /// Pods planned in one go.
    pub pods_per_plan: usize,
    /// Binds (and conditions) handed to the client together.
    pub writes_per_chunk: usize,
    /// Chunks that may be under way at once.
    pub chunks_in_flight: usize,
    /// The whole state is read again this often, changes or not.
    pub resync: Duration,
    /// How Pods are placed, by their `schedulerName`.
    pub profiles: Arc<Profiles>,
    /// First and longest pause of a Pod that has no place.
    pub backoff: (Duration, Duration),
}

impl Default for SchedulerOptions {
    fn default() -> Self {
        Self {
            pods_per_plan: 4_096,
            writes_per_chunk: 256,
            chunks_in_flight: 16,
            resync: Duration::from_mins(10),
            profiles: Arc::default(),
            backoff: (BACKOFF_BASE, BACKOFF_CAP),
        }
    }
}

impl SchedulerOptions {
    /// Sets, for the current `profiles`, whether Pods that share a `ReadWriteOnce` claim are placed on one node.
    #[must_use]
    pub fn enforce_read_write_once(self, enforces: bool) -> Self {
        Self { profiles: Arc::new(self.profiles.enforcing_read_write_once(enforces)), ..self }
    }
}

/// Changes read from the history in one go.
const CHANGES_PER_READ: usize = 4_096;

/// Chunks of events that may wait to be recorded; more are dropped.
const CHUNKS_OF_EVENTS: usize = 256;

/// Who writes.
const SOURCE: EventSource = EventSource(SCHEDULER_NAME);

/// Bytes of the longest message of an event; conditions have all of it.
const MAX_MESSAGE: usize = 1_024;

/// An event, with the name of the profile from which it comes.
type Note = (Arc<str>, EventNote);

/// The scheduler as a leader duty named `scheduler`.
#[must_use]
pub fn duty(options: SchedulerOptions) -> Arc<dyn Duty> {
    Arc::new(Scheduler::new(options, plan))
}

/// The duty; tests put in a planning of their own.
pub(crate) struct Scheduler {
    options: SchedulerOptions,
    planning: Planning,
    /// What standing by has left for the next run.
    mirror: Mutex<Option<Mirror>>,
}

impl Scheduler {
    pub(crate) fn new(options: SchedulerOptions, planning: Planning) -> Self {
        Self { options, planning, mirror: Mutex::default() }
    }
}

#[async_trait]
impl Duty for Scheduler {
    fn name(&self) -> &'static str {
        "scheduler"
    }

    async fn run(&self, context: DutyContext) {
        let (notes, recorded) = mpsc::channel(CHUNKS_OF_EVENTS);
        let filter = EventFilter::default();
        let mirror = self.mirror.lock().take().unwrap_or_else(|| Mirror::new(&self.options.profiles));
        tokio::select! {
            () = record(&context, &filter, recorded) => {}
            () = Run::new(self, context.clone(), notes).run(mirror) => {}
        }
    }

    async fn stand_by(&self, view: &View) {
        mirror::keep_up(&self.mirror, view, &self.options.profiles).await;
    }
}

/// Records events off the path of binds, a chunk at a time.
async fn record(context: &DutyContext, filter: &EventFilter, mut chunks: mpsc::Receiver<Vec<Note>>) {
    while let Some(notes) = chunks.recv().await {
        let mut by_profile: BTreeMap<Arc<str>, Vec<EventNote>> = BTreeMap::new();
        for (profile, note) in notes {
            by_profile.entry(profile).or_default().push(note);
        }
        for (profile, notes) in by_profile {
            record_events_of(context, filter, SOURCE, &profile, "", notes).await;
        }
    }
}

/// What a chunk of writes led to.
enum Done {
    Bound(Vec<(Bind, Result<(), StatusError>)>),
    Told(Kind, Vec<(Attempt, Result<(), StatusError>)>),
    /// Room has been made for a Pod, or its claims have been seen to: those
    /// that were to get devices are named.
    Prepared(Arc<PodInfo>, Vec<ObjectName>, Result<(), StatusError>),
}

struct Run<'a> {
    options: &'a SchedulerOptions,
    planning: Planning,
    /// Pods planned in one go now: fewer than usual after a panic.
    at_once: usize,
    context: DutyContext,
    state: Box<ClusterState>,
    queue: PendingQueue,
    /// Up to where each of [`ClusterState::RESOURCES`] has been read.
    seen: [Revision; ClusterState::RESOURCES.len()],
    /// Writes under way, each a task of its own: they go on while a plan is made.
    in_flight: JoinSet<Done>,
    /// Of Pods whose bind is under way: when they were first seen, and when
    /// the plan began.
    began: HashMap<ObjectName, (Instant, Instant)>,
    /// The chunks of status updates among `in_flight`.
    updates_in_flight: usize,
    pod_updates: Updates,
    group_updates: Updates,
    /// The `FailedScheduling` events of this pass.
    warnings: Vec<Note>,
    notes: mpsc::Sender<Vec<Note>>,
}

impl<'a> Run<'a> {
    fn new(scheduler: &'a Scheduler, context: DutyContext, notes: mpsc::Sender<Vec<Note>>) -> Self {
        let options = &scheduler.options;
        Self {
            options,
            planning: scheduler.planning,
            at_once: options.pods_per_plan,
            context,
            state: Box::default(),
            queue: PendingQueue::new(options.backoff.0, options.backoff.1),
            seen: [Revision::default(); ClusterState::RESOURCES.len()],
            in_flight: JoinSet::new(),
            began: HashMap::new(),
            updates_in_flight: 0,
            pod_updates: Updates::new(Kind::Pod),
            group_updates: Updates::new(Kind::Group),
            warnings: Vec::new(),
            notes,
        }
    }

    async fn run(mut self, mirror: Mirror) {
        let _scheduling = Scheduling;
        let view = Arc::clone(self.context.store.view());
        let mut revisions = view.subscribe_to(&ClusterState::RESOURCES);
        // A scheduler that ended under this term may have left binds behind.
        self.context.settle().await;
        self.begin_with(mirror);
        info!(nodes = self.state.node_count(), pending = self.queue.len(), "starting the scheduler");
        let mut resync_at = Instant::now() + self.options.resync;
        loop {
            if self.context.token.is_revoked() {
                return;
            }
            while let Some(done) = self.in_flight.try_join_next() {
                self.finish(done);
            }
            if Instant::now() >= resync_at && self.in_flight.is_empty() {
                resync_at = Instant::now() + self.options.resync;
                self.read_everything();
            }
            revisions.mark_unchanged();
            if !self.follow() {
                // The assumptions of chunks under way must not be forgotten.
                self.drain().await;
                self.read_everything();
            }
            self.pass().await;
            self.tell();
            METRICS.pending(self.queue.counts());
            if self.queue.has_ready() && self.has_room() {
                continue;
            }
            // An overdue resync waits for the writes in flight.
            let resync = self.in_flight.is_empty().then_some(resync_at);
            let retries = [self.pod_updates.next_due(), self.group_updates.next_due()];
            let retry = retries.into_iter().flatten().min().filter(|_| self.has_room_for_updates());
            let due = [resync, retry, self.queue.next_due()].into_iter().flatten().min();
            tokio::select! {
                () = self.context.token.revoked() => return,
                changed = revisions.changed() => if changed.is_err() { return },
                Some(done) = self.in_flight.join_next() => self.finish(done),
                () = tokio::time::sleep_until(due.unwrap_or(resync_at)), if due.is_some() && self.has_room() => {}
            }
        }
    }

    fn has_room(&self) -> bool {
        self.in_flight.len() < self.options.chunks_in_flight
    }

    /// Status updates get half of the chunks, so that a slow webhook on them cannot hold up binds.
    fn has_room_for_updates(&self) -> bool {
        self.has_room() && self.updates_in_flight < self.options.chunks_in_flight.div_ceil(2)
    }

    /// Builds the state anew. Only while nothing is in flight.
    fn read_everything(&mut self) {
        self.begin_with(Mirror::new(&self.options.profiles));
    }

    /// Brings a mirror up to date and makes it the state. Only while nothing is in flight.
    fn begin_with(&mut self, mirror: Mirror) {
        let (state, revision) = mirror.complete(self.context.store.view());
        self.state = state;
        self.seen = [revision; ClusterState::RESOURCES.len()];
        self.queue = PendingQueue::new(self.options.backoff.0, self.options.backoff.1);
        let now = Instant::now();
        for change in self.state.waiting() {
            self.enqueue(change, now);
        }
        let snapshot = self.context.store.view().snapshot();
        for group in snapshot.list(Kind::Group.resource(), None) {
            self.sync_group(&group.key().object);
        }
    }

    /// Takes in all changes; false when the history no longer reaches back.
    fn follow(&mut self) -> bool {
        let view = Arc::clone(self.context.store.view());
        let target = view.snapshot().revision();
        let now = Instant::now();
        let mut happened = Causes::default();
        let mut new_groups = Vec::new();
        for (at, resource) in ClusterState::RESOURCES.into_iter().enumerate() {
            while self.seen[at] < target {
                let Ok((events, complete)) = view.changes(resource, self.seen[at], CHANGES_PER_READ) else {
                    return false;
                };
                for event in &events {
                    let Effect { woken, pod } = self.state.apply(event);
                    if let Some(change) = pod {
                        self.enqueue(change, now);
                    }
                    if resource == Kind::Group.resource() && event.kind == EventKind::Added {
                        new_groups.push(event.record.key().object.clone());
                    }
                    happened = happened.and(woken.unwrap_or_default());
                }
                self.seen[at] = complete;
            }
        }
        for name in &new_groups {
            self.sync_group(name);
        }
        // Once for all changes: each look goes over all parked Pods.
        self.queue.wake(happened, now);
        true
    }

    fn enqueue(&mut self, change: PodChange, now: Instant) {
        match change {
            PodChange::Pending(pod, changed) => {
                // A change of the Pod must not undo a decision that is still being written.
                match self.pod_updates.pending(&pod.name, &pod.uid).map(|update| &update.room) {
                    Some(Room::On(node)) => self.state.nominate(&pod, node),
                    Some(Room::GivenBack) => _ = self.state.clear_nomination(&pod.name),
                    Some(Room::AsIs) | None => {}
                }
                self.queue.insert(&pod, changed, now);
            }
            PodChange::Gated(pod) => {
                self.queue.remove(&pod.name);
                // The gate's controller may have written a more precise message.
                if pod.condition.as_ref().is_some_and(|it| it.status == "False") {
                    self.pod_updates.cancel(&pod.name);
                } else {
                    let message = "Scheduling is blocked due to non-empty scheduling gates".to_owned();
                    self.notice(&pod, "SchedulingGated", message, false, Room::AsIs);
                }
            }
            PodChange::Settled(name) => {
                self.queue.remove(&name);
                self.pod_updates.cancel(&name);
            }
        }
    }

    /// Plans what is ready and sends the binds off.
    async fn pass(&mut self) {
        if !self.has_room() {
            return;
        }
        let mut names = self.queue.take(self.at_once, Instant::now());
        if names.is_empty() {
            return;
        }
        let alone = names.len() == 1;
        self.take_gangs(&mut names);
        let mut pods = Vec::with_capacity(names.len());
        for name in &names {
            match self.state.pending(name) {
                Some(pod) => pods.push(Arc::clone(pod)),
                None => self.queue.remove(name),
            }
        }
        let started = Instant::now();
        self.state.devices_mut().set_time(self.context.world.now().as_second());
        let planning = self.planning;
        let planned = self.look(move |state| panics::attempt(planning, state, &pods).ok_or(pods));
        let Plan { binds, failures, preemptions, preparations } = match planned.await {
            Ok(plan) => plan,
            Err(pods) => return self.panicked(pods, alone, started.elapsed()).await,
        };
        self.at_once = self.at_once.saturating_mul(2).min(self.options.pods_per_plan);
        let took = started.elapsed();
        debug!(bound = binds.len(), failed = failures.len(), elapsed = ?took, "scheduling pass finished");
        METRICS.planned(took);
        let now = Instant::now();
        for (pod, failure) in &failures {
            METRICS.attempt(Outcome::Unschedulable, took);
            self.failed(pod, failure, now);
        }
        for preemption in preemptions {
            METRICS.attempt(Outcome::Unschedulable, took);
            self.preempt(preemption, now);
        }
        for preparation in preparations {
            self.prepare(preparation, now);
        }
        let mut chunk = Vec::with_capacity(self.options.writes_per_chunk);
        for bind in binds {
            let since = self.queue.since(&bind.pod.name).unwrap_or(started);
            self.began.insert(bind.pod.name.clone(), (since, started));
            self.queue.remove(&bind.pod.name);
            self.pod_updates.cancel(&bind.pod.name);
            if !self.state.assume(&bind.pod, &bind.node) {
                self.began.remove(&bind.pod.name);
                continue;
            }
            // Who stands and falls together stays together.
            let apart = chunk
                .last()
                .is_some_and(|last: &Bind| last.gang != bind.gang && (last.gang.is_some() || bind.gang.is_some()));
            if apart {
                self.bind(std::mem::take(&mut chunk));
            }
            chunk.push(bind);
            if chunk.len() >= self.options.writes_per_chunk && chunk.last().is_some_and(|last| last.gang.is_none()) {
                self.bind(std::mem::take(&mut chunk));
            }
        }
        if !chunk.is_empty() {
            self.bind(chunk);
        }
        self.tell_failed_groups(&failures);
    }

    /// Looks at the state on a thread where that may take a while.
    async fn look<T: Send + 'static>(&mut self, work: impl FnOnce(&ClusterState) -> T + Send + 'static) -> T {
        let state = std::mem::take(&mut self.state);
        let looking = tokio::task::spawn_blocking(move || {
            let found = work(&state);
            (state, found)
        });
        // After a panic there is no state: the supervisor starts the duty anew.
        let (state, found) = looking.await.unwrap_or_else(|failure| std::panic::resume_unwind(failure.into_panic()));
        self.state = state;
        found
    }

    /// Where one Pod of a gang is planned all of them are.
    fn take_gangs(&mut self, names: &mut Vec<ObjectName>) {
        let mut known: HashSet<ObjectName> = HashSet::new();
        for at in 0..names.len() {
            let Some(pod) = self.state.pending(&names[at]) else { continue };
            let Some((gang, group, Some(members))) = self.state.group_of(pod) else { continue };
            if group.is_some_and(Group::is_gang) && known.insert(gang) {
                names.extend(members.waiting.iter().filter(|name| self.queue.take_named(name)).cloned());
            }
        }
    }

    fn failed(&mut self, pod: &Arc<PodInfo>, failure: &Failure, now: Instant) {
        self.queue.park(&pod.name, failure.causes(), now);
        if failure.reasons.contains_key(&Rejection::DevicesElsewhere) {
            self.release_devices(pod);
        }
        let message = failure.message();
        // Room that is of no use is given back.
        let give_back = pod.nominated.is_some() && !keeps_nomination(failure);
        let room = if give_back { Room::GivenBack } else { Room::AsIs };
        self.notice(pod, "Unschedulable", message, true, room);
    }

    /// Makes room for a Pod, which waits until its victims are gone.
    fn preempt(&mut self, preemption: Preemption, now: Instant) {
        let Preemption { pod, node, victims, displaced, failure } = preemption;
        self.state.nominate(&pod, &node);
        self.notice(&pod, "Unschedulable", failure.message(), true, Room::On(Arc::clone(&node)));
        for pod in displaced {
            self.update_pod(&pod, None, Room::GivenBack);
        }
        // Last, so that the room of the displaced does not wake it before its victims are gone.
        self.queue.hold(&pod.name, Causes::NODES.and(Causes::ROOM), now);
        if victims.is_empty() {
            return;
        }
        METRICS.preempted(victims.len());
        info!(pod = %pod.name, %node, victims = victims.len(), "preempting Pods");
        let (context, sender) = (self.context.clone(), self.notes.clone());
        self.in_flight.spawn(async move {
            let (evicted, all_go) = writes::preempt(&context, SOURCE, &pod, &victims).await;
            let notes = evicted.iter().map(|victim| {
                let message = format!("Preempted by pod {} on node {node}", pod.uid);
                note(&pod.scheduler, victim, EventType::Normal, "Preempted", message)
            });
            send_notes(&sender, notes.collect());
            let result = if all_go { Ok(()) } else { Err(StatusError::internal("not all victims could be deleted")) };
            Done::Prepared(pod, Vec::new(), result)
        });
    }

    /// Asks for the volumes and devices of a Pod, which waits until it has them.
    fn prepare(&mut self, preparation: Preparation, now: Instant) {
        let Preparation { pod, node, steps } = preparation;
        self.queue.hold(&pod.name, Causes::ALL, now);
        self.state.nominate(&pod, &node);
        let room = Room::On(Arc::clone(&node));
        let pending = self.pod_updates.pending(&pod.name, &pod.uid);
        if pod.condition.is_some() || pending.is_some_and(|update| update.condition.is_some()) {
            // The reason of an earlier attempt no longer holds.
            let message = format!("waiting for volumes to bind or devices to be prepared on node \"{node}\"");
            self.notice(&pod, "Unschedulable", message, false, room);
        } else if pod.nominated.as_ref() != Some(&node) || pending.is_some() {
            self.update_pod(&pod, None, room);
        }
        if steps.is_empty() {
            return;
        }
        self.state.storage_mut().assume(&pod.name, &steps, &node);
        let mut given = Vec::new();
        for step in &steps {
            if let Step::Devices(ClaimStep { claim, allocation: Some(allocation), .. }) = step {
                let name = devices::name_of(claim);
                self.state.devices_mut().assume(&name, Arc::clone(allocation));
                given.push(name);
            }
        }
        let context = self.context.clone();
        self.in_flight.spawn(async move {
            let result = writes::prepare(&context, SOURCE, &pod, &node, &steps).await;
            if result.as_ref().is_err_and(is_undecided) {
                context.settle().await;
            }
            Done::Prepared(pod, given, result)
        });
    }

    /// Gives devices back that a Pod has and can use nowhere.
    fn release_devices(&mut self, pod: &Arc<PodInfo>) {
        let claims = self.state.devices().idle_claims(pod);
        let (context, pod) = (self.context.clone(), Arc::clone(pod));
        self.in_flight.spawn(async move {
            let result = writes::release(&context, SOURCE, &pod, &claims).await;
            Done::Prepared(pod, Vec::new(), result)
        });
    }

    /// Remembers what is to be said about a Pod, unless it has been said.
    fn notice(&mut self, pod: &PodInfo, reason: &'static str, message: String, event: bool, room: Room) {
        let stored = |c: &Condition| c.status == "False" && c.reason == reason && c.message == message;
        let pending = self.pod_updates.pending(&pod.name, &pod.uid);
        let said = match pending.and_then(|update| update.condition.as_ref()) {
            Some(condition) => condition.reason == reason && condition.message == message,
            None => pod.condition.as_ref().is_some_and(stored),
        };
        let as_it_is = match &room {
            Room::AsIs => true,
            Room::GivenBack => pod.nominated.is_none(),
            Room::On(node) => pod.nominated.as_ref() == Some(node),
        };
        if said && as_it_is && pending.is_none() {
            return;
        }
        if event && !said {
            self.warnings.push(note(&pod.scheduler, pod, EventType::Warning, "FailedScheduling", shortened(&message)));
        }
        let condition = Some(Scheduled { status: "False", reason, message, generation: pod.generation });
        self.update_pod(pod, condition, room);
    }

    fn update_pod(&mut self, pod: &PodInfo, condition: Option<Scheduled>, room: Room) {
        // If the nomination was never stored, no change of the Pod will come to release its room.
        if room == Room::GivenBack && self.state.clear_nomination(&pod.name) {
            self.queue.wake(Causes::ROOM.and(Causes::PODS), Instant::now());
        }
        self.pod_updates.push(&pod.name, Update { uid: pod.uid.clone(), condition, room });
    }

    fn updates(&mut self, kind: Kind) -> &mut Updates {
        match kind {
            Kind::Pod => &mut self.pod_updates,
            Kind::Group => &mut self.group_updates,
        }
    }

    /// Sends events off, and conditions as far as there is room.
    fn tell(&mut self) {
        let max = self.options.writes_per_chunk;
        while !self.warnings.is_empty() {
            let count = self.warnings.len().min(max);
            send_notes(&self.notes, self.warnings.drain(..count).collect());
        }
        let snapshot = self.context.store.view().snapshot();
        for kind in [Kind::Group, Kind::Pod] {
            while self.has_room_for_updates() {
                let chunk = self.updates(kind).take(&snapshot, max, Instant::now());
                if chunk.is_empty() {
                    break;
                }
                self.updates_in_flight += 1;
                let context = self.context.clone();
                self.in_flight.spawn(async move {
                    let now = format_time(context.world.now());
                    let writes = chunk.iter().map(|attempt| attempt.write(&now)).collect();
                    let results = context.client.write_all(context.token.term(), SOURCE, writes).await;
                    Done::Told(kind, chunk.into_iter().zip(results.into_iter().map(|it| it.map(drop))).collect())
                });
            }
        }
    }

    fn bind(&mut self, binds: Vec<Bind>) {
        let (context, sender) = (self.context.clone(), self.notes.clone());
        self.in_flight.spawn(async move {
            let writes = binds
                .iter()
                .map(|bind| Write {
                    resource: "pods",
                    namespace: bind.pod.name.namespace.to_string(),
                    name: bind.pod.name.name.to_string(),
                    kind: WriteKind::Bind { uid: bind.pod.uid.clone(), node: bind.node.to_string() },
                })
                .collect();
            let results = if binds.iter().any(|bind| bind.gang.is_some()) {
                let together = context.client.write_together(context.token.term(), SOURCE, writes).await;
                binds.iter().map(|_| together.clone()).collect()
            } else {
                let results = context.client.write_all(context.token.term(), SOURCE, writes).await;
                results.into_iter().map(|result| result.map(drop)).collect::<Vec<_>>()
            };
            let notes = binds.iter().zip(&results).filter(|(_, result)| result.is_ok()).map(|(bind, _)| {
                let message = format!("Successfully assigned {} to {}", bind.pod.name, bind.node);
                note(&bind.pod.scheduler, &bind.pod, EventType::Normal, "Scheduled", message)
            });
            send_notes(&sender, notes.collect());
            if results.iter().any(|result| result.as_ref().is_err_and(is_undecided)) {
                context.settle().await;
            }
            Done::Bound(binds.into_iter().zip(results).collect())
        });
    }

    /// Waits for all chunks under way.
    async fn drain(&mut self) {
        while let Some(done) = self.in_flight.join_next().await {
            self.finish(done);
        }
    }

    fn finish(&mut self, done: Result<Done, JoinError>) {
        let now = Instant::now();
        // Nobody cancels them; a panic is a bug: the supervisor starts the duty anew.
        match done.unwrap_or_else(|failure| std::panic::resume_unwind(failure.into_panic())) {
            Done::Bound(results) => {
                let bound = results.iter().find(|(_, result)| result.is_ok());
                if let Some(gang) = bound.and_then(|(bind, _)| bind.gang.clone()) {
                    self.tell_group(&gang, true, String::new());
                }
                for (bind, result) in results {
                    if let Some((since, began)) = self.began.remove(&bind.pod.name) {
                        let outcome = if result.is_ok() { Outcome::Scheduled } else { Outcome::Error };
                        METRICS.attempt(outcome, now.saturating_duration_since(began));
                        if result.is_ok() {
                            METRICS.bound_after(now.saturating_duration_since(since));
                        }
                    }
                    if let Err(error) = result {
                        self.bind_failed(&bind, &error, now);
                    }
                }
            }
            Done::Prepared(pod, given, result) => {
                let had_volumes = self.state.storage_mut().forget(&pod.name);
                if let Err(error) = result {
                    if had_volumes {
                        self.queue.wake(Causes::VOLUMES, now);
                    }
                    for claim in &given {
                        self.state.devices_mut().forget(claim);
                    }
                    debug!(pod = %pod.name, %error, "pre-bind failed; will retry");
                    if let Some(pod) = self.state.pending(&pod.name) {
                        self.queue.pause(pod, now);
                    }
                    if !given.is_empty() {
                        // Others may have them now.
                        self.queue.wake(Causes::DEVICES, now);
                    }
                }
            }
            Done::Told(kind, results) => {
                self.updates_in_flight -= 1;
                for (attempt, result) in results {
                    if let Err(error) = &result {
                        debug!(?kind, name = %attempt.name(), %error, "status update failed; will retry");
                    }
                    self.updates(kind).finish(&attempt, result.is_err(), now);
                }
            }
        }
    }

    fn bind_failed(&mut self, bind: &Bind, error: &StatusError, now: Instant) {
        if matches!(error.reason, Reason::NotFound | Reason::Conflict) {
            debug!(pod = %bind.pod.name, node = %bind.node, %error, "bind refused");
        } else {
            warn!(pod = %bind.pod.name, node = %bind.node, %error, "bind failed");
        }
        // If it was bound after all, the store will say so.
        if let Some(pod) = self.state.forget(&bind.pod) {
            self.queue.pause(&pod, now);
            if is_refusal(error) {
                let message = format!("running Bind plugin \"{}\": {error}", Plugin::DefaultBinder.name());
                self.notice(&pod, "SchedulerError", message, true, Room::GivenBack);
            }
        }
        self.queue.wake(Causes::ROOM, now);
    }
}

/// Whether somebody who was asked does not want a write, as webhooks and policies
/// may: people have to know. What only came too late or not through is no news.
fn is_refusal(error: &StatusError) -> bool {
    matches!(error.reason, Reason::BadRequest | Reason::Forbidden | Reason::Invalid | Reason::InternalError)
}

fn send_notes(sender: &mpsc::Sender<Vec<Note>>, notes: Vec<Note>) {
    if !notes.is_empty()
        && let Err(error) = sender.try_send(notes)
    {
        debug!(%error, "event queue is full; dropping events");
    }
}

/// An event about a Pod, from the profile of this name.
fn note(profile: &Arc<str>, pod: &PodInfo, kind: EventType, reason: &'static str, message: String) -> Note {
    let note = EventNote {
        resource: "pods",
        object: pod.name.clone(),
        uid: pod.uid.clone(),
        kind,
        reason,
        message,
        field_path: String::new(),
    };
    (Arc::clone(profile), note)
}

/// As much of a message as an event may have.
fn shortened(message: &str) -> String {
    const END: &str = " ...";
    if message.len() <= MAX_MESSAGE {
        return message.to_owned();
    }
    format!("{}{END}", &message[..message.floor_char_boundary(MAX_MESSAGE - END.len())])
}
