//! Priority and fairness: which requests are worked on when there are more
//! than can be, so that no tenant starves the others, the agents or the
//! masters themselves.
//!
//! FlowSchemas sort requests into flows, priority levels share out the
//! *seats* of this master. A level is guaranteed its share and may lend and
//! borrow what is idle; within a level, flows take turns. Rules:
//! `flowcontrol.apiserver.k8s.io/v1`.
//!
//! `config` reads the objects, `seats` decides (no I/O, no clock), this
//! module waits; `drops` says when who was refused may come again, `dump` shows
//! how things stand.
//!
//! Unlike upstream, lending is decided request by request and not every ten
//! seconds, and a write holds its seat for as long as it is worked on: its
//! watchers cost no work of their own here.
//!
//! A refusal is not free, and a client that ignores `Retry-After` would spend a
//! master's time on refusals alone. So they are held back for a moment, in which
//! their connection (in HTTP/2, their stream) brings no other request.

mod config;
mod drops;
mod dump;
mod seats;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use barque_api::{Reason, StatusError};
use barque_pipeline::auth::{Attributes, User};
use barque_store::{Revision, Snapshot};
pub(crate) use config::uid_header;
use config::{Config, Flow};
pub use config::{FLOW_SCHEMAS, PRIORITY_LEVELS};
use drops::{Dropped, Drops};
pub use dump::Dump;
use dump::Present;
use http::{HeaderValue, Uri};
use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use rustc_hash::FxHashMap;
use seats::{Arrival, QUEUE_FULL, Seats, Share, Ticket};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use crate::http::Counted;

/// Objects that a list reads for one seat.
const OBJECTS_PER_SEAT: usize = 100;
/// Most seats that one request takes.
const MAX_SEATS: u32 = 10;
/// Most refusals that are held back at once: each keeps its answer in memory.
const MAX_HELD: usize = 8_192;
/// Why a request is refused that has waited too long.
const TIME_OUT: &str = "time-out";

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LevelLabel {
    priority_level: Arc<str>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RejectedLabels {
    priority_level: Arc<str>,
    flow_schema: Arc<str>,
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WaitLabels {
    priority_level: Arc<str>,
    /// Whether the request was let through.
    execute: &'static str,
}

/// From 0.1 ms to 26 s.
fn waits() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 4.0, 10))
}

/// The series of a level that count what is let through.
struct Passed {
    dispatched: Counter,
    waited: Histogram,
    executing: Gauge,
}

impl Passed {
    fn count(&self, waited: Duration) -> Counted {
        self.dispatched.inc();
        self.waited.observe(waited.as_secs_f64());
        Counted::new(self.executing.clone())
    }
}

/// Metrics, under upstream's names. FlowSchemas and priority levels are an
/// administrator's choice, and few.
#[derive(Clone)]
struct Metrics {
    waited: Family<WaitLabels, Histogram, fn() -> Histogram>,
    nominal: Family<LevelLabel, Gauge>,
    executing: Family<LevelLabel, Gauge>,
    waiting: Family<LevelLabel, Gauge>,
    dispatched: Family<LevelLabel, Counter>,
    rejected: Family<RejectedLabels, Counter>,
    /// By level, so that a request costs one look-up.
    passed: Arc<RwLock<FxHashMap<Arc<str>, Passed>>>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            waited: Family::new_with_constructor(waits),
            nominal: Family::default(),
            executing: Family::default(),
            waiting: Family::default(),
            dispatched: Family::default(),
            rejected: Family::default(),
            passed: Arc::default(),
        }
    }
}

impl Metrics {
    fn waited_in_vain(&self, level: &LevelLabel, took: Duration) {
        let labels = WaitLabels { priority_level: Arc::clone(&level.priority_level), execute: "false" };
        self.waited.get_or_create(&labels).observe(took.as_secs_f64());
    }

    /// Counts a request that is let through, as executing while the guard lives.
    fn pass(&self, level: &LevelLabel, waited: Duration) -> Counted {
        if let Some(passed) = self.passed.read().get(&level.priority_level) {
            return passed.count(waited);
        }
        let labels = WaitLabels { priority_level: Arc::clone(&level.priority_level), execute: "true" };
        let passed = Passed {
            dispatched: self.dispatched.get_or_create_owned(level),
            waited: self.waited.get_or_create_owned(&labels),
            executing: self.executing.get_or_create_owned(level),
        };
        let counted = passed.count(waited);
        self.passed.write().insert(labels.priority_level, passed);
        counted
    }

