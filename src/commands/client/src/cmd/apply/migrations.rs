//! Which of a Compose project's awaited Jobs run before the transaction, and what they need. Pure.
//!
//! It reads the converted objects: a Pod template lists the services that it waits for, and each one's Service names
//! its workload. A Job's name follows from its definition, so a completed one is never due.
//!
//! A Job that does not run first is created by the transaction, and the Pods that await it stay behind their
//! scheduling gate. That is also all that kubectl does.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use barque_admin::routes::releases::Item;
use barque_api::hooks::is_hook;
use barque_api::manifest::runs_first;
use barque_api::uniqueness::writers::{claim_of, mounted, overlap, written};
use barque_api::validation::Fields as _;
use serde_json::Value;

use crate::cmd::release::hooks::inputs::{self, id, namespace_of};
use crate::cmd::release::prepull::plan::{pulls_with, stops_first};

/// The annotation of a Pod template with its conditions: `db=healthy,migrate=completed`.
const DEPENDS_ON: &str = "barque.dev/depends-on";
/// The annotation of a Service that names its workload: `deployment/db`.
const WORKLOAD: &str = "barque.dev/workload";

/// What an apply does to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Unchanged,
    /// Also an awaited Job that has not completed.
    Created,
    Updated,
}

impl Change {
    /// `item` is the object's dry run. A workload's own annotations replace no Pod, and do not count.
    pub fn of(item: &Item) -> Self {
        let keeps_pods = |(old, new): (&Value, &Value)| has_pods(new) && old["spec"] == new["spec"];
        match item.result.as_str() {
            "created" => Self::Created,
            "configured" if !item.previous.as_ref().zip(item.object.as_ref()).is_some_and(keeps_pods) => Self::Updated,
            _ => Self::Unchanged,
        }
    }
}

fn has_pods(object: &Value) -> bool {
    object["spec"]["template"].is_object()
}

/// Whether one of the `objects` is the Service of this Job, as Compose's tasks have one. A Job with the annotation
/// for running first follows the rules of manifests.
pub fn is_compose_job(job: &Value, objects: &[Value]) -> bool {
    job["kind"] == "Job" && !runs_first(job) && !is_hook(job) && objects.iter().any(|service| names(service, job))
}

fn names(service: &Value, workload: &Value) -> bool {
    let (own, other) = (&service["metadata"], &workload["metadata"]);
    own["annotations"].text(WORKLOAD).split_once('/').is_some_and(|(kind, name)| {
        own["namespace"] == other["namespace"]
            && workload.text("kind").eq_ignore_ascii_case(kind)
            && other["name"] == name
    })
}

/// Whether it is a NetworkPolicy of a workload's Pods, or a Service that leads to them within the cluster.
fn selects(object: &Value, workload: &Value) -> bool {
    let (spec, labels) = (&object["spec"], &workload["spec"]["template"]["metadata"]["labels"]);
    let selector = match object.text("kind") {
        "Service" if spec["type"].is_null() => spec.map("selector"),
        "NetworkPolicy" => spec["podSelector"].map("matchLabels"),
        _ => None,
    };
    object["metadata"]["namespace"] == workload["metadata"]["namespace"]
        && selector.is_some_and(|selector| selector.iter().all(|(key, value)| labels[key] == *value))
}

fn pod(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]
}

/// The workloads of an apply and their dependencies, by position.
pub struct Graph<'a> {
    objects: &'a [Value],
    namespace: &'a str,
    dependencies: BTreeMap<usize, BTreeSet<usize>>,
    /// The Jobs whose success a service requires.
    pub awaited: BTreeSet<usize>,
    /// Each workload that needs another one healthy, with that one.
    pub needs_healthy: Vec<(usize, usize)>,
    /// One for each object. The caller sets them.
    pub changes: Vec<Change>,
    /// The objects that change, as the cluster has them. The caller sets them.
    pub previous: BTreeMap<usize, &'a Value>,
}

