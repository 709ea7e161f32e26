//! Stopping containers: preStop hook, stop signal, SIGKILL. When a Pod ends, the
//! grace periods and hooks of all its containers begin together, and only the
//! signals of sidecars wait for their turn.
//!
//! Rules: `killContainer` in `pkg/kubelet/kuberuntime`.

use barque_api::k8s_openapi::jiff::Timestamp;

use super::{Action, Decision};
use crate::pods::model::{ContainerRecord, Desired, Kind, Memory, Observed, later};

/// A SIGKILL that shows no effect is repeated after this many seconds.
const FORCE_AGAIN_SECONDS: u64 = 10;
/// Every container gets at least this long between its stop signal and SIGKILL.
const MIN_GRACE_SECONDS: i64 = 2;

/// Stops all containers of a Pod, then its sandbox.
pub(super) fn stop(desired: &Desired, seen: &Observed, memory: &Memory, now: Timestamp, decision: &mut Decision) {
    // A Pod that left the API while it ran was deleted by force, and may have a replacement already.
    let limit = if desired.removed { 0 } else { memory.grace_override.unwrap_or(i64::MAX) };
    let grace = desired.grace_seconds().min(limit);
    let sidecars: Vec<&str> =
        desired.containers().filter(|(kind, _)| *kind == Kind::Sidecar).map(|(_, c)| c.name.as_str()).collect();
    // Sidecars outlive what they serve, and end in the reverse order of start.
    let turn = |record: &ContainerRecord| sidecars.iter().rev().position(|name| *name == record.name);
    let mut running: Vec<_> = seen.containers.iter().filter(|record| record.running()).collect();
    running.sort_by_key(|record| turn(record));
    let is_awaited = |record: &ContainerRecord| desired.containers().any(|(_, c)| c.name == record.name);
    for record in &running {
        let waits = running.iter().any(|other| turn(other) < turn(record) && is_awaited(other));
        advance(record, memory, now, grace, format!("Stopping container {}", record.name), waits, decision);
    }
    if !running.is_empty() {
        return;
    }
    match seen.live_sandbox() {
        Some(sandbox) => decision.actions.push(Action::StopSandbox { id: sandbox.id.clone() }),
        None => decision.stopped = true,
    }
}

/// Stops one container, whatever the others do.
pub(super) fn kill(
    record: &ContainerRecord,
    memory: &Memory,
    now: Timestamp,
    grace_seconds: i64,
    message: String,
    decision: &mut Decision,
) {
    advance(record, memory, now, grace_seconds, message, false, decision);
}

/// The next step for one container. If it `waits`, others have to end before it.
fn advance(
    record: &ContainerRecord,
    memory: &Memory,
    now: Timestamp,
    grace_seconds: i64,
    message: String,
    waits: bool,
    decision: &mut Decision,
) {
    let grace_seconds = grace_seconds.max(MIN_GRACE_SECONDS);
    let (id, name) = (record.id.clone(), record.name.clone());
    let Some(kill) = memory.kills.get(&id) else {
        decision.actions.push(Action::Kill { id, name, grace_seconds, message });
        return;
    };
    // A later, shorter grace period counts from the same start; a longer one does not count.
    let end = later(kill.since, kill.grace_seconds.min(grace_seconds).unsigned_abs());
    let Some(signalled) = kill.signalled else {
        if now < end && (waits || memory.pre_stop.contains(&id)) {
            decision.wake(end);
        } else {
            decision.actions.push(Action::Kill { id, name, grace_seconds, message });
        }
        return;
    };
    let due = match memory.forced_at.get(&id) {
        Some(forced) => later(*forced, FORCE_AGAIN_SECONDS),
        None => end.max(later(signalled, MIN_GRACE_SECONDS.unsigned_abs())),
    };
    if now < due {
        decision.wake(due);
    } else {
        decision.actions.push(Action::ForceKill { id });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::model::Kill;
    use crate::pods::testing::{at, desired, ready, record, running, seen};

    /// The signals, with their seconds, for a Pod with 30 s of grace whose
    /// containers end only by SIGKILL or when `each_second` removes them.
    fn signals(each_second: impl Fn(i64, &mut Desired, &mut Observed, &mut Memory)) -> String {
        let sidecars = ["s1", "s2"].map(|name| json!({"name": name, "restartPolicy": "Always"}));
        let mut pod = desired(json!({"initContainers": sidecars, "containers": [{"name": "a"}]}));
        let mut view = seen(["s1", "s2", "a"].map(|name| record(name, 0, running())).into());
        let (mut memory, mut log) = (ready(), Vec::new());
        for second in (0..100).flat_map(|second| [second; 3]) {
            each_second(second, &mut pod, &mut view, &mut memory);
            let (now, mut decision) = (at(second), Decision::default());
            stop(&pod, &view, &memory, now, &mut decision);
            for action in decision.actions {
                match action {
                    Action::Kill { id, grace_seconds, .. } if !memory.kills.contains_key(&id) => {
                        assert_eq!(second, 0, "all hooks begin at once");
                        memory.kills.insert(id, Kill { since: now, grace_seconds, signalled: None, forced: false });
                    }
                    Action::Kill { id, name, .. } => {
                        memory.kills.get_mut(&id).unwrap().signalled = Some(now);
                        log.push(format!("{second} TERM {name}"));
                    }
                    Action::ForceKill { id } => {
                        view.containers.retain(|record| record.id != id);
                        log.push(format!("{second} KILL {}", id.trim_end_matches("-0")));
                    }
                    _ => {}
                }
            }
        }
        log.join(", ")
    }

    #[test]
    fn sidecars_share_the_grace_period() {
        assert_eq!(signals(|_, _, _, _| {}), "0 TERM a, 30 KILL a, 30 TERM s2, 30 TERM s1, 32 KILL s2, 32 KILL s1");
    }

    #[test]
    fn sidecars_end_last_in_reverse_order() {
        let log = signals(|second, _, view, _| match second {
            5 => view.containers.truncate(2),
            9 => view.containers.truncate(1),
            _ => {}
        });
        assert_eq!(log, "0 TERM a, 5 TERM s2, 9 TERM s1, 30 KILL s1");
    }

    #[test]
    fn a_shorter_grace_period_cuts_a_hook_short_and_still_signals() {
        let log = signals(|second, _, _, memory| {
            memory.pre_stop.insert("a-0".to_owned());
            memory.grace_override = (second >= 10).then_some(5);
        });
        assert_eq!(log, "10 TERM a, 10 TERM s2, 10 TERM s1, 12 KILL a, 12 KILL s2, 12 KILL s1");
    }

    #[test]
    fn a_forced_deletion_ends_the_grace_period() {
        let log = signals(|second, pod, _, _| pod.removed = second >= 7);
        assert_eq!(log, "0 TERM a, 7 KILL a, 7 TERM s2, 7 TERM s1, 9 KILL s2, 9 KILL s1");
    }

    #[test]
    fn a_sigkill_without_effect_is_repeated_at_intervals() {
        let (mut memory, mut decision) = (ready(), Decision::default());
        let forced = Kill { since: at(0), grace_seconds: 2, signalled: Some(at(0)), forced: true };
        memory.forced_at.insert("a-0".to_owned(), at(50));
        memory.kills.insert("a-0".to_owned(), forced);
        kill(&record("a", 0, running()), &memory, at(51), 2, String::new(), &mut decision);
        assert_eq!((decision.actions, decision.wake_at), (vec![], Some(at(60))));
    }
}
