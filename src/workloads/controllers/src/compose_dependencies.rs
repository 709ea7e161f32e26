//! Compose's `depends_on`: removes a Pod's scheduling gate once the services that it
//! waits for have started, are healthy, or have completed.
//!
//! Only the first Pods of a template wait. Their ReplicaSet or ControllerRevision is then
//! labelled, so that neither a failover nor a rollback depends on other services. A restart makes a new template,
//! which waits for services again, but not for a Job that has failed or is gone.

use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_api::compose::awaits_stopped;
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::validation::Fields as _;
use barque_runtime::{
    Controller, Event, EventKind, EventSource, EventType, ObjectName, Outline, Picture, Reconcile, ReconcileContext,
    Record, WriteKind,
};
use serde_json::{Value, json};

use crate::compose_completions::{self, WORKLOAD};
use crate::history::{HASH_LABEL, REVISIONS};
use crate::indexes::{Indexes, Typed};
use crate::{patch, pods};

/// The gate, and the Pod's annotation with its conditions: `db=healthy,migrate=completed`.
const DEPENDS_ON: &str = "barque.dev/depends-on";
/// The annotations with which `barque restart` and kubectl make a new template.
const RESTARTS: [&str; 2] = ["barque.dev/restarted-at", "kubectl.kubernetes.io/restartedAt"];
/// A label, since `kubectl rollout undo` would copy an annotation to the Deployment, and so to later ReplicaSets.
const MET: &str = "barque.dev/dependencies-met";
/// Tells the agent that a Pod did not wait, so that it retries early failures.
const REPLACEMENT: &str = "barque.dev/replacement";
const PODS: &str = "pods";
const REPLICA_SETS: &str = "replicasets.apps";
const POLL: Duration = Duration::from_secs(1);

/// See the module's documentation.
pub struct ComposeDependencies(pub Arc<Indexes>);

/// How far a dependency's workload has come with its current template.
struct Progress {
    started: bool,
    healthy: bool,
    completed: bool,
    failed: bool,
    /// See [`is_stopped`].
    stopped: bool,
}

/// Why a Pod still waits.
enum Obstacle {
    Pending(String),
    /// It will not pass by itself.
    Broken(String),
}

impl ComposeDependencies {
    /// The object that stands for a Pod's template, with its resource. A Job's Pods always wait.
    fn template_of(&self, picture: &Picture, pod: &Object) -> Option<(&'static str, Arc<Record>)> {
        let owner = pod.controller()?;
        if owner.kind == "DaemonSet" {
            let hash = pod.label(HASH_LABEL)?;
            let mut revisions = self.0.revisions_managed_by(picture, &owner.uid).into_iter().map(|it| it.record);
            return Some((REVISIONS, revisions.find(|revision| revision.key().object.name.ends_with(hash))?));
        }
        let set = picture.find(REPLICA_SETS, pod.namespace(), &owner.name).filter(|set| set.uid() == owner.uid)?;
        Some((REPLICA_SETS, Arc::clone(set)))
    }

    /// Whether a template only restarts another of its workload, whose conditions were met.
    fn is_restart(&self, picture: &Picture, template: &Object) -> bool {
        let Some(owner) = template.controller() else { return false };
        let sets = self.0.replica_sets_managed_by(picture, &owner.uid).into_iter().map(|set| set.record);
        let revisions = self.0.revisions_managed_by(picture, &owner.uid).into_iter().map(|revision| revision.record);
        let own = without_restarts(template);
        sets.chain(revisions)
            .any(|other| other.object().label(MET).is_some() && without_restarts(other.object()) == own)
    }

