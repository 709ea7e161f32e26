//! Which Pods were disturbed between two moments.
//!
//! A live cluster changes by itself: Jobs finish, workloads are scaled and rolled out, and Pods and volumes are
//! moved. A Pod that was restarted or is gone counts as disturbed unless the cluster shows such a reason for it.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::remote::{Remote, RemoteError};
use barque_api::validation::Fields as _;
use barque_api::{node_volumes, pod_move, volume_move};
use reqwest::Method;
use serde_json::Value;

const OWNERS: [&str; 5] = [
    "/apis/apps/v1/replicasets",
    "/apis/apps/v1/statefulsets",
    "/apis/apps/v1/daemonsets",
    "/apis/batch/v1/jobs",
    "/api/v1/replicationcontrollers",
];
/// A completed move leaves no trace but this Event, on the Pod's owner.
const MOVES: &str = "/api/v1/events?fieldSelector=reason%3DMoved";

/// The Pods of a cluster at one moment, and what may explain their changes.
#[derive(Default)]
pub struct Snapshot {
    /// By namespace, name and UID. An evicted Pod may come back under its name, but not under its UID.
    pods: BTreeMap<String, Pod>,
    /// By UID.
    owners: BTreeMap<String, Owner>,
    /// By the UID of the Event: the owner's UID, and the number of moves.
    moves: BTreeMap<String, (String, usize)>,
    /// By the namespace and name of the claim.
    volumes: BTreeMap<String, Volume>,
}

struct Pod {
    node: String,
    /// The UID of its controller; empty without one.
    owner: String,
    claims: Vec<String>,
    is_terminal: bool,
    /// The ids of the containers that run.
    running: BTreeSet<String>,
    /// The ids of those that have ended by themselves, and will not be restarted.
    finished: BTreeSet<String>,
}

struct Owner {
    /// How many Pods it wants, if it says so.
    replicas: Option<usize>,
    /// Only of an owner that replaces its Pods itself. A Deployment scales its ReplicaSets instead.
    template: Option<Value>,
    /// How many of such an owner's Pods have an earlier template.
    outdated: usize,
}

struct Volume {
    node: String,
    is_moving: bool,
}

fn count(object: &Value, field: &str) -> Option<usize> {
    usize::try_from(object.int(field)?).ok()
}

