//! What this leader has seen of the nodes: which are steady, and which deserve to be ranked last.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::{Node, Taint};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_health::{Verdict, is_widespread};
use barque_runtime::{Record, Snapshot, Write, WriteKind};
use serde_json::json;
use tokio::time::Instant;

use super::step::write;
use crate::node::{UNRELIABLE, ZONE};

/// A node gets running Pods only after it has been healthy and schedulable for so long.
pub const STEADY: Duration = Duration::from_mins(1);
/// How long a failure counts, and how long a penalty lasts.
const WINDOW: Duration = Duration::from_mins(10);
/// A reboot can end readiness twice: at the shutdown, and while the runtime starts.
const FLAPS: usize = 3;
const FLAPPING: &str = "flapping";
const FAILED_STARTS: &str = "failed-starts";

/// The taint that ranks a node last. Its value is the cause, and its time that of the last failure.
pub fn penalty(node: &Node) -> Option<&Taint> {
    node.spec.as_ref()?.taints.as_ref()?.iter().find(|it| is_penalty(it))
}

/// The nodes that a move may go to.
pub fn healthy_nodes(snapshot: &Snapshot) -> HashSet<&str> {
    let nodes = snapshot.list("nodes", None);
    let healthy = nodes.filter(|it| it.typed::<Node>().is_ok_and(|node| Verdict::of(&node).is_healthy()));
    healthy.map(|it| &*it.key().object.name).collect()
}

fn is_penalty(taint: &Taint) -> bool {
    taint.key == UNRELIABLE && taint.effect == "PreferNoSchedule"
}

#[derive(Default)]
struct History {
    zone: String,
    is_ready: bool,
    is_healthy: bool,
    usable_since: Option<Instant>,
    is_steady: bool,
    /// When it stopped being ready, the latest first.
    losses: Vec<Instant>,
    /// The last tenant whose Pod failed here and then started elsewhere.
    failed_start: Option<(String, Instant)>,
    /// A penalty that is not stored yet.
    due: Option<(&'static str, Timestamp)>,
}

#[derive(Default)]
pub struct Nodes {
    all: HashMap<Arc<str>, History>,
    /// The zones with a steady node. Nodes without the label form the zone "".
    pub steady_zones: BTreeSet<String>,
    pub steady_count: usize,
}

impl Nodes {
    pub fn zone(&self, node: &str) -> &str {
        self.all.get(node).map_or("", |it| it.zone.as_str())
    }

    pub fn is_ready(&self, node: &str) -> bool {
        self.all.get(node).is_some_and(|it| it.is_ready)
    }

    pub fn is_healthy(&self, node: &str) -> bool {
        self.all.get(node).is_some_and(|it| it.is_healthy)
    }

    pub fn is_steady(&self, node: &str) -> bool {
        self.all.get(node).is_some_and(|it| it.is_steady)
    }

    /// One tenant can make its Pods fail wherever it likes, so a penalty takes two.
    pub fn note_failed_start(&mut self, node: &str, tenant: String, at: Instant, now: Timestamp) {
        let Some(history) = self.all.get_mut(node) else { return };
        if history.failed_start.as_ref().is_some_and(|(other, then)| *other != tenant && at - *then < WINDOW) {
            history.due = Some((FAILED_STARTS, now));
        }
        history.failed_start = Some((tenant, at));
    }

    /// Takes the nodes in, and gives the changes of their taints.
    pub fn observe(&mut self, snapshot: &Snapshot, penalizes: bool, at: Instant, now: Timestamp) -> Vec<Write> {
        let nodes: Vec<_> =
            snapshot.list("nodes", None).filter_map(|it| Some((it, it.typed::<Node>().ok()?))).collect();
        // What hits most nodes at once is not their fault.
        let failing = nodes.iter().filter(|(_, node)| !Verdict::of(node).runs_pods()).count();
        let is_outage = is_widespread(failing, nodes.len());
        let mut penalized = nodes.iter().filter(|(_, node)| penalty(node).is_some()).count();
        let (mut before, mut writes) = (std::mem::take(self).all, Vec::new());
        for (record, node) in &nodes {
            let (name, taint) = (&record.key().object.name, penalty(node));
            let mut history = before.remove(name).unwrap_or_default();
            let verdict = Verdict::of(node);
            history.is_healthy = verdict.is_healthy();
            let was_ready = std::mem::replace(&mut history.is_ready, verdict.runs_pods());
            if was_ready && !history.is_ready && !is_outage {
                history.losses.insert(0, at);
                history.losses.truncate(FLAPS);
                history.losses.retain(|then| at - *then < WINDOW);
                if history.losses.len() == FLAPS || taint.is_some_and(|it| it.value.as_deref() == Some(FLAPPING)) {
                    history.due = Some((FLAPPING, now));
                }
            }
            let added = taint.and_then(|it| it.time_added.as_ref()).map(|it| it.0);
            history.due = history.due.filter(|(cause, time)| {
                // A registry's outage fails starts on every node that lacks an image.
                let is_allowed = *cause == FLAPPING || taint.is_some() || penalized < (nodes.len() / 3).max(1);
                penalizes && is_allowed && added.map(Timestamp::as_second) != Some(time.as_second())
            });
            let has_expired = added.is_some_and(|it| !penalizes || clock::pause_left(now, it, WINDOW).is_zero());
            if history.due.is_some() || has_expired {
                penalized += usize::from(taint.is_none());
                writes.push(set_penalty(record, node, history.due));
            }
            let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
            history.usable_since = history.usable_since.or(Some(at)).filter(|_| history.is_healthy && !is_cordoned);
            history.is_steady = history.usable_since.is_some_and(|since| at - since >= STEADY);
            let zone = node.metadata.labels.as_ref().and_then(|labels| labels.get(ZONE));
            zone.map_or("", String::as_str).clone_into(&mut history.zone);
            if history.is_steady {
                self.steady_count += 1;
                self.steady_zones.insert(history.zone.clone());
            }
            self.all.insert(Arc::clone(name), history);
        }
        writes
    }
}

fn set_penalty(record: &Record, node: &Node, penalty: Option<(&str, Timestamp)>) -> Write {
    let others = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).filter(|it| !is_penalty(it));
    let own = penalty.map(|(cause, time)| Taint {
        key: UNRELIABLE.to_owned(),
        value: Some(cause.to_owned()),
        effect: "PreferNoSchedule".to_owned(),
        time_added: Some(Time(time)),
    });
    let taints: Vec<Taint> = others.cloned().chain(own).collect();
    let taints = (!taints.is_empty()).then_some(taints);
    let patch = json!({"metadata": {"resourceVersion": record.revision().to_string()}, "spec": {"taints": taints}});
    write("nodes", record, WriteKind::Patch(patch))
}
