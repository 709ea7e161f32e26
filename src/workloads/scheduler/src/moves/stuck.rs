//! Whether a Pod fails to start for a reason that may lie with its node.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use barque_api::TEAM_LABEL;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::stuck::Stuck;
use barque_runtime::{ObjectName, Snapshot};

use super::workload::Replica;
use crate::node::NodeInfo;
use crate::pod::PodInfo;

/// Half of what a release allows a Pod for its image, so that a move can come before a rollback.
const GRACE: Duration = Duration::from_secs(10);
/// Of one Pod.
const MAX_EVENTS: usize = 64;

/// The stage of its start at which a Pod is stuck. It decides which nodes the Pod may move to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Stage {
    #[error("its image cannot be pulled")]
    Image,
    #[error("its sandbox cannot be created")]
    Sandbox,
    #[error("a volume cannot be mounted")]
    Mount,
    #[error("a container cannot be created")]
    Container,
}

/// Whether time or an Event can make it stuck, without a change of the Pod.
pub fn is_starting(pod: &Replica<'_>) -> bool {
    !pod.is("Ready") && !pod.node().is_empty() && !pod.has_ended()
}

/// Only a reported failure counts: neither a slow pull, nor a crash, nor a wrong configuration.
pub fn stuck(snapshot: &Snapshot, pod: &Replica<'_>, now: Timestamp) -> Option<Stage> {
    if !is_starting(pod) || !pod.has_kept("PodScheduled", GRACE, now) || !pod.has_kept("Ready", GRACE, now) {
        return None;
    }
    let status = pod.record.field(&["status"])?;
    let lists = ["initContainerStatuses", "containerStatuses"].into_iter().filter_map(|list| status[list].as_array());
    let mut reasons = lists.flatten().filter_map(Stuck::of_container).filter(|it| it.may_lie_with_node());
    let reported = reasons
        .find_map(|it| if it.is_image() { Some(Stage::Image) } else { it.is_container().then_some(Stage::Container) });
    if reported.is_some() || pod.is("PodReadyToStartContainers") {
        return reported;
    }
    // Failures before the sandbox runs appear only in Events, whose names begin with the Pod's.
    let (namespace, prefix) = (&*pod.record.key().object.namespace, format!("{}.", pod.name()));
    let events = snapshot.list_after("events", Some(namespace), Some(&ObjectName::new(namespace, prefix.as_str())));
    let events = events.take_while(|event| event.key().object.name.starts_with(&prefix)).take(MAX_EVENTS);
    let failures = events.filter_map(|event| match Stuck::parse(&event.text(&["reason"]))? {
        Stuck::FailedCreatePodSandBox => Some((event.revision(), Stage::Sandbox)),
        Stuck::FailedMount => Some((event.revision(), Stage::Mount)),
        _ => None,
    });
    failures.max_by_key(|(revision, _)| *revision).map(|(_, why)| why)
}

/// The nodes of the finding `PodsCannotStart`. A team can strand its Pods wherever it likes, so those do not count.
pub fn stranding_nodes(snapshot: &Snapshot, now: Timestamp) -> HashSet<String> {
    let counts = |pod: &str| {
        let namespace = snapshot.find("namespaces", "", pod.split('/').next().unwrap_or_default());
        namespace.is_none_or(|it| it.object().label(TEAM_LABEL).is_none())
    };
    let all = stranded(snapshot, now).into_iter();
    all.filter(|(_, pods)| pods.iter().any(|pod| counts(pod))).map(|(node, _)| node).collect()
}

/// The Pods that cannot start for a reason that evidently lies with their node, as `namespace/name`, by node.
pub fn stranded(snapshot: &Snapshot, now: Timestamp) -> BTreeMap<String, Vec<String>> {
    let (mut found, nodes) = (BTreeMap::<String, Vec<String>>::new(), OnceCell::<Vec<NodeInfo>>::new());
    let decode =
        || snapshot.list("nodes", None).filter_map(|it| Some(NodeInfo::of(&*it.typed::<Node>().ok()?))).collect();
    for pod in Replica::all(snapshot).filter(|pod| pod.replaces().is_none()) {
        let is_stranded = match stuck(snapshot, &pod, now) {
            Some(Stage::Sandbox) => true,
            Some(Stage::Image) => pod.record.typed_once::<Pod>().is_ok_and(|typed| {
                let info = PodInfo::of(&typed);
                let has_images =
                    |node: &&NodeInfo| info.shape.images.iter().all(|image| node.images.contains_key(image));
                let holders: Vec<&str> =
                    nodes.get_or_init(decode).iter().filter(has_images).map(|it| &*it.name).collect();
                !holders.is_empty() && !holders.contains(&pod.node())
            }),
            _ => false,
        };
        if is_stranded {
            found.entry(pod.node().to_owned()).or_default().push(pod.record.key().object.to_string());
        }
    }
    found
}
