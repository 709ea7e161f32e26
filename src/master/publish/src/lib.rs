//! The duty `publish`: keeps DNS names and the operator's floating IPs on live machines.
//!
//! It is level-triggered. `targets` reads what is wanted, `plan` makes jobs of it, and a `queue`
//! for each method runs them, so that a slow hook cannot delay DNS. A new leader runs every job
//! again: nothing depends on what its predecessor finished.

mod dns;
pub mod dns_update;
mod hook;
mod job;
mod masters;
pub mod metrics;
mod plan;
mod queue;
mod status;
mod targets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_config::{DnsUpdateConfig, ServerConfig};
use barque_master_core::vip;
use barque_process::errors::chain;
use barque_process::run::Program;
use barque_raft::RaftStore;
use barque_runtime::{Duty, DutyContext, EventNote, EventType, Liveness, Loop, LoopError, Pass, drive, record_event};
use barque_store::tables::DecodeError;
use barque_store::{Revision, Snapshot};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};

use self::job::{Action, INGRESSES, Kind, Method, Problem, PublishError, SERVICES};
use self::masters::Masters;
use self::metrics::Pending;
use self::plan::{Means, Plan};
use self::queue::{Attempt, Queue};
use self::targets::{Api, Health, NODES};

const NAME: &str = "publish";
/// What a plan is made of, besides Nodes and what is known of machines.
const WATCHES: [&str; 5] =
    [SERVICES, INGRESSES, vip::HOLDERS.resource(), Method::Dns.table().resource(), Method::Hook.table().resource()];
/// Between two looks at which machines live, which changes nothing in the store.
const PERIOD: Duration = Duration::from_millis(250);
/// Repairs what others have changed in DNS.
const DNS_CHECK_PERIOD: Duration = Duration::from_mins(5);
/// A shorter problem is not reported: a new Service has no address for a moment.
const PROBLEM_DELAY: Duration = Duration::from_secs(3);
/// Further events are dropped; the log has them all.
const MAX_WAITING_EVENTS: usize = 1_024;

/// The duty, with this master's settings.
#[derive(Clone)]
pub struct Publisher {
    store: RaftStore,
    liveness: Arc<dyn Liveness>,
    api: Option<Api>,
    dns: Option<DnsUpdateConfig>,
    hook: Option<Program>,
    hook_timeout: Duration,
}

#[async_trait]
impl Duty for Publisher {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        let (sender, mut receiver) = mpsc::channel(MAX_WAITING_EVENTS);
        let record_events = async {
            while let Some(note) = receiver.recv().await {
                record_event(&context, NAME, note).await;
            }
        };
        let publishing = Publishing {
            publisher: Arc::new(self.clone()),
            began: Instant::now(),
            names: Worker::new(Method::Dns),
            hooks: Worker::new(Method::Hook),
            masters: Masters::default(),
            problems: Problems::default(),
            planned_for: None,
            running: JoinSet::new(),
            events: sender,
        };
        tokio::join!(drive(publishing, &context), record_events);
    }
}

/// The duty in one term.
struct Publishing {
    publisher: Arc<Publisher>,
    began: Instant,
    names: Worker,
    hooks: Worker,
    masters: Masters,
    problems: Problems,
    planned_for: Option<([Revision; WATCHES.len()], Health, Revision)>,
    running: JoinSet<Finished>,
    events: mpsc::Sender<EventNote>,
}

