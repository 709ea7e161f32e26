//! The leader's loop: evaluate, record, send.
//!
//! Its memory decides, and the store follows when it can. So a full disk or quota stops no message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_admin::findings::{Area, Finding, Health, Severity};
use barque_admin::notifications::Gap;
use barque_admin::timeline::{Entry, Kind};
use barque_api::StatusError;
use barque_model::member::MemberRole;
use barque_notify::{Message, Receiver, SendError};
use barque_raft_model::majority;
use barque_raft_model::options::Member;
use barque_runtime::{Duty, DutyContext, Loop, LoopError, Pass, drive};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::quorum::QuorumWatch;
use crate::records::{self, State};
use crate::sender::{RETRY, Sender};
use crate::tracker::{Now, Step, Tracker};
use crate::{mute, outages};

const PERIOD: Duration = Duration::from_secs(15);
/// While something changes. A new leader first waits this long, and leaves the CPU to the failover.
const SHORT_PERIOD: Duration = Duration::from_secs(5);
/// An evaluation reads every Pod, so a large cluster's are further apart.
const PERIOD_PER_POD: Duration = Duration::from_micros(300);
const EVALUATION_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a message waits for the store.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);
/// The next pass sends it, which makes it about a minute.
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(50);
/// How long the other masters get to tell their side of an outage.
const OUTAGE_WAIT_MS: u64 = 30_000;
/// Of an older gap, the other masters may know nothing any more.
const MAX_GAP_AGE_MS: u64 = 600_000;
/// Timeline entries in a transaction, and in memory while nothing can be written.
const MAX_BATCH: usize = 100;
const MAX_UNSAVED: usize = 1_000;
/// The timeline has another writer.
const SAVE_ATTEMPTS: usize = 12;

/// What the monitor asks of a master.
#[async_trait]
pub trait Checks: Send + Sync + 'static {
    /// All findings, each with a start only if its check knows one.
    async fn evaluate(&self) -> Result<Health, StatusError>;

    /// Another master's [`QuorumWatch::gaps`].
    async fn gaps_of(&self, master: &Member) -> Result<Vec<Gap>, StatusError>;
}

struct Monitor {
    checks: Arc<dyn Checks>,
    watch: Arc<QuorumWatch>,
}

/// The leader's controller `monitor`.
pub fn duty(checks: Arc<dyn Checks>, watch: Arc<QuorumWatch>) -> Arc<dyn Duty> {
    Arc::new(Monitor { checks, watch })
}

#[async_trait]
impl Duty for Monitor {
    fn name(&self) -> &'static str {
        Evaluations::NAME
    }

    async fn run(&self, context: DutyContext) {
        sleep(SHORT_PERIOD).await;
        drive(Evaluations::resume(self, &context), &context).await;
    }
}

async fn attempt<'a>(
    sender: &Sender,
    receiver: &'a Receiver,
    (message, step): (Message, Option<Step>),
) -> (&'a Receiver, Option<Step>, Result<(), SendError>) {
    (receiver, step, sender.send(receiver, "", message).await)
}

struct Evaluations<'a> {
    monitor: &'a Monitor,
    tracker: Tracker,
    state: State,
    /// They follow the `entries` of the state.
    unsaved: Vec<Entry>,
    /// By receiver: the next attempt, and the delay before it.
    retries: BTreeMap<String, (Instant, Duration)>,
    next_heartbeat: Instant,
    /// Gaps that ended before this have been compared with the other masters'.
    gaps_checked: Option<Instant>,
}

impl Loop for Evaluations<'_> {
    const NAME: &'static str = "monitor";
    const WATCHES: &'static [&'static str] = &[];

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        let health = self.evaluate().await;
        // Only a confirmed leader speaks for the cluster.
        if context.store.read_barrier(SHORT_PERIOD).await.is_err() || context.token.is_revoked() {
            pass.again_after(SHORT_PERIOD);
            return Ok(());
        }
        let now = Now { instant: Instant::now(), time: context.world.now() };
        let is_muted = mute::current(&context.store.view().snapshot(), now.time).is_some();
        for entry in self.tracker.observe(&health, is_muted, now) {
            self.record(entry);
        }
        self.record_outages(context, is_muted).await;
        if !is_muted {
            self.send(context).await;
        }
        self.heartbeat(is_muted).await;
        self.save(context).await;

        let is_retry_near = self.retries.values().any(|(_, delay)| *delay < PERIOD);
        let period = if self.tracker.is_unsettled(now) || is_retry_near { SHORT_PERIOD } else { PERIOD };
        pass.again_after(period.max(PERIOD_PER_POD * context.store.view().snapshot().count("pods") as u32));
        Ok(())
    }
}

