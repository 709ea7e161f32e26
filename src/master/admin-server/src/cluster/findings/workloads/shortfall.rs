//! Finds the workloads that may lack replicas. It reads a few fields of each, and the Pods' shared outlines.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::PodCondition;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_runtime::Outline;
use barque_store::{Record, Snapshot};
use serde_json::Value;

pub const DEPLOYMENTS: &str = "deployments.apps";
/// ReplicaSets come first, and pass their Pods on to their Deployments.
const KINDS: [(&str, &str); 5] = [
    ("ReplicaSet", "replicasets.apps"),
    ("Deployment", DEPLOYMENTS),
    ("StatefulSet", "statefulsets.apps"),
    ("DaemonSet", "daemonsets.apps"),
    ("ReplicationController", "replicationcontrollers"),
];
/// With so many restarts, a Pod may be in a crash loop until it has been ready for [`STABLE_AFTER`].
pub const LOOP_RESTARTS: i32 = 2;
const STABLE_AFTER: Duration = Duration::from_mins(1);

pub fn has_lasted(now: Timestamp, since: Option<Timestamp>, length: Duration) -> bool {
    since.is_none_or(|since| clock::pause_left(now, since, length).is_zero())
}

pub fn time(parent: &Value, field: &str) -> Option<Timestamp> {
    parent.text(field).parse().ok()
}

pub fn created_at(record: &Record) -> Option<Timestamp> {
    record.text(&["metadata", "creationTimestamp"]).parse().ok()
}

pub struct Replica<'a> {
    pub record: &'a Record,
    pub outline: Arc<Outline>,
}

impl Replica<'_> {
    pub fn condition(&self, kind: &str) -> Option<&PodCondition> {
        self.outline.conditions.iter().find(|it| it.type_ == kind)
    }

    pub fn is(&self, kind: &str) -> bool {
        self.condition(kind).is_some_and(|it| it.status == "True")
    }

    pub fn is_terminating(&self) -> bool {
        self.outline.metadata.deletion_timestamp.is_some()
    }

    pub fn is_active(&self) -> bool {
        !self.is_terminating() && !matches!(self.outline.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Since when it has been ready, or has not.
    pub fn since(&self) -> Option<Timestamp> {
        let changed = self.condition("Ready").or_else(|| self.condition("PodScheduled"));
        let changed = changed.and_then(|it| it.last_transition_time.as_ref());
        changed.or(self.outline.metadata.creation_timestamp.as_ref()).map(|time| time.0)
    }

    fn is_well(&self, now: Timestamp) -> bool {
        let may_loop = self.outline.restarts.max(self.outline.sidecar_restarts) >= LOOP_RESTARTS;
        self.is_active() && self.is("Ready") && (!may_loop || has_lasted(now, self.since(), STABLE_AFTER))
    }
}

pub struct Workload<'a> {
    pub kind: &'static str,
    pub record: &'a Record,
    pub wanted: i64,
    pub ready: i64,
    /// Fewer Pods exist than it wants.
    pub lacks_pods: bool,
    /// Those that are not well: the active ones first, by [`Replica::since`].
    pub pods: Vec<Replica<'a>>,
}

impl Workload<'_> {
    pub fn name(&self) -> String {
        format!("{} {}", self.kind, self.record.key().object)
    }

    pub fn describe(&self) -> String {
        format!("{} ({} of {} ready)", self.name(), self.ready, self.wanted)
    }

    pub fn is_down(&self) -> bool {
        self.ready == 0 && self.kind != "DaemonSet"
    }
}

pub fn find(snapshot: &Snapshot, now: Timestamp) -> Vec<Workload<'_>> {
    // By namespace too, since a Pod can name any uid as its owner.
    let mut unwell: HashMap<(&str, String), Vec<Replica<'_>>> = HashMap::new();
    for record in snapshot.list("pods", None) {
        let pod = Outline::of(record).map(|outline| Replica { record, outline });
        let Some(pod) = pod.filter(|pod| !pod.is_well(now)) else { continue };
        let owner = pod.outline.metadata.owner_references.iter().flatten().find(|it| it.controller == Some(true));
        if let Some(uid) = owner.map(|it| it.uid.clone()) {
            unwell.entry((&*record.key().object.namespace, uid)).or_default().push(pod);
        }
    }
    let mut found = Vec::new();
    for (kind, resource) in KINDS {
        let [wanted, ready, existing] = if kind == "DaemonSet" {
            ["desiredNumberScheduled", "numberReady", "currentNumberScheduled"].map(|field| ["status", field])
        } else {
            [["spec", "replicas"], ["status", "readyReplicas"], ["status", "replicas"]]
        };
        for record in snapshot.list(resource, None) {
            let namespace = &*record.key().object.namespace;
            let mut pods = unwell.remove(&(namespace, record.uid().to_owned())).unwrap_or_default();
            if kind == "ReplicaSet"
                && let Some(Value::Array(owners)) = record.field(&["metadata", "ownerReferences"])
                && let Some(owner) = owners.iter().find(|it| it.flag("controller") && it["kind"] == "Deployment")
            {
                unwell.entry((namespace, owner.text("uid").to_owned())).or_default().extend(pods);
                continue;
            }
            let count = |path: [&str; 2]| record.field(&path).and_then(|it| it.as_i64()).unwrap_or(0);
            let (wanted, ready) = (count(wanted), count(ready));
            if ready >= wanted {
                pods.retain(|pod| pod.is_active() && pod.is("Ready"));
            }
            let is_short = wanted > 0 && (ready < wanted || !pods.is_empty());
            if is_short && record.text(&["metadata", "deletionTimestamp"]).is_empty() {
                pods.sort_by_key(|pod| (!pod.is_active(), pod.since()));
                found.push(Workload { kind, record, wanted, ready, lacks_pods: count(existing) < wanted, pods });
            }
        }
    }
    found
}