impl Loop for Publishing {
    const NAME: &'static str = NAME;
    const WATCHES: &'static [&'static str] = &WATCHES;
    /// With DNS or a hook, [`PERIOD`] comes first. Without, there are only annotations to warn about.
    const REST: Duration = Duration::from_secs(5);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (publisher, now, snapshot) = (&self.publisher, Instant::now(), pass.context.store.view().snapshot());
        let is_configured = publisher.dns.is_some() || publisher.hook.is_some();
        // Nodes change all the time in a large cluster, and matter only if something can be published.
        let machines =
            is_configured.then(|| (snapshot.changed(NODES), publisher.health(&snapshot, &mut self.masters, now)));
        let (nodes, health) = machines.unwrap_or_default();
        let inputs = (WATCHES.map(|resource| snapshot.changed(resource)), health, nodes);
        if self.planned_for.as_ref() != Some(&inputs) {
            let (plan, found) = publisher.plan(&snapshot, &inputs.1)?;
            self.names.queue.set(plan.dns, now);
            self.hooks.queue.set(plan.hook, now);
            self.problems.set(found, now);
            self.planned_for = Some(inputs);
        }
        for Problem { subject, reason, message } in self.problems.take_due(now) {
            warn!(kind = subject.kind.as_str(), object = %subject.object, problem = %message, "cannot publish");
            let _ = self.events.try_send(subject.note(EventType::Warning, reason, message));
        }
        for worker in [&mut self.names, &mut self.hooks] {
            for attempt in worker.queue.start(now) {
                self.running.spawn(Arc::clone(publisher).attempt(pass.context.clone(), worker.method, attempt));
            }
            worker.pending.set(worker.queue.pending());
        }
        for worker in [&self.names, &self.hooks] {
            if let Some(line) = status::line(worker.method, worker.queue.failures()) {
                let subject = format!("publishing by {} fails", worker.method.as_str());
                pass.report_about(&subject, &line);
                let failed = worker.queue.failures().into_iter();
                pass.report_affected(&subject, failed.map(|(it, _)| format!("{} {}", it.kind.as_str(), it.object)));
            }
        }
        for line in self.problems.api_lines() {
            pass.report_about("publishing the API", &line);
        }
        if is_configured {
            pass.again_after(PERIOD);
        } else if self.problems.0.values().any(Option::is_some) {
            pass.again_after(PROBLEM_DELAY);
        }
        Ok(())
    }

    async fn woken(&mut self) {
        let Some(ended) = self.running.join_next().await else { return std::future::pending().await };
        // The queue would wait for it forever, so the duty starts again.
        let Finished { method, attempt, outcome } = ended.expect("an attempt does not panic");
        let worker = if method == Method::Dns { &mut self.names } else { &mut self.hooks };
        if let Some(note) = worker.finish(&attempt, outcome, self.publisher.repeat_at(method, &attempt, self.began)) {
            let _ = self.events.try_send(note);
        }
    }
}

impl Publisher {
    /// Of a replica.
    pub fn new(config: &ServerConfig, store: RaftStore, liveness: Arc<dyn Liveness>) -> Self {
        let hook_timeout = config.address_hook.timeout();
        let hook = Program::new(&config.address_hook.command, hook_timeout);
        let name = config.publish.api_name.clone();
        let api = (name.is_some() || hook.is_some()).then_some(Api { name, vip: config.vip });
        Self { store, liveness, api, dns: config.publish.dns.clone(), hook, hook_timeout }
    }

    fn health(&self, snapshot: &Snapshot, masters: &mut Masters, now: Instant) -> Health {
        let nodes = snapshot.list(NODES, None).map(|record| &*record.key().object.name);
        let down = nodes.filter(|name| self.liveness.is_down(name)).map(str::to_owned).collect();
        Health { masters: masters.live(self.store.serving_members(), now), down }
    }

    fn plan(&self, snapshot: &Snapshot, health: &Health) -> Result<(Plan, Vec<Problem>), DecodeError> {
        let mut problems = Vec::new();
        let targets = targets::read(snapshot, self.api.as_ref(), health, &mut problems)?;
        let (names, hooks) = (Method::Dns.recorded(snapshot)?, Method::Hook.recorded(snapshot)?);
        let means = Means { dns: self.dns.as_ref(), has_hook: self.hook.is_some(), names, hooks };
        Ok((plan::plan(&targets, &means, &mut problems), problems))
    }

    async fn attempt(self: Arc<Self>, context: DutyContext, method: Method, attempt: Attempt) -> Finished {
        let outcome = self.apply(&context, method, &attempt).await;
        Finished { method, attempt, outcome }
    }

