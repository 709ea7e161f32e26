//! A Pod's container history, which outlives what the engine keeps. Pure.
//!
//! Decisions and statuses are functions of [`Observed`]. Putting pruned containers
//! back into it keeps restart counts, back-off and terminal phases right without
//! either knowing about pruning.

use std::collections::BTreeSet;

use barque_api::k8s_openapi::api::core::v1::{Container, ContainerStateTerminated, ContainerStatus, PodStatus};
use barque_api::k8s_openapi::jiff::Timestamp;

use super::decide::restarts;
use super::model::*;

/// Attempts remembered of each container: its state and its last state.
const ATTEMPTS: usize = 2;
/// What a kubelet reports for a container that it cannot find.
const LOST_CODE: i32 = 137;
const LOST_MESSAGE: &str = "The container was removed from the runtime before its exit was recorded";

impl Exit {
    /// An exit of which nothing but the code is known.
    pub(crate) fn with_code(code: i32, started_at: Option<Timestamp>, finished_at: Timestamp) -> Self {
        Self { started_at, finished_at, code, oom_killed: false, start_error: false, message: String::new() }
    }

    fn lost(started_at: Timestamp, now: Timestamp) -> Self {
        Self { message: LOST_MESSAGE.to_owned(), ..Self::with_code(LOST_CODE, Some(started_at), now) }
    }

    /// Whether the container vanished, so that its real exit code is unknown.
    pub(crate) fn is_lost(&self) -> bool {
        self.code == LOST_CODE && self.message == LOST_MESSAGE
    }
}

/// What the engine has, completed by what was known and is gone from it.
pub fn merge(known: &Observed, mut fresh: Observed, now: Timestamp) -> Observed {
    let mut records: Vec<_> = known.containers.iter().collect();
    records.sort_by_key(|record| std::cmp::Reverse(record.restarts));
    for record in records {
        let attempts = fresh.of(&record.name);
        // An agent without this history counts from 0 again.
        let replaces = |other: &&ContainerRecord| {
            other.restarts == record.restarts || other.restarts < record.restarts && other.running()
        };
        let newer = attempts.iter().filter(|other| other.restarts > record.restarts).count();
        if newer >= ATTEMPTS || attempts.iter().any(replaces) {
            continue;
        }
        let exit = match &record.state {
            RunState::Created => continue,
            RunState::Running { started_at } => Exit::lost(*started_at, now),
            RunState::Exited(exit) => exit.clone(),
        };
        fresh.containers.push(ContainerRecord { state: RunState::Exited(exit), ..record.clone() });
    }
    fresh.containers.sort_by(|a, b| (&a.name, a.restarts, &a.id).cmp(&(&b.name, b.restarts, &b.id)));
    if fresh.sandbox.is_none() {
        fresh.sandbox = known.sandbox.clone().map(|old| SandboxRecord { running: false, ips: Vec::new(), ..old });
    }
    fresh
}

/// Takes back the failed starts that no agent saw fail: not this one, whose own are in `failed`, nor an earlier one.
/// Docker cancels a start when its client goes away, and records that like a missing command. If the fault is the
/// container's, it fails again.
pub(crate) fn void_unseen_starts(desired: &Desired, known: &Observed, failed: &BTreeSet<String>, fresh: &mut Observed) {
    for record in fresh.containers.iter_mut().filter(|record| record.exit().is_some_and(|exit| exit.start_error)) {
        let is_known = known.containers.iter().any(|old| old.id == record.id && old.exit().is_some());
        if !is_known && !failed.contains(&record.id) && desired.reported(&record.id).is_none() {
            record.state = RunState::Created;
        }
    }
}

/// Adds containers that only the Pod's status knows: an older agent ran them, or
/// the checkpoint is lost.
pub fn recall(desired: &Desired, seen: &mut Observed, now: Timestamp) {
    // Only of a first sandbox is it certain that they ran in it.
    let sandbox = seen.sandbox.as_ref().filter(|it| it.attempt == 0).map(|it| it.id.clone()).unwrap_or_default();
    for status in desired.pod.status.iter().flat_map(containers) {
        if let Some((_, container)) = desired.container(&status.name)
            && seen.latest(&status.name).is_none()
        {
            seen.containers.extend(recalled(container, status, &sandbox, now));
        }
    }
}

