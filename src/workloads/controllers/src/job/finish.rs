//! Whether a Job has come to its end, and why.

use std::time::Duration;

use barque_api::k8s_openapi::api::batch::v1::{JobCondition, JobStatus};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_runtime::{Batch, EventType, Reconcile};

use super::policy::{self, Verdict};
use super::tally::Tally;
use super::{JOBS, Pass, remove_finalizer};
use crate::{patch, pods};

/// How a Job ends. It is shown in two steps: the decision at once
/// (`SuccessCriteriaMet`, `FailureTarget`), the end when all Pods have ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finish {
    /// Whether it succeeds.
    pub complete: bool,
    pub reason: String,
    pub message: String,
}

impl Finish {
    fn new(complete: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { complete, reason: reason.to_owned(), message: message.into() }
    }

    fn failed(reason: &str, message: impl Into<String>) -> Self {
        Self::new(false, reason, message)
    }

    pub fn completions_reached() -> Self {
        Self::new(true, "CompletionsReached", "Reached expected number of succeeded pods")
    }

    /// Type of the condition that shows the decision.
    pub fn decision(&self) -> &'static str {
        if self.complete { "SuccessCriteriaMet" } else { "FailureTarget" }
    }

    /// Type of the condition that shows the end.
    pub fn end(&self) -> &'static str {
        if self.complete { "Complete" } else { "Failed" }
    }

    /// A reason of an event has to live as long as the process.
    pub fn event_reason(&self) -> &'static str {
        const REASONS: &[&str] = &[
            "PodFailurePolicy",
            "BackoffLimitExceeded",
            "DeadlineExceeded",
            "MaxFailedIndexesExceeded",
            "FailedIndexes",
        ];
        REASONS.iter().find(|reason| **reason == self.reason).copied().unwrap_or("Failed")
    }
}

fn find<'a>(status: &'a JobStatus, kind: &str) -> Option<&'a JobCondition> {
    status.conditions.iter().flatten().find(|condition| condition.type_ == kind)
}