    fn levels(&self, shares: &[Share]) {
        self.nominal.clear();
        for share in shares {
            let label = LevelLabel { priority_level: Arc::clone(&share.name) };
            self.nominal.get_or_create(&label).set(i64::from(share.nominal));
        }
    }
}

struct State {
    /// Stamps of the two resources that the configuration was read from.
    stamps: (Revision, Revision),
    config: Arc<Config>,
    seats: Seats,
    waiting: FxHashMap<Ticket, oneshot::Sender<()>>,
    /// Requests that wait or are worked on. Nothing is written down of exempt
    /// ones: most that masters and agents send are.
    present: FxHashMap<Ticket, Present>,
    /// What was dropped, by priority level.
    drops: FxHashMap<Arc<str>, Drops>,
    began: Instant,
}

impl State {
    /// A request of a level is not worked on. Gives in how many seconds clients
    /// may ask again.
    fn drop_one(&mut self, level: &Arc<str>, why: Dropped) -> u32 {
        let second = self.began.elapsed().as_secs();
        self.drops.entry(Arc::clone(level)).or_default().count(why, second)
    }
}

/// See the module.
pub struct Fairness {
    state: Arc<Mutex<State>>,
    total: u32,
    max_wait: Duration,
    /// Places for refusals that are held back.
    held: Semaphore,
    metrics: Metrics,
}

/// Leave to work on a request; gives the seats back when dropped.
pub struct Permit {
    state: Arc<Mutex<State>>,
    /// `None` for exempt requests.
    held: Option<Ticket>,
    since: Instant,
    /// Time in the queue.
    pub(crate) waited: Duration,
    /// The two uids, for the response.
    pub(crate) headers: Option<[HeaderValue; 2]>,
    _counted: Counted,
    /// Uid of the FlowSchema, "" while there is none.
    pub flow_schema: Arc<str>,
    /// Uid of the priority level, "" while there is none.
    pub priority_level: Arc<str>,
}

/// A request that is not worked on, and what it belonged to.
#[derive(Debug)]
pub struct Refused {
    /// 429.
    pub error: StatusError,
    /// As [`Permit::flow_schema`].
    pub flow_schema: Arc<str>,
    /// As [`Permit::priority_level`].
    pub priority_level: Arc<str>,
}

impl Fairness {
    /// Shares out `total` seats; nobody waits longer than `max_wait`.
    #[must_use]
    pub fn new(total: usize, max_wait: Duration) -> Self {
        let total = u32::try_from(total).unwrap_or(u32::MAX).max(1);
        let config = Arc::new(Config::read(&Snapshot::default(), total));
        let seats = Seats::new(total, &config.levels());
        let stamps = (Revision(0), Revision(0));
        let metrics = Metrics::default();
        metrics.levels(&config.levels());
        let state = State {
            stamps,
            config,
            seats,
            waiting: FxHashMap::default(),
            present: FxHashMap::default(),
            drops: FxHashMap::default(),
            began: Instant::now(),
        };
        Self { state: Arc::new(Mutex::new(state)), total, max_wait, held: Semaphore::new(MAX_HELD), metrics }
    }

    /// Shows the metrics.
    pub fn register(&self, registry: &mut prometheus_client::registry::Registry) {
        let metrics = self.metrics.clone();
        let name = "apiserver_flowcontrol_current_executing_requests";
        registry.register(name, "Requests in flight, by priority level", metrics.executing);
        let name = "apiserver_flowcontrol_current_inqueue_requests";
        registry.register(name, "Requests that wait for a seat", metrics.waiting);
        let name = "apiserver_flowcontrol_dispatched_requests";
        registry.register(name, "Requests dispatched", metrics.dispatched);
        let name = "apiserver_flowcontrol_rejected_requests";
        registry.register(name, "Requests rejected with 429", metrics.rejected);
        let name = "apiserver_flowcontrol_request_wait_duration_seconds";
        registry.register(name, "Time that requests waited for a seat", metrics.waited);
        let name = "apiserver_flowcontrol_nominal_limit_seats";
        registry.register(name, "Seats that a priority level is guaranteed", metrics.nominal);
    }

