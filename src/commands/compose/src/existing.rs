//! What a cluster already holds of a project. The conversion needs it to keep the data of an earlier apply.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::project::NAME_LABEL;

/// Annotation of a claim: the node on which its volume is to be provisioned.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a claim whose node was selected by a conversion, not by the scheduler.
pub const ADOPTED: &str = "barque.dev/adopted";
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// The claims and Pods in a project's namespace. The default stands for a cluster that was not read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Existing {
    /// Whether the cluster was read. If not, nothing is refused for the lack of a claim.
    pub is_known: bool,
    /// Each claim, with its node if an earlier conversion selected one. Repeating that keeps the claim unchanged.
    pub claims: BTreeMap<String, Option<String>>,
    /// The nodes of the Pods that have a claim or a `hostPath`, by their label `app.kubernetes.io/name`.
    pub nodes: BTreeMap<String, BTreeSet<String>>,
    /// Whether a claim without a class gets other storage than a node-local volume.
    pub has_other_default: bool,
    /// The names of the project's Jobs.
    pub jobs: BTreeSet<String>,
}

impl Existing {
    /// From the namespace's claims, the project's Pods, and the cluster's StorageClasses.
    pub fn of(claims: &[Value], pods: &[Value], classes: &[Value]) -> Self {
        let claim = |claim: &Value| {
            let annotations = &claim["metadata"]["annotations"];
            let node = annotations[SELECTED_NODE].as_str().filter(|_| annotations[ADOPTED] == "true");
            Some((claim["metadata"]["name"].as_str()?.to_owned(), node.map(str::to_owned)))
        };
        let (mut live, mut nodes) = (BTreeMap::new(), BTreeMap::<String, BTreeSet<String>>::new());
        for pod in pods.iter().filter(|pod| holds_data(pod)) {
            let service = pod["metadata"]["labels"][NAME_LABEL].as_str();
            let Some((service, node)) = service.zip(pod["spec"]["nodeName"].as_str()) else { continue };
            let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
                || !pod["metadata"]["deletionTimestamp"].is_null();
            let found = if has_ended { &mut nodes } else { &mut live };
            found.entry(service.to_owned()).or_default().insert(node.to_owned());
        }
        // Pods that have ended count only for a service without others.
        nodes.extend(live);
        Self {
            is_known: true,
            claims: claims.iter().filter_map(claim).collect(),
            nodes,
            has_other_default: default_class(classes)
                .is_some_and(|class| class["provisioner"] != barque_api::node_volumes::PROVISIONER),
            jobs: BTreeSet::new(),
        }
    }

    pub(crate) fn has(&self, claim: &str) -> bool {
        self.claims.contains_key(claim)
    }

    /// Whether the claim is known to be new.
    pub(crate) fn lacks(&self, claim: &str) -> bool {
        self.is_known && !self.has(claim)
    }
}

/// The StorageClass of a claim that names none.
pub fn default_class(classes: &[Value]) -> Option<&Value> {
    let defaults = classes.iter().filter(|class| class["metadata"]["annotations"][DEFAULT_CLASS] == "true");
    defaults.max_by_key(|class| class["metadata"]["creationTimestamp"].as_str())
}

/// Whether a Pod or Pod template has a claim or a `hostPath`.
pub fn holds_data(pod: &Value) -> bool {
    let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.any(|volume| volume["persistentVolumeClaim"].is_object() || volume["hostPath"].is_object())
}
