//! The reasons for which a workload lacks replicas.

use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;

use crate::cluster::findings::conditions::quote;

/// How long a reported failure must last.
pub const GRACE: Duration = Duration::from_secs(30);
/// How long anything must last that may be a slow start.
pub const START_GRACE: Duration = Duration::from_mins(5);

/// Of several, the first is reported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The code of its fault, and its name.
    Node(&'static str, String),
    Webhook(String),
    /// The storage class.
    Volume(String),
    Capacity,
    Refused,
    OutOfMemory,
    Crash,
    /// The image, which `barque apply` has pinned.
    Pin(String),
    Image,
    Config,
    Unschedulable,
    Drain,
    Probe,
    Unknown,
}

impl Kind {
    /// What the workloads with this cause share, if it lies with the cluster.
    pub fn shared_subject(&self) -> Option<&str> {
        match self {
            Self::Node(_, name) | Self::Webhook(name) | Self::Volume(name) | Self::Pin(name) => Some(name),
            Self::Capacity => Some(""),
            _ => None,
        }
    }

    pub fn code_and_remedy(&self) -> (&'static str, &'static str) {
        match self {
            Self::Node(code, _) => (*code, "see `kubectl describe node`"),
            Self::Webhook(_) => ("WebhookFailing", "repair the webhook's server, or delete its configuration"),
            Self::Volume(_) => (
                "VolumeUnavailable",
                "see `kubectl describe pod POD -n NAMESPACE` and `kubectl describe pvc -n NAMESPACE`",
            ),
            Self::Capacity => ("NoCapacity", "add a node, or lower the Pods' requests or replicas"),
            Self::Refused => ("PodsRefused", "change the Pod template, or the quota or policy that refuses it"),
            Self::OutOfMemory => ("OutOfMemory", "raise the container's memory limit, or make it use less"),
            Self::Crash => ("CrashLoop", "see `kubectl logs --previous POD -n NAMESPACE`"),
            Self::Pin(_) => (
                "PinUnavailable",
                "load or push that image again, and check its pull secrets; or delete the Nodes that are gone and \
                 apply the project again, which pins the image that nodes have under its tag",
            ),
            Self::Image => ("ImageUnavailable", "check the image's name, its registry and the pull secrets"),
            Self::Config => ("PodMisconfigured", "create what is missing, or correct the Pod template"),
            Self::Unschedulable => ("Unschedulable", "check the Pods' requests, selectors and affinities"),
            Self::Drain => ("WaitingForNode", "run `kubectl uncordon NODE` when the maintenance is over"),
            Self::Probe => (
                "NotReady",
                "see the probes in `kubectl describe pod POD -n NAMESPACE`, and `kubectl logs POD -n NAMESPACE`",
            ),
            Self::Unknown => {
                ("ReplicasMissing", "see `kubectl describe KIND NAME -n NAMESPACE` for the workload and its Pods")
            }
        }
    }

    pub fn because(self, detail: impl AsRef<str>) -> Cause {
        let grace = if matches!(self, Self::Probe | Self::Unknown) { START_GRACE } else { GRACE };
        Cause { kind: self, detail: quote(detail.as_ref()), since: None, grace }
    }
}

pub struct Cause {
    pub kind: Kind,
    pub detail: String,
    /// Without it, the cause counts at once.
    pub since: Option<Timestamp>,
    pub grace: Duration,
}

impl Cause {
    pub fn of_node(code: &'static str, name: &str) -> Self {
        Kind::Node(code, name.to_owned()).because(format!("Pods wait for node {name} ({code})"))
    }

    pub fn began(self, since: Option<Timestamp>) -> Self {
        Self { since, ..self }
    }
}
