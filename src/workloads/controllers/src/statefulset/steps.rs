//! What a StatefulSet does next: make Pods in order, remove them in reverse
//! order, replace those of an earlier revision.

use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use barque_api::{Reason, StatusError};
use barque_runtime::{Aftermath, Batch, EventNote, EventType, OnFailure, Planned, WriteKind};
use serde_json::json;

use super::{Pass, identity};
use crate::deployment::scaled;
use crate::indexes::Typed;
use crate::{namespace, patch, pods};

/// Pause between looks at a name that somebody else's Pod has.
const TAKEN_PAUSE: Duration = Duration::from_secs(5);

impl Pass<'_> {
    /// Makes what is missing among the Pods that are to be, and mends what is
    /// there. False if something has to happen before anything else may.
    pub fn process_replicas(&mut self) -> bool {
        let ordered = self.is_ordered();
        let ends = namespace::is_terminating(&self.context.snapshot, self.namespace());
        let (mut missing, mut settled) = (Vec::new(), true);
        for at in 0..self.replicas.len() {
            let ordinal = self.start().saturating_add(at as i32);
            let Some(pod) = self.replicas[at].clone() else {
                if self.is_name_taken(ordinal) {
                    self.requeue_within(TAKEN_PAUSE);
                } else if !ends && !self.has_stale_claim(ordinal) && self.may_replace(ordinal) {
                    missing.push(ordinal);
                }
                if ordered {
                    settled = false;
                    break;
                }
                continue;
            };
            if pods::is_terminal(&pod.value) {
                if pod.value.metadata.deletion_timestamp.is_none() && self.may_replace(ordinal) {
                    self.recreate(&pod);
                }
                if ordered {
                    settled = false;
                    break;
                }
                continue;
            }
            if pods::phase(&pod.value) == "Pending" && !ends {
                let claims = self.missing_claims(ordinal);
                if !claims.is_empty() {
                    let on_failure = Some(self.claim_failed(ordinal));
                    self.reconcile.batches.push(Batch { writes: claims, on_failure, best_effort: false });
                }
            }
            if ordered && !self.serves(&pod) {
                settled = false;
                break;
            }
            self.mend(ordinal, &pod);
        }
        self.create(missing);
        settled
    }

    fn requeue_within(&mut self, pause: Duration) {
        self.reconcile.requeue_after = Some(self.reconcile.requeue_after.unwrap_or(pause).min(pause));
    }

    /// Whether an ordinal may get a new Pod now. If not, asks for a pass at the end of the pause.
    fn may_replace(&mut self, ordinal: i32) -> bool {
        let name = self.pod_name(ordinal);
        let Some(hold) = self.backoff.hold(&self.set.value.metadata, &name, self.context.running_for) else {
            return true;
        };
        self.requeue_within(hold.left);
        false
    }

    /// Whether somebody else's Pod has the name of a Pod that is to be.
    fn is_name_taken(&self, ordinal: i32) -> bool {
        self.context.snapshot.find("pods", self.namespace(), &self.pod_name(ordinal)).is_some()
    }

    /// A Pod that has ended, however it ended, makes room for a new one.
    fn recreate(&mut self, pod: &Typed<Pod>) {
        let (failed, name) = (pods::phase(&pod.value) == "Failed", &pod.record.key().object);
        let (kind, reason, what) = if failed {
            (EventType::Warning, "RecreatingFailedPod", "failed")
        } else {
            (EventType::Normal, "RecreatingTerminatedPod", "terminated")
        };
        let text = format!("StatefulSet {}/{} is recreating {what} Pod {}", name.namespace, self.name(), name.name);
        let note = self.note(kind, reason, text);
        self.reconcile.events.push(note);
        self.delete(pod);
    }

    fn delete(&mut self, pod: &Typed<Pod>) {
        let what = format!("delete Pod {} in StatefulSet {}", pod.record.key().object.name, self.name());
        let note = self.note(EventType::Normal, "SuccessfulDelete", format!("{what} successful"));
        let on_failure = Some(self.change_failed("FailedDelete", &what));
        let planned = Planned { write: patch::delete("pods", &pod.record), notes: vec![note] };
        self.reconcile.batches.push(Batch { writes: vec![planned], on_failure, best_effort: false });
    }

    /// Labels by which a Pod is found, and owners of its claims.
    fn mend(&mut self, ordinal: i32, pod: &Typed<Pod>) {
        let labels = pod.value.metadata.labels.as_ref();
        let wanted = self.identity_labels(ordinal);
        let fits = wanted.iter().all(|(key, value)| labels.and_then(|labels| labels.get(*key)) == Some(value));
        let mut writes = self.retention_writes(ordinal, pod, false);
        if !fits {
            let mut patch = json!({"metadata": {"uid": pod.record.uid(), "labels": {}}});
            for (key, value) in wanted {
                patch["metadata"]["labels"][key] = json!(value);
            }
            writes.push(patch::write_to("pods", &pod.record, WriteKind::Patch(patch)));
        }
        let mut batch = Batch::of(writes);
        let Some(last) = batch.writes.last_mut() else { return };
        let what = format!("update Pod {} in StatefulSet {}", pod.record.key().object.name, self.name());
        last.notes.push(self.note(EventType::Normal, "SuccessfulUpdate", format!("{what} successful")));
        batch.on_failure = Some(self.change_failed("FailedUpdate", &what));
        self.reconcile.batches.push(batch);
    }

    /// Tells that something could not be done to a Pod.
    fn change_failed(&self, reason: &'static str, what: &str) -> OnFailure {
        let note = self.note(EventType::Warning, reason, format!("{what} failed error"));
        // Where the object has changed since, the next pass decides anew.
        patch::tell_failure(note, Some(Reason::Conflict))
    }

    /// Makes Pods, each after its claims; more at once as long as it works.
    /// Those whose claims exist come first: claims that are refused must not
    /// stand in their way.
    fn create(&mut self, ordinals: Vec<i32>) {
        let (ready, waiting): (Vec<i32>, Vec<i32>) =
            ordinals.into_iter().partition(|ordinal| self.missing_claims(*ordinal).is_empty());
        for group in [ready, waiting] {
            let mut rest = group.as_slice();
            let mut size = 1;
            while !rest.is_empty() {
                let (now, later) = rest.split_at(size.min(rest.len()));
                for ordinal in now {
                    let claims = self.missing_claims(*ordinal);
                    if !claims.is_empty() {
                        let on_failure = Some(self.claim_failed(*ordinal));
                        self.reconcile.batches.push(Batch { writes: claims, on_failure, best_effort: false });
                    }
                }
                let writes = now.iter().filter_map(|ordinal| self.creation(*ordinal)).collect();
                let names = now.iter().map(|ordinal| self.pod_name(*ordinal)).collect();
                let on_failure = Some(self.create_failed(names));
                self.reconcile.batches.push(Batch { writes, on_failure, best_effort: false });
                (rest, size) = (later, size * 2);
            }
        }
    }

    fn creation(&self, ordinal: i32) -> Option<Planned> {
        let pod = self.new_pod(ordinal)?;
        let text = format!("create Pod {} in StatefulSet {} successful", pod.name(), self.name());
        let note = self.note(EventType::Normal, "SuccessfulCreate", text);
        Some(Planned { write: patch::create("pods", pod), notes: vec![note] })
    }

    fn create_failed(&self, names: Vec<String>) -> OnFailure {
        let set = self.name().to_owned();
        let note = self.note(EventType::Warning, "FailedCreate", String::new());
        Box::new(move |error: &StatusError| {
            // Somebody else's Pod has the name; it is waited for.
            if error.reason == Reason::AlreadyExists {
                return Aftermath::default();
            }
            let named = names.iter().find(|name| **name == error.name);
            let name = named.or(names.first()).map_or("", String::as_str);
            let message = format!("create Pod {name} in StatefulSet {set} failed error: {error}");
            Aftermath { writes: Vec::new(), events: vec![EventNote { message, ..note }] }
        })
    }

    fn claim_failed(&self, ordinal: i32) -> OnFailure {
        let (set, pod) = (self.name(), self.pod_name(ordinal));
        let claim = self.claims_of(ordinal).into_iter().map(|(_, claim)| claim).next().unwrap_or_default();
        let what = format!("create Claim {claim} for Pod {pod} in StatefulSet {set} failed error");
        patch::tell_failure(self.note(EventType::Warning, "FailedCreate", what), None)
    }

    /// Removes Pods that are too many, the last one first. False while one is
    /// on its way.
    pub fn process_condemned(&mut self) -> bool {
        let ordered = self.is_ordered();
        let condemned = self.condemned.clone();
        let mut owned = Vec::new();
        for pod in &condemned {
            if let Some(ordinal) = identity::ordinal(self.name(), &pod.record.key().object.name) {
                owned.extend(self.retention_writes(ordinal, pod, true));
            }
        }
        if !owned.is_empty() {
            self.reconcile.batches.push(Batch::of(owned));
        }
        let first_unavailable = self.first_unavailable();
        let mut settled = true;
        for pod in condemned {
            if is_deleted(&pod.value) {
                if ordered {
                    return false;
                }
                continue;
            }
            let first = first_unavailable.as_deref() == Some(pod.record.uid());
            if ordered && !self.is_available(&pod.value) && !first {
                return false;
            }
            self.delete(&pod);
            settled = false;
            if ordered {
                return false;
            }
        }
        settled
    }

    /// The Pod with the lowest ordinal that does not serve, by uid; one that is
    /// missing has none and comes first as well.
    fn first_unavailable(&self) -> Option<String> {
        let replicas = self.replicas.iter().map(Option::as_ref);
        let all = replicas.chain(self.condemned.iter().rev().map(Some));
        let unavailable = |pod: Option<&Typed<Pod>>| pod.is_none_or(|pod| !self.serves(pod));
        let first = all.into_iter().find(|pod| unavailable(*pod))?;
        Some(first.map(|pod| pod.record.uid().to_owned()).unwrap_or_default())
    }

    /// Replaces Pods of other revisions, the last one first, as many at once
    /// as may be unavailable.
    pub fn update(&mut self) {
        let strategy = self.spec.update_strategy.as_ref();
        if strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
            return;
        }
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let partition = usize::try_from(rolling.and_then(|rolling| rolling.partition).unwrap_or(0)).unwrap_or(0);
        let one = IntOrString::Int(1);
        let most = rolling.and_then(|rolling| rolling.max_unavailable.as_ref()).unwrap_or(&one);
        let most = usize::try_from(scaled(most, self.replicas.len() as i32, false)).unwrap_or(0).max(1);
        let victims = if most == 1 { self.next_outdated(partition) } else { self.outdated(partition, most) };
        for pod in victims {
            self.delete(&pod);
        }
    }

    /// The last Pod of another revision, whether it works or not, if all that
    /// come after it serve. Those before it are not waited for: they may be what
    /// the update is to mend.
    fn next_outdated(&self, partition: usize) -> Vec<Typed<Pod>> {
        let candidates = self.replicas.iter().skip(partition).rev().map(Option::as_ref);
        let busy = |pod: Option<&Typed<Pod>>| pod.is_none_or(|pod| self.is_outdated(pod) || !self.serves(pod));
        let next = candidates.into_iter().find(|pod| busy(*pod)).flatten();
        next.filter(|pod| self.is_outdated(pod)).cloned().into_iter().collect()
    }

    /// All Pods of another revision that do not work anyway, and as many of the
    /// others as may be unavailable besides.
    fn outdated(&self, partition: usize, most: usize) -> Vec<Typed<Pod>> {
        let serving = self.replicas.iter().flatten().filter(|pod| self.serves(pod)).count();
        let room = most.saturating_sub(self.replicas.len() - serving);
        let candidates = self.replicas.iter().skip(partition).rev().flatten().filter(|pod| self.is_outdated(pod));
        let (working, broken): (Vec<_>, Vec<_>) = candidates.partition(|pod| self.serves(pod));
        broken.into_iter().chain(working.into_iter().take(room)).cloned().collect()
    }

    /// Whether a Pod is of another revision than it is to have, and nobody has
    /// done anything about it.
    fn is_outdated(&self, pod: &Typed<Pod>) -> bool {
        let settled = is_deleted(&pod.value) || pods::is_terminal(&pod.value);
        !settled && identity::revision(&pod.value) != self.history.present().name
    }

    /// Whether a Pod is available and stays.
    fn serves(&self, pod: &Typed<Pod>) -> bool {
        !is_deleted(&pod.value) && self.is_available(&pod.value)
    }

    /// Whether a Pod runs and has been ready for long enough.
    pub fn is_available(&self, pod: &Pod) -> bool {
        let seconds = self.spec.min_ready_seconds.unwrap_or(0);
        pods::phase(pod) == "Running" && pods::is_available(pod, seconds, self.context.now)
    }
}

pub fn is_deleted(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}