    /// `None` if the workload, such as `job/migrate-1`, does not exist.
    fn progress(&self, picture: &Picture, namespace: &str, reference: &str) -> Option<Progress> {
        let (kind, name) = reference.split_once('/')?;
        let resource = match kind {
            "deployment" => "deployments.apps",
            "daemonset" => "daemonsets.apps",
            "job" => "jobs.batch",
            _ => return None,
        };
        let workload = picture.find(resource, namespace, name)?.object();
        let count = |field: &str| workload.integer(&["status", field]).unwrap_or(0);
        let is_observed = count("observedGeneration") >= workload.generation();
        let any_has_run = || self.0.pods_managed_by(picture, workload.uid()).iter().any(has_run);
        let (completed, failed) =
            (workload.has_condition("Complete", "True"), workload.has_condition("Failed", "True"));
        let (started, healthy) = match kind {
            "job" => (completed || failed || any_has_run(), completed || count("ready") > 0),
            // One Pod is enough, or a dead node would hold up every dependent.
            "daemonset" => {
                let is_updated = is_observed && count("updatedNumberScheduled") >= count("desiredNumberScheduled");
                (is_updated && any_has_run(), is_updated && count("numberReady") > 0)
            }
            _ => {
                let desired = workload.integer(&["spec", "replicas"]).unwrap_or(1);
                let sets = self.0.replica_sets_managed_by(picture, workload.uid());
                let all = sets.iter().flat_map(|set| self.0.pods_managed_by(picture, set.record.uid()));
                let active: Vec<Typed<Pod>> = all.filter(|pod| pods::is_active(&pod.value)).collect();
                let is_updated = is_observed && count("updatedReplicas") >= desired;
                (
                    is_updated && active.len() as i64 >= desired && active.iter().all(has_run),
                    is_updated && count("replicas") == count("updatedReplicas") && count("readyReplicas") >= desired,
                )
            }
        };
        let stopped = is_stopped(workload.at("spec"), workload.at("metadata"));
        Some(Progress { started, healthy: healthy && !stopped, completed, failed, stopped })
    }

    /// Checks one entry of the annotation. See [`Self::is_restart`].
    fn obstacle(&self, picture: &Picture, namespace: &str, entry: &str, is_restart: bool) -> Option<Obstacle> {
        let (service, condition) = entry.split_once('=').unwrap_or((entry, "started"));
        let record = picture.find("services", namespace, service);
        let Some(workload) = record.and_then(|record| record.object().annotation(WORKLOAD)) else {
            return Some(Obstacle::Broken(format!("Waiting for {service}, which does not exist; apply the project")));
        };
        let Some(progress) = self.progress(picture, namespace, workload) else {
            let has_completed =
                record.is_some_and(|record| compose_completions::completed(record.object()).contains(&workload));
            if has_completed || (is_restart && workload.starts_with("job/")) {
                return None;
            }
            return Some(Obstacle::Broken(format!("Waiting for {workload}, which does not exist; apply the project")));
        };
        let (is_met, goal) = match condition {
            "started" => (progress.started, "start"),
            "healthy" => (progress.healthy, "be healthy"),
            "completed" => (progress.completed, "complete"),
            "finished" => (progress.completed || progress.failed, "finish"),
            _ => return Some(Obstacle::Broken(format!("Unknown condition {condition:?} in {DEPENDS_ON}"))),
        };
        if is_met || (is_restart && progress.failed) {
            None
        } else if progress.failed {
            Some(Obstacle::Broken(format!(
                "Waiting for {workload}, which has failed; the next barque apply retries it"
            )))
        } else if progress.stopped {
            Some(Obstacle::Broken(awaits_stopped(namespace, workload.trim_start_matches("deployment/"))))
        } else {
            Some(Obstacle::Pending(format!("Waiting for {service} to {goal}")))
        }
    }
}

/// The Pod template of a ReplicaSet or ControllerRevision, without what a restart changes.
fn without_restarts(holder: &Object) -> Value {
    let template = holder.get(&["spec", "template"]).or_else(|| holder.get(&["data", "spec", "template"]));
    let mut template = Object::from_value(template.cloned().unwrap_or_default()).unwrap_or_default();
    template.remove(&["metadata", "labels", "pod-template-hash"]);
    for annotation in RESTARTS {
        template.remove(&["metadata", "annotations", annotation]);
    }
    Value::Object(template.0)
}

