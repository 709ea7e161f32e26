//! Whether APIServices are available, under upstream's names.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use barque_store::View;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::service::STORAGE;

/// The most series of outages. Beyond it, all counters start again.
const MAX_OUTAGE_SERIES: usize = 1_000;

/// One for the process, because the controller that counts has no registry.
static OUTAGES: Mutex<BTreeMap<OutageLabels, u64>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NameLabel {
    name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct OutageLabels {
    name: String,
    reason: &'static str,
}

/// Counts that an available APIService has become unavailable.
pub(super) fn count_outage(name: &str, reason: &'static str) {
    let labels = OutageLabels { name: name.escape_default().to_string(), reason };
    let mut outages = OUTAGES.lock();
    if outages.len() >= MAX_OUTAGE_SERIES && !outages.contains_key(&labels) {
        outages.clear();
    }
    *outages.entry(labels).or_default() += 1;
}

/// Reads the APIServices' conditions at each scrape.
pub(crate) struct AvailabilityMetrics(pub Arc<View>);

impl fmt::Debug for AvailabilityMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AvailabilityMetrics")
    }
}

impl Collector for AvailabilityMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (snapshot, unavailable) = (self.0.snapshot(), Family::<NameLabel, Gauge>::default());
        for record in snapshot.list(STORAGE, None) {
            let service = record.object();
            // A name with a quote in it would break the page.
            let label = NameLabel { name: service.name().escape_default().to_string() };
            unavailable.get_or_create(&label).set(i64::from(!service.has_condition("Available", "True")));
        }
        // The two have the same name here; the counter's samples get `_total`.
        let name = "aggregator_unavailable_apiservice";
        let help = "1 if the APIService is not available";
        unavailable.encode(encoder.encode_descriptor(name, help, None, unavailable.metric_type())?)?;
        let outages = Family::<OutageLabels, Counter>::default();
        for (labels, count) in &*OUTAGES.lock() {
            outages.get_or_create(labels).inc_by(*count);
        }
        let help = "Times that an APIService became unavailable";
        outages.encode(encoder.encode_descriptor(name, help, None, outages.metric_type())?)
    }
}
