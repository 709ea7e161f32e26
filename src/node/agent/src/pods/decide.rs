//! The decision: from a Pod as it should be, as it is seen and what is
//! remembered, to the next actions. Pure and level-based: the same inputs give
//! the same answer, and nothing is lost when an action fails or a worker
//! starts over.

mod termination;

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, ContainerRestartRule};
use barque_api::k8s_openapi::jiff::Timestamp;

use self::termination::{kill, stop};
use super::backoff::{CRASH, FORGIVEN_AFTER, go_duration};
use super::compose;
use super::model::*;
use super::restart::stays_stopped;

/// Action of a rule after which all containers of the Pod start anew.
const RESTART_ALL: &str = "RestartAllContainers";
/// A failed pull shows its error this long, then that it is backed off.
const PULL_ERROR_SHOWN: Duration = Duration::from_secs(2);

/// One thing to do to the runtime.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Write or refresh the volumes.
    WriteVolumes,
    /// Make and start a sandbox.
    CreateSandbox {
        /// Its attempt number.
        attempt: u32,
        /// An older one has died.
        changed: bool,
    },
    /// Fetch the image if need be, make and start a container.
    Start {
        /// Its name.
        name: String,
        /// Attempts before this one.
        restarts: u32,
        /// Seconds to wait when it ends.
        backoff_seconds: u32,
    },
    /// Begin a container's grace period with its preStop hook, or, if it has none
    /// and is no sidecar, with its stop signal. For a container whose period has
    /// begun, send the signal that was held back.
    Kill {
        /// Id of the container.
        id: String,
        /// Its name.
        name: String,
        /// Seconds until [`Action::ForceKill`] follows.
        grace_seconds: i64,
        /// Text of the event.
        message: String,
    },
    /// SIGKILL.
    ForceKill {
        /// Id of the container.
        id: String,
    },
    /// Stop the sandbox; nothing runs in it any more.
    StopSandbox {
        /// Its id.
        id: String,
    },
    /// Remove a stopped container or sandbox that is of no more use.
    Remove {
        /// Its id.
        id: String,
    },
    /// Tell that a container is in back-off.
    TellBackOff {
        /// Its name.
        name: String,
        /// Its attempt.
        restarts: u32,
    },
    /// Tell that a container waits for its image.
    TellPullBackOff {
        /// Its name.
        name: String,
        /// Failed pulls in a row.
        count: u32,
    },
    /// Remove everything the Pod has left behind.
    CleanUp,
}

/// What to do and what to show meanwhile.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Decision {
    /// In this order.
    pub actions: Vec<Action>,
    /// Why containers that do not run wait, by name.
    pub waiting: BTreeMap<String, Waiting>,
    /// Decide again at this time at the latest.
    pub wake_at: Option<Timestamp>,
    /// Nothing runs, and nothing ever will again.
    pub stopped: bool,
    /// The Pod is out of time, or is a Compose Job's that must stop unfinished.
    pub verdict: Option<Verdict>,
}

impl Decision {
    pub(super) fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}

/// What to do about a Pod.
pub fn decide(desired: &Desired, seen: &Observed, memory: &Memory, now: Timestamp) -> Decision {
    let mut decision = Decision::default();
    if memory.verdict.is_none() && !already_terminal(desired) && !is_over(desired, seen, memory) {
        decision.verdict = deadline(desired, memory, now, &mut decision).or_else(|| stopped_job(desired));
    }
    let condemned = memory.verdict.is_some() || decision.verdict.is_some() || already_terminal(desired);
    if desired.removed || desired.deleting() || desired.fenced || condemned {
        stop(desired, seen, memory, now, &mut decision);
        if decision.stopped && desired.removed {
            decision.actions = vec![Action::CleanUp];
        }
        decision.stopped &= !desired.fenced || desired.deleting();
        return decision;
    }
    if is_over(desired, seen, memory) {
        stop(desired, seen, memory, now, &mut decision);
        return decision;
    }
    if let Some(waiting) = &memory.unsupported {
        // Failing it would only bring a replacement with the same fields.
        decision.waiting.extend(desired.containers().map(|(_, container)| (container.name.clone(), waiting.clone())));
        return decision;
    }
    if desired.unconfirmed && seen.live_sandbox().is_none() {
        let message = "another copy of the Pod may still be running; see its events".to_owned();
        let waiting = Waiting { reason: barque_api::uniqueness::WAITING.to_owned(), message };
        decision.waiting.extend(desired.containers().map(|(_, container)| (container.name.clone(), waiting.clone())));
        return decision;
    }
    run(desired, seen, memory, now, &mut decision);
    prune(desired, seen, &mut decision);
    decision
}