    /// Refuses a request whose queues are full, before anything is spent on it.
    /// One that passes has no place yet: it has to ask [`Fairness::admit`].
    ///
    /// # Errors
    /// 429.
    pub fn screen(&self, user: &User, request: &Attributes) -> Result<(), Refused> {
        let config = {
            let state = self.state.lock();
            if state.waiting.is_empty() {
                return Ok(());
            }
            Arc::clone(&state.config)
        };
        let flow = config.classify(user, request);
        let is_full = flow.level.is_some_and(|level| self.state.lock().seats.is_full(level, flow.hash));
        if is_full { Err(self.refuse(&flow, QUEUE_FULL, Duration::ZERO)) } else { Ok(()) }
    }

    /// The uids of the FlowSchema and the priority level of a request that needs no seat.
    pub(crate) fn flow_of(&self, user: &User, request: &Attributes, snapshot: &Snapshot) -> [HeaderValue; 2] {
        self.config(snapshot).classify(user, request).headers
    }

    /// Holds a refusal back until then, unless too many are.
    pub async fn hold(&self, until: Instant) {
        if let Ok(_place) = self.held.try_acquire() {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Waits for leave to work on a request, which was sent to `uri`. `stored` is
    /// how many objects the collection has that a list is about. The snapshot is let
    /// go before any waiting: it would keep alive all that is replaced meanwhile.
    ///
    /// # Errors
    /// 429 when the level's queues are full or waiting took too long.
    pub async fn admit(
        &self,
        user: &Arc<User>,
        request: &Arc<Attributes>,
        uri: &Uri,
        stored: usize,
        snapshot: Arc<Snapshot>,
    ) -> Result<Permit, Refused> {
        let config = self.config(&snapshot);
        drop(snapshot);
        let arrived = Instant::now();
        let flow = config.classify(user, request);
        let (arrival, waiter) = match flow.level {
            None => (Arrival::Exempt, None),
            Some(level) => {
                let present = Present {
                    level: Arc::clone(level),
                    schema: Arc::clone(&flow.schema_name),
                    distinguisher: flow.distinguisher,
                    user: Arc::clone(user),
                    asked: Arc::clone(request),
                    uri: uri.clone(),
                    seats: width(request, stored),
                    arrived,
                    started: None,
                };
                self.arrive(flow.hash, present)
            }
        };
        let label = LevelLabel { priority_level: Arc::clone(&flow.level_name) };
        let refuse = |reason: &'static str| self.refuse(&flow, reason, arrived.elapsed());
        let held = match (arrival, waiter) {
            (Arrival::Exempt, _) => None,
            (Arrival::Run(ticket), _) => Some(ticket),
            (Arrival::Reject(why), _) => return Err(refuse(why)),
            (Arrival::Wait(_), Some((ticket, receiver))) => {
                let _counted = Counted::new(self.metrics.waiting.get_or_create_owned(&label));
                // Gives the place up when the client goes away, too.
                let place = Place { state: &self.state, ticket: Some(ticket), is_late: false };
                let called = matches!(tokio::time::timeout(self.max_wait, receiver).await, Ok(Ok(())));
                if called {
                    place.keep();
                } else if !place.keep_if_called() {
                    return Err(refuse(TIME_OUT));
                }
                Some(ticket)
            }
            (Arrival::Wait(_), None) => return Err(refuse(QUEUE_FULL)),
        };
        let since = Instant::now();
        let waited = since - arrived;
        let counted = self.metrics.pass(&label, waited);
        Ok(Permit {
            state: Arc::clone(&self.state),
            held,
            since,
            waited,
            headers: Some(flow.headers),
            _counted: counted,
            flow_schema: flow.schema_uid,
            priority_level: flow.level_uid,
        })
    }

    /// Counts a request that is not worked on.
    fn refuse(&self, flow: &Flow<'_>, reason: &'static str, waited: Duration) -> Refused {
        let labels = RejectedLabels {
            priority_level: Arc::clone(&flow.level_name),
            flow_schema: Arc::clone(&flow.schema_name),
            reason,
        };
        self.metrics.rejected.get_or_create(&labels).inc();
        self.metrics.waited_in_vain(&LevelLabel { priority_level: labels.priority_level }, waited);
        let why = if reason == TIME_OUT { Dropped::TimedOut } else { Dropped::Rejected };
        let seconds = self.state.lock().drop_one(&flow.level_name, why);
        let (flow_schema, priority_level) = (Arc::clone(&flow.schema_uid), Arc::clone(&flow.level_uid));
        Refused { error: too_many(seconds), flow_schema, priority_level }
    }

    /// A limited request asks for seats. If it has to wait, it is told when its
    /// turn comes.
    fn arrive(&self, flow: u64, mut request: Present) -> (Arrival, Option<(Ticket, oneshot::Receiver<()>)>) {
        let mut state = self.state.lock();
        let arrival = state.seats.arrive(&request.level, flow, request.seats);
        let mut waiter = None;
        match arrival {
            Arrival::Run(ticket) => {
                request.started = Some(request.arrived);
                state.present.insert(ticket, request);
            }
            Arrival::Wait(ticket) => {
                let (sender, receiver) = oneshot::channel();
                state.waiting.insert(ticket, sender);
                state.present.insert(ticket, request);
                waiter = Some((ticket, receiver));
            }
            Arrival::Exempt | Arrival::Reject(_) => {}
        }
        (arrival, waiter)
    }

    /// The configuration. When it has changed, requests that run or wait go
    /// on.
    fn config(&self, snapshot: &Snapshot) -> Arc<Config> {
        let stamps = (snapshot.changed(FLOW_SCHEMAS), snapshot.changed(PRIORITY_LEVELS));
        let mut state = self.state.lock();
        // Snapshots of concurrent requests may come in another order.
        if stamps.0 > state.stamps.0 || stamps.1 > state.stamps.1 {
            let config = Arc::new(Config::read(snapshot, self.total));
            let shares = config.levels();
            self.metrics.levels(&shares);
            state.seats.reconfigure(&shares);
            state.drops.retain(|level, _| config.has(level));
            state.config = config;
            state.stamps = stamps;
            call(&mut state);
        }
        Arc::clone(&state.config)
    }
}

/// 429 in upstream's words, for who may ask again after so many seconds.
pub(crate) fn too_many(seconds: u32) -> StatusError {
    let mut error = StatusError::new(Reason::TooManyRequests, "Too many requests, please try again later.");
    error.retry_after_seconds = Some(seconds);
    error
}

/// A place in a queue.
struct Place<'a> {
    state: &'a Arc<Mutex<State>>,
    ticket: Option<Ticket>,
    /// Waiting took too long.
    is_late: bool,
}

impl Place<'_> {
    fn keep(mut self) {
        self.ticket = None;
    }

