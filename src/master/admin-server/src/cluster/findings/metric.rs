//! The findings as a metric, for alerts.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::findings::{Area, Health, Severity};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::Depth;
use crate::cluster::ClusterPaths;

const MAX_AGE: Duration = Duration::from_mins(1);

#[derive(Default)]
struct Latest {
    begun: Option<Instant>,
    health: Option<Health>,
}

/// A scrape gets the latest findings and starts the next check, so it never waits for one.
pub struct FindingsMetric {
    paths: Arc<ClusterPaths>,
    latest: Arc<Mutex<Latest>>,
    runtime: Handle,
}

impl FindingsMetric {
    pub(in crate::cluster) fn new(paths: Arc<ClusterPaths>) -> Self {
        Self { paths, latest: Arc::default(), runtime: Handle::current() }
    }
}

impl fmt::Debug for FindingsMetric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FindingsMetric")
    }
}

impl Collector for FindingsMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut latest = self.latest.lock();
        if latest.begun.is_none_or(|begun| begun.elapsed() >= MAX_AGE) {
            latest.begun = Some(Instant::now());
            let (paths, shared) = (Arc::clone(&self.paths), Arc::clone(&self.latest));
            self.runtime.spawn(async move {
                let status = tokio::time::timeout(MAX_AGE, paths.describe(Some(Depth { reads_bucket: false }))).await;
                shared.lock().health = status.ok().and_then(Result::ok).and_then(|status| status.health);
            });
        }
        let family = Family::<Vec<(&str, String)>, Gauge>::default();
        let set = |area: String, count: usize| family.get_or_create_owned(&vec![("area", area)]).set(count as i64);
        set("unchecked".to_owned(), usize::from(latest.health.is_none()));
        if let Some(health) = &latest.health {
            for area in Area::ALL {
                // An advisory warning still deserves an alert.
                let counted = health.findings.iter().filter(|it| !it.advisory || it.severity > Severity::Info);
                set(area.name(), counted.filter(|it| it.area == *area).count());
            }
        }
        let help = "Problems that `barque cluster status` shows, by area";
        family.encode(encoder.encode_descriptor("barque_cluster_problems", help, None, family.metric_type())?)
    }
}