/// Whether the object itself says that the Pod has ended.
pub fn already_terminal(desired: &Desired) -> bool {
    let phase = desired.pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

fn deadline(desired: &Desired, memory: &Memory, now: Timestamp, decision: &mut Decision) -> Option<Verdict> {
    let seconds = desired.spec().active_deadline_seconds?;
    let end = later(memory.start_time?, u64::try_from(seconds).unwrap_or(0));
    if now < end {
        decision.wake(end);
        return None;
    }
    Some(Verdict {
        reason: "DeadlineExceeded".to_owned(),
        message: "Pod was active on the node longer than the specified deadline".to_owned(),
    })
}

/// Fails the unfinished Pod of a Compose Job before its stop signal, at which most programs exit with 0.
/// Kubernetes takes that for a success, and so does Barque for any other Job.
///
/// It is no disruption, which would replace the condition of whoever evicted the Pod.
fn stopped_job(desired: &Desired) -> Option<Verdict> {
    ((desired.deleting() || desired.fenced) && compose::is_job(&desired.pod)).then(|| Verdict {
        reason: "Stopped".to_owned(),
        message: "The Pod was told to stop before it had finished, so its Job has not succeeded.".to_owned(),
    })
}

/// Whether a container that ended with `code` starts again.
pub fn restarts(desired: &Desired, kind: Kind, container: &Container, exit: &Exit) -> bool {
    if matches!(kind, Kind::Sidecar | Kind::Ephemeral) {
        return kind == Kind::Sidecar;
    }
    if rule_for(container, exit.code).is_some() {
        return true;
    }
    match container.restart_policy.as_deref().unwrap_or_else(|| desired.restart_policy()) {
        "Never" => false,
        // An init container that has succeeded is done under every policy.
        "Always" if kind == Kind::Init => exit.code != 0,
        "Always" => true,
        _ => exit.code != 0,
    }
}

/// The action of the first rule that covers an exit code. All of them start
/// the container again.
fn rule_for(container: &Container, code: i32) -> Option<&str> {
    let mut rules = container.restart_policy_rules.iter().flatten();
    rules.find(|rule| rule_matches(rule, code)).map(|rule| rule.action.as_str())
}

/// When all containers last had to start anew: attempts created earlier are outdated.
pub fn reset_at(desired: &Desired, seen: &Observed) -> Option<Timestamp> {
    let mut ends = Vec::new();
    for (_, container) in desired.containers().filter(|(_, container)| container.restart_policy_rules.is_some()) {
        for record in seen.containers.iter().filter(|record| record.name == container.name) {
            let exit = record.exit().filter(|exit| rule_for(container, exit.code) == Some(RESTART_ALL));
            ends.extend(exit.map(|exit| (exit.finished_at, record.created_at)));
        }
    }
    ends.sort();
    // What was stopped for that is no reason to do it again.
    ends.into_iter().fold(None, |last, (finished, created)| match last {
        Some(at) if created < at => last,
        _ => Some(after_late_starts(desired, seen, finished)),
    })
}

/// The time of an exit, moved past the attempts whose start was under way before
/// the exit was observed. They are younger than it, but have skipped the rerun of
/// an init container or sidecar that precedes them.
fn after_late_starts(desired: &Desired, seen: &Observed, exit: Timestamp) -> Timestamp {
    let is_late = |record: &&ContainerRecord| {
        let mut earlier = desired.containers().take_while(|(kind, it)| *kind != Kind::Main && it.name != record.name);
        earlier.any(|(kind, container)| {
            let attempts = seen.of(&container.name);
            let reran = attempts.iter().any(|it| (exit..=record.created_at).contains(&it.created_at));
            // Otherwise the rerun may have been pruned. An init container's success is its last attempt in a sandbox.
            let is_certain =
                attempts.iter().any(|it| it.created_at < exit || (kind == Kind::Init && it.sandbox == record.sandbox));
            is_certain && !reran
        })
    };
    let records = desired.containers().flat_map(|(_, container)| seen.of(&container.name));
    let last = records.filter(|record| record.created_at >= exit).filter(is_late).map(|record| record.created_at).max();
    last.map_or(exit, |created| created + Duration::from_nanos(1))
}

/// Whether an attempt is from before all containers had to start anew.
pub fn is_outdated(record: &ContainerRecord, reset: Option<Timestamp>) -> bool {
    reset.is_some_and(|at| record.created_at < at)
}

fn rule_matches(rule: &ContainerRestartRule, code: i32) -> bool {
    rule.exit_codes.as_ref().is_some_and(|codes| {
        let listed = codes.values.iter().flatten().any(|value| *value == code);
        if codes.operator == "NotIn" { !listed } else { listed }
    })
}

/// Whether every main container has ended for good, or an init container has
/// failed for good.
pub fn finished(desired: &Desired, seen: &Observed) -> bool {
    let reset = reset_at(desired, seen);
    let over = |kind, container: &Container| {
        seen.latest(&container.name)
            .filter(|record| record.spec_hash == spec_hash(container) && !is_outdated(record, reset))
            .and_then(ContainerRecord::exit)
            .is_some_and(|exit| !restarts(desired, kind, container, exit))
    };
    let mut mains = desired.containers().filter(|(kind, _)| *kind == Kind::Main).peekable();
    if mains.peek().is_some() && mains.all(|(kind, container)| over(kind, container)) {
        return true;
    }
    let failed_init = |container: &Container| {
        over(Kind::Init, container)
            && seen.latest(&container.name).and_then(ContainerRecord::exit).is_some_and(|exit| exit.code != 0)
    };
    desired.containers().any(|(kind, container)| kind == Kind::Init && failed_init(container))
}

/// Whether the Pod has [`finished`], and none of its containers only seems to have succeeded.
pub(crate) fn is_over(desired: &Desired, seen: &Observed, memory: &Memory) -> bool {
    finished(desired, seen) && !desired.containers().any(|(_, container)| is_unhealthy(container, seen, memory))
}

/// Whether a container's newest attempt is in [`Memory::unhealthy`].
pub(super) fn is_unhealthy(container: &Container, seen: &Observed, memory: &Memory) -> bool {
    seen.latest(&container.name).is_some_and(|record| memory.unhealthy.contains(&record.id))
}

/// Whether a running container has passed its postStart hook and its startup
/// probe.
pub fn started(container: &Container, record: &ContainerRecord, memory: &Memory) -> bool {
    let probed = || memory.probes.get(&record.id).is_some_and(|results| results.started);
    !memory.hooked.contains(&record.id) && (container.startup_probe.is_none() || probed())
}

/// Whether the containers after this one wait for its postStart hook.
fn holds_back(container: &Container, record: Option<&ContainerRecord>, memory: &Memory, decision: &Decision) -> bool {
    let starts = |action: &Action| matches!(action, Action::Start { name, .. } if *name == container.name);
    container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.post_start.is_some())
        && (record.is_some_and(|record| memory.hooked.contains(&record.id))
            || memory.pulls.get(&container.name) == Some(&Pull::Running)
            || decision.actions.iter().any(starts))
}