/// Whether a workload was scaled to 0 by something other than an apply. As in Compose, nothing waits for a service
/// whose own file gives it no replicas.
fn is_stopped(spec: &Value, metadata: &Value) -> bool {
    let is_from_file = |entry: &Value| {
        (entry["operation"] == "Apply" || entry["manager"] == "kubectl-client-side-apply")
            && entry["fieldsV1"]["f:spec"]["f:replicas"].is_object()
    };
    spec["replicas"] == 0 && !metadata.list("managedFields").iter().any(is_from_file)
}

fn has_run(pod: &Typed<Pod>) -> bool {
    let containers = pod.value.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let mut states = containers.flat_map(|container| container.state.iter().chain(&container.last_state));
    states.any(|state| state.running.is_some() || state.terminated.is_some())
}

/// Says in the Pod's condition and in an Event what it waits for, once for each reason.
fn wait(record: &Record, obstacle: Obstacle) -> Reconcile {
    let (kind, reason, message) = match obstacle {
        Obstacle::Pending(message) => (EventType::Normal, "WaitingForDependency", message),
        Obstacle::Broken(message) => (EventType::Warning, "DependencyFailed", message),
    };
    let mut reconcile = Reconcile { requeue_after: Some(POLL), ..Reconcile::done() };
    if !record.object().at("status").list("conditions").iter().any(|it| it.text("message") == message) {
        let condition =
            json!({"type": "PodScheduled", "status": "False", "reason": "SchedulingGated", "message": message});
        let change = json!({"metadata": this_version(record), "status": {"conditions": [condition]}});
        reconcile.writes.push(patch::write_to(PODS, record, WriteKind::StrategicPatchStatus(change)));
        reconcile.events.push(patch::note(PODS, record, kind, reason, message));
    }
    reconcile
}

/// Metadata that makes a patch fail if the object has changed.
fn this_version(record: &Record) -> Value {
    json!({"uid": record.uid(), "resourceVersion": record.revision().to_string()})
}

impl Controller for ComposeDependencies {
    fn name(&self) -> &'static str {
        "compose-dependencies"
    }

    fn source(&self) -> EventSource {
        EventSource("compose-dependencies")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[PODS]
    }

    fn keys(&self, event: &Event, _picture: &Picture) -> Vec<ObjectName> {
        let is_gated = event.kind != EventKind::Deleted
            && Outline::of(&event.record)
                .is_some_and(|pod| pod.conditions.iter().any(|it| it.reason.as_deref() == Some("SchedulingGated")));
        is_gated.then(|| event.record.key().object.clone()).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(PODS, &key.namespace, &key.name) else { return Reconcile::done() };
        let pod = record.object();
        let gates = pod.at("spec").list("schedulingGates");
        let others: Vec<&Value> = gates.iter().filter(|gate| gate.text("name") != DEPENDS_ON).collect();
        if others.len() == gates.len() || pod.is_terminating() {
            return Reconcile::done();
        }
        let mut reconcile = Reconcile::done();
        let mut open = json!({"metadata": this_version(record), "spec": {"schedulingGates": others}});
        let template = self.template_of(&context.picture, pod);
        if template.as_ref().is_some_and(|(_, template)| template.object().label(MET).is_some()) {
            open["metadata"]["annotations"] = json!({REPLACEMENT: "true"});
        } else {
            let entries = pod.annotation(DEPENDS_ON).unwrap_or_default().split(',').filter(|entry| !entry.is_empty());
            let picture = &context.picture;
            let is_restart = template.as_ref().is_some_and(|(_, template)| self.is_restart(picture, template.object()));
            let obstacles = entries.filter_map(|entry| self.obstacle(picture, &key.namespace, entry, is_restart));
            if let Some(obstacle) = obstacles.min_by_key(|it| matches!(it, Obstacle::Pending(_))) {
                return wait(record, obstacle);
            }
            if let Some((resource, template)) = template {
                let label = json!({"metadata": {"uid": template.uid(), "labels": {MET: "true"}}});
                reconcile.writes.push(patch::write_to(resource, &template, WriteKind::Patch(label)));
            }
        }
        reconcile.writes.push(patch::write_to(PODS, record, WriteKind::Patch(open)));
        reconcile
    }
}

