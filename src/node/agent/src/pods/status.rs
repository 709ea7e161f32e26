//! A Pod's status from what is seen of it, in the kubelet's words.

use std::collections::BTreeMap;

use barque_api::k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    HostIP, PodCondition, PodIP, PodStatus, ResourceRequirements, VolumeMountStatus,
};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_api::k8s_openapi::jiff::Timestamp;

use super::allocation::RESIZE_PENDING;
use super::decide::{Decision, already_terminal, is_outdated, is_unhealthy, reset_at, restarts, started};
use super::model::*;
use super::qos;

/// Conditions that the node decides; all others belong to someone else and are
/// not reported, since the agent's copy of them may be stale.
pub(crate) const OWN_CONDITIONS: [&str; 6] =
    ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", RESIZE_PENDING, "PodResizeInProgress"];

/// The status of a Pod at this moment.
pub fn build(
    desired: &Desired,
    seen: &Observed,
    memory: &Memory,
    decision: &Decision,
    host_ip: &str,
    now: Timestamp,
) -> PodStatus {
    let previous = memory.status.as_ref().or(desired.pod.status.as_ref());
    let over = decision.stopped && !desired.fenced;
    let context = Context { desired, seen, memory, decision, previous, over, reset: reset_at(desired, seen) };
    let mut init: Vec<_> =
        desired.containers().filter(|(k, _)| *k != Kind::Main).map(|(k, c)| context.container(k, c)).collect();
    let mut main: Vec<_> =
        desired.containers().filter(|(k, _)| *k == Kind::Main).map(|(k, c)| context.container(k, c)).collect();
    // The status is kept as long as its Pod, and room for one more container is large.
    init.shrink_to_fit();
    main.shrink_to_fit();
    let ephemeral: Vec<_> = desired.ephemeral.iter().map(|c| context.container(Kind::Ephemeral, c)).collect();
    let verdict = memory.verdict.as_ref().or(decision.verdict.as_ref());
    let phase = match context.phase(&init, &main, verdict.is_some()) {
        // A terminal phase frees the Pod's resources, so it waits for the sidecars.
        "Succeeded" | "Failed" if seen.any_running() && !already_terminal(desired) => {
            if main.iter().any(|status| status.container_id.is_some()) { "Running" } else { "Pending" }
        }
        phase => phase,
    };
    let sandbox_ips = seen.live_sandbox().map(|sandbox| sandbox.ips.clone());
    let ips = match &sandbox_ips {
        Some(_) if desired.host_network() => vec![host_ip.to_owned()],
        Some(ips) => ips.clone(),
        // A Pod that has ended keeps the address it had.
        None => previous
            .and_then(|status| status.pod_ips.as_ref())
            .map(|ips| ips.iter().map(|ip| ip.ip.clone()).collect())
            .filter(|_| matches!(phase, "Succeeded" | "Failed") || desired.deleting())
            .unwrap_or_default(),
    };
    // Without the engine, dead containers still show as running. This tells the leader that the Pod may be replaced.
    let is_gone = seen.containers.iter().any(|it| it.running() && memory.dead.contains(&it.sandbox));
    let sandbox_ready = sandbox_ips.is_some() && !ips.is_empty() && !is_gone;
    let mut status = PodStatus {
        phase: Some(phase.to_owned()),
        reason: verdict.map(|v| v.reason.clone()).or_else(|| ended(desired).and_then(|status| status.reason.clone())),
        message: verdict
            .map(|v| v.message.clone())
            .or_else(|| ended(desired).and_then(|status| status.message.clone())),
        host_ip: Some(host_ip.to_owned()),
        host_ips: Some(vec![HostIP { ip: host_ip.to_owned() }]),
        pod_ip: ips.first().cloned(),
        pod_ips: (!ips.is_empty()).then(|| ips.into_iter().map(|ip| PodIP { ip }).collect()),
        start_time: memory.start_time.or_else(|| previous?.start_time.as_ref().map(|time| time.0)).map(seconds),
        qos_class: Some(
            desired
                .pod
                .status
                .as_ref()
                .and_then(|status| status.qos_class.clone())
                .unwrap_or_else(|| qos::class(desired.spec()).to_owned()),
        ),
        observed_generation: desired.pod.metadata.generation,
        nominated_node_name: None,
        resources: match previous.filter(|_| context.resize_in_progress().is_some()) {
            Some(before) => before.resources.clone(),
            None => given(desired.spec().resources.as_ref()),
        },
        allocated_resources: desired.spec().resources.as_ref().and_then(|r| r.requests.clone()),
        init_container_statuses: (!init.is_empty()).then_some(init),
        container_statuses: (!main.is_empty()).then_some(main),
        ephemeral_container_statuses: (!ephemeral.is_empty()).then_some(ephemeral),
        ..PodStatus::default()
    };
    status.conditions = Some(context.conditions(&status, phase, sandbox_ready, now));
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    if phase == "Failed" && status.reason.is_some() && containers.all(|container| container.container_id.is_none()) {
        // Clients would show a waiting container's reason instead of the Pod's.
        (status.init_container_statuses, status.container_statuses) = (None, None);
    }
    super::messages::limit(&mut status);
    super::history::keep_final_states(desired, &mut status, now);
    status
}

