//! A node as the scheduler sees it, and what already runs there.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{Node, Taint};
use barque_api::node_health::{self, Verdict};

use crate::pod::{HostPort, PodInfo};
use crate::resources::{Resources, milli};
use crate::selector::Labels;

/// Label with a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Label with a node's name.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// Taint of a node on which `spec.unschedulable` is set.
pub const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// The `PreferNoSchedule` taint of a node that is ranked last.
pub(crate) const UNRELIABLE: &str = node_health::UNRELIABLE;
/// A soft taint that exists only here, for a node that cannot run Pods. No toleration applies to it.
pub(crate) const FAILED: &str = "barque.internal/failed";
/// Prefix of a Docker node's `containerRuntimeVersion`.
const DOCKER: &str = "docker://";
/// A feature that Docker nodes report in `status.runtimeHandlers`.
pub(crate) const RECURSIVE_READ_ONLY: &str = "spec.containers[*].volumeMounts[*].recursiveReadOnly: Enabled";

/// The part of a Node object that matters here.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeInfo {
    /// Name.
    pub name: Arc<str>,
    /// Labels.
    pub labels: Labels,
    /// `spec.taints` that keep Pods away (`NoSchedule`, `NoExecute`).
    pub taints: Vec<TaintInfo>,
    /// `spec.taints` with `PreferNoSchedule`. A node that is a [last resort](Verdict::is_last_resort) counts as
    /// tainted unreliable, and one that cannot run Pods has a taint that says so.
    pub soft_taints: Vec<TaintInfo>,
    /// `spec.unschedulable`.
    pub unschedulable: bool,
    /// What Pods may use in all.
    pub allocatable: Resources,
    /// Pods the node takes.
    pub max_pods: u32,
    /// `status.declaredFeatures`, and for a Docker node `docker://` with what its
    /// engine supports.
    pub features: Vec<String>,
    /// Images that it has, under each of their names, with their sizes in
    /// bytes.
    pub images: BTreeMap<Arc<str>, i64>,
}

/// A taint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaintInfo {
    /// Key.
    pub key: String,
    /// Value, "" if none.
    pub value: String,
    /// Effect.
    pub effect: String,
}

impl From<&Taint> for TaintInfo {
    fn from(taint: &Taint) -> Self {
        Self { key: taint.key.clone(), value: taint.value.clone().unwrap_or_default(), effect: taint.effect.clone() }
    }
}

impl NodeInfo {
    /// From a Node object.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        let spec = node.spec.as_ref();
        let taints = spec.and_then(|s| s.taints.as_deref()).unwrap_or_default();
        let hard = |taint: &&Taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
        let status = node.status.as_ref();
        let allocatable = status.and_then(|s| s.allocatable.as_ref().or(s.capacity.as_ref()));
        let mut resources = allocatable.map(Resources::from_quantities).unwrap_or_default();
        // Whoever adds an extended resource writes it into the capacity; the
        // node itself repeats it later, if at all.
        let capacity = status.and_then(|s| s.capacity.as_ref()).map(Resources::from_quantities).unwrap_or_default();
        for (name, amount) in capacity.other {
            resources.other.entry(name).or_insert(amount);
        }
        let images = status.iter().flat_map(|s| s.images.iter().flatten());
        let images = images.flat_map(|image| {
            let size = image.size_bytes.unwrap_or(0);
            image.names.iter().flatten().map(move |name| (image_name(name), size))
        });
        let max_pods = allocatable.and_then(|a| a.get("pods")).and_then(|q| milli(&q.0)).unwrap_or(0) / 1000;
        let mut features = status.and_then(|s| s.declared_features.clone()).unwrap_or_default();
        if status
            .and_then(|s| s.node_info.as_ref())
            .is_some_and(|info| info.container_runtime_version.starts_with(DOCKER))
        {
            features.push(DOCKER.to_owned());
            let handlers = status.iter().flat_map(|s| s.runtime_handlers.iter().flatten());
            if handlers
                .filter_map(|handler| handler.features.as_ref())
                .any(|has| has.recursive_read_only_mounts == Some(true))
            {
                features.push(RECURSIVE_READ_ONLY.to_owned());
            }
        }
        let mut soft_taints: Vec<_> =
            taints.iter().filter(|t| t.effect == "PreferNoSchedule").map(TaintInfo::from).collect();
        let verdict = Verdict::of(node);
        // A node that has never reported is not known to have failed.
        let has_reported = status.iter().flat_map(|s| s.conditions.iter().flatten()).any(|c| c.type_ == "Ready");
        for (key, applies) in [(UNRELIABLE, verdict.is_last_resort()), (FAILED, has_reported && !verdict.runs_pods())] {
            if applies && soft_taints.iter().all(|taint| taint.key != key) {
                let effect = "PreferNoSchedule".to_owned();
                soft_taints.push(TaintInfo { key: key.to_owned(), value: String::new(), effect });
            }
        }
        Self {
            name: Arc::from(node.metadata.name.as_deref().unwrap_or_default()),
            labels: node.metadata.labels.clone().unwrap_or_default(),
            taints: taints.iter().filter(hard).map(TaintInfo::from).collect(),
            soft_taints,
            unschedulable: spec.and_then(|s| s.unschedulable).unwrap_or(false),
            allocatable: resources,
            max_pods: u32::try_from(max_pods).unwrap_or(0),
            features,
            images: images.collect(),
        }
    }

    /// Whether it is silent, not ready or unfit. A Pod that tolerates this still gets it only as the last choice.
    pub(crate) fn has_failed(&self) -> bool {
        self.soft_taints.iter().any(|taint| taint.key == FAILED)
    }

    /// Whether it cannot run a field that not all runtimes support.
    pub(crate) fn lacks(&self, field: &str) -> bool {
        let has = |name: &str| self.features.iter().any(|feature| feature == name);
        has(DOCKER) && !has(field)
    }

    /// The node's zone, if it has one.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.labels.get(ZONE).map(String::as_str)
    }
}

