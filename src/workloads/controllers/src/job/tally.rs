//! Where a Job stands: how many of its Pods run, have succeeded, have failed.

use std::collections::{HashMap, HashSet};

use super::intervals::Intervals;
use super::policy::{self, Verdict};
use super::{Member, Pass, backoff};
use crate::pods;

/// Annotation: how many Pods of an index have failed before.
const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// Annotation: how many of its failures did not count.
const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// See the module's documentation. Positions are those of the Pass's members.
#[derive(Default)]
pub struct Tally {
    /// Pods that neither have ended nor are being deleted.
    pub active: Vec<usize>,
    /// Active Pods that are ready.
    pub ready: i32,
    /// Pods that are being deleted and have not ended.
    pub terminating: i32,
    /// Successes, counted or not.
    pub succeeded: i32,
    /// Failures, counted or not.
    pub failed: i32,
    /// Indexes that had succeeded when the status was written.
    pub done_before: Intervals,
    /// Indexes that have succeeded.
    pub done: Intervals,
    /// Indexes that have failed for good; `None` without a limit per index.
    pub lost: Option<Intervals>,
    /// Failed Pods that are kept, by index, until another takes over.
    pub delayed: HashMap<i32, usize>,
}

impl Pass<'_> {
    pub fn tally(&self) -> Tally {
        let policy = self.spec.pod_failure_policy.as_ref();
        let mut tally = Tally::default();
        let uncounted = self.status.uncounted_terminated_pods.clone().unwrap_or_default();
        let (counted_succeeded, counted_failed) =
            (uncounted.succeeded.unwrap_or_default(), uncounted.failed.unwrap_or_default());
        tally.succeeded = self.status.succeeded.unwrap_or(0) + counted_succeeded.len() as i32;
        tally.failed = self.status.failed.unwrap_or(0) + counted_failed.len() as i32;
        let waiting: HashSet<&str> = counted_succeeded.iter().chain(&counted_failed).map(String::as_str).collect();
        for (at, member) in self.members.iter().enumerate() {
            let pod = member.pod();
            if pods::is_active(pod) {
                tally.active.push(at);
                tally.ready += i32::from(pods::is_ready(pod));
            }
            tally.terminating += i32::from(pods::is_terminating(pod));
            if !member.tracked || !self.is_valid(member.index) || waiting.contains(member.uid()) {
                continue;
            }
            if pods::phase(pod) == "Succeeded" {
                tally.succeeded += 1;
            } else if policy::has_failed(self.spec, pod) && policy::judge(policy, pod).counts() {
                tally.failed += 1;
            }
        }
        if self.is_indexed() {
            self.tally_indexes(&mut tally);
        }
        tally
    }

    fn tally_indexes(&self, tally: &mut Tally) {
        let completions = self.completions();
        let open = |wanted: &dyn Fn(&Member) -> bool| -> Vec<i32> {
            let members = self.members.iter().filter(|member| member.tracked && self.is_valid(member.index));
            members.filter(|member| wanted(member)).filter_map(|member| member.index).collect()
        };
        let before = self.status.completed_indexes.as_deref().unwrap_or_default();
        tally.done_before = Intervals::parse(before, completions);
        tally.done = tally.done_before.with(open(&|member| pods::phase(member.pod()) == "Succeeded"));
        tally.succeeded = tally.done.count();
        let Some(limit) = self.spec.backoff_limit_per_index else { return };
        let before = self.status.failed_indexes.as_deref().unwrap_or_default();
        let mut lost = Intervals::parse(before, completions);
        // Pods that are deleted because the Job ends lose no index.
        if !self.is_decided() {
            lost = lost.with(open(&|member| self.has_lost_index(member, limit)));
        }
        tally.delayed = self.delayed(tally, &lost);
        tally.lost = Some(lost);
    }

    fn has_lost_index(&self, member: &Member, limit: i32) -> bool {
        if !policy::has_failed(self.spec, member.pod()) {
            return false;
        }
        match policy::judge(self.spec.pod_failure_policy.as_ref(), member.pod()) {
            Verdict::FailIndex => true,
            verdict => verdict.counts() && member.failures() >= limit,
        }
    }

    /// Of each index that waits for a new Pod, the last one that failed.
    fn delayed(&self, tally: &Tally, lost: &Intervals) -> HashMap<i32, usize> {
        let active: HashSet<i32> = tally.active.iter().filter_map(|at| self.members[*at].index).collect();
        let mut delayed: HashMap<i32, usize> = HashMap::new();
        for (at, member) in self.members.iter().enumerate() {
            let Some(index) = member.index.filter(|_| member.tracked && self.is_valid(member.index)) else { continue };
            let settled = tally.done.has(index) || lost.has(index) || active.contains(&index);
            if settled || !policy::has_failed(self.spec, member.pod()) {
                continue;
            }
            let later = delayed.get(&index).is_none_or(|other| {
                let order =
                    |member: &Member| (member.all_failures(), backoff::finished_at(member.pod(), self.context.now));
                order(member) >= order(&self.members[*other])
            });
            if later {
                delayed.insert(index, at);
            }
        }
        delayed
    }

    /// Annotations that tell the successor of a failed Pod how often its index
    /// has failed.
    pub fn failure_annotations(&self, predecessor: Option<&Member>) -> Vec<(&'static str, i32)> {
        let Some(before) = predecessor else { return vec![(FAILURES, 0)] };
        let (mut failures, mut ignored) = (before.failures(), before.ignored_failures());
        match policy::judge(self.spec.pod_failure_policy.as_ref(), before.pod()) {
            Verdict::Ignore => ignored += 1,
            _ => failures += 1,
        }
        let mut annotations = vec![(FAILURES, failures)];
        if ignored > 0 {
            annotations.push((IGNORED_FAILURES, ignored));
        }
        annotations
    }
}

impl Member {
    fn number(&self, key: &str) -> i32 {
        self.annotation(key).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    fn failures(&self) -> i32 {
        self.number(FAILURES)
    }

    fn ignored_failures(&self) -> i32 {
        self.number(IGNORED_FAILURES)
    }

    /// Failures of its index before it, counted or not.
    pub fn all_failures(&self) -> i32 {
        self.failures() + self.ignored_failures()
    }
}