/// The object's status, when it says that the Pod has ended.
fn ended(desired: &Desired) -> Option<&PodStatus> {
    desired.pod.status.as_ref().filter(|_| already_terminal(desired))
}

/// Resources as a status shows them.
fn given(resources: Option<&ResourceRequirements>) -> Option<ResourceRequirements> {
    resources.filter(|resources| **resources != ResourceRequirements::default()).cloned()
}

fn seconds(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}

struct Context<'a> {
    desired: &'a Desired,
    seen: &'a Observed,
    memory: &'a Memory,
    decision: &'a Decision,
    previous: Option<&'a PodStatus>,
    over: bool,
    /// See [`reset_at`].
    reset: Option<Timestamp>,
}

impl Context<'_> {
    fn before(&self, name: &str) -> Option<&ContainerStatus> {
        let previous = self.previous?;
        let all = previous.init_container_statuses.iter().flatten().chain(previous.container_statuses.iter().flatten());
        all.chain(previous.ephemeral_container_statuses.iter().flatten()).find(|status| status.name == name)
    }

    fn container(&self, kind: Kind, container: &Container) -> ContainerStatus {
        let name = container.name.as_str();
        let records = self.seen.of(name);
        let mut status = ContainerStatus {
            name: name.to_owned(),
            image: container.image.clone().unwrap_or_default(),
            started: (kind != Kind::Ephemeral).then_some(false),
            volume_mounts: mounts(container, self.memory, self.before(name)),
            ..ContainerStatus::default()
        };
        let Some(record) = records.first() else {
            return self.never_run(kind, status);
        };
        status.container_id = Some(format!("docker://{}", record.id));
        status.image_id.clone_from(&record.image_id);
        status.image.clone_from(&record.image);
        status.restart_count = i32::try_from(record.restarts).unwrap_or(i32::MAX);
        status.allocated_resources = container.resources.as_ref().and_then(|r| r.requests.clone());
        status.resources = if record.running() && self.keeps_its_limits(record) {
            self.before(name).and_then(|before| before.resources.clone())
        } else {
            // Also if there are none: clients look into them.
            (kind != Kind::Ephemeral).then(|| container.resources.clone().unwrap_or_default())
        };
        status.last_state = records.get(1).and_then(|older| older.exit().map(|exit| terminated(&older.id, exit)));
        if status.last_state.is_none() && record.restarts > 0 {
            status.last_state = self.before(name).and_then(|before| before.last_state.clone());
        }
        // As with kubelets, it is there when its postStart hook has ended.
        let state = if self.memory.hooked.contains(&record.id) { &RunState::Created } else { &record.state };
        match state {
            RunState::Created => {
                status.container_id = None;
                status.state = Some(self.waits(kind, name));
            }
            RunState::Running { started_at } => {
                let up = started(container, record, self.memory);
                let ready = match kind {
                    Kind::Init | Kind::Ephemeral => false,
                    _ if !up || self.memory.dead.contains(&record.id) => false,
                    _ if container.readiness_probe.is_none() => true,
                    _ => self.memory.probes.get(&record.id).is_some_and(|results| results.ready),
                };
                status.started = match kind {
                    Kind::Ephemeral => None,
                    Kind::Init => Some(container.startup_probe.is_none()),
                    _ => Some(up),
                };
                status.ready = ready;
                status.state = Some(ContainerState {
                    running: Some(ContainerStateRunning { started_at: Some(seconds(*started_at)) }),
                    ..ContainerState::default()
                });
            }
            RunState::Exited(exit) => {
                let state = terminated(&record.id, exit);
                status.ready = kind == Kind::Init && exit.code == 0 && !self.memory.unhealthy.contains(&record.id);
                match self.waiting_after(kind, container, exit) {
                    Some(waiting) => {
                        status.last_state = Some(state);
                        status.state = Some(waiting_state(waiting));
                    }
                    None => status.state = Some(state),
                }
            }
        }
        status
    }

    /// Whether a container does not have the limits yet that its Pod was given.
    fn keeps_its_limits(&self, record: &ContainerRecord) -> bool {
        self.memory.resized.contains(&record.id) || self.memory.not_resized.contains_key(&record.id)
    }

    /// Set while the Pod was given resources that its containers do not have.
    fn resize_in_progress(&self) -> Option<Waiting> {
        let running = self.seen.containers.iter().filter(|record| record.running());
        let late: Vec<_> = running.filter(|record| self.keeps_its_limits(record)).collect();
        let problem = late.iter().find_map(|record| self.memory.not_resized.get(&record.id));
        let problem = problem.or(self.memory.pod_not_resized.as_ref());
        let (reason, message) = problem.map_or(("", ""), |problem| ("Error", problem.as_str()));
        (problem.is_some() || !late.is_empty())
            .then(|| Waiting { reason: reason.to_owned(), message: message.to_owned() })
    }

    /// A container of which the runtime knows nothing (any more).
    fn never_run(&self, kind: Kind, mut status: ContainerStatus) -> ContainerStatus {
        let before = self.before(&status.name);
        if let Some(before) = before
            && (already_terminal(self.desired) || self.over || before.restart_count > 0)
        {
            status.restart_count = before.restart_count;
            status.last_state.clone_from(&before.last_state);
            status.image_id.clone_from(&before.image_id);
            let state = before.state.as_ref();
            if let Some(state) = state.filter(|state| state.terminated.is_some()) {
                status.container_id.clone_from(&before.container_id);
                status.ready = before.ready;
                status.state = Some(state.clone());
                return status;
            }
            if self.over && state.is_some_and(|state| state.running.is_some()) {
                status.container_id.clone_from(&before.container_id);
                status.state = Some(ContainerState {
                    terminated: Some(ContainerStateTerminated {
                        exit_code: 137,
                        reason: Some("ContainerStatusUnknown".to_owned()),
                        message: Some("The container could not be located when the pod was terminated".to_owned()),
                        ..ContainerStateTerminated::default()
                    }),
                    ..ContainerState::default()
                });
                return status;
            }
        }
        status.state = Some(self.waits(kind, &status.name));
        status
    }

    fn waits(&self, kind: Kind, name: &str) -> ContainerState {
        if let Some(waiting) = self.decision.waiting.get(name) {
            return waiting_state(waiting.clone());
        }
        if let Some(Pull::Failed(failure)) = self.memory.pulls.get(name) {
            return waiting_state(failure.waiting.clone());
        }
        if let Some(failure) = self.memory.starts.get(name) {
            return waiting_state(failure.waiting.clone());
        }
        let has_init = self.desired.spec().init_containers.as_ref().is_some_and(|list| !list.is_empty());
        let reason = match kind {
            _ if has_init => "PodInitializing",
            _ => "ContainerCreating",
        };
        ContainerState {
            waiting: Some(ContainerStateWaiting { reason: Some(reason.to_owned()), message: None }),
            ..ContainerState::default()
        }
    }

    /// Set when an ended container is to run again but does not yet.
    fn waiting_after(&self, kind: Kind, container: &Container, exit: &Exit) -> Option<Waiting> {
        let unhealthy = is_unhealthy(container, self.seen, self.memory);
        if self.over || !(unhealthy || restarts(self.desired, kind, container, exit)) {
            return None;
        }
        let name = &container.name;
        let pull = match self.memory.pulls.get(name) {
            Some(Pull::Failed(failure)) => Some(failure.waiting.clone()),
            _ => None,
        };
        self.decision
            .waiting
            .get(name)
            .cloned()
            .or(pull)
            .or_else(|| self.memory.starts.get(name).map(|failure| failure.waiting.clone()))
            // The exit is no result. Under `OnFailure` the API server would take a reported code 0 as final.
            .or_else(|| unhealthy.then(|| Waiting { reason: "ContainerCreating".to_owned(), message: String::new() }))
    }

    fn phase(&self, init: &[ContainerStatus], main: &[ContainerStatus], condemned: bool) -> &'static str {
        match self.desired.pod.status.as_ref().and_then(|status| status.phase.as_deref()) {
            Some("Succeeded") => return "Succeeded",
            Some("Failed") => return "Failed",
            _ => {}
        }
        // The end is shown when nothing runs any more.
        if condemned && self.over {
            return "Failed";
        }
        let policy = self.desired.restart_policy();
        let exit_of = |status: &ContainerStatus| {
            let of = |state: &Option<ContainerState>| {
                state.as_ref().and_then(|s| s.terminated.as_ref()).map(|t| t.exit_code)
            };
            (of(&status.state), of(&status.last_state))
        };
        let is = |status: &ContainerStatus, what: fn(&ContainerState) -> bool| status.state.as_ref().is_some_and(what);
        let mut pending_init = false;
        let (mut failed_init, mut failed_for_good) = (false, false);
        for (status, (kind, container)) in init.iter().zip(self.desired.containers()) {
            let (now, last) = exit_of(status);
            if kind == Kind::Sidecar {
                pending_init |=
                    status.started != Some(true) && now.is_none() && !main.iter().any(|s| s.container_id.is_some());
            } else if let Some(code) = now {
                failed_init |= code != 0;
                let again = self.runs_again(kind, container).unwrap_or(policy != "Never");
                failed_for_good |= code != 0 && !again;
            } else {
                pending_init |= !(main.iter().any(|s| s.container_id.is_some()));
                failed_init |= last.is_some_and(|code| code != 0) && is(status, |s| s.waiting.is_some());
            }
        }
        if failed_for_good {
            return "Failed";
        }
        let (mut waiting, mut running, mut stopped, mut succeeded) = (0, 0, 0, 0);
        for status in main {
            let (now, last) = exit_of(status);
            if is(status, |s| s.running.is_some()) {
                running += 1;
            } else if let Some(code) = now {
                stopped += 1;
                succeeded += usize::from(code == 0);
            } else if last.is_some() {
                stopped += 1;
            } else {
                waiting += 1;
            }
        }
        if self.over && (self.desired.deleting() || self.desired.removed) {
            return if succeeded == main.len() && !main.is_empty() && !pending_init { "Succeeded" } else { "Failed" };
        }
        if pending_init || failed_init && running + stopped == 0 || waiting > 0 {
            return "Pending";
        }
        if running > 0 {
            return "Running";
        }
        let mut mains = self.desired.containers().filter(|(kind, _)| *kind == Kind::Main);
        let may_restart = mains.any(|(kind, container)| self.runs_again(kind, container) != Some(false));
        match () {
            () if stopped == 0 => "Pending",
            () if may_restart => "Running",
            () if succeeded == stopped && !condemned => "Succeeded",
            () => "Failed",
        }
    }

    /// Whether a container will run, or goes on; `None` if nothing is seen of it.
    fn runs_again(&self, kind: Kind, container: &Container) -> Option<bool> {
        let record = self.seen.latest(&container.name)?;
        let again = |exit| is_outdated(record, self.reset) || restarts(self.desired, kind, container, exit);
        Some(record.exit().is_none_or(again) || self.memory.unhealthy.contains(&record.id))
    }

    fn conditions(&self, status: &PodStatus, phase: &str, sandbox_ready: bool, now: Timestamp) -> Vec<PodCondition> {
        let init = status.init_container_statuses.as_deref().unwrap_or_default();
        let main = status.container_statuses.as_deref().unwrap_or_default();
        let kinds: BTreeMap<&str, Kind> = self.desired.containers().map(|(k, c)| (c.name.as_str(), k)).collect();
        let sidecar = |status: &&ContainerStatus| kinds.get(status.name.as_str()) == Some(&Kind::Sidecar);
        let main_seen = main.iter().any(|s| s.container_id.is_some());
        let incomplete: Vec<&str> = init
            .iter()
            .filter(|s| if sidecar(s) { s.started != Some(true) } else { !s.ready })
            .map(|s| s.name.as_str())
            .filter(|_| !main_seen)
            .collect();
        let completed = |reason: &str| (false, Some(reason.to_owned()), None);
        let initialized = match phase {
            "Succeeded" => (true, Some("PodCompleted".to_owned()), None),
            _ if incomplete.is_empty() => (true, None, None),
            _ => {
                let message = format!("containers with incomplete status: [{}]", incomplete.join(" "));
                (false, Some("ContainersNotInitialized".to_owned()), Some(message))
            }
        };
        let unready: Vec<&str> =
            init.iter().filter(sidecar).chain(main).filter(|s| !s.ready).map(|s| s.name.as_str()).collect();
        let containers_ready = match phase {
            "Succeeded" => completed("PodCompleted"),
            "Failed" => completed("PodFailed"),
            _ if unready.is_empty() => (true, None, None),
            _ => {
                let message = format!("containers with unready status: [{}]", unready.join(" "));
                (false, Some("ContainersNotReady".to_owned()), Some(message))
            }
        };
        let ready = if containers_ready.0 { self.gates() } else { containers_ready.clone() };
        let ready = self.loading().unwrap_or(ready);
        let terminating = (false, None, None);
        let pending = self.desired.resize_pending.clone().filter(|_| !self.over);
        let resize = [(RESIZE_PENDING, pending), ("PodResizeInProgress", self.resize_in_progress())];
        let said = |text: String| Some(text).filter(|text| !text.is_empty());
        let resize = resize.into_iter().filter_map(|(kind, waiting)| {
            waiting.map(|Waiting { reason, message }| (kind, (true, said(reason), said(message))))
        });
        let evicted = self.memory.verdict.as_ref().filter(|verdict| verdict.is_disruption());
        let disrupted = evicted.map(|verdict| {
            ("DisruptionTarget", (true, Some("TerminationByKubelet".to_owned()), Some(verdict.message.clone())))
        });
        let mut conditions: Vec<PodCondition> = Vec::new();
        for (kind, (value, reason, message)) in [
            ("PodReadyToStartContainers", if sandbox_ready { (true, None, None) } else { terminating }),
            ("Initialized", initialized),
            ("Ready", ready),
            ("ContainersReady", containers_ready),
        ]
        .into_iter()
        .chain(resize)
        .chain(disrupted)
        {
            let text = if value { "True" } else { "False" };
            let before = self.previous.and_then(|p| p.conditions.iter().flatten().find(|c| c.type_ == kind));
            let changed = match before.filter(|before| before.status == text) {
                Some(before) => before.last_transition_time.clone(),
                None => Some(seconds(now)),
            };
            conditions.push(PodCondition {
                type_: kind.to_owned(),
                status: text.to_owned(),
                reason,
                message,
                last_transition_time: changed,
                observed_generation: self.desired.pod.metadata.generation,
                ..PodCondition::default()
            });
        }
        let others = self.desired.pod.status.as_ref().and_then(|status| status.conditions.as_ref());
        if let Some(scheduled) = others.into_iter().flatten().find(|condition| condition.type_ == "PodScheduled") {
            // As the leader stores it: what comes back is then nothing new to report.
            conditions
                .push(PodCondition { observed_generation: self.desired.pod.metadata.generation, ..scheduled.clone() });
        }
        // A Pod that has named its node itself has no scheduler who says it.
        if conditions.iter().all(|condition| condition.type_ != "PodScheduled") {
            conditions.push(PodCondition {
                type_: "PodScheduled".to_owned(),
                status: "True".to_owned(),
                last_transition_time: self.memory.start_time.map(seconds),
                observed_generation: self.desired.pod.metadata.generation,
                ..PodCondition::default()
            });
        }
        conditions
    }

    /// The EndpointSlice controller knows this reason.
    fn loading(&self) -> Option<(bool, Option<String>, Option<String>)> {
        let mut volumes = self.desired.volumes.iter().filter(|_| !self.over);
        let (claim, _) = volumes.find(|(_, volume)| super::node_volumes::is_loading(&self.desired.pod, volume))?;
        let namespace = self.desired.namespace();
        let message =
            format!("the dump of claim {claim} is not loaded yet; see `barque volume backups -n {namespace}`");
        Some((false, Some("LoadingDump".to_owned()), Some(message)))
    }

    fn gates(&self) -> (bool, Option<String>, Option<String>) {
        let conditions = self.desired.pod.status.as_ref().and_then(|status| status.conditions.as_ref());
        let mut problems = Vec::new();
        for gate in self.desired.spec().readiness_gates.iter().flatten() {
            let kind = &gate.condition_type;
            match conditions.into_iter().flatten().find(|condition| &condition.type_ == kind) {
                None => {
                    problems.push(format!("corresponding condition of pod readiness gate \"{kind}\" does not exist."));
                }
                Some(condition) if condition.status != "True" => problems.push(format!(
                    "the status of pod readiness gate \"{kind}\" is not \"True\", but {}",
                    condition.status
                )),
                Some(_) => {}
            }
        }
        if problems.is_empty() {
            (true, None, None)
        } else {
            (false, Some("ReadinessGatesNotReady".to_owned()), Some(problems.join(", ")))
        }
    }
}

