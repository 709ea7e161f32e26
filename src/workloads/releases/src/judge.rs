//! When a rollout counts as healthy or failed. No I/O.

use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::node_health::{self, FaultKind};
use barque_pipeline::pipeline::releases::{Health, Policy};
use barque_store::Snapshot;
use tokio::time::Instant;

/// No timeout fires this soon after an election or after all nodes were silent, so that such an outage undoes nothing.
const LEADER_GRACE: Duration = Duration::from_secs(30);
/// A failure that is found this long after a rollout was due, as after a restore, is not undone:
/// the rollout may have served well for days.
const LATE_SECONDS: u64 = 3_600;

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Undecided,
    Healthy,
    Failed(String),
}

/// The time at which a rollout is looked at.
#[derive(Clone, Copy)]
pub struct Moment {
    pub now: Instant,
    /// When this leader's controller started.
    pub leading_since: Instant,
    /// Seconds since the rollout started.
    pub age: u64,
}

impl Moment {
    /// Whether it is too late to roll back.
    pub fn is_late(self, policy: Policy) -> bool {
        self.age > policy.timeout_seconds + policy.stable_seconds + LATE_SECONDS
    }

    fn is_overdue(self, policy: Policy) -> bool {
        self.age > policy.timeout_seconds && self.now.duration_since(self.leading_since) >= LEADER_GRACE
    }
}

/// What is remembered of one rollout.
#[derive(Default)]
pub struct Judge {
    /// Since when all workloads are healthy, and their restarts at the last look.
    healthy: Option<(Instant, u64)>,
    /// The rollout's recorded start, and the first look at it.
    first: Option<(i64, Moment)>,
    /// When all nodes were last seen silent.
    outage: Option<Instant>,
}

impl Judge {
    /// `started` and `unix_now` are Unix seconds. They count only for the time before this leader, so a wrong
    /// clock neither puts a timeout off nor undoes a rollout that has just begun.
    pub fn moment(&mut self, leading_since: Instant, started: i64, unix_now: i64) -> Moment {
        self.moment_at(Instant::now(), leading_since, started, unix_now)
    }

    fn moment_at(&mut self, now: Instant, leading_since: Instant, started: i64, unix_now: i64) -> Moment {
        self.first.take_if(|(known, _)| *known != started);
        let is_inherited = now.duration_since(leading_since) < LEADER_GRACE;
        let age = if is_inherited { u64::try_from(unix_now - started).unwrap_or(0) } else { 0 };
        let (_, first) = *self.first.get_or_insert((started, Moment { now, leading_since, age }));
        Moment { now, leading_since, age: first.age + now.duration_since(first.now).as_secs() }
    }

    /// As [`Self::judge`], but no rollback begins while all nodes are silent: the Pods' statuses are stale then, and
    /// the earlier version could not start either.
    pub fn judge_in(
        &mut self,
        snapshot: &Snapshot,
        workloads: &[(String, Health)],
        policy: Policy,
        moment: Moment,
    ) -> Verdict {
        let is_silent = |node: &Node| node_health::Verdict::of(node).has(&[FaultKind::Silent]);
        let mut nodes = snapshot.list("nodes", None).peekable();
        if nodes.peek().is_some() && nodes.all(|it| it.typed::<Node>().is_ok_and(|node| is_silent(&node))) {
            self.outage = Some(moment.now);
        }
        let is_held = self.outage.is_some_and(|seen| moment.now.duration_since(seen) < LEADER_GRACE);
        match self.judge(workloads, policy, moment) {
            Verdict::Failed(_) if is_held && policy.rollback => Verdict::Undecided,
            verdict => verdict,
        }
    }

    /// `workloads` are names with their health.
    pub fn judge(&mut self, workloads: &[(String, Health)], policy: Policy, moment: Moment) -> Verdict {
        let (mut waiting, mut restarts) = (None, 0);
        let earlier = self.healthy.take();
        for (name, health) in workloads {
            match health {
                Health::Failed(why) => return Verdict::Failed(format!("{name}: {why}")),
                Health::Waiting(why) => waiting = waiting.or_else(|| Some(format!("{name}: {why}"))),
                Health::Healthy { restarts: own } => restarts += *own,
            }
        }
        if earlier.is_some_and(|(_, before)| restarts > before) {
            waiting = waiting.or_else(|| Some("containers keep restarting".to_owned()));
        }
        if let Some(why) = waiting {
            if moment.is_overdue(policy) {
                return Verdict::Failed(format!("not healthy after {} s: {why}", policy.timeout_seconds));
            }
            return Verdict::Undecided;
        }
        let since = earlier.map_or(moment.now, |(since, _)| since);
        self.healthy = Some((since, restarts));
        let is_stable = moment.now.duration_since(since).as_secs() >= policy.stable_seconds;
        if is_stable || workloads.is_empty() { Verdict::Healthy } else { Verdict::Undecided }
    }
}