#[cfg(test)]
mod tests {
    use barque_runtime::DeleteOptions;

    use super::*;
    use crate::compose_completions::ComposeCompletions;
    use crate::testing::Cluster;

    #[test]
    fn nothing_waits_for_a_job_that_has_completed_and_no_restart_for_one_that_has_failed() {
        for (outcome, expected) in [("Complete", [false, false]), ("Failed", [true, false])] {
            let mut cluster = Cluster::with(|_| vec![Arc::new(ComposeCompletions) as Arc<dyn Controller>]);
            let metadata =
                json!({"name": "migrate", "namespace": "default", "annotations": {WORKLOAD: "job/migrate-1"}});
            cluster.create("services", json!({"metadata": metadata}));
            let spec = json!({"template": {"metadata": {"labels": {"app.kubernetes.io/name": "migrate"}}}});
            let metadata = json!({"name": "migrate-1", "namespace": "default"});
            cluster.create("jobs.batch", json!({"metadata": metadata, "spec": spec}));
            let status = json!({"conditions": [{"type": outcome, "status": "True"}]});
            cluster.patch_status("jobs.batch", "default", "migrate-1", status);
            cluster.settle();
            let waits = |cluster: &Cluster| {
                let (controller, picture) = (ComposeDependencies(Arc::default()), cluster.context().picture);
                [false, true].map(|is_restart| {
                    controller.obstacle(&picture, "default", "migrate=completed", is_restart).is_some()
                })
            };
            assert_eq!(waits(&cluster), expected, "{outcome}");
            cluster.delete("jobs.batch", "default", "migrate-1", DeleteOptions::default());
            assert_eq!(waits(&cluster), expected, "{outcome}, and deleted");
        }
    }

    #[test]
    fn a_restart_differs_from_its_template_only_by_its_stamp() {
        let set = |image: &str, annotation: &str| {
            let annotations = json!({DEPENDS_ON: "migrate=completed", annotation: "1"});
            let metadata = json!({"labels": {"pod-template-hash": annotation}, "annotations": annotations});
            let template = json!({"metadata": metadata, "spec": {"containers": [{"image": image}]}});
            without_restarts(&Object::from_value(json!({"spec": {"template": template}})).unwrap())
        };
        assert_eq!(set("web:1", RESTARTS[0]), set("web:1", RESTARTS[1]));
        assert_ne!(set("web:1", RESTARTS[0]), set("web:2", RESTARTS[0]));
        assert_ne!(set("web:1", RESTARTS[0]), set("web:1", "barque.io/compose-checksum"));
    }

    #[test]
    fn a_service_without_replicas_is_healthy_only_if_its_file_says_so() {
        for (operation, condition, waits) in
            [("Update", "healthy", true), ("Apply", "healthy", false), ("Update", "started", false)]
        {
            let mut cluster = Cluster::with(|_| Vec::new());
            let managed = json!([{"manager": "m", "operation": operation, "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
            let metadata = json!({"name": "db", "namespace": "default", "managedFields": managed});
            cluster.create("deployments.apps", json!({"metadata": metadata, "spec": {"replicas": 0}}));
            cluster.patch_status("deployments.apps", "default", "db", json!({"observedGeneration": 1}));
            let metadata = json!({"name": "db", "namespace": "default", "annotations": {WORKLOAD: "deployment/db"}});
            cluster.create("services", json!({"metadata": metadata}));
            let obstacle = ComposeDependencies(Arc::default()).obstacle(
                &cluster.context().picture,
                "default",
                &format!("db={condition}"),
                false,
            );
            assert_eq!(
                obstacle.map(|it| matches!(it, Obstacle::Broken(_))),
                waits.then_some(true),
                "{operation} {condition}"
            );
        }
    }
}