fn waiting_state(waiting: Waiting) -> ContainerState {
    ContainerState {
        waiting: Some(ContainerStateWaiting {
            reason: Some(waiting.reason),
            message: Some(waiting.message).filter(|message| !message.is_empty()),
        }),
        ..ContainerState::default()
    }
}

fn terminated(id: &str, exit: &Exit) -> ContainerState {
    ContainerState {
        terminated: Some(ContainerStateTerminated {
            container_id: Some(format!("docker://{id}")),
            exit_code: exit.code,
            finished_at: Some(seconds(exit.finished_at)),
            started_at: Some(seconds(exit.started_at.unwrap_or(exit.finished_at))),
            reason: Some(exit.reason().to_owned()),
            message: Some(exit.message.clone()).filter(|message| !message.is_empty()),
            signal: None,
        }),
        ..ContainerState::default()
    }
}

fn mounts(container: &Container, memory: &Memory, before: Option<&ContainerStatus>) -> Option<Vec<VolumeMountStatus>> {
    // A restarted agent reports before it has asked the engine.
    let mut reported = before.into_iter().flat_map(|status| status.volume_mounts.iter().flatten());
    let supported =
        memory.recursive_read_only || reported.any(|mount| mount.recursive_read_only.as_deref() == Some("Enabled"));
    let recursive = |mode: Option<&str>| {
        if supported && matches!(mode, Some("Enabled" | "IfPossible")) { "Enabled" } else { "Disabled" }
    };
    let mounts = container.volume_mounts.as_ref().filter(|mounts| !mounts.is_empty())?;
    let status = |mount: &barque_api::k8s_openapi::api::core::v1::VolumeMount| VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only: mount.read_only.filter(|read_only| *read_only),
        recursive_read_only: mount
            .read_only
            .filter(|r| *r)
            .map(|_| recursive(mount.recursive_read_only.as_deref()).to_owned()),
        ..VolumeMountStatus::default()
    };
    Some(mounts.iter().map(status).collect())
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