impl<'a> Graph<'a> {
    /// `namespace` is for the objects that name none.
    pub fn of(objects: &'a [Value], namespace: &'a str) -> Self {
        let (mut dependencies, mut awaited, mut needs_healthy) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
        for (at, workload) in objects.iter().enumerate().filter(|(_, object)| has_pods(object)) {
            let mut found = BTreeSet::new();
            let entries = workload["spec"]["template"]["metadata"]["annotations"].text(DEPENDS_ON).split(',');
            for (name, condition) in entries.filter_map(|entry| entry.split_once('=')) {
                let is_named = |service: &&Value| {
                    service["kind"] == "Service"
                        && service["metadata"]["name"] == name
                        && namespace_of(service, namespace) == namespace_of(workload, namespace)
                };
                let service = objects.iter().find(is_named);
                let Some(other) = service.and_then(|service| objects.iter().position(|other| names(service, other)))
                else {
                    continue;
                };
                found.insert(other);
                needs_healthy.extend((condition == "healthy").then_some((at, other)));
                if condition == "completed" && is_compose_job(&objects[other], objects) {
                    awaited.insert(other);
                }
            }
            dependencies.insert(at, found);
        }
        let changes = vec![Change::Unchanged; objects.len()];
        Self { objects, namespace, dependencies, awaited, needs_healthy, changes, previous: BTreeMap::new() }
    }

    /// These workloads, and all that they wait for, directly or not.
    fn closure(&self, workloads: impl IntoIterator<Item = usize>) -> BTreeSet<usize> {
        let (mut queue, mut found): (Vec<usize>, _) = (workloads.into_iter().collect(), BTreeSet::new());
        while let Some(at) = queue.pop() {
            if found.insert(at) {
                queue.extend(self.dependencies.get(&at).into_iter().flatten());
            }
        }
        found
    }

    fn is_job(&self, at: usize) -> bool {
        self.objects[at]["kind"] == "Job"
    }

    /// The workloads that are no Jobs, in the namespace of the object `at`.
    fn services_beside(&self, at: usize) -> Vec<usize> {
        let namespace = |index: usize| namespace_of(&self.objects[index], self.namespace);
        let workloads = self.dependencies.keys().copied();
        workloads.filter(|other| !self.is_job(*other) && namespace(*other) == namespace(at)).collect()
    }

    /// Whether the apply creates a claim, so that nothing holds it yet.
    fn is_new_claim(&self, name: &str) -> bool {
        self.objects.iter().zip(&self.changes).any(|(object, change)| {
            object["kind"] == inputs::CLAIM && object["metadata"]["name"] == name && *change == Change::Created
        })
    }

    /// Whether [`mounted`] data may exist before the apply.
    fn exists(&self, data: &Path) -> bool {
        claim_of(data).is_none_or(|claim| !self.is_new_claim(claim))
    }

    /// Whether two workloads mount the same existing files, and one of them writes there.
    fn share_data(&self, one: &Value, other: &Value) -> bool {
        let others = mounted(pod(other));
        mounted(pod(one)).iter().any(|(own, writes)| {
            self.exists(own)
                && others.iter().any(|(theirs, also_writes)| (*writes || *also_writes) && overlap(own, theirs))
        })
    }

    /// Whether a Job needs files that a service holds which awaits it, and which the transaction stops.
    fn needs_held_volume(&self, job: usize) -> bool {
        self.services_beside(job).into_iter().any(|service| {
            let holds = |version: &Value| stops_first(version) && self.share_data(&self.objects[job], version);
            self.changes[service] != Change::Unchanged
                && self.closure([service]).contains(&job)
                && (holds(&self.objects[service]) || self.previous.get(&service).copied().is_some_and(holds))
        })
    }