fn is_leaving(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

fn true_conditions(object: &Value) -> impl Iterator<Item = &Value> {
    object["status"].list("conditions").iter().filter(|condition| condition["status"] == "True")
}

impl Pod {
    fn of(pod: &Value) -> Self {
        let (metadata, spec, status) = (&pod["metadata"], &pod["spec"], &pod["status"]);
        let is_disrupted = true_conditions(pod).any(|condition| condition["type"] == "DisruptionTarget")
            || !matches!(status.text("reason"), "" | "DeadlineExceeded");
        let (mut running, mut finished) = (BTreeSet::new(), BTreeSet::new());
        for container in status.list("containerStatuses") {
            let (id, state) = (container.text("containerID").to_owned(), &container["state"]);
            let is_final = match (spec.text("restartPolicy"), state["terminated"].int("exitCode")) {
                ("Never", Some(_)) | ("OnFailure", Some(0)) => !is_disrupted,
                _ => false,
            };
            if is_final {
                finished.insert(id);
            } else if !state["running"].is_null() {
                running.insert(id);
            }
        }
        let controller = metadata.list("ownerReferences").iter().find(|owner| owner.flag("controller"));
        let claims =
            spec.list("volumes").iter().filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        Self {
            node: spec.text("nodeName").to_owned(),
            owner: controller.map(|owner| owner.text("uid").to_owned()).unwrap_or_default(),
            claims: claims.map(|claim| format!("{}/{claim}", metadata.text("namespace"))).collect(),
            is_terminal: matches!(status.text("phase"), "Succeeded" | "Failed"),
            running,
            finished,
        }
    }

    fn is_intact_as(&self, now: &Self) -> bool {
        (self.node.is_empty() || self.node == now.node)
            && self.running.iter().all(|id| now.running.contains(id) || now.finished.contains(id))
    }
}

impl Owner {
    fn of(owner: &Value) -> Self {
        let (spec, status) = (&owner["spec"], &owner["status"]);
        // In these cases a Job deletes the Pods that still run.
        let has_stopped = spec.flag("suspend")
            || true_conditions(owner)
                .any(|condition| matches!(condition.text("reason"), "DeadlineExceeded" | "SuccessPolicy"));
        let template = spec.given("updateStrategy").map(|_| spec["template"].clone());
        let all = count(status, "replicas").or(count(status, "currentNumberScheduled")).unwrap_or(0);
        let updated = count(status, "updatedReplicas").or(count(status, "updatedNumberScheduled")).unwrap_or(0);
        Self {
            replicas: if has_stopped { Some(0) } else { count(spec, "replicas") },
            outdated: if template.is_some() { all.saturating_sub(updated) } else { 0 },
            template,
        }
    }
}

impl Snapshot {
    /// Asks the cluster. The Pods come first, so that the reason for each one's absence is in the later lists.
    pub async fn read(entry: &Remote) -> Result<Self, RemoteError> {
        let mut snapshot = Self::default();
        snapshot.add_pods(entry.json(Method::GET, "/api/v1/pods", None).await?.list("items"));
        for path in OWNERS {
            snapshot.add_owners(entry.json(Method::GET, path, None).await?.list("items"));
        }
        snapshot.add_volumes(entry.json(Method::GET, "/api/v1/persistentvolumes", None).await?.list("items"));
        snapshot.add_moves(entry.json(Method::GET, MOVES, None).await?.list("items"));
        Ok(snapshot)
    }

    /// Adds those that are to stay. The new Pod of a move is no replica until the move is complete.
    pub fn add_pods(&mut self, pods: &[Value]) {
        for pod in pods {
            let metadata = &pod["metadata"];
            if !is_leaving(pod) && metadata["labels"][pod_move::REPLACES].is_null() {
                let key = format!("{}/{} {}", metadata.text("namespace"), metadata.text("name"), metadata.text("uid"));
                self.pods.insert(key, Pod::of(pod));
            }
        }
    }

    fn add_owners(&mut self, owners: &[Value]) {
        for owner in owners.iter().filter(|owner| !is_leaving(owner)) {
            self.owners.insert(owner["metadata"].text("uid").to_owned(), Owner::of(owner));
        }
    }

    fn add_volumes(&mut self, volumes: &[Value]) {
        for volume in volumes {
            let (claim, annotations) = (&volume["spec"]["claimRef"], &volume["metadata"]["annotations"]);
            let node = annotations.text(node_volumes::NODE).to_owned();
            let is_moving = annotations.given(volume_move::MOVE).is_some();
            let key = format!("{}/{}", claim.text("namespace"), claim.text("name"));
            self.volumes.insert(key, Volume { node, is_moving });
        }
    }

    fn add_moves(&mut self, events: &[Value]) {
        for event in events {
            let moves = (event["involvedObject"].text("uid").to_owned(), count(event, "count").unwrap_or(1));
            self.moves.insert(event["metadata"].text("uid").to_owned(), moves);
        }
    }

    /// Keeps only the Pods for whose namespace and name, and node, `keep` is true.
    pub fn retain(&mut self, keep: impl Fn(&str, &str) -> bool) {
        self.pods.retain(|key, pod| keep(key.as_str(), pod.node.as_str()));
    }

    /// The Pods that were restarted, moved or deleted without a reason, by the time of a later snapshot.
    pub fn disturbed(&self, after: &Self) -> Vec<String> {
        let mut disturbed = Vec::new();
        // By owner: how many Pods it had, and which of them are gone.
        let mut workloads: BTreeMap<&str, (usize, Vec<&String>)> = BTreeMap::new();
        for (key, pod) in self.pods.iter().filter(|(_, pod)| !pod.is_terminal) {
            let (had, gone) = workloads.entry(pod.owner.as_str()).or_default();
            *had += 1;
            match after.pods.get(key) {
                Some(now) if pod.is_intact_as(now) => {}
                Some(_) => disturbed.push(key.clone()),
                None if pod.claims.iter().any(|claim| self.volume_moves(claim, after)) => {}
                None => gone.push(key),
            }
        }
        for (owner, (had, gone)) in workloads {
            // If too many are gone, nothing tells which. One without a running container has lost nothing.
            if gone.len() > self.planned_removals(owner, had, after) {
                disturbed.extend(gone.into_iter().filter(|key| !self.pods[key.as_str()].running.is_empty()).cloned());
            }
        }
        disturbed.sort();
        disturbed
    }

    fn volume_moves(&self, claim: &str, after: &Self) -> bool {
        let both = self.volumes.get(claim).zip(after.volumes.get(claim));
        both.is_some_and(|(before, now)| before.is_moving || now.is_moving || before.node != now.node)
    }

    /// How many of the Pods that an owner had may be gone on purpose.
    fn planned_removals(&self, uid: &str, had: usize, after: &Self) -> usize {
        let Some(before) = self.owners.get(uid) else { return 0 };
        // It was deleted, as a finished Job is by its CronJob or its TTL, or it has a new template.
        let Some(now) = after.owners.get(uid).filter(|now| now.template == before.template) else { return had };
        let scaled_down = now.replicas.map_or(0, |replicas| had.saturating_sub(replicas));
        let rolled_out = before.outdated.saturating_sub(now.outdated);
        let mut moved = 0;
        for (event, (owner, moves)) in &after.moves {
            if owner == uid {
                moved += moves.saturating_sub(self.moves.get(event).map_or(0, |(_, earlier)| *earlier));
            }
        }
        scaled_down + rolled_out + moved
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NONE: [&str; 0] = [];

    /// A running Pod of the owner `o`, with the claim `data`.
    fn pod(name: &str) -> Value {
        let owner = json!({"uid": "o", "controller": true});
        json!({
            "metadata": {"namespace": "n", "name": name, "uid": "1", "ownerReferences": [owner]},
            "spec": {"nodeName": "h1", "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]},
            "status": {"phase": "Running", "containerStatuses": [{"containerID": "c1", "state": {"running": {}}}]},
        })
    }

    fn owner(spec: Value, status: Value) -> Value {
        json!({"metadata": {"uid": "o"}, "spec": spec, "status": status})
    }

    fn snapshot(pods: &[Value], owners: &[Value]) -> Snapshot {
        let mut snapshot = Snapshot::default();
        snapshot.add_pods(pods);
        snapshot.add_owners(owners);
        snapshot
    }

    /// Keeps out Pods that are evicted and made anew, unseen by the report.
    #[test]
    fn pods_that_are_restarted_replaced_or_leaving_are_named() {
        let owners = [owner(json!({"replicas": 1}), json!({}))];
        let before = snapshot(&[pod("a")], &owners);
        assert_eq!(before.disturbed(&before), NONE);
        for (pointer, value) in [
            ("/status/containerStatuses/0/containerID", json!("c2")),
            ("/spec/nodeName", json!("h2")),
            ("/metadata/uid", json!("2")),
        ] {
            let mut changed = pod("a");
            *changed.pointer_mut(pointer).unwrap() = value;
            assert_eq!(before.disturbed(&snapshot(&[changed], &owners)), ["n/a 1"], "{pointer}");
        }
        let (mut leaving, mut pending) = (pod("a"), pod("b"));
        leaving["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        pending["status"] = json!({"phase": "Pending"});
        assert_eq!(before.disturbed(&snapshot(std::slice::from_ref(&leaving), &owners)), ["n/a 1"]);
        assert_eq!(
            snapshot(&[leaving, pending], &owners).disturbed(&snapshot(&[], &owners)),
            NONE,
            "neither was to run"
        );
        assert_eq!(snapshot(&[pod("a")], &[]).disturbed(&Snapshot::default()), ["n/a 1"], "its owner is unknown");
    }

    /// Keeps out a drill that fails because a Job has finished.
    #[test]
    fn a_container_that_ends_by_itself_and_for_good_is_not_disturbed() {
        let disrupted = json!({"conditions": [{"type": "DisruptionTarget", "status": "True"}]});
        for (policy, id, exit_code, mut status, is_disturbed) in [
            ("Never", "c1", 0, json!({}), false),
            ("Never", "c1", 1, json!({}), false),
            ("Never", "c1", 137, json!({"reason": "DeadlineExceeded"}), false),
            ("OnFailure", "c1", 0, json!({}), false),
            ("OnFailure", "c1", 1, json!({}), true),
            ("OnFailure", "c2", 0, json!({}), true),
            ("Always", "c1", 0, json!({}), true),
            ("Never", "c1", 0, disrupted, true),
            ("Never", "c1", 137, json!({"reason": "Evicted"}), true),
        ] {
            let mut ended = pod("a");
            status["containerStatuses"] =
                json!([{"containerID": id, "state": {"terminated": {"exitCode": exit_code}}}]);
            ended["status"] = status;
            ended["spec"]["restartPolicy"] = json!(policy);
            let found = snapshot(&[pod("a")], &[]).disturbed(&snapshot(std::slice::from_ref(&ended), &[]));
            assert_eq!(found.len(), usize::from(is_disturbed), "{ended}");
        }
    }

    #[test]
    fn an_init_container_that_finishes_is_not_disturbed() {
        let mut starting = pod("a");
        starting["status"] = json!({
            "phase": "Pending",
            "initContainerStatuses": [{"containerID": "c0", "state": {"running": {}}}],
            "containerStatuses": [{"state": {"waiting": {}}}],
        });
        assert_eq!(snapshot(&[starting], &[]).disturbed(&snapshot(&[pod("a")], &[])), NONE);
    }

    #[test]
    fn an_owner_may_remove_only_as_many_pods_as_its_change_needs() {
        let scaled = |replicas: u32| owner(json!({"replicas": replicas}), json!({"replicas": replicas}));
        let rolling = |image: &str, updated: u32| {
            let spec = json!({"replicas": 3, "updateStrategy": {}, "template": {"image": image}});
            owner(spec, json!({"replicas": 3, "updatedReplicas": updated}))
        };
        let job = |suspend: bool, reason: &str| {
            owner(json!({"suspend": suspend}), json!({"conditions": [{"status": "True", "reason": reason}]}))
        };
        // Two of three Pods are gone.
        for (case, before, after, is_disturbed) in [
            ("evicted", scaled(3), Some(scaled(3)), true),
            ("evicted and scaled up", scaled(3), Some(scaled(5)), true),
            ("evicted and scaled down", scaled(3), Some(scaled(2)), true),
            ("scaled down", scaled(3), Some(scaled(1)), false),
            ("scaled down just before", scaled(1), Some(scaled(1)), false),
            ("rolled out", rolling("v1", 3), Some(rolling("v2", 2)), false),
            ("rollout under way", rolling("v2", 1), Some(rolling("v2", 3)), false),
            ("evicted from a paused rollout", rolling("v2", 1), Some(rolling("v2", 1)), true),
            ("finished and cleaned up", job(false, ""), None, false),
            ("suspended", job(false, ""), Some(job(true, "")), false),
            ("past its deadline", job(false, ""), Some(job(false, "DeadlineExceeded")), false),
            ("evicted and retried", job(false, ""), Some(job(false, "CompletionsReached")), true),
        ] {
            let before = snapshot(&[pod("a"), pod("b"), pod("c")], &[before]);
            let found = before.disturbed(&snapshot(&[pod("a")], after.as_slice()));
            assert_eq!(found.join(", "), if is_disturbed { "n/b 1, n/c 1" } else { "" }, "{case}");
        }
    }

    #[test]
    fn each_completed_move_explains_one_pod() {
        let seen = |pods: &[Value], moved: &str, moves: u32| {
            let mut seen = snapshot(pods, &[owner(json!({"replicas": 1}), json!({}))]);
            seen.add_moves(&[json!({"metadata": {"uid": "e"}, "involvedObject": {"uid": moved}, "count": moves})]);
            seen
        };
        let before = seen(&[pod("old")], "o", 1);
        assert_eq!(before.disturbed(&seen(&[pod("new")], "o", 2)), NONE);
        assert_eq!(before.disturbed(&seen(&[pod("new")], "o", 1)), ["n/old 1"], "that move was earlier");
        assert_eq!(before.disturbed(&seen(&[pod("new")], "other", 2)), ["n/old 1"]);
        let mut surge = pod("new");
        surge["metadata"]["labels"][pod_move::REPLACES] = json!("1");
        assert_eq!(seen(&[pod("old"), surge], "o", 1).disturbed(&before), NONE, "the move was undone");
    }

    #[test]
    fn a_pod_may_follow_its_volume() {
        let seen = |name: &str, node: &str, moving: Option<&str>| {
            let mut volume = json!({"spec": {"claimRef": {"namespace": "n", "name": "data"}}});
            volume["metadata"]["annotations"][node_volumes::NODE] = json!(node);
            volume["metadata"]["annotations"][volume_move::MOVE] = json!(moving);
            let mut seen = snapshot(&[pod(name)], &[]);
            seen.add_volumes(&[volume]);
            seen
        };
        let before = seen("old", "h1", None);
        assert_eq!(before.disturbed(&seen("new", "h2", None)), NONE);
        assert_eq!(before.disturbed(&seen("new", "h1", Some("{}"))), NONE);
        assert_eq!(before.disturbed(&seen("new", "h1", None)), ["n/old 1"]);
    }
}