impl<'a> Evaluations<'a> {
    fn resume(monitor: &'a Monitor, context: &DutyContext) -> Self {
        let (snapshot, receivers) = (context.store.view().snapshot(), monitor.watch.sender.receivers());
        // Starting afresh repeats a message at worst.
        let mut state = records::state(&snapshot).unwrap_or_default();
        state.failures.retain(|name, _| receivers.all().iter().any(|it| it.name() == name));
        state.heartbeat_failure.take_if(|_| !receivers.has_heartbeat());
        Self {
            monitor,
            tracker: Tracker::resume(records::incidents(&snapshot), Instant::now()),
            state,
            unsaved: Vec::new(),
            retries: BTreeMap::new(),
            next_heartbeat: Instant::now(),
            gaps_checked: None,
        }
    }

    async fn evaluate(&self) -> Health {
        let why = match timeout(EVALUATION_TIMEOUT, self.monitor.checks.evaluate()).await {
            Ok(Ok(health)) => return health,
            Ok(Err(error)) => error.message,
            Err(_) => "timed out".to_owned(),
        };
        let (problem, mut health) = (format!("the leader cannot check the cluster: {why}"), Health::default());
        let finding = Finding::new(Area::Other, problem, "run `barque cluster status`");
        health.findings.push(finding.coded(Finding::NOT_CHECKED, Severity::Critical));
        health
    }

    fn record(&mut self, entry: Entry) {
        let Entry { severity, text, seconds, .. } = &entry;
        match (entry.kind, seconds) {
            (Kind::Problem, None) | (Kind::Outage, _) => warn!(%severity, text, "cluster problem"),
            (_, None) => info!(text, "application problem"),
            (_, Some(seconds)) => info!(seconds, text, "a problem has ended"),
        }
        if self.unsaved.len() < MAX_UNSAVED {
            self.unsaved.push(entry);
        }
    }

    async fn record_outages(&mut self, context: &DutyContext, is_muted: bool) {
        let (Monitor { checks, watch }, until) = (self.monitor, self.state.outages_until);
        let (began, now, mut own) = (Instant::now(), context.world.now(), watch.gaps());
        let max_age = self.gaps_checked.map_or(MAX_GAP_AGE_MS, |at| (began - at).as_millis() as u64);
        let is_new = |gap: &Gap| gap.revision.is_some_and(|revision| revision > until);
        own.retain(|gap| is_new(gap) && gap.ended_ago_ms <= max_age);
        let Some(oldest) = own.first() else { return };

        let mut voters = watch.store.status().members;
        voters.retain(|it| it.voter);
        let mut asked = Vec::new();
        for member in voters.iter().map(|it| &it.member) {
            if member.id != watch.store.id() && member.role != MemberRole::Witness {
                asked.push(timeout(REQUEST_TIMEOUT, checks.gaps_of(member)));
            }
        }
        let others: Vec<Vec<Gap>> = join_all(asked).await.into_iter().flatten().flatten().collect();
        let may_have_had_quorum = voters.len().saturating_sub(others.len() + 1) >= majority(voters.len());
        if may_have_had_quorum && oldest.ended_ago_ms < OUTAGE_WAIT_MS {
            return;
        }
        self.gaps_checked = Some(began);
        let sole_source = may_have_had_quorum.then_some(watch.sender.master.as_str());
        let mut recent = outages::count_recent(&context.store.view().snapshot(), now);
        for gap in outages::shared(own, &others).into_iter().filter(is_new) {
            let Some((entry, incident)) = outages::report(&gap, sole_source, recent, now) else { continue };
            recent += 1;
            self.state.outages_until = context.store.view().revision().0;
            self.record(entry);
            if let Some(incident) = incident.filter(|_| !is_muted) {
                self.tracker.add_closed(incident);
            }
        }
    }

    fn next_message(&mut self, receiver: &Receiver, context: &DutyContext) -> Option<(Message, Option<Step>)> {
        let wants = |severity, is_application| receiver.wants(severity, is_application);
        if receiver.is_grouped()
            && let Some((message, step)) = self.tracker.next_ungrouped_alert(receiver.name(), context.world.now())
        {
            Some((message, Some(step)))
        } else if receiver.is_webhook() && !receiver.is_grouped() {
            let (message, step) = self.tracker.next_alert(receiver.name(), wants, context.world.now())?;
            Some((message, Some(step)))
        } else {
            Some((self.tracker.message(receiver.name(), wants)?, None))
        }
    }