    async fn apply(&self, context: &DutyContext, method: Method, attempt: &Attempt) -> Result<bool, PublishError> {
        if attempt.job.action == Action::Set {
            job::record(context, method, &attempt.key, &attempt.job.publication).await?;
        }
        let changed = match (method, &self.dns, &self.hook) {
            (Method::Dns, Some(config), _) => dns::apply(context, config, self.store.cluster_id(), attempt).await?,
            (Method::Hook, _, Some(program)) => {
                hook::apply(context, program, &attempt.job).await?;
                !attempt.is_repeat
            }
            _ => unreachable!("only the methods that are configured get jobs"),
        };
        if attempt.job.action == Action::Remove {
            job::forget(context, method, &attempt.key).await?;
        }
        Ok(changed)
    }

    /// When a job that has succeeded runs again.
    fn repeat_at(&self, method: Method, attempt: &Attempt, term_began: Instant) -> Option<Instant> {
        match (attempt.job.action, method) {
            (Action::Remove, _) => None,
            (Action::Set, Method::Dns) => Some(attempt.started + DNS_CHECK_PERIOD),
            // A former leader's call may have reached the cloud after ours, but has timed out by then.
            (Action::Set, Method::Hook) => Some(term_began + self.hook_timeout).filter(|at| attempt.started < *at),
        }
    }
}

struct Finished {
    method: Method,
    attempt: Attempt,
    /// Whether anything changed.
    outcome: Result<bool, PublishError>,
}

/// One method's queue, and the reporting of its attempts.
struct Worker {
    method: Method,
    queue: Queue,
    pending: Pending,
}

impl Worker {
    fn new(method: Method) -> Self {
        Self { method, queue: Queue::default(), pending: Pending(method) }
    }

    /// Ends an attempt, and returns its event.
    fn finish(
        &mut self,
        attempt: &Attempt,
        outcome: Result<bool, PublishError>,
        repeat_at: Option<Instant>,
    ) -> Option<EventNote> {
        let (method, key, publication) = (self.method.as_str(), attempt.key.as_str(), &attempt.job.publication);
        let machine = publication.machine.as_ref().map_or("", |machine| machine.name.as_str());
        let change = match (self.method, attempt.job.action) {
            (Method::Dns, Action::Set) => format!("DNS update of {key} to {}", publication.address_list()),
            (Method::Dns, Action::Remove) => format!("DNS removal of {key}"),
            (Method::Hook, Action::Set) => format!("Address hook for the machine {machine}"),
            (Method::Hook, Action::Remove) => "Address hook for the removal".to_owned(),
        };
        match outcome {
            Ok(changed) => {
                self.queue.succeed(attempt, repeat_at);
                (changed || attempt.is_retry).then(|| {
                    info!(method, key, %change, "published");
                    publication.subject.note(EventType::Normal, "Published", format!("{change} succeeded"))
                })
            }
            Err(error) => {
                let cause = chain(&error);
                warn!(method, key, error = %cause, "publishing failed; retrying");
                metrics::count_failure(self.method);
                let is_news = self.queue.fail(attempt, &cause, Instant::now());
                is_news.then(|| {
                    publication.subject.note(EventType::Warning, error.reason(), format!("{change} failed: {cause}"))
                })
            }
        }
    }
}

/// The current problems, each with the time to report it; `None` once that is done.
#[derive(Default)]
struct Problems(BTreeMap<Problem, Option<Instant>>);

impl Problems {
    fn set(&mut self, problems: Vec<Problem>, now: Instant) {
        let before = std::mem::take(&mut self.0);
        for problem in problems {
            let due = before.get(&problem).copied().unwrap_or(Some(now + PROBLEM_DELAY));
            self.0.insert(problem, due);
        }
    }

    /// Those of the API that have been reported. The others are for their objects' owners.
    fn api_lines(&self) -> Vec<String> {
        let reported = self.0.iter().filter(|(problem, due)| problem.subject.kind == Kind::Api && due.is_none());
        reported.map(|(problem, _)| format!("publishing the API: {}", problem.message)).collect()
    }

    fn take_due(&mut self, now: Instant) -> Vec<Problem> {
        self.0.iter_mut().filter_map(|(problem, due)| due.take_if(|due| *due <= now).map(|_| problem.clone())).collect()
    }
}