fn run(desired: &Desired, seen: &Observed, memory: &Memory, now: Timestamp, decision: &mut Decision) {
    if !volumes(desired, memory, now, decision) {
        return;
    }
    let Some(sandbox) = seen.live_sandbox() else {
        new_sandbox(desired, seen, memory, now, decision);
        return;
    };
    // Containers of a dead sandbox have no network: they go first.
    let mut lost = false;
    for record in seen.containers.iter().filter(|r| r.running() && r.sandbox != sandbox.id) {
        lost = true;
        let message = "Pod sandbox changed, it will be killed and re-created.".to_owned();
        kill(record, memory, now, desired.grace_seconds(), message, decision);
    }
    if lost {
        return;
    }
    let reset = reset_at(desired, seen);
    for (_, container) in desired.containers() {
        let record = seen.latest(&container.name).filter(|record| record.running() && is_outdated(record, reset));
        if let Some(record) = record {
            lost = true;
            let message = format!("Container {} will be restarted with all others of its pod", record.name);
            kill(record, memory, now, 0, message, decision);
        }
    }
    if lost {
        return;
    }
    for container in &desired.ephemeral {
        let record = seen.latest(&container.name);
        if !record.is_some_and(ContainerRecord::running) {
            start(desired, Kind::Ephemeral, container, record, None, memory, now, decision);
        }
    }
    let is_current = |record: &&ContainerRecord| record.sandbox == sandbox.id && !is_outdated(record, reset);
    let initialized = desired.containers().any(|(kind, container)| {
        kind == Kind::Main && seen.latest(&container.name).is_some_and(|record| is_current(&record))
    });
    let mut may_go_on = true;
    let mut held_back = false;
    for (kind, container) in desired.containers() {
        let record = seen.latest(&container.name);
        let here = record.filter(is_current);
        match kind {
            Kind::Init if initialized => {}
            Kind::Init => {
                if !may_go_on {
                    continue;
                }
                match here.map(|record| (record, &record.state)) {
                    Some((record, RunState::Exited(exit)))
                        if exit.code == 0 && !exit.start_error && !memory.unhealthy.contains(&record.id) => {}
                    Some((record, RunState::Running { .. })) => {
                        may_go_on = false;
                        check(desired, kind, container, record, memory, now, decision);
                    }
                    _ => {
                        may_go_on = false;
                        start(desired, kind, container, record, reset, memory, now, decision);
                    }
                }
            }
            Kind::Sidecar => {
                if !may_go_on && !initialized {
                    continue;
                }
                match here.filter(|record| record.running()) {
                    Some(record) => {
                        may_go_on &= started(container, record, memory);
                        check(desired, kind, container, record, memory, now, decision);
                    }
                    None => {
                        may_go_on = false;
                        start(desired, kind, container, record, reset, memory, now, decision);
                    }
                }
            }
            Kind::Main => {
                if !may_go_on && !initialized {
                    continue;
                }
                match record.filter(|record| record.running()) {
                    Some(record) => check(desired, kind, container, record, memory, now, decision),
                    None if held_back => {}
                    None if here.is_some_and(|it| stays_stopped(desired, sandbox, container, it, memory)) => {}
                    None => start(desired, kind, container, record, reset, memory, now, decision),
                }
                held_back |= holds_back(container, record, memory, decision);
            }
            // They are not among these.
            Kind::Ephemeral => {}
        }
    }
}

