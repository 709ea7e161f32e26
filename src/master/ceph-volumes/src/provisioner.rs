//! The leader's loop. Each volume's task runs and backs off by itself, so that a call which hangs delays no other.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::rbd::PROVISIONER;
use barque_controllers::provisioning::{CLAIMS, CLASSES, VOLUMES};
use barque_master_core::ceph::Ceph;
use barque_model::backoff::Backoff;
use barque_process::errors::chain;
use barque_runtime::events::{EventFilter, record_events};
use barque_runtime::{EventNote, EventSource, Loop, LoopError, Pass};
use barque_store::tables::registry;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::adoption;
use crate::plan::{ATTACHMENTS, Action, Task, plan};
use crate::worker::{Failure, Worker};

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Tasks that run at once in each [`Queue`].
const CONCURRENCY: usize = 4;

/// Removals can take hours, and what needs no Ceph must not wait for it.
#[derive(Clone, Copy, PartialEq)]
enum Queue {
    Changes,
    Removals,
    Local,
}

impl Queue {
    fn of(action: &Action) -> Self {
        match action {
            Action::Create { .. } | Action::Update { .. } => Self::Changes,
            Action::Delete { .. } | Action::Discard(_) => Self::Removals,
            Action::Complete | Action::Write(_) | Action::Refuse(_) => Self::Local,
        }
    }
}

struct Retry {
    task: Task,
    failure: Failure,
    delay: Duration,
    at: Instant,
}

/// The maps are by the name of the PersistentVolume.
#[derive(Default)]
pub struct Provisioner {
    ceph: Option<Ceph>,
    events: Arc<EventFilter>,
    jobs: JoinSet<(String, Result<(), Failure>)>,
    running: HashMap<String, Task>,
    retries: HashMap<String, Retry>,
}

impl Provisioner {
    pub fn new(ceph: Option<Ceph>) -> Self {
        Self { ceph, ..Self::default() }
    }
}

async fn run(worker: Worker, task: Task, events: Arc<EventFilter>) -> (String, Result<(), Failure>) {
    let result = worker.run(task.action).await;
    let note = match &result {
        Ok(()) => task.success,
        Err(Failure::Outdated) => None,
        Err(error) => task.failure.map(|it| EventNote { message: format!("{}{}", it.message, chain(error)), ..it }),
    };
    if let Some(note) = note {
        record_events(&worker.context, &events, EventSource(PROVISIONER), "", vec![note]).await;
    }
    (worker.name, result)
}

impl Loop for Provisioner {
    const NAME: &'static str = "ceph-volumes";
    const WATCHES: &'static [&'static str] =
        &[CLAIMS, VOLUMES, CLASSES, ATTACHMENTS, "namespaces/kube-system", registry::RBD_ADOPTIONS.resource];
    const REST: Duration = Duration::from_millis(200);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        let (snapshot, now) = (context.store.view().snapshot(), Instant::now());
        let Some(ownership) = adoption::ownership(&snapshot, context.token.term().epoch())? else { return Ok(()) };
        let tasks = plan(&snapshot, self.ceph.as_ref().map(|ceph| &ceph.config), &ownership)?;
        self.retries.retain(|name, retry| tasks.get(name) == Some(&retry.task));
        let mut tasks = Vec::from_iter(tasks);
        // First attempts go first, and retries take turns.
        tasks.sort_by_key(|(name, _)| self.retries.get(name).map(|retry| retry.at));
        for (name, task) in tasks {
            if let Some(retry) = self.retries.get(&name) {
                // A claim's events tell its owner. The rest is for the administrator.
                if task.failure.as_ref().is_none_or(|note| note.resource != CLAIMS) {
                    let subject = format!("Ceph volume {name}");
                    pass.report_about(&subject, &format!("{subject}: {}", chain(&retry.failure)));
                }
                if retry.at > now {
                    pass.again_after(retry.at.duration_since(now));
                    continue;
                }
            }
            let queue = Queue::of(&task.action);
            let busy = self.running.values().filter(|other| Queue::of(&other.action) == queue).count();
            if busy >= CONCURRENCY || self.running.contains_key(&name) {
                continue;
            }
            self.running.insert(name.clone(), task.clone());
            let client = self.ceph.as_ref().map(|ceph| ceph.client.clone());
            let worker = Worker { context: context.clone(), client, ownership: ownership.clone(), name };
            self.jobs.spawn(run(worker, task, Arc::clone(&self.events)));
        }
        Ok(())
    }

    async fn woken(&mut self) {
        let (name, result) = match self.jobs.join_next().await {
            Some(Ok(ended)) => ended,
            // The duty is then started again.
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => std::future::pending().await,
        };
        let delay = RETRY.next(self.retries.remove(&name).map_or(Duration::ZERO, |retry| retry.delay));
        if let (Some(task), Err(failure)) = (self.running.remove(&name), result) {
            self.retries.insert(name, Retry { task, failure, delay, at: Instant::now() + delay });
        }
    }
}
