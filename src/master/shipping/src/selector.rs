//! The nodes that a namespace's node selector leaves to its Pods.

use std::collections::BTreeSet;

use barque_api::StatusError;
use barque_pipeline::admission::{CLUSTER_DEFAULT, parse_labels};
use barque_store::Snapshot;

use crate::Shipping;

const NODE_SELECTOR: &str = "scheduler.alpha.kubernetes.io/node-selector";

impl Shipping {
    pub(crate) fn selected_nodes(&self, snapshot: &Snapshot, namespace: &str) -> Result<BTreeSet<String>, StatusError> {
        let namespace = snapshot.find("namespaces", "", namespace);
        let configured = &self.pipeline.options().admission.node_selectors;
        let selector = match namespace.and_then(|it| it.object().annotation(NODE_SELECTOR)) {
            Some(text) => parse_labels(text).map_err(StatusError::internal)?,
            None => configured.get(CLUSTER_DEFAULT).cloned().unwrap_or_default(),
        };
        let selected = snapshot
            .list("nodes", None)
            .filter(|node| selector.iter().all(|(key, value)| node.object_once().label(key) == Some(value.as_str())));
        Ok(selected.map(|node| node.key().object.name.to_string()).collect())
    }

    /// For its images. An invalid selector prefers no node, because it must not cost them their copies.
    pub(crate) fn preferred_nodes(&self, snapshot: &Snapshot, namespace: &str) -> BTreeSet<String> {
        self.selected_nodes(snapshot, namespace).unwrap_or_default()
    }
}
