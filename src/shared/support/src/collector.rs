//! Collects what a service knows about itself and its machine.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, OptionFuture};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::Status;

use crate::report::{Part, Report};
use crate::role::Role;
use crate::{doctor, logs, redact};

/// For the end of another collection.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
const METRICS_TIMEOUT: Duration = Duration::from_secs(20);

type Metrics = Box<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

#[derive(Debug, thiserror::Error)]
enum MetricsError {
    #[error("the service has none yet")]
    Absent,
    #[error("reading them timed out")]
    TimedOut,
}

/// See the module.
pub struct Collector {
    role: Role,
    options: Value,
    metrics: OnceLock<Metrics>,
    running: Mutex<()>,
    /// Other masters call on Raft's threads, which must not do this work.
    runtime: Handle,
}

impl Collector {
    /// It works on the runtime in which this is called. `options` are those in force.
    pub fn new(role: Role, options: Value) -> Arc<Self> {
        let runtime = Handle::current();
        Arc::new(Self { role, options, metrics: OnceLock::new(), running: Mutex::default(), runtime })
    }

    /// Sets the source of the metrics' text, once.
    pub fn take_metrics_from<F>(&self, read: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = Option<String>> + Send + 'static,
    {
        let read: Metrics = Box::new(move || read().boxed());
        self.metrics.get_or_init(|| read);
    }

    /// A [`Report`] as JSON.
    pub async fn collect(self: &Arc<Self>, since: Duration) -> Result<String, Status> {
        self.runtime.spawn(Arc::clone(self).run(since)).await.map_err(|error| Status::internal(error.to_string()))?
    }

    async fn run(self: Arc<Self>, since: Duration) -> Result<String, Status> {
        let turn = timeout(QUEUE_TIMEOUT, self.running.lock()).await;
        let _turn = turn.map_err(|_| Status::resource_exhausted("it is collecting for another support bundle"))?;
        let role = self.role;
        let (log, checks, metrics) = tokio::join!(
            logs::own(role, since),
            OptionFuture::from((role != Role::SimulatedNode).then(|| doctor::own(role))),
            OptionFuture::from(matches!(role, Role::Master | Role::Node).then(|| self.metrics())),
        );
        let metrics = metrics.map(|result| Part::new("metrics.txt", result));
        Ok(barque_process::blocking::in_place(|| {
            let parts = [Some(log), checks, metrics].into_iter().flatten().map(Part::redacted).collect();
            let mut report =
                Report { version: env!("CARGO_PKG_VERSION").to_owned(), options: self.options.clone(), parts };
            redact::options(&mut report.options);
            json!(report).to_string()
        }))
    }

    async fn metrics(&self) -> Result<String, MetricsError> {
        let read = self.metrics.get().ok_or(MetricsError::Absent)?;
        timeout(METRICS_TIMEOUT, read()).await.map_err(|_| MetricsError::TimedOut)?.ok_or(MetricsError::Absent)
    }
}

/// The journal and the checks of a service on this machine, which need not be running. This program must be `barque`.
pub async fn collect_local(role: Role, config: &Path, since: Duration) -> Vec<Part> {
    let (log, checks) = tokio::join!(logs::journal(role, since), doctor::of(role, config, false));
    vec![log.redacted(), checks.redacted()]
}
