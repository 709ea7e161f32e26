//! The annotation `barque.dev/restart`: Compose's restart policies, for Pods that
//! Kubernetes allows only `Always`.
//!
//! It makes an exit final only within one sandbox, and never an interruption. The Pod
//! stays `Running`, or its controller would replace it.

use barque_api::k8s_openapi::api::core::v1::Container;

use super::backoff::{CRASH, FORGIVEN_AFTER};
use super::model::{ContainerRecord, Desired, Memory, SandboxRecord, spec_hash};

/// `no`, `on-failure` or `on-failure:N`.
const RESTART: &str = "barque.dev/restart";
/// Marks a replacement Pod that did not wait for its dependencies.
const REPLACEMENT: &str = "barque.dev/replacement";

/// The `N` of `on-failure:N`.
pub(super) fn failure_limit(desired: &Desired) -> Option<u32> {
    desired.pod.metadata.annotations.as_ref()?.get(RESTART)?.strip_prefix("on-failure:")?.parse().ok()
}

/// Whether a main container has exited for good.
pub(super) fn stays_stopped(
    desired: &Desired,
    sandbox: &SandboxRecord,
    container: &Container,
    record: &ContainerRecord,
    memory: &Memory,
) -> bool {
    let Some(annotations) = &desired.pod.metadata.annotations else { return false };
    let (Some(policy), Some(exit)) = (annotations.get(RESTART), record.exit()) else { return false };
    let is_own_exit =
        record.sandbox == sandbox.id && !exit.start_error && !exit.is_lost() && !memory.unhealthy.contains(&record.id);
    let is_changed = record.spec_hash != spec_hash(container) || memory.resized.contains(&record.id);
    if desired.restart_policy() != "Always" || !is_own_exit || is_changed {
        return false;
    }
    // After an outage all services start at once, and one may fail only because another is not back yet.
    let ran = exit.started_at.map_or(0, |at| exit.finished_at.as_second() - at.as_second());
    let is_recovering = (sandbox.attempt > 0 || annotations.contains_key(REPLACEMENT))
        && ran < FORGIVEN_AFTER
        && record.backoff_seconds < CRASH.maximum;
    let most_restarts = match policy.as_str() {
        "no" => Some(0),
        "on-failure" => Some(u32::MAX),
        _ => failure_limit(desired),
    };
    most_restarts.is_some_and(|most| exit.code == 0 || (record.restarts >= most && !is_recovering))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::pods::decide::{Action, Decision, decide};
    use crate::pods::history::merge;
    use crate::pods::model::Observed;
    use crate::pods::status;
    use crate::pods::testing::{at, desired, exited, ready, record, running, sandbox, seen};

    fn pod(annotations: &[(&str, &str)]) -> Desired {
        let mut pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
        let annotations = annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Arc::make_mut(&mut pod.pod).metadata.annotations = Some(annotations.collect());
        pod
    }

    fn starts(pod: &Desired, view: &Observed) -> bool {
        matches!(decide(pod, view, &ready(), at(2_000)).actions[..], [Action::Start { .. }])
    }

    #[test]
    fn the_annotation_makes_an_exit_final() {
        for (policy, restarts, code, expected) in [
            ("no", 0, 0, false),
            ("no", 0, 1, false),
            ("on-failure", 9, 0, false),
            ("on-failure", 9, 1, true),
            ("on-failure:2", 1, 1, true),
            ("on-failure:2", 2, 1, false),
            ("sometimes", 0, 0, true),
        ] {
            let view = seen(vec![record("a", restarts, exited(code, 2))]);
            assert_eq!(starts(&pod(&[(RESTART, policy)]), &view), expected, "{policy} {restarts} {code}");
        }
        let (pod, view) = (pod(&[(RESTART, "no")]), seen(vec![record("a", 0, exited(0, 2))]));
        let decision = decide(&pod, &view, &ready(), at(3));
        assert_eq!(decision, Decision::default());
        let shown = status::build(&pod, &view, &ready(), &decision, "10.0.0.1", at(3));
        assert_eq!(shown.phase.as_deref(), Some("Running"));
    }

    #[test]
    fn what_a_reboot_or_docker_stopped_comes_back() {
        let pod = pod(&[(RESTART, "no")]);
        for code in [0, 137, 143, 255] {
            let mut view = Observed { sandbox: Some(sandbox(false)), ..seen(vec![record("a", 0, exited(code, 2))]) };
            let actions = decide(&pod, &view, &ready(), at(3)).actions;
            assert_eq!(actions, [Action::CreateSandbox { attempt: 1, changed: true }]);
            view.sandbox = Some(SandboxRecord { id: "new".to_owned(), attempt: 1, ..sandbox(true) });
            assert!(starts(&pod, &view), "{code}");
        }
        let vanished = merge(&seen(vec![record("a", 0, running())]), seen(Vec::new()), at(5));
        assert!(starts(&pod, &vanished));
    }

    #[test]
    fn early_failures_after_an_outage_are_retried_for_a_while() {
        let (rebooted, replaced) = (pod(&[(RESTART, "no")]), pod(&[(RESTART, "no"), (REPLACEMENT, "true")]));
        for (code, finished, backoff_seconds, expected) in
            [(1, 2, 10, true), (0, 2, 10, false), (1, 900, 10, false), (1, 2, CRASH.maximum, false)]
        {
            let mut view = seen(vec![ContainerRecord { backoff_seconds, ..record("a", 1, exited(code, finished)) }]);
            assert_eq!(starts(&replaced, &view), expected);
            view.sandbox = Some(SandboxRecord { attempt: 1, ..sandbox(true) });
            assert_eq!(starts(&rebooted, &view), expected);
        }
    }
}