    /// Requests that do not fit into a short period wait for the next pass.
    async fn send(&mut self, context: &DutyContext) {
        let (sender, mut attempts) = (&self.monitor.watch.sender, FuturesUnordered::new());
        for receiver in sender.receivers().all() {
            let name = receiver.name();
            match self.next_message(receiver, context) {
                Some(_) if self.retries.get(name).is_some_and(|(at, _)| *at > Instant::now()) => {}
                Some(next) => attempts.push(attempt(sender, receiver, next)),
                None => self.forget_failure(name),
            }
        }
        if !attempts.is_empty() {
            // The next leader must resolve what this one is about to fire.
            let _ = timeout(SAVE_TIMEOUT, self.save(context)).await;
        }
        let began = Instant::now();
        while let Some((receiver, step, result)) = attempts.next().await {
            let name = receiver.name();
            if let Err(error) = result {
                let delay = RETRY.next(self.retries.get(name).map_or(Duration::ZERO, |(_, delay)| *delay));
                self.retries.insert(name.to_owned(), (Instant::now() + delay, delay));
                self.state.failures.entry(name.to_owned()).or_insert_with(|| error.to_string());
                continue;
            }
            self.forget_failure(name);
            match step {
                Some(step) => self.tracker.mark_alert_sent(name, &step),
                None => {
                    self.tracker.mark_sent(name, |severity, is_application| receiver.wants(severity, is_application));
                }
            }
            if began.elapsed() < SHORT_PERIOD
                && let Some(next) = self.next_message(receiver, context)
            {
                attempts.push(attempt(sender, receiver, next));
            }
            // At once, so that the next leader does not repeat it, but without starving the other attempts.
            let _ = timeout(SAVE_TIMEOUT, self.save(context)).await;
        }
        self.tracker.retain_closed(|incident| {
            sender.receivers().all().iter().any(|receiver| {
                let wants = |severity, is_application| receiver.wants(severity, is_application);
                incident.concerns(receiver.name(), wants) && !incident.is_known_to(receiver.name())
            })
        });
    }

    fn forget_failure(&mut self, receiver: &str) {
        self.retries.remove(receiver);
        self.state.failures.remove(receiver);
    }

    /// When no receiver can be reached, a missing heartbeat is the only message left.
    async fn heartbeat(&mut self, is_muted: bool) {
        let (receivers, failing) = (self.monitor.watch.sender.receivers(), self.state.failures.len());
        let all_fail = !is_muted && failing > 0 && failing == receivers.all().len();
        if !receivers.has_heartbeat() || all_fail || Instant::now() < self.next_heartbeat {
            return;
        }
        match receivers.heartbeat().await {
            Ok(()) => (self.state.heartbeat_failure, self.next_heartbeat) = (None, Instant::now() + HEARTBEAT_PERIOD),
            Err(error) if self.state.heartbeat_failure.is_none() => {
                warn!(%error, "the request to the heartbeat URL failed; retrying");
                self.state.heartbeat_failure = Some(error.to_string());
            }
            Err(_) => {}
        }
    }

    /// Writes what the store lacks. It may be dropped at any point. What keeps it from writing has its own finding.
    async fn save(&mut self, context: &DutyContext) {
        for _ in 0..SAVE_ATTEMPTS {
            let snapshot = context.store.view().snapshot();
            let stored = records::state(&snapshot).map_or(self.state.entries, |state| state.entries);
            self.unsaved.drain(..self.unsaved.len().min(stored.saturating_sub(self.state.entries) as usize));
            self.state.entries = stored;

            let batch = &self.unsaved[..self.unsaved.len().min(MAX_BATCH)];
            let state = State { entries: stored + batch.len() as u64, ..self.state.clone() };
            let (unchanged, changes) = records::changes(&snapshot, self.tracker.incidents(), &state);
            if changes.is_empty() {
                return;
            }
            let (mut preconditions, mut ops) = crate::timeline::append(&snapshot, batch);
            preconditions.push(unchanged);
            ops.extend(changes);
            if let Err(error) = context.commit(preconditions, ops).await {
                debug!(%error, "storing the findings failed; retrying");
                return;
            }
        }
    }
}