/// The name of the workload that a [`Verdict::Failed`] about them blames.
pub fn culprit(workloads: &[(String, Health)]) -> Option<&str> {
    let failed = workloads.iter().find(|(_, it)| matches!(it, Health::Failed(_)));
    let (name, _) = failed.or_else(|| workloads.iter().find(|(_, it)| matches!(it, Health::Waiting(_))))?;
    Some(name.as_str())
}

/// Whether a workload's containers may explain a [`Verdict::Failed`]. After a timeout any that waits may, because the
/// culprit can be waiting for another. Without a culprit, containers keep restarting.
pub fn may_explain(workloads: &[(String, Health)], name: &str) -> bool {
    let Some(culprit) = culprit(workloads) else { return true };
    let waits = |name: &str| workloads.iter().any(|(own, it)| own == name && matches!(it, Health::Waiting(_)));
    name == culprit || (waits(culprit) && waits(name))
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Limits, Op, Replica};
    use serde_json::json;

    use super::*;

    /// The verdict at the last of some looks, each at a second of the rollout. The leader starts at the first.
    fn check(looks: &[(u64, Health)]) -> Verdict {
        let (start, mut judge) = (Instant::now(), Judge::default());
        let at = |second: u64| start + Duration::from_secs(second);
        let mut verdict = Verdict::Undecided;
        for (age, health) in looks {
            let moment = Moment { now: at(*age), leading_since: at(looks[0].0), age: *age };
            verdict = judge.judge(&[("web".to_owned(), health.clone())], Policy::default(), moment);
        }
        verdict
    }

    fn up(restarts: u64) -> Health {
        Health::Healthy { restarts }
    }

    fn waiting() -> Health {
        Health::Waiting("0 of 1 ready".to_owned())
    }

    #[test]
    fn nothing_is_rolled_back_while_all_nodes_are_silent() {
        let (start, mut judge) = (Instant::now(), Judge::default());
        let policy = Policy { rollback: true, ..Policy::default() };
        let replica = Replica::new(Limits::default());
        for (age, ready, fails) in [(400, "Unknown", false), (429, "True", false), (430, "True", true)] {
            let node = json!({"metadata": {"name": "n1", "uid": "u"},
                              "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            let mut snapshot = Snapshot::clone(&replica.view().snapshot());
            snapshot.stage(&Op::Put(Key::new("nodes", "", "n1"), Draft::encode(&Object::from_value(node).unwrap())));
            let moment = Moment { now: start + Duration::from_secs(age), leading_since: start, age };
            let verdict = judge.judge_in(&snapshot, &[("web".to_owned(), waiting())], policy, moment);
            assert_eq!(verdict != Verdict::Undecided, fails, "{age}");
        }
    }

    #[test]
    fn a_workload_that_is_only_starting_does_not_explain_a_crash() {
        let explaining = |states: [Health; 3]| {
            let workloads: Vec<(String, Health)> = ["a", "b", "c"].map(str::to_owned).into_iter().zip(states).collect();
            ["a", "b", "c"].map(|name| may_explain(&workloads, name))
        };
        assert_eq!(explaining([waiting(), Health::Failed(String::new()), up(1)]), [false, true, false]);
        assert_eq!(explaining([waiting(), waiting(), up(1)]), [true, true, false]);
        assert_eq!(explaining([up(0), up(0), up(1)]), [true; 3]);
    }

    #[test]
    fn health_has_to_last() {
        assert_eq!(check(&[(0, up(3)), (14, up(3))]), Verdict::Undecided);
        assert_eq!(check(&[(0, up(3)), (15, up(3))]), Verdict::Healthy);
        assert_eq!(check(&[(0, up(0)), (9, waiting()), (10, up(0)), (20, up(0))]), Verdict::Undecided);
        assert_eq!(check(&[(0, up(0)), (9, up(1)), (10, up(1)), (20, up(1))]), Verdict::Undecided);
        assert_eq!(check(&[(0, waiting()), (299, up(0)), (314, up(0))]), Verdict::Healthy);
    }

    #[test]
    fn a_crash_fails_at_once_and_a_timeout_not_under_a_new_leader() {
        assert_eq!(check(&[(0, Health::Failed("crashes".to_owned()))]), Verdict::Failed("web: crashes".to_owned()));
        let timed_out = Verdict::Failed("not healthy after 300 s: web: 0 of 1 ready".to_owned());
        assert_eq!(check(&[(0, waiting()), (301, waiting())]), timed_out);
        assert_eq!(check(&[(900, waiting()), (929, waiting())]), Verdict::Undecided);
        assert_eq!(check(&[(900, waiting()), (930, waiting())]), timed_out);
    }

    #[test]
    fn the_wall_clock_counts_only_for_the_time_before_this_leader() {
        let start = Instant::now();
        let age_a_minute_later = |first_look: u64, started: i64| {
            let (mut judge, at) = (Judge::default(), start + Duration::from_secs(first_look));
            judge.moment_at(at, start, started, 0);
            judge.moment_at(at + Duration::from_mins(1), start, started, 99_999).age
        };
        assert_eq!(
            [(0, -900), (0, 900), (100, -900)].map(|(at, started)| age_a_minute_later(at, started)),
            [960, 60, 60]
        );
    }
}
