//! The last hour of CPU and memory use of each node and workload, for the console's charts.
//!
//! Every master samples what the metrics API would serve, and keeps the samples in its own memory. So the hour
//! outlives the leader without entering the log, and a restarted master begins anew.
//!
//! Samples are timed by the monotonic clock, and dated only when they are served: a jump of the wall clock
//! neither reorders nor expires them.

mod freshness;
mod ring;
mod sums;

use std::sync::Arc;
use std::time::Duration;

use barque_admin::routes::{GetNodeUsage, GetWorkloadUsage};
use barque_admin::usage::{Sample, UsageHistory};
use barque_api::StatusError;
use barque_apiserver::Router;
use barque_pipeline::auth::{Attributes, User};
use barque_pipeline::pipeline::{Pipeline, judge};
use barque_process::tick;
use barque_raft::RaftStore;
use barque_runtime::Alike;
use barque_store::{Store, aside};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use self::freshness::Freshness;
use self::ring::{MIN_PERIOD_SECONDS, Rings};
use self::sums::workload_key;
use crate::usage::UsageMetrics;

/// A round fetches all reports and visits all Pods, so with more nodes than this there are fewer rounds.
const LARGE_CLUSTER_NODES: usize = 500;
const LARGE_CLUSTER_PERIOD_SECONDS: u32 = 60;
/// A series takes up to 20 kB, and a third of that in a large cluster.
const MAX_NODE_SERIES: usize = 5_000;
const MAX_WORKLOAD_SERIES: usize = 2_000;

/// See the module.
pub struct UsageRecorder {
    pipeline: Arc<Pipeline>,
    started: Instant,
    nodes: Mutex<Rings<Sample>>,
    workloads: Mutex<Rings<Sample>>,
}

impl UsageRecorder {
    pub fn new(pipeline: Arc<Pipeline>) -> Arc<Self> {
        Arc::new(Self {
            pipeline,
            started: Instant::now(),
            nodes: Mutex::new(Rings::new(MAX_NODE_SERIES)),
            workloads: Mutex::new(Rings::new(MAX_WORKLOAD_SERIES)),
        })
    }

    pub fn register(self: &Arc<Self>, router: &mut Router) {
        router.route(self, Self::node);
        router.route(self, Self::workload);
    }

    /// Samples until it is dropped.
    pub async fn run(self: Arc<Self>, store: RaftStore, metrics: Arc<UsageMetrics>) {
        let (mut freshness, mut alike) = (Freshness::default(), Alike::default());
        loop {
            let (begun, now) = (Instant::now(), self.started.elapsed().as_secs());
            let nodes = store.view().snapshot().count("nodes");
            let period = if nodes > LARGE_CLUSTER_NODES { LARGE_CLUSTER_PERIOD_SECONDS } else { MIN_PERIOD_SECONDS };
            if nodes > 0 {
                // Without reports, the round records that nothing was measured.
                let reports = metrics.figures().await.unwrap_or_else(|error| {
                    debug!(%error, "usage was not sampled");
                    Arc::default()
                });
                let sums = aside(|| {
                    let fresh = freshness.new_reports(now, period.into(), &reports);
                    sums::of(&store.view().snapshot(), &fresh, &mut alike)
                });
                let with_period = |(key, mut sample): (String, Sample)| {
                    sample.period_seconds = period;
                    (key, sample)
                };
                self.nodes.lock().record(now, sums.nodes.into_iter().map(with_period));
                self.workloads.lock().record(now, sums.workloads.into_iter().map(with_period));
            }
            tick::sleep(Duration::from_secs(period.into()).saturating_sub(begun.elapsed())).await;
        }
    }

    async fn node(&self, user: &User, request: GetNodeUsage) -> Result<UsageHistory, StatusError> {
        self.authorize(user, Attributes { name: request.name.clone(), ..metrics_right("get", "nodes") }).await?;
        Ok(self.history(&self.nodes.lock(), &request.name))
    }

    async fn workload(&self, user: &User, request: GetWorkloadUsage) -> Result<UsageHistory, StatusError> {
        let key = workload_key(&request.namespace, &request.uid);
        self.authorize(user, Attributes { namespace: request.namespace, ..metrics_right("list", "pods") }).await?;
        Ok(self.history(&self.workloads.lock(), &key))
    }

    async fn authorize(&self, user: &User, right: Attributes) -> Result<(), StatusError> {
        judge(user, &right, self.pipeline.decide_finally(user, &right).await)
    }

    fn history(&self, rings: &Rings<Sample>, key: &str) -> UsageHistory {
        let (now, unix_now) = (self.started.elapsed().as_secs(), self.pipeline.world().now().as_second());
        let dated = |(time, mut sample): (u64, Sample)| {
            sample.time = unix_now.saturating_sub_unsigned(now.saturating_sub(time));
            sample
        };
        let samples = rings.samples(key, now).into_iter().map(dated).collect();
        UsageHistory { now: unix_now, samples, is_truncated: rings.is_truncated(key, now) }
    }
}

/// The right to read the present figures in the metrics API.
fn metrics_right(verb: &str, resource: &str) -> Attributes {
    Attributes {
        verb: verb.to_owned(),
        group: "metrics.k8s.io".to_owned(),
        version: "v1beta1".to_owned(),
        resource: resource.to_owned(),
        ..Attributes::default()
    }
}
