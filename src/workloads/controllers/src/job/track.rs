//! Counts Pods that have ended, each exactly once.

use std::collections::HashSet;

use barque_api::StatusError;
use barque_api::k8s_openapi::api::batch::v1::JobStatus;
use barque_runtime::{Aftermath, Batch, EventType, OnFailure, Planned, Reconcile};

use super::finish::Finish;
use super::intervals::Intervals;
use super::tally::Tally;
use super::{JOBS, Member, Pass, policy, remove_finalizer};
use crate::{patch, pods, template};

/// Uids that stand in the status at a time; they bound its size, and how much
/// one pass does.
const MAX_UNCOUNTED: usize = 500;

impl Pass<'_> {
    /// Notes which Pods have ended, takes their finalizers off, counts those
    /// that have none any more, and ends the Job when it has an end and all is
    /// counted. Creates Pods meanwhile.
    pub fn track(mut self, tally: &Tally, finish: Option<Finish>, creations: Vec<Planned>) -> Reconcile {
        let mut finalizers: HashSet<String> =
            self.members.iter().filter(|member| member.tracked).map(|member| member.uid().to_owned()).collect();
        count(&mut self.status, &finalizers);
        let (released, all) = self.note_ended(tally, finish.as_ref());
        if let Some(finish) = &finish {
            self.decide(finish);
        }
        let noted = self.status.clone();
        for at in &released {
            finalizers.remove(self.members[*at].uid());
        }
        count(&mut self.status, &finalizers);
        if let Some(finish) = finish.filter(|_| all && tally.terminating == 0 && tally.active.is_empty()) {
            self.end(&finish);
        }

        let mut reconcile = Reconcile { requeue_after: self.requeue_after, ..Reconcile::default() };
        let record = &self.job.record;
        if !released.is_empty() {
            let first = patch::status(JOBS, record, &noted);
            reconcile.batches.extend(first.map(|write| Batch::of([write])));
            let removals = released.iter().map(|at| remove_finalizer(&self.members[*at].pod));
            reconcile.batches.push(Batch::of(removals));
        }
        let rest = |status: &JobStatus| {
            if released.is_empty() {
                patch::status(JOBS, record, status)
            } else {
                patch::status_after(JOBS, record, &noted, status)
            }
        };
        let number = creations.len() as i32;
        if number > 0 {
            let unchanged = rest(&self.status);
            let active = tally.active.len() as i32 + number;
            reconcile.batches.extend(template::slow_start(creations, || self.not_created(unchanged.clone())));
            self.status.active = Some(active);
        }
        reconcile.writes.extend(rest(&self.status));
        reconcile.events = self.notes;
        reconcile
    }

    /// Enters newly ended Pods into the status. Gives the members whose
    /// finalizers may go then, and whether these are all there are.
    fn note_ended(&mut self, tally: &Tally, finish: Option<&Finish>) -> (Vec<usize>, bool) {
        let fails = finish.is_some_and(|finish| !finish.complete);
        let mut uncounted = self.status.uncounted_terminated_pods.take().unwrap_or_default();
        let mut succeeded = uncounted.succeeded.take().unwrap_or_default();
        let mut failed = uncounted.failed.take().unwrap_or_default();
        let mut known: HashSet<String> = succeeded.iter().chain(&failed).cloned().collect();
        let failed_before: HashSet<String> = failed.iter().cloned().collect();
        let mut indexes = Vec::new();
        let (mut released, mut all) = (Vec::new(), true);
        let mut order: Vec<usize> = (0..self.members.len()).collect();
        if self.is_indexed() {
            order.sort_by_key(|at| self.members[*at].index);
        }
        for at in order {
            let member = &self.members[at];
            if !member.tracked || !self.may_release(tally, at, finish.is_some()) {
                continue;
            }
            released.push(at);
            let (uid, pod) = (member.uid(), member.pod());
            let valid = self.is_valid(member.index);
            if pods::phase(pod) == "Succeeded" && !failed_before.contains(uid) {
                if self.is_indexed() {
                    indexes.extend(member.index.filter(|index| valid && !tally.done_before.has(*index)));
                } else if known.insert(uid.to_owned()) {
                    succeeded.push(uid.to_owned());
                }
            } else if (policy::has_failed(self.spec, pod) || fails)
                && valid
                && policy::judge(self.spec.pod_failure_policy.as_ref(), pod).counts()
                && known.insert(uid.to_owned())
            {
                failed.push(uid.to_owned());
            }
            if indexes.len() + succeeded.len() + failed.len() >= MAX_UNCOUNTED {
                all = false;
                break;
            }
        }
        if self.is_indexed() {
            self.show_indexes(&tally.done_before.with(indexes), tally);
        }
        uncounted.succeeded = Some(succeeded).filter(|list| !list.is_empty());
        uncounted.failed = Some(failed).filter(|list| !list.is_empty());
        self.status.uncounted_terminated_pods = Some(uncounted);
        (released, all)
    }

    /// Shows which indexes of an Indexed Job are settled.
    pub fn show_indexes(&mut self, done: &Intervals, tally: &Tally) {
        if !self.is_indexed() {
            return;
        }
        self.status.succeeded = (done.count() > 0).then_some(done.count());
        self.status.completed_indexes = Some(done.to_string()).filter(|text| !text.is_empty());
        self.status.failed_indexes = tally.lost.as_ref().map(ToString::to_string);
    }

    /// Whether a Pod's finalizer may go. One that failed within a limit per
    /// index stays until its successor has taken over its count.
    fn may_release(&self, tally: &Tally, at: usize, ends: bool) -> bool {
        let member: &Member = &self.members[at];
        let deleted = self.job.value.metadata.deletion_timestamp.is_some();
        if deleted || ends || pods::phase(member.pod()) == "Succeeded" {
            return true;
        }
        policy::has_failed(self.spec, member.pod())
            && member.index.is_none_or(|index| tally.delayed.get(&index) != Some(&at))
    }

    /// Ends the Job, unless some Pods are not counted yet.
    fn end(&mut self, finish: &Finish) {
        let uncounted = self.status.uncounted_terminated_pods.as_ref();
        if uncounted.is_some_and(|uncounted| uncounted.succeeded.is_some() || uncounted.failed.is_some()) {
            return;
        }
        let now = self.now();
        // Suspended ones have no start.
        self.status.start_time.get_or_insert_with(|| now.clone());
        self.set_condition(finish.end(), "True", &finish.reason, &finish.message);
        if !finish.complete {
            self.tell(EventType::Warning, finish.event_reason(), finish.message.clone());
            return;
        }
        // The API refuses a completion before the start.
        self.status.completion_time = Some(now).max(self.status.start_time.clone());
        if self.spec.completions.is_some_and(|wanted| self.status.succeeded.unwrap_or(0) > wanted) {
            let text = "Too many succeeded pods running after completion count reached";
            self.tell(EventType::Warning, "TooManySucceededPods", text);
        }
        self.tell(EventType::Normal, "Completed", "Job completed");
    }

    /// What to report when Pods cannot be created.
    fn not_created(&self, status: Option<barque_runtime::Write>) -> OnFailure {
        let note = self.note(EventType::Warning, "FailedCreate", String::new());
        Box::new(move |error: &StatusError| {
            let event = barque_runtime::EventNote { message: format!("Error creating: {error}"), ..note };
            Aftermath { writes: status.into_iter().collect(), events: vec![event] }
        })
    }
}

/// Moves uids of Pods without finalizer from the lists into the counters.
fn count(status: &mut JobStatus, finalizers: &HashSet<String>) {
    let Some(uncounted) = &mut status.uncounted_terminated_pods else { return };
    for (list, counter) in
        [(&mut uncounted.succeeded, &mut status.succeeded), (&mut uncounted.failed, &mut status.failed)]
    {
        let Some(uids) = list else { continue };
        let before = uids.len();
        uids.retain(|uid| finalizers.contains(uid));
        let counted = (before - uids.len()) as i32;
        if counted > 0 {
            *counter = Some(counter.unwrap_or(0) + counted);
        }
        if uids.is_empty() {
            *list = None;
        }
    }
}