impl Pass<'_> {
    /// The end that was decided on before, or is due now.
    pub fn finish(&mut self, tally: &Tally) -> Option<Finish> {
        for complete in [true, false] {
            let decided = Finish::new(complete, "", "");
            let condition = find(&self.status, decided.decision()).filter(|condition| condition.status == "True");
            if let Some(condition) = condition {
                let text = |text: &Option<String>| text.clone().unwrap_or_default();
                return Some(Finish::new(complete, &text(&condition.reason), text(&condition.message)));
            }
        }
        if let Some(message) = self.policy_failure() {
            return Some(Finish::failed("PodFailurePolicy", message));
        }
        let limit = self.spec.backoff_limit.unwrap_or(6);
        if tally.failed > limit || self.restarted_too_often(limit) {
            return Some(Finish::failed("BackoffLimitExceeded", "Job has reached the specified backoff limit"));
        }
        if self.time_is_up() {
            return Some(Finish::failed("DeadlineExceeded", "Job was active longer than specified deadline"));
        }
        if let Some(lost) = &tally.lost {
            if self.spec.max_failed_indexes.is_some_and(|most| lost.count() > most) {
                let text = "Job has exceeded the specified maximal number of failed indexes";
                return Some(Finish::failed("MaxFailedIndexesExceeded", text));
            }
            if lost.count() > 0 && lost.count() + tally.done.count() >= self.completions() {
                return Some(Finish::failed("FailedIndexes", "Job has failed indexes"));
            }
        }
        if !self.is_indexed() {
            return None;
        }
        let met = policy::succeeded(self.spec.success_policy.as_ref(), self.completions(), &tally.done)?;
        Some(Finish::new(true, "SuccessPolicy", met))
    }

    /// Whether an earlier pass has decided that the Job ends.
    pub fn is_decided(&self) -> bool {
        [true, false].iter().any(|complete| {
            let kind = Finish::new(*complete, "", "").decision();
            find(&self.status, kind).is_some_and(|condition| condition.status == "True")
        })
    }

    fn policy_failure(&self) -> Option<String> {
        let policy = self.spec.pod_failure_policy.as_ref()?;
        let failed = self.members.iter().map(|member| member.pod()).filter(|pod| policy::has_failed(self.spec, pod));
        failed.into_iter().find_map(|pod| match policy::judge(Some(policy), pod) {
            Verdict::FailJob(message) => Some(message),
            _ => None,
        })
    }

    /// Containers that are restarted in place count too.
    fn restarted_too_often(&self, limit: i32) -> bool {
        let restart_policy = self.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        if restart_policy != Some("OnFailure") {
            return false;
        }
        let live = self.members.iter().filter(|member| matches!(pods::phase(member.pod()), "Running" | "Pending"));
        let statuses = live.filter_map(|member| member.pod().status.as_ref());
        let restarts: i32 = statuses
            .flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses).flatten())
            .map(|container| container.restart_count)
            .sum();
        if limit == 0 { restarts > 0 } else { restarts >= limit }
    }

    /// Whether the Job was active for too long; if not, it is looked at again
    /// when it will have been.
    fn time_is_up(&mut self) -> bool {
        if self.is_suspended() {
            return false;
        }
        let (Some(seconds), Some(start)) = (self.spec.active_deadline_seconds, &self.status.start_time) else {
            return false;
        };
        let allowed = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        let left = self.timers.left(self.context, start.0, allowed);
        if left.is_zero() {
            return true;
        }
        self.look_again_in(left);
        false
    }

    /// Whether enough Pods have succeeded, given that none is active.
    pub fn is_done(&self, tally: &Tally) -> bool {
        match self.spec.completions {
            None => tally.succeeded > 0,
            Some(wanted) => tally.succeeded >= wanted,
        }
    }

    /// Shows the decision, and then deletes what still runs. What is not needed
    /// any more loses its finalizer first, so that it does not count as failed.
    pub fn end_active(mut self, tally: &Tally, finish: &Finish) -> Reconcile {
        self.show(tally);
        self.show_indexes(&tally.done_before, tally);
        self.decide(finish);
        self.show_discarded(tally, &tally.active);
        let running = || tally.active.iter().map(|at| &self.members[*at]);
        let deletions = running().map(|member| self.deletion(&member.pod)).collect();
        let unneeded = running().filter(|member| finish.complete && member.tracked);
        let status = patch::status(JOBS, &self.job.record, &self.status);
        let batches = [
            Batch::of(status),
            Batch::of(unneeded.map(|member| remove_finalizer(&member.pod))),
            Batch { writes: deletions, on_failure: Some(self.deletion_failed()), best_effort: false },
        ];
        Reconcile { batches: batches.into(), requeue_after: self.requeue_after, ..Reconcile::default() }
    }

    /// Shows what was decided, once.
    pub fn decide(&mut self, finish: &Finish) {
        if find(&self.status, finish.decision()).is_none_or(|condition| condition.status != "True") {
            self.set_condition(finish.decision(), "True", &finish.reason, &finish.message);
        }
    }

    /// Sets a condition; whether that changed anything. What is not the case
    /// and never was needs no condition.
    pub fn set_condition(&mut self, kind: &str, status: &str, reason: &str, message: &str) -> bool {
        let now: Time = self.now();
        let condition = JobCondition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_probe_time: Some(now.clone()),
            last_transition_time: Some(now),
        };
        let conditions = self.status.conditions.get_or_insert_default();
        match conditions.iter_mut().find(|other| other.type_ == kind) {
            Some(other) => {
                let same =
                    other.status == status && other.reason == condition.reason && other.message == condition.message;
                if !same {
                    *other = condition;
                }
                !same
            }
            None if status == "False" => false,
            None => {
                conditions.push(condition);
                true
            }
        }
    }

    /// Shows whether the Job is suspended.
    pub fn show_suspension(&mut self) {
        if self.is_suspended() {
            if self.set_condition("Suspended", "True", "JobSuspended", "Job suspended") {
                self.tell(EventType::Normal, "Suspended", "Job suspended");
                // The time until it goes on does not count as active.
                self.status.start_time = None;
            }
        } else if self.set_condition("Suspended", "False", "JobResumed", "Job resumed") {
            self.tell(EventType::Normal, "Resumed", "Job resumed");
            self.status.start_time = Some(self.now());
        }
    }
}