    /// Whether a service begins to write to existing data. It would wait for the present writer, which only the
    /// transaction removes.
    fn takes_over_data(&self, at: usize) -> bool {
        let before = self.previous.get(&at).map(|old| written(pod(old))).unwrap_or_default();
        written(pod(&self.objects[at])).difference(&before).any(|data| self.exists(data))
    }

    /// Whether a workload can be as the files have it before the transaction, provided that its dependencies are.
    fn can_precede(&self, at: usize, rolls_back: bool) -> bool {
        match self.changes[at] {
            Change::Unchanged => true,
            // A first apply has no old version to keep serving. It stays one transaction, which leaves a release.
            _ if self.is_job(at) => {
                self.awaited.contains(&at)
                    && self.services_beside(at).iter().any(|service| self.changes[*service] != Change::Created)
                    && !self.needs_held_volume(at)
            }
            _ if self.takes_over_data(at) => false,
            // Under its former name, the service may hold an existing claim until the transaction prunes it.
            Change::Created => {
                let claims = inputs::claims(&self.objects[at], self.namespace);
                claims.iter().all(|claim| self.is_new_claim(claim["metadata"].text("name")))
            }
            // A rollback restores only what the transaction has changed.
            Change::Updated => !rolls_back,
        }
    }

    /// The workloads that can precede the transaction. Each layer waits only for earlier ones.
    fn layers(&self, rolls_back: bool) -> Vec<Vec<usize>> {
        let mut open: Vec<usize> =
            self.dependencies.keys().copied().filter(|at| self.can_precede(*at, rolls_back)).collect();
        let (mut layers, mut placed) = (Vec::new(), BTreeSet::new());
        loop {
            let (layer, rest): (Vec<usize>, Vec<usize>) =
                open.into_iter().partition(|at| self.dependencies[at].is_subset(&placed));
            if layer.is_empty() {
                return layers;
            }
            placed.extend(layer.iter().copied());
            layers.push(layer);
            open = rest;
        }
    }

    /// Whether a workload that precedes the transaction needs an object as the files have it.
    fn needs(&self, workload: usize, at: usize) -> bool {
        let (user, object) = (&self.objects[workload], &self.objects[at]);
        let own = id(object, self.namespace);
        let is_named_by = |index: usize| {
            inputs::named(&self.objects[index], self.namespace).iter().any(|(_, input)| id(input, "") == own)
        };
        if object["kind"] == "Service" {
            // A Job's Service names it only once it has succeeded, and only if something early waits for it.
            let waits = self.dependencies[&workload].iter().any(|other| selects(object, &self.objects[*other]));
            return waits || (!self.is_job(workload) && selects(object, user));
        }
        // A Job reads a copy of what the old version reads too.
        let is_copied = self.is_job(workload)
            && object["kind"] != inputs::CLAIM
            && self.changes[at] == Change::Updated
            && self.services_beside(workload).into_iter().any(is_named_by);
        selects(object, user) || pulls_with(user, object) || (is_named_by(workload) && !is_copied)
    }

    /// The objects that are applied before the transaction. A step begins once the Jobs of the previous one have
    /// succeeded. `rolls_back`: a failure of the release is rolled back automatically.
    pub fn steps(&self, rolls_back: bool) -> Vec<Vec<usize>> {
        let layers = self.layers(rolls_back);
        let changes = |at: &usize| self.changes[*at] != Change::Unchanged;
        let jobs = layers.iter().flatten().copied().filter(|at| self.is_job(*at) && changes(at));
        let early = self.closure(jobs);
        let mut open: Vec<usize> = (0..self.objects.len()).filter(changes).collect();
        let mut steps = Vec::new();
        for mut layer in layers {
            layer.retain(|at| early.contains(at));
            let is_needed = |at: &usize| layer.contains(at) || layer.iter().any(|workload| self.needs(*workload, *at));
            let (step, rest): (Vec<usize>, Vec<usize>) = open.into_iter().partition(is_needed);
            open = rest;
            if !step.is_empty() {
                steps.push(step);
            }
        }
        steps
    }
}
