//! The metric that names the masters whose settings differ.

use std::fmt;

use barque_config::cluster_settings::compared_sections;
use barque_raft::RaftStore;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::reports;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    master: String,
    section: &'static str,
}

/// Reads the masters' reports at each scrape.
pub struct Differences(pub RaftStore);

impl fmt::Debug for Differences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Differences")
    }
}

impl Collector for Differences {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (family, all) = (Family::<Labels, Gauge>::default(), reports::published(&self.0));
        for (status, report) in reports::all(&self.0) {
            let differing = report.map(|report| reports::differences(&report, &all)).unwrap_or_default();
            // Label values are not escaped, and a file may give a master any name.
            let master = status.member.name.replace(['"', '\\', '\n'], "_");
            for section in compared_sections() {
                let gauge = family.get_or_create_owned(&Labels { master: master.clone(), section });
                gauge.set(i64::from(differing.contains(&section)));
            }
        }
        let help = "1 if a master's effective settings differ from those of most others in this section";
        family.encode(encoder.encode_descriptor("barque_settings_differ", help, None, family.metric_type())?)
    }
}
