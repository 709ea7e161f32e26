//! The metrics of publishing.

use std::sync::LazyLock;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::job::Method;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    method: &'static str,
}

static PENDING: LazyLock<Family<Labels, Gauge>> = LazyLock::new(Family::default);
static FAILURES: LazyLock<Family<Labels, Counter>> = LazyLock::new(Family::default);

/// Registers them, each at zero.
pub fn register(registry: &mut Registry) {
    for method in [Method::Dns, Method::Hook] {
        let labels = Labels { method: method.as_str() };
        PENDING.get_or_create(&labels).set(0);
        FAILURES.get_or_create(&labels).inc_by(0);
    }
    registry.register("barque_publish_pending", "DNS updates and hook calls that have yet to succeed", PENDING.clone());
    registry.register("barque_publish_failures", "DNS updates and hook calls that failed", FAILURES.clone());
}

/// Counts a failed attempt.
pub fn count_failure(method: Method) {
    FAILURES.get_or_create(&Labels { method: method.as_str() }).inc();
}

/// The number of a method's pending jobs; zero again when dropped with the duty.
pub struct Pending(pub Method);

impl Pending {
    /// Sets it.
    pub fn set(&self, count: usize) {
        PENDING.get_or_create(&Labels { method: self.0.as_str() }).set(count as i64);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.set(0);
    }
}