fn recalled(container: &Container, status: &ContainerStatus, sandbox: &str, now: Timestamp) -> Option<ContainerRecord> {
    let state = status.state.as_ref()?;
    let (id, exit) = if let Some(running) = &state.running {
        (&status.container_id, Exit::lost(running.started_at.as_ref().map_or(now, |time| time.0), now))
    } else {
        let end = state.terminated.as_ref().or_else(|| status.last_state.as_ref()?.terminated.as_ref())?;
        (&end.container_id, exit_of(end, now))
    };
    Some(ContainerRecord {
        id: id.as_deref()?.strip_prefix("docker://")?.to_owned(),
        name: status.name.clone(),
        sandbox: sandbox.to_owned(),
        restarts: status.restart_count.try_into().ok()?,
        backoff_seconds: 0,
        spec_hash: spec_hash(&Container { image: Some(status.image.clone()), ..container.clone() }),
        image: status.image.clone(),
        image_id: status.image_id.clone(),
        created_at: exit.started_at.unwrap_or(exit.finished_at),
        state: RunState::Exited(exit),
        limits: Limits::default(),
    })
}

fn exit_of(end: &ContainerStateTerminated, now: Timestamp) -> Exit {
    let start_error = end.reason.as_deref() == Some("StartError");
    Exit {
        started_at: end
            .started_at
            .as_ref()
            .map(|time| time.0)
            .filter(|time| !start_error && *time != Timestamp::UNIX_EPOCH),
        finished_at: end.finished_at.as_ref().map_or(now, |time| time.0),
        code: end.exit_code,
        oom_killed: end.reason.as_deref() == Some("OOMKilled"),
        start_error,
        message: end.message.clone().unwrap_or_default(),
    }
}

/// The statuses of containers of all kinds.
pub fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let lists = [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten()
}

