//! What keeps Pods that must be unique from starting, or could let them run twice: for `cluster status` and metrics.

use std::fmt;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::machine::DUPLICATE_CONDITION;
use barque_raft::RaftStore;
use barque_runtime::epoch;
use barque_store::{Record, Snapshot, Store, Term};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};

/// Each node that two machines claim, with the message that names them.
fn duplicates(snapshot: &Snapshot) -> impl Iterator<Item = (String, String)> {
    let duplicate = |record: &Arc<Record>| {
        let node = record.typed::<Node>().ok()?;
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let condition = conditions.find(|it| it.type_ == DUPLICATE_CONDITION && it.status == "True")?;
        // It quotes what an agent sent. Label values are not escaped, and a terminal obeys control characters.
        let message = condition.message.as_deref()?.replace(|it: char| it.is_control() || it == '"' || it == '\\', "_");
        Some((record.key().object.name.to_string(), message))
    };
    snapshot.list("nodes", None).filter_map(duplicate)
}

/// The lines of `cluster status`.
pub fn problems(snapshot: &Snapshot, term: Term) -> Vec<String> {
    let mut found: Vec<String> = duplicates(snapshot).map(|(_, message)| message).collect();
    let awaited = epoch::awaited(snapshot, term.epoch());
    if !awaited.is_empty() {
        found.push(format!("Pods that must be unique do not start: {}", epoch::describe(&awaited)));
    }
    found
}

/// The nodes that [`problems`] is about.
pub(crate) fn blocking_nodes(snapshot: &Snapshot, term: Term) -> Vec<String> {
    duplicates(snapshot).map(|(node, _)| node).chain(epoch::awaited(snapshot, term.epoch())).collect()
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    node: String,
    message: String,
}

/// Reads the Nodes at each scrape.
pub struct Metrics(pub RaftStore);

impl fmt::Debug for Metrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Metrics")
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (snapshot, term) = (self.0.view().snapshot(), self.0.leadership().borrow().term);
        let family = Family::<Labels, Gauge>::default();
        for (node, message) in duplicates(&snapshot) {
            family.get_or_create_owned(&Labels { node, message }).set(1);
        }
        let help = "1 for each node that a second machine claims to be; the message names both";
        family.encode(encoder.encode_descriptor(
            "barque_node_duplicate_machine",
            help,
            None,
            family.metric_type(),
        )?)?;
        let awaited = ConstGauge::new(epoch::awaited(&snapshot, term.epoch()).len() as i64);
        let help =
            "Nodes that keep unique Pods from starting, because they have not reported since a restore or recovery";
        awaited.encode(encoder.encode_descriptor("barque_nodes_awaited", help, None, awaited.metric_type())?)
    }
}
