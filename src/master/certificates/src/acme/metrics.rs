//! The metrics of ACME, which only the leader sets.

use std::collections::HashMap;
use std::sync::LazyLock;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::error::Failure;
use super::wanted::Served;

static EXPIRATIONS: LazyLock<Family<SecretLabels, Gauge>> = LazyLock::new(Family::default);
static ORDERS: LazyLock<Family<ResultLabel, Counter>> = LazyLock::new(Family::default);

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SecretLabels {
    namespace: String,
    secret: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabel {
    result: &'static str,
}

/// Adds them to a master's registry.
pub fn register(registry: &mut Registry) {
    let help = "Unix time at which the certificate in an Ingress's Secret expires, in seconds";
    registry.register("barque_acme_certificate_expiration_timestamp_seconds", help, EXPIRATIONS.clone());
    registry.register("barque_acme_orders", "Attempts to get a certificate, by result", ORDERS.clone());
}

/// Counts an attempt, which has succeeded if there is no failure.
pub(super) fn count_attempt(failure: Option<Failure>) {
    let result = match failure {
        None => "issued",
        Some(Failure::Rejected) => "failed",
        Some(Failure::RateLimited) => "rate_limited",
        Some(Failure::Interrupted) => "interrupted",
    };
    ORDERS.get_or_create(&ResultLabel { result }).inc();
}

/// The series of expiry times. Dropping it removes them, so that a former leader shows no stale ones.
#[derive(Default)]
pub(super) struct Expirations(HashMap<SecretLabels, i64>);

impl Expirations {
    pub(super) fn show(&mut self, served: &[Served]) {
        let series = served.iter().map(|it| {
            let labels = SecretLabels { namespace: it.ingress.name.namespace.to_string(), secret: it.secret.clone() };
            (labels, it.certificate.not_after.as_second())
        });
        let previous = std::mem::replace(&mut self.0, series.collect());
        for labels in previous.keys().filter(|labels| !self.0.contains_key(*labels)) {
            EXPIRATIONS.remove(labels);
        }
        for (labels, seconds) in &self.0 {
            EXPIRATIONS.get_or_create(labels).set(*seconds);
        }
    }
}

impl Drop for Expirations {
    fn drop(&mut self) {
        self.show(&[]);
    }
}