/// Keeps showing an exit that the API server treats as final until the container
/// exits again, as when a Job's init container reruns in a new sandbox. Otherwise
/// the whole status would be refused, readiness included.
pub fn keep_final_states(desired: &Desired, status: &mut PodStatus, now: Timestamp) {
    let mut rules = desired.containers().flat_map(|(_, container)| container.restart_policy_rules.iter().flatten());
    if rules.any(|rule| rule.action == "RestartAllContainers") {
        return;
    }
    for stored in desired.pod.status.iter().flat_map(containers) {
        let Some(end) = stored.state.as_ref().and_then(|state| state.terminated.as_ref()) else { continue };
        let Some((kind, container)) = desired.container(&stored.name) else { continue };
        let (list, kind) = match kind {
            // Validation applies the restart policy to them as to any container.
            Kind::Init => (&mut status.init_container_statuses, Kind::Main),
            Kind::Main => (&mut status.container_statuses, kind),
            Kind::Ephemeral => (&mut status.ephemeral_container_statuses, kind),
            Kind::Sidecar => continue,
        };
        if let Some(new) = list.iter_mut().flatten().find(|new| new.name == stored.name)
            && new.state.as_ref().is_none_or(|state| state.terminated.is_none())
            && !restarts(desired, kind, container, &exit_of(end, now))
        {
            new.clone_from(stored);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::pods::decide::{Action, decide};
    use crate::pods::status;
    use crate::pods::testing::*;

    fn pod(policy: &str) -> Desired {
        desired(json!({"restartPolicy": policy,
            "initContainers": [{"name": "i", "image": "i"}], "containers": [{"name": "a", "image": "i"}]}))
    }

    fn outcome(pod: &Desired, view: &Observed) -> (Vec<Action>, PodStatus) {
        let decision = decide(pod, view, &ready(), at(9));
        let status = status::build(pod, view, &ready(), &decision, "10.0.0.1", at(9));
        (decision.actions, status)
    }

    #[test]
    fn a_prune_changes_neither_decision_nor_status_with_or_without_a_checkpoint() {
        let init = record("i", 0, exited(0, 2));
        let mut lives = vec![vec![init.clone()], vec![record("i", 0, exited(1, 2))]];
        for state in [running(), exited(0, 5), exited(3, 5)] {
            lives.push(vec![init.clone(), record("a", 3, exited(1, 3)), record("a", 4, state)]);
        }
        for policy in ["Always", "OnFailure", "Never"] {
            for life in &lives {
                let (mut pod, known) = (pod(policy), seen(life.clone()));
                let mut pruned = seen(life.iter().filter(|record| record.running()).cloned().collect());
                let expected = outcome(&pod, &known);
                assert_eq!(outcome(&pod, &merge(&known, pruned.clone(), at(9))), expected);
                Arc::make_mut(&mut pod.pod).status = Some(expected.1);
                recall(&pod, &mut pruned, at(9));
                assert_eq!(outcome(&pod, &pruned), outcome(&pod, &known));
            }
        }
    }

    #[test]
    fn a_start_that_no_agent_saw_fail_is_no_attempt() {
        let exit = Exit { start_error: true, ..Exit::with_code(128, None, at(3)) };
        let found = seen(vec![record("i", 0, exited(0, 2)), record("a", 0, RunState::Exited(exit))]);
        let read = |pod: &Desired, known: &Observed, failed: &BTreeSet<String>| {
            let mut fresh = found.clone();
            void_unseen_starts(pod, known, failed, &mut fresh);
            fresh
        };
        let (mut pod, nothing, none) = (pod("Never"), Observed::default(), BTreeSet::new());
        let (actions, status) = outcome(&pod, &read(&pod, &nothing, &none));
        assert!(matches!(actions[..], [Action::Start { restarts: 0, .. }]), "{actions:?}");
        assert_eq!(status.phase.as_deref(), Some("Pending"));

        assert_eq!(read(&pod, &nothing, &["a-0".to_owned()].into()), found);
        assert_eq!(read(&pod, &found, &none), found);
        Arc::make_mut(&mut pod.pod).status = Some(outcome(&pod, &found).1);
        assert_eq!(read(&pod, &nothing, &none), found);
    }

    #[test]
    fn a_container_that_vanishes_has_failed() {
        let known = seen(vec![record("i", 0, exited(0, 2)), record("a", 0, running())]);
        let view = merge(&known, Observed::default(), at(8));
        assert_eq!(view.latest("a").unwrap().exit().unwrap().reason(), "ContainerStatusUnknown");
        assert_eq!(merge(&view, Observed::default(), at(9)), view);
        assert_eq!(outcome(&pod("Never"), &view).1.phase.as_deref(), Some("Failed"));
        assert_eq!(outcome(&pod("Always"), &view).0, [Action::CreateSandbox { attempt: 1, changed: true }]);
    }

    #[test]
    fn history_is_bounded_and_never_hides_a_running_container() {
        let known = seen((3..6).map(|n| record("a", n, exited(1, 3))).collect());
        let attempts = |n| -> Vec<u32> {
            let view = merge(&known, seen(vec![record("a", n, running())]), at(9));
            view.containers.iter().map(|record| record.restarts).collect()
        };
        assert_eq!((attempts(6), attempts(0)), (vec![5, 6], vec![0]));
    }

    #[test]
    fn a_rerun_is_shown_only_where_the_api_allows_it() {
        for (policy, shown) in [("Always", true), ("OnFailure", false), ("Never", false)] {
            let (mut pod, mut view) = (pod(policy), seen(vec![record("i", 0, exited(0, 2))]));
            Arc::make_mut(&mut pod.pod).status = Some(outcome(&pod, &view).1);
            view.containers.push(record("i", 1, running()));
            let init = outcome(&pod, &view).1.init_container_statuses.unwrap().remove(0);
            assert_eq!(init.state.unwrap().running.is_some(), shown, "{policy}");
        }
    }
}