/// Whether the volumes allow to go on.
fn volumes(desired: &Desired, memory: &Memory, now: Timestamp, decision: &mut Decision) -> bool {
    let write = match &memory.volumes {
        Volumes::Missing => true,
        Volumes::Ready(key) => *key != desired.key,
        Volumes::Failed { failure, key, .. } => {
            let due = *key != desired.key || now >= failure.retry_at;
            if !due {
                decision.wake(failure.retry_at);
            }
            due
        }
    };
    if write {
        decision.actions.push(Action::WriteVolumes);
    }
    memory.volumes.usable()
}

fn new_sandbox(desired: &Desired, seen: &Observed, memory: &Memory, now: Timestamp, decision: &mut Decision) {
    let mut lost = false;
    for record in seen.containers.iter().filter(|record| record.running()) {
        lost = true;
        let message = "Pod sandbox changed, it will be killed and re-created.".to_owned();
        kill(record, memory, now, desired.grace_seconds(), message, decision);
    }
    if lost {
        return;
    }
    if let Some(failure) = &memory.sandbox
        && now < failure.retry_at
    {
        decision.wake(failure.retry_at);
        return;
    }
    let attempt = seen.sandbox.as_ref().map_or(0, |sandbox| sandbox.attempt + 1);
    decision.actions.push(Action::CreateSandbox { attempt, changed: seen.sandbox.is_some() });
}

/// A container that runs: is it still what it should be, and healthy?
fn check(
    desired: &Desired,
    kind: Kind,
    container: &Container,
    record: &ContainerRecord,
    memory: &Memory,
    now: Timestamp,
    decision: &mut Decision,
) {
    if kind != Kind::Init && record.spec_hash != spec_hash(container) {
        let message = format!("Container {} definition changed, will be restarted", container.name);
        kill(record, memory, now, desired.grace_seconds(), message, decision);
    } else if memory.resized.contains(&record.id) {
        let message = format!("Container {} resize requires restart", container.name);
        kill(record, memory, now, desired.grace_seconds(), message, decision);
    } else if let Some(failure) = memory.probes.get(&record.id).and_then(|results| results.failed.as_ref()) {
        let message = format!("Container {} failed {} probe, will be restarted", container.name, failure.probe);
        let grace = failure.grace_seconds.unwrap_or_else(|| desired.grace_seconds());
        kill(record, memory, now, grace, message, decision);
    } else if let Some(begun) = memory.kills.get(&record.id) {
        // The reason is gone, but a half-stopped container cannot be trusted to serve.
        kill(record, memory, now, begun.grace_seconds, String::new(), decision);
    }
}

