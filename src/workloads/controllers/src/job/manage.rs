//! Which Pods a Job creates and deletes.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_runtime::{Batch, EventType, OnFailure, Planned, Reconcile};
use serde_json::{Value, json};

use super::tally::Tally;
use super::{API_VERSION, FINALIZER, INDEX, JOBS, Pass, backoff, policy, remove_finalizer};
use crate::replicaset::least_useful_first;
use crate::{namespace, owners, patch, pods, template};

/// Most Pods that one pass creates or deletes.
const BURST: usize = 500;
/// Variable that tells a container its index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// What a pass does about the number of Pods.
pub enum Step {
    /// Nothing.
    None,
    /// Nothing before this long.
    Wait(Duration),
    /// Deletes Pods (positions of members) that are too many.
    Delete(Vec<usize>),
    /// Creates Pods.
    Create(Vec<Planned>),
}

impl Pass<'_> {
    pub fn manage(&mut self, tally: &Tally) -> Step {
        let active = tally.active.len();
        if self.is_suspended() {
            return if active == 0 { Step::None } else { Step::Delete(tally.active.clone()) };
        }
        let parallelism = self.spec.parallelism.unwrap_or(1);
        let wanted = match self.spec.completions {
            None if tally.succeeded > 0 => active as i32,
            None => parallelism,
            Some(completions) => (completions - tally.succeeded).min(parallelism).max(0),
        };
        let mut victims = self.victims(tally, active.saturating_sub(wanted as usize));
        victims.truncate(BURST);
        if !victims.is_empty() {
            return Step::Delete(victims);
        }
        let ending = if policy::replaces_only_failed(self.spec) { tally.terminating } else { 0 };
        let mut missing = usize::try_from(wanted - ending - active as i32).unwrap_or(0).min(BURST);
        if missing == 0 || namespace::is_terminating(&self.context.snapshot, &self.job.record.key().object.namespace) {
            return Step::None;
        }
        // The Job's own pauses are read from its failed Pods, so they miss those that were deleted.
        if let Some(hold) = self.replacements.hold(&self.job.value.metadata, "", self.context.running_for) {
            if missing <= hold.pods {
                return Step::Wait(hold.left);
            }
            missing -= hold.pods;
            self.look_again_in(hold.left);
        }
        let per_index = self.spec.backoff_limit_per_index.is_some();
        if !per_index {
            let pause = self.pause();
            if !pause.is_zero() {
                return Step::Wait(pause);
            }
        }
        if !self.is_indexed() {
            return Step::Create((0..missing).filter_map(|_| self.new_pod(tally, None)).collect());
        }
        let mut indexes = self.pending_indexes(tally, missing);
        if per_index {
            let now = self.context.now;
            let pause = |index: &i32| -> Duration {
                let Some(before) = tally.delayed.get(index).map(|at| &self.members[*at]) else { return Duration::ZERO };
                backoff::remaining(before.all_failures() + 1, backoff::finished_at(before.pod(), now), now)
            };
            let waits = indexes.iter().map(pause).filter(|pause| !pause.is_zero()).min();
            indexes.retain(|index| pause(index).is_zero());
            if let Some(pause) = waits {
                self.look_again_in(pause);
            }
        }
        if indexes.is_empty() {
            return Step::None;
        }
        Step::Create(indexes.into_iter().filter_map(|index| self.new_pod(tally, Some(index))).collect())
    }

    /// What is left of the pause after the last failures.
    fn pause(&self) -> Duration {
        let now = self.context.now;
        let valid = || self.members.iter().filter(|member| self.is_valid(member.index)).map(|member| member.pod());
        let ended = |pod| backoff::finished_at(pod, now);
        let successes = valid().filter(|pod| pods::phase(pod) == "Succeeded").map(ended);
        let failures: Vec<_> = self
            .members
            .iter()
            .filter(|member| self.is_valid(member.index) && policy::has_failed(self.spec, member.pod()))
            // What was deleted on purpose has lost its finalizer first.
            .filter(|member| member.tracked || member.pod().metadata.deletion_timestamp.is_none())
            .map(|member| ended(member.pod()))
            .collect();
        backoff::after(successes, &failures, now)
    }

    /// At least so many active Pods; all of those without a valid index, and
    /// all but one of each index.
    fn victims(&self, tally: &Tally, at_least: usize) -> Vec<usize> {
        let (mut victims, mut left) = (Vec::new(), tally.active.clone());
        if self.is_indexed() {
            left.clear();
            let mut by_index: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
            for at in &tally.active {
                match self.members[*at].index.filter(|index| *index < self.completions()) {
                    Some(index) => by_index.entry(index).or_default().push(*at),
                    None => victims.push(*at),
                }
            }
            for (_, same) in by_index {
                let mut order = self.least_useful_first(same);
                left.extend(order.pop());
                victims.extend(order);
            }
        }
        if victims.len() < at_least {
            let more = at_least - victims.len();
            victims.extend(self.least_useful_first(left).into_iter().take(more));
        }
        victims
    }

    fn least_useful_first(&self, members: Vec<usize>) -> Vec<usize> {
        let pods: Vec<_> = members.iter().map(|at| self.members[*at].pod.clone()).collect();
        least_useful_first(&pods, self.context.now).into_iter().map(|at| members[at]).collect()
    }

    /// The first indexes that nobody works on and that are not settled.
    fn pending_indexes(&self, tally: &Tally, count: usize) -> Vec<i32> {
        let only_failed = policy::replaces_only_failed(self.spec);
        let busy: HashSet<i32> = self
            .members
            .iter()
            .filter(|member| pods::is_active(member.pod()) || (only_failed && pods::is_terminating(member.pod())))
            .filter_map(|member| member.index)
            .collect();
        let mut taken = tally.done.with(busy);
        if let Some(lost) = &tally.lost {
            taken = taken.union(lost);
        }
        taken.first_missing(count, self.completions())
    }

    fn new_pod(&self, tally: &Tally, index: Option<i32>) -> Option<Planned> {
        let name = &self.job.record.key().object;
        let mut template = Arc::unwrap_or_clone(template::of(&self.job.record)?);
        let finalizers = template.pointer("/metadata/finalizers").and_then(Value::as_array);
        let mut finalizers = finalizers.cloned().unwrap_or_default();
        if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            finalizers.push(json!(FINALIZER));
        }
        template::insert(&mut template, &["metadata"], "finalizers", finalizers);
        let mut head = format!("{}-", name.name);
        if let Some(index) = index {
            head = indexed_head(&name.name, index);
            self.give_index(&mut template, index);
            if self.spec.backoff_limit_per_index.is_some() {
                let before = tally.delayed.get(&index).map(|at| &self.members[*at]);
                for (annotation, number) in self.failure_annotations(before) {
                    template::insert(&mut template, &["metadata", "annotations"], annotation, number.to_string());
                }
            }
        }
        let metadata = template::generated(&head, &self.context.world);
        let owner = owners::controller_reference(API_VERSION, "Job", &self.job.value.metadata);
        let pod: Object = template::pod(&template, metadata, &name.namespace, &owner)?;
        let note = self.note(EventType::Normal, "SuccessfulCreate", format!("Created pod: {}", pod.name()));
        Some(Planned { write: patch::create("pods", pod), notes: vec![note] })
    }

    fn give_index(&self, template: &mut Value, index: i32) {
        let text = index.to_string();
        template::insert(template, &["metadata", "annotations"], INDEX, text.as_str());
        template::insert(template, &["metadata", "labels"], INDEX, text.as_str());
        let hostname = format!("{}-{index}", self.job.record.key().object.name);
        template::insert(template, &["spec"], "hostname", hostname);
        let source = json!({"fieldRef": {"apiVersion": "v1", "fieldPath": format!("metadata.labels['{INDEX}']")}});
        for list in ["initContainers", "containers"] {
            let containers = template["spec"].get_mut(list).and_then(Value::as_array_mut);
            for container in containers.into_iter().flatten() {
                if container.get("env").is_none_or(Value::is_null) {
                    container["env"] = json!([]);
                }
                let Some(variables) = container["env"].as_array_mut() else { continue };
                if !variables.iter().any(|variable| variable["name"] == INDEX_VARIABLE) {
                    variables.push(json!({"name": INDEX_VARIABLE, "valueFrom": source}));
                }
            }
        }
    }

    /// Deletes Pods that are too many. They lose their finalizer first, so
    /// that they do not count as failed.
    pub fn discard(mut self, tally: &Tally, victims: &[usize]) -> Reconcile {
        self.show_discarded(tally, victims);
        let gone = || victims.iter().map(|at| &self.members[*at]);
        let unmarked: Vec<_> = gone().filter(|member| member.tracked).map(|m| remove_finalizer(&m.pod)).collect();
        let deletions = gone().map(|member| self.deletion(&member.pod)).collect();
        let mut batches =
            vec![Batch { writes: deletions, on_failure: Some(self.deletion_failed()), best_effort: false }];
        if !unmarked.is_empty() {
            batches.insert(0, Batch::of(unmarked));
        }
        let writes = patch::status(JOBS, &self.job.record, &self.status).into_iter().collect();
        Reconcile { batches, writes, events: self.notes, requeue_after: self.requeue_after, rest: None }
    }

    /// Tells that a Pod could not be deleted.
    pub fn deletion_failed(&self) -> OnFailure {
        patch::tell_failure(self.note(EventType::Warning, "FailedDelete", "Error deleting"), None)
    }

    /// Shows how many Pods there are.
    pub fn show(&mut self, tally: &Tally) {
        let active = tally.active.len() as i32;
        self.status.active = (active > 0).then_some(active);
        self.status.ready = Some(tally.ready);
        self.status.terminating = Some(tally.terminating);
    }

    /// Shows Pods as terminating that this pass deletes.
    pub fn show_discarded(&mut self, tally: &Tally, victims: &[usize]) {
        let ready = victims.iter().filter(|at| pods::is_ready(self.members[**at].pod())).count() as i32;
        let active = (tally.active.len() - victims.len()) as i32;
        self.status.active = (active > 0).then_some(active);
        self.status.ready = Some(tally.ready - ready);
        self.status.terminating = Some(tally.terminating + victims.len() as i32);
    }
}

/// `<job>-<index>-`, cut before the index so that the name stays a label.
fn indexed_head(job: &str, index: i32) -> String {
    let tail = format!("-{index}-");
    let room = template::MAX_GENERATED_HEAD - tail.len();
    let head = &job[..job.floor_char_boundary(room.min(job.len()))];
    format!("{head}{tail}")
}
