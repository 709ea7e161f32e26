//! Tells whether a failed start lies with the Pod or with the node, by starting a Pod that is known to be sound.
//!
//! The trial Pod takes the same code as any other, so it finds causes that nobody has listed.

use std::ops::Range;

use barque_api::k8s_openapi::api::core::v1::{Pod, PodSpec};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use barque_process::errors::chain;
use tokio::sync::Mutex;

use super::*;
use crate::hash::stable_hash;

/// Of the Pod and its container.
const NAME: &str = "start-trial";
/// For a trial, and again for its removal.
const TIMEOUT: Duration = Duration::from_mins(1);
/// How long a trial that passed also stands for failures that are only retried, and so decide nothing.
const PASS_LIFETIME: Duration = Duration::from_secs(30);
/// How long a trial that failed stands.
const FAILURE_LIFETIME: Duration = Duration::from_secs(3);

/// Why the trial Pod did not start.
#[derive(Debug, thiserror::Error)]
enum TrialError {
    #[error("{}", .0.message)]
    Step(Waiting),
    #[error("{}", message(.0))]
    Engine(#[from] bollard::errors::Error),
    #[error("{}", chain(.0))]
    Image(#[from] pause::PauseError),
    #[error("it timed out")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("its container ended at once")]
    Ended,
}

/// Locked during a trial.
#[derive(Default)]
pub(in crate::docker) struct Trials(Mutex<Record>);

#[derive(Default)]
struct Record {
    /// When the last trial began, and why it failed.
    last: Option<(Instant, Option<String>)>,
    /// When the last trial ended that passed after one that failed.
    recovered: Option<Instant>,
}

impl Record {
    fn add(&mut self, trial: Range<Instant>, failure: Option<String>) {
        if failure.is_none() && self.failure().is_some() {
            self.recovered = Some(trial.end);
        }
        self.last = Some((trial.start, failure));
    }

    fn failure(&self) -> Option<&String> {
        self.last.as_ref()?.1.as_ref()
    }

    /// Whether a start that began at this time may have met a fault of the node, also one that has ended since.
    fn excuses(&self, start: Instant) -> bool {
        self.failure().is_some() || self.recovered.is_some_and(|recovered| start < recovered)
    }
}

impl Shared {
    /// Agents may share an engine.
    pub(in crate::docker) fn trial_uid(&self) -> String {
        format!("trial-{:016x}", stable_hash(self.engine.data_dir.to_string_lossy().bytes()))
    }

    /// Why the node cannot start Pods, by a trial that began at most `age` ago.
    pub(in crate::docker) async fn try_start(self: &Arc<Self>, age: Duration) -> Option<String> {
        let (shared, asked) = (Arc::clone(self), Instant::now());
        // A task of its own cleans up also if the caller goes away.
        let trial = tokio::spawn(async move {
            let mut record = shared.trials.0.lock().await;
            if record.last.as_ref().is_none_or(|(begun, _)| asked.saturating_duration_since(*begun) > age) {
                let begun = Instant::now();
                let failure = Box::pin(run(&shared)).await.err().map(|error| error.to_string());
                record.add(begun..Instant::now(), failure);
            }
            record.failure().cloned()
        });
        trial.await.unwrap_or_else(|error| Some(error.to_string()))
    }

    /// As [`Self::try_start`], but only after a trial that failed, or that an earlier agent left behind.
    pub(in crate::docker) async fn retry_start(self: &Arc<Self>) -> Option<String> {
        let is_due = match self.trials.0.lock().await.last.as_ref() {
            Some((_, failure)) => failure.is_some(),
            None => self.trials_left_behind(),
        };
        if is_due { self.try_start(FAILURE_LIFETIME).await } else { None }
    }

    fn trials_left_behind(&self) -> bool {
        barque_process::blocking::in_place(|| volumes::pod_dir(&self.engine.data_dir, &self.trial_uid()).exists())
    }
}

impl Worker {
    /// Has the node tried after the failure of a step that is retried anyway.
    pub(super) async fn suspect_node(&self) {
        self.shared.try_start(PASS_LIFETIME).await;
    }

    /// Takes back the attempt that the engine could not start, if the trial Pod fails too, or did when that was `begun`.
    pub(super) async fn judge_failed_start(&mut self, name: &str, id: String, begun: Instant) {
        if self.shared.try_start(Duration::ZERO).await.is_none() && !self.shared.trials.0.lock().await.excuses(begun) {
            return;
        }
        let retry_at = self.now() + crate::pods::backoff::CONFIG.delay(1);
        if let Some(failure) = self.memory.starts.get_mut(name) {
            failure.retry_at = retry_at;
        }
        self.failed_starts.remove(&id);
        if let Err(error) = self.shared.engine.remove(&id).await {
            tracing::debug!(container = id, error = message(&error), "cannot remove a container that did not start");
        }
    }
}

async fn run(shared: &Arc<Shared>) -> Result<(), TrialError> {
    let mut desired = pod(shared.trial_uid(), false);
    // A CNI plugin may ask the API for the Pod, and a network that is not set up has a condition of its own.
    if let Some(network) = shared.network.get()
        && !network.prepare(&desired).await.is_ok_and(|attaches| !attaches || network.enforces_policies())
    {
        desired = pod(shared.trial_uid(), true);
    }
    let (_sender, receiver) = watch::channel(Arc::new(desired.clone()));
    let mut worker = Worker::new(Arc::clone(shared), receiver, Arc::default());
    let started = tokio::time::timeout(TIMEOUT, Box::pin(start(&mut worker, &desired))).await;
    let removed = tokio::time::timeout(TIMEOUT, clean_up(&worker, &desired)).await;
    worker.release_cgroup();
    started??;
    Ok(removed??)
}

async fn start(worker: &mut Worker, desired: &Desired) -> Result<(), TrialError> {
    clean_up(worker, desired).await?;
    pause::ensure(&worker.shared.engine.docker, &worker.shared.architecture).await?;
    worker.create_sandbox(desired, 0, false).await;
    if let Some(failure) = worker.memory.sandbox.take() {
        return Err(TrialError::Step(failure.waiting));
    }
    worker.seen = worker.shared.engine.observe(desired.uid(), &Observed::default()).await?;
    worker.start(desired, NAME, 0, 0).await?;
    match worker.memory.starts.remove(NAME) {
        Some(failure) => Err(TrialError::Step(failure.waiting)),
        None if worker.seen.any_running() => Ok(()),
        None => Err(TrialError::Ended),
    }
}

async fn clean_up(worker: &Worker, desired: &Desired) -> Result<(), bollard::errors::Error> {
    worker.detach(desired).await;
    worker.shared.engine.clean_up(desired.uid()).await
}

/// It has no namespace, so it gets no Events.
fn pod(uid: String, host_network: bool) -> Desired {
    let container = Container {
        name: NAME.to_owned(),
        image: Some(pause::IMAGE.to_owned()),
        image_pull_policy: Some("Never".to_owned()),
        command: Some(vec![pause::COMMAND.to_owned()]),
        ..Container::default()
    };
    let spec = PodSpec {
        containers: vec![container],
        host_network: Some(host_network),
        dns_policy: Some("Default".to_owned()),
        enable_service_links: Some(false),
        ..PodSpec::default()
    };
    let metadata = ObjectMeta { name: Some(NAME.to_owned()), uid: Some(uid), ..ObjectMeta::default() };
    Desired {
        pod: Arc::new(Pod { metadata, spec: Some(spec), status: None }),
        config_maps: BTreeMap::new(),
        secrets: BTreeMap::new(),
        volumes: BTreeMap::new(),
        runtime_handler: None,
        ephemeral: Vec::new(),
        key: 0,
        removed: false,
        fenced: false,
        unconfirmed: false,
        resize_pending: None,
        refused: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out a Pod that fails for good because its node was repaired before the next trial.
    #[test]
    fn a_start_during_a_fault_is_excused_also_after_the_repair() {
        let (mut record, now) = (Record::default(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        record.add(at(0)..at(1), None);
        assert!(!record.excuses(at(0)));
        record.add(at(1)..at(2), Some("runc is broken".to_owned()));
        assert!(record.excuses(at(2)));
        record.add(at(3)..at(5), None);
        record.add(at(7)..at(8), None);
        assert_eq!([2, 4, 6].map(|start| record.excuses(at(start))), [true, true, false]);
    }
}