/// A container that does not run: does it start (again), and when?
fn start(
    desired: &Desired,
    kind: Kind,
    container: &Container,
    record: Option<&ContainerRecord>,
    reset: Option<Timestamp>,
    memory: &Memory,
    now: Timestamp,
    decision: &mut Decision,
) {
    let name = &container.name;
    let mut next = (0, 0);
    if let Some(record) = record {
        // Made but never started: the same attempt once more.
        next = (record.restarts, record.backoff_seconds);
        if let RunState::Exited(exit) = &record.state {
            next = (record.restarts + 1, CRASH.next(record.backoff_seconds));
            // Who caused that all start anew waits as after any other crash.
            let is_anew = is_outdated(record, reset) && rule_for(container, exit.code) != Some(RESTART_ALL);
            let changed = is_anew || record.spec_hash != spec_hash(container) || memory.resized.contains(&record.id);
            // Only in a fresh sandbox does a finished init container run anew.
            let rerun = kind == Kind::Init && exit.code == 0;
            if !rerun && !changed && !memory.unhealthy.contains(&record.id) && !restarts(desired, kind, container, exit)
            {
                return;
            }
            let ran = exit.started_at.map_or(0, |at| exit.finished_at.as_second() - at.as_second());
            let delay = if ran >= FORGIVEN_AFTER || changed { 0 } else { record.backoff_seconds };
            if delay == 0 {
                next.1 = CRASH.initial;
            }
            let until = later(exit.finished_at, u64::from(delay));
            if now < until && !barque_api::clock::is_future(now, exit.finished_at) {
                decision.waiting.insert(name.clone(), crash_loop(desired, name, delay));
                if !memory.told.contains(&(name.clone(), record.restarts)) {
                    decision.actions.push(Action::TellBackOff { name: name.clone(), restarts: record.restarts });
                }
                decision.wake(until);
                return;
            }
        }
    }
    match memory.pulls.get(name) {
        Some(Pull::Running) => return,
        Some(Pull::Failed(failure)) if now < failure.retry_at => {
            let shown_until = failure.retry_at - CRASH.delay(failure.count).saturating_sub(PULL_ERROR_SHOWN);
            if now < shown_until {
                decision.waiting.insert(name.clone(), failure.waiting.clone());
                decision.wake(shown_until);
                return;
            }
            let image = container.image.as_deref().unwrap_or_default();
            let Waiting { reason, message } = &failure.waiting;
            let message = format!("Back-off pulling image \"{image}\": {reason}: {message}");
            decision.waiting.insert(name.clone(), Waiting { reason: "ImagePullBackOff".to_owned(), message });
            if !memory.told.contains(&(format!("image/{name}"), failure.count)) {
                decision.actions.push(Action::TellPullBackOff { name: name.clone(), count: failure.count });
            }
            decision.wake(failure.retry_at);
            return;
        }
        _ => {}
    }
    if let Some(failure) = memory.starts.get(name) {
        decision.waiting.insert(name.clone(), failure.waiting.clone());
        if now < failure.retry_at {
            decision.wake(failure.retry_at);
            return;
        }
    }
    decision.actions.push(Action::Start { name: name.clone(), restarts: next.0, backoff_seconds: next.1 });
}

/// The waiting state of a container that crashes again and again.
pub fn crash_loop(desired: &Desired, name: &str, seconds: u32) -> Waiting {
    Waiting {
        reason: "CrashLoopBackOff".to_owned(),
        message: format!(
            "back-off {} restarting failed container={name} pod={}",
            go_duration(seconds),
            desired.full_name()
        ),
    }
}

/// Of each container the newest attempt and the one before it are kept, for
/// its state and its logs.
fn prune(desired: &Desired, seen: &Observed, decision: &mut Decision) {
    for (_, container) in desired.containers() {
        for record in seen.of(&container.name).into_iter().skip(2).filter(|record| !record.running()) {
            decision.actions.push(Action::Remove { id: record.id.clone() });
        }
    }
    if seen.live_sandbox().is_some() {
        let used = |id: &str| seen.containers.iter().any(|record| record.running() && record.sandbox == id);
        for id in seen.stale_sandboxes.iter().filter(|id| !used(id)) {
            decision.actions.push(Action::Remove { id: id.clone() });
        }
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