/// The name of an image as Docker reports it: without Docker Hub's own prefixes,
/// and with its digest or else its tag.
#[must_use]
pub fn image_name(name: &str) -> Arc<str> {
    let name = name.strip_prefix("docker.io/").or_else(|| name.strip_prefix("index.docker.io/")).unwrap_or(name);
    let name = name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name);
    // A colon before the last slash is that of a port.
    let untagged = |text: &str| text.rfind(':').filter(|&colon| !text[colon..].contains('/')).unwrap_or(text.len());
    match name.split_once('@') {
        Some((tagged, digest)) => Arc::from(format!("{}@{digest}", &tagged[..untagged(tagged)])),
        None if untagged(name) == name.len() => Arc::from(format!("{name}:latest")),
        None => Arc::from(name),
    }
}

/// What the Pods of a node take from it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// Sum of requests.
    pub requested: Resources,
    /// Sum of CPU for scoring.
    pub score_milli_cpu: i64,
    /// Sum of memory for scoring.
    pub score_memory: i64,
    /// Number of Pods.
    pub pods: u32,
    /// Host ports in use.
    pub ports: BTreeMap<HostPort, u32>,
    /// Pods by priority, to know whether lower ones run here.
    pub priorities: BTreeMap<i32, u32>,
}

impl Usage {
    /// A Pod has come.
    pub fn add(&mut self, pod: &PodInfo) {
        let requests = &pod.shape.requests;
        self.requested.add(&requests.resources);
        self.score_milli_cpu = self.score_milli_cpu.saturating_add(requests.score_milli_cpu);
        self.score_memory = self.score_memory.saturating_add(requests.score_memory);
        self.pods += 1;
        for port in &pod.shape.ports {
            *self.ports.entry(port.clone()).or_insert(0) += 1;
        }
        *self.priorities.entry(pod.priority).or_insert(0) += 1;
    }

    /// A Pod has gone.
    pub fn remove(&mut self, pod: &PodInfo) {
        let requests = &pod.shape.requests;
        self.requested.subtract(&requests.resources);
        self.score_milli_cpu = self.score_milli_cpu.saturating_sub(requests.score_milli_cpu);
        self.score_memory = self.score_memory.saturating_sub(requests.score_memory);
        self.pods = self.pods.saturating_sub(1);
        for port in &pod.shape.ports {
            decrement(&mut self.ports, port);
        }
        decrement(&mut self.priorities, &pod.priority);
    }

    /// Whether a Pod of lower priority runs here.
    #[must_use]
    pub fn has_lower_than(&self, priority: i32) -> bool {
        self.priorities.keys().next().is_some_and(|lowest| *lowest < priority)
    }
}

fn decrement<K: Ord>(map: &mut BTreeMap<K, u32>, key: &K) {
    if let Some(count) = map.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            map.remove(key);
        }
    }
}