    /// The call may have come while the waiting was given up.
    fn keep_if_called(mut self) -> bool {
        let Some(ticket) = self.ticket else { return true };
        let called = !self.state.lock().waiting.contains_key(&ticket);
        if called {
            self.ticket = None;
        }
        self.is_late = !called;
        called
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = self.state.lock();
        let request = state.present.remove(&ticket);
        if state.waiting.remove(&ticket).is_some() {
            state.seats.give_up(ticket);
            if let Some(request) = request.filter(|_| !self.is_late) {
                state.drop_one(&request.level, Dropped::Cancelled);
            }
        } else {
            // Called, but nobody is there any more.
            state.seats.finish(ticket, Duration::ZERO);
        }
        call(&mut state);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(ticket) = self.held else { return };
        let mut state = self.state.lock();
        state.present.remove(&ticket);
        state.seats.finish(ticket, self.since.elapsed());
        call(&mut state);
    }
}

/// Lets those in whose turn it is.
fn call(state: &mut State) {
    while let Some(ticket) = state.seats.next() {
        // Whoever does not listen any more gives the seats back by itself.
        if let Some(sender) = state.waiting.remove(&ticket) {
            if let Some(request) = state.present.get_mut(&ticket) {
                request.started = Some(Instant::now());
            }
            let _ = sender.send(());
        }
    }
}

/// Seats that a request takes.
fn width(request: &Attributes, stored: usize) -> u32 {
    if request.verb != "list" {
        return 1;
    }
    u32::try_from(stored.div_ceil(OBJECTS_PER_SEAT)).unwrap_or(MAX_SEATS).clamp(1, MAX_SEATS)
}
