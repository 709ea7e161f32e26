//! What a Pod should be ([`Desired`]), what a runtime sees of it
//! ([`Observed`]), and what its worker remembers in between ([`Memory`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{
    ConfigMap, Container, ContainerStatus, EnvFromSource, EnvVar, PersistentVolume, Pod, PodSpec, PodStatus, Secret,
    Volume,
};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::typed::{Decode, Encode};

use super::backoff;
pub use crate::hash::stable_hash;

/// Default of `spec.terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: i64 = 30;

/// A container's limit of a resource, as text.
pub fn limit<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    container.resources.as_ref()?.limits.as_ref()?.get(name).map(|amount| amount.0.as_str())
}

/// `seconds` after `at`, or the end of time if that comes first: users may ask
/// for any number of seconds.
pub fn later(at: Timestamp, seconds: u64) -> Timestamp {
    at.checked_add(Duration::from_secs(seconds)).unwrap_or(Timestamp::MAX)
}

/// A Pod as assigned, with the objects it refers to. Never changed, only
/// replaced.
#[derive(Debug, Clone)]
pub struct Desired {
    /// The Pod.
    pub pod: Arc<Pod>,
    /// ConfigMaps of its namespace that it names and that exist.
    pub config_maps: BTreeMap<String, Arc<ConfigMap>>,
    /// Secrets of its namespace that it names and that exist.
    pub secrets: BTreeMap<String, Arc<Secret>>,
    /// PersistentVolumes of its claims that are bound, by the claims' names.
    pub volumes: BTreeMap<String, Arc<PersistentVolume>>,
    /// Handler of its RuntimeClass; `None` without one, or if it is gone.
    pub runtime_handler: Option<String>,
    /// What people have put into the Pod while it runs, as containers; see
    /// [`ephemeral`].
    pub ephemeral: Vec<Container>,
    /// Changes whenever the Pod or one of its objects does.
    pub key: u64,
    /// No longer assigned: stop, clean up, report nothing more.
    pub removed: bool,
    /// The node is cut off and this Pod must be unique: keep it stopped.
    pub fenced: bool,
    /// The Pod must be unique, and a twin may be running: the leader says so, or has
    /// not spoken since the agent's start. What runs of it goes on, but it gets no new sandbox.
    pub unconfirmed: bool,
    /// Why it has other resources than its object asks for.
    pub resize_pending: Option<Waiting>,
    /// Why there is no room for it.
    pub refused: Option<Verdict>,
}

impl Desired {
    /// The Pod's specification.
    pub fn spec(&self) -> &PodSpec {
        self.pod.spec.as_ref().expect("assignments without a spec are refused on arrival")
    }

    /// `metadata.namespace`.
    pub fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// `metadata.name`.
    pub fn name(&self) -> &str {
        self.pod.metadata.name.as_deref().unwrap_or_default()
    }

    /// `metadata.uid`.
    pub fn uid(&self) -> &str {
        self.pod.metadata.uid.as_deref().unwrap_or_default()
    }

    /// `name_namespace(uid)`, as Kubernetes names a Pod in messages.
    pub fn full_name(&self) -> String {
        format!("{}_{}({})", self.name(), self.namespace(), self.uid())
    }

    /// [`Self::volumes`], as the rules of uniqueness take them.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&str, &PersistentVolume)> {
        self.volumes.iter().map(|(claim, volume)| (claim.as_str(), &**volume))
    }

    /// Whether the Pod is marked for deletion.
    pub fn deleting(&self) -> bool {
        self.pod.metadata.deletion_timestamp.is_some()
    }

    /// Whether the node has taken the Pod, an earlier process of its agent
    /// perhaps.
    pub fn accepted(&self) -> bool {
        self.pod.status.as_ref().is_some_and(|status| status.start_time.is_some())
    }

    /// Seconds the containers have between SIGTERM and SIGKILL.
    pub fn grace_seconds(&self) -> i64 {
        let spec = self.spec().termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS);
        if self.deleting() { self.pod.metadata.deletion_grace_period_seconds.unwrap_or(spec) } else { spec }.max(0)
    }

    /// `spec.restartPolicy`.
    pub fn restart_policy(&self) -> &str {
        self.spec().restart_policy.as_deref().unwrap_or("Always")
    }

    /// All init containers in order, then all containers.
    pub fn containers(&self) -> impl Iterator<Item = (Kind, &Container)> {
        let spec = self.spec();
        let init = spec.init_containers.iter().flatten().map(|c| (init_kind(c), c));
        init.chain(spec.containers.iter().map(|c| (Kind::Main, c)))
    }

    /// The images of all containers and image volumes, as written.
    pub(crate) fn images(&self) -> impl Iterator<Item = &str> {
        let containers = self.containers().map(|(_, container)| container).chain(&self.ephemeral);
        let volumes = self.spec().volumes.iter().flatten().filter_map(|it| it.image.as_ref()?.reference.as_deref());
        containers.filter_map(|it| it.image.as_deref()).chain(volumes)
    }

    /// A container by its name, ephemeral ones included.
    pub fn container(&self, name: &str) -> Option<(Kind, &Container)> {
        let ephemeral = self.ephemeral.iter().map(|container| (Kind::Ephemeral, container));
        self.containers().chain(ephemeral).find(|(_, c)| c.name == name)
    }

    /// The container whose processes an ephemeral one wants to see.
    pub fn target_of(&self, name: &str) -> Option<&str> {
        let mut ephemeral = self.spec().ephemeral_containers.iter().flatten();
        let target = ephemeral.find(|container| container.name == name)?.target_container_name.as_deref();
        target.filter(|target| !target.is_empty())
    }

    /// What the object says about an attempt of a container, by the runtime's id.
    pub fn reported(&self, id: &str) -> Option<&ContainerStatus> {
        let status = self.pod.status.as_ref()?;
        let init = status.init_container_statuses.iter().flatten();
        init.chain(status.container_statuses.iter().flatten())
            .chain(status.ephemeral_container_statuses.iter().flatten())
            .find(|status| status.container_id.as_deref().and_then(|text| text.strip_prefix("docker://")) == Some(id))
    }

    /// Whether the Pod uses its node's network.
    pub fn host_network(&self) -> bool {
        self.spec().host_network.unwrap_or(false)
    }
}

/// Place of a container in the life of its Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Runs to completion before the next one.
    Init,
    /// An init container with `restartPolicy: Always`.
    Sidecar,
    /// Of `spec.containers`.
    Main,
    /// Runs once, and the Pod's own life does not depend on it.
    Ephemeral,
}

impl Kind {
    /// `fieldPath` of events about the container.
    pub fn field_path(self, name: &str) -> String {
        match self {
            Self::Main => format!("spec.containers{{{name}}}"),
            Self::Init | Self::Sidecar => format!("spec.initContainers{{{name}}}"),
            Self::Ephemeral => format!("spec.ephemeralContainers{{{name}}}"),
        }
    }
}

/// The ephemeral containers of a Pod: their fields are those of containers, and
/// the name of a target.
pub fn ephemeral(pod: &Pod) -> Vec<Container> {
    let all = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    all.filter_map(|container| Container::decode(&container.encode()).ok()).collect()
}

fn init_kind(container: &Container) -> Kind {
    if container.restart_policy.as_deref() == Some("Always") { Kind::Sidecar } else { Kind::Init }
}

/// Identity of a container's definition: what may change on a living Pod.
pub fn spec_hash(container: &Container) -> String {
    let image = container.image.as_deref().unwrap_or_default();
    format!("{:016x}", stable_hash(container.name.bytes().chain([0]).chain(image.bytes())))
}

/// The name of the claim behind a volume, and whether the claim must be the
/// Pod's own; `None` for volumes without one.
pub fn claim(pod: &Pod, volume: &Volume) -> Option<(String, bool)> {
    if let Some(claim) = &volume.persistent_volume_claim {
        return Some((claim.claim_name.clone(), false));
    }
    volume.ephemeral.as_ref()?;
    Some((format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name), true))
}

/// The claims behind a Pod's volumes, see [`claim`].
pub fn claims(pod: &Pod) -> impl Iterator<Item = (String, bool)> {
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    volumes.iter().filter_map(move |volume| claim(pod, volume))
}

/// Names of ConfigMaps and Secrets that a Pod refers to.
pub fn references(spec: &PodSpec) -> (BTreeSet<String>, BTreeSet<String>) {
    let mut found = (BTreeSet::new(), BTreeSet::new());
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    for container in containers {
        container.env.iter().flatten().for_each(|variable| of_variable(variable, &mut found));
        container.env_from.iter().flatten().for_each(|source| of_source(source, &mut found));
    }
    for container in spec.ephemeral_containers.iter().flatten() {
        container.env.iter().flatten().for_each(|variable| of_variable(variable, &mut found));
        container.env_from.iter().flatten().for_each(|source| of_source(source, &mut found));
    }
    spec.volumes.iter().flatten().for_each(|volume| of_volume(volume, &mut found));
    found.1.extend(spec.image_pull_secrets.iter().flatten().map(|secret| secret.name.clone()));
    found
}

fn of_variable(variable: &EnvVar, found: &mut (BTreeSet<String>, BTreeSet<String>)) {
    let Some(from) = &variable.value_from else { return };
    found.0.extend(from.config_map_key_ref.as_ref().map(|r| r.name.clone()));
    found.1.extend(from.secret_key_ref.as_ref().map(|r| r.name.clone()));
}

fn of_source(source: &EnvFromSource, found: &mut (BTreeSet<String>, BTreeSet<String>)) {
    found.0.extend(source.config_map_ref.as_ref().map(|r| r.name.clone()));
    found.1.extend(source.secret_ref.as_ref().map(|r| r.name.clone()));
}

fn of_volume(volume: &Volume, found: &mut (BTreeSet<String>, BTreeSet<String>)) {
    found.0.extend(volume.config_map.as_ref().map(|source| source.name.clone()));
    found.1.extend(volume.secret.as_ref().and_then(|source| source.secret_name.clone()));
    for source in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()) {
        found.0.extend(source.config_map.as_ref().map(|s| s.name.clone()));
        found.1.extend(source.secret.as_ref().map(|s| s.name.clone()));
    }
}

/// What a runtime sees of one Pod.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Observed {
    /// The newest sandbox.
    pub sandbox: Option<SandboxRecord>,
    /// Older sandboxes, to be removed.
    pub stale_sandboxes: Vec<String>,
    /// All containers of the Pod, of every attempt.
    pub containers: Vec<ContainerRecord>,
}

impl Observed {
    /// Records of one container, newest first.
    pub fn of<'a>(&'a self, name: &str) -> Vec<&'a ContainerRecord> {
        let mut records: Vec<_> = self.containers.iter().filter(|c| c.name == name).collect();
        records.sort_by_key(|c| (std::cmp::Reverse(c.restarts), std::cmp::Reverse(c.created_at)));
        records
    }

    /// The newest record of one container.
    pub fn latest(&self, name: &str) -> Option<&ContainerRecord> {
        self.containers.iter().filter(|c| c.name == name).max_by_key(|c| (c.restarts, c.created_at))
    }

    /// The sandbox, if it runs.
    pub fn live_sandbox(&self) -> Option<&SandboxRecord> {
        self.sandbox.as_ref().filter(|sandbox| sandbox.running)
    }

    /// Whether any container runs.
    pub fn any_running(&self) -> bool {
        self.containers.iter().any(ContainerRecord::running)
    }
}

/// The container that holds a Pod's namespaces.
#[derive(Debug, Clone, PartialEq)]
pub struct SandboxRecord {
    /// Id at the engine.
    pub id: String,
    /// Counts from 0.
    pub attempt: u32,
    /// Whether it runs.
    pub running: bool,
    /// Addresses of the Pod; empty for Pods on the node's network.
    pub ips: Vec<String>,
    /// When the agent accepted the Pod.
    pub start_time: Option<Timestamp>,
}

/// One attempt of one container.
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerRecord {
    /// Id at the engine.
    pub id: String,
    /// Name in the Pod.
    pub name: String,
    /// The sandbox it lives in.
    pub sandbox: String,
    /// Attempts before this one.
    pub restarts: u32,
    /// Seconds to wait before the next attempt when this one ends.
    pub backoff_seconds: u32,
    /// See [`spec_hash`].
    pub spec_hash: String,
    /// Image as named in the Pod.
    pub image: String,
    /// Image as the engine identifies it.
    pub image_id: String,
    /// When the engine made it.
    pub created_at: Timestamp,
    /// What it does.
    pub state: RunState,
    /// What it may use.
    pub limits: Limits,
}

/// What a container may use, in the engine's terms; 0 is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// Its weight when processors are short.
    pub cpu_shares: i64,
    /// Microseconds of each scheduling period.
    pub cpu_quota: i64,
    /// Bytes.
    pub memory: i64,
}

impl ContainerRecord {
    /// Whether it runs.
    pub fn running(&self) -> bool {
        matches!(self.state, RunState::Running { .. })
    }

    /// How it ended.
    pub fn exit(&self) -> Option<&Exit> {
        match &self.state {
            RunState::Exited(exit) => Some(exit),
            _ => None,
        }
    }
}

/// What a container does.
#[derive(Debug, Clone, PartialEq)]
pub enum RunState {
    /// Made, not started.
    Created,
    /// Runs.
    Running {
        /// Since when.
        started_at: Timestamp,
    },
    /// Ended.
    Exited(Exit),
}

/// How a container ended.
#[derive(Debug, Clone, PartialEq)]
pub struct Exit {
    /// When it had started; `None` when it could not be started.
    pub started_at: Option<Timestamp>,
    /// When it ended.
    pub finished_at: Timestamp,
    /// Exit code, 128 + signal for signals.
    pub code: i32,
    /// Killed for lack of memory.
    pub oom_killed: bool,
    /// It could not be started at all.
    pub start_error: bool,
    /// Its termination message.
    pub message: String,
}

impl Exit {
    /// `reason` of the terminated state.
    pub fn reason(&self) -> &'static str {
        if self.start_error {
            "StartError"
        } else if self.is_lost() {
            "ContainerStatusUnknown"
        } else if self.oom_killed {
            "OOMKilled"
        } else if self.code == 0 {
            "Completed"
        } else {
            "Error"
        }
    }
}

/// Why something has not happened yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// `reason` of the waiting state.
    pub reason: String,
    /// `message` of the waiting state.
    pub message: String,
}

/// A failed step that is tried again.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// What to show.
    pub waiting: Waiting,
    /// Failures in a row.
    pub count: u32,
    /// When to try again.
    pub retry_at: Timestamp,
}

impl Failure {
    /// A first or further failure, with growing distance between attempts.
    pub fn after(previous: Option<&Self>, waiting: Waiting, now: Timestamp, schedule: backoff::Schedule) -> Self {
        let count = previous.map_or(1, |failure| failure.count.saturating_add(1));
        Self { waiting, count, retry_at: now + schedule.delay(count) }
    }
}

/// Image of one container on its way.
#[derive(Debug, Clone, PartialEq)]
pub enum Pull {
    /// Being fetched.
    Running,
    /// Here, for the next start.
    Done,
    /// Could not be fetched.
    Failed(Failure),
}

/// A container being stopped.
#[derive(Debug, Clone, PartialEq)]
pub struct Kill {
    /// When it was asked to stop.
    pub since: Timestamp,
    /// Seconds it was given.
    pub grace_seconds: i64,
    /// When it got its signal; `None` while it waits for its preStop hook or its turn.
    pub signalled: Option<Timestamp>,
    /// SIGKILL was sent.
    pub forced: bool,
}

/// `reason` of a Pod that took more of its node than it may.
pub const EVICTED: &str = "Evicted";

/// A Pod whose end is decided whatever its containers do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// `status.reason`.
    pub reason: String,
    /// `status.message`.
    pub message: String,
}

impl Verdict {
    /// Whether the node ended the Pod for its own sake, not for the Pod's limits or on admission.
    pub(crate) fn is_disruption(&self) -> bool {
        [crate::eviction::shutdown::REASON, barque_api::stuck::INTERRUPTED].contains(&self.reason.as_str())
            || (self.reason == EVICTED && self.message.starts_with(crate::eviction::pods::LOW_ON_RESOURCE))
    }
}

/// What probes found out about one attempt of a container.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ProbeResults {
    /// The startup probe has succeeded (or there is none).
    pub started: bool,
    /// The readiness probe succeeds (or there is none).
    pub ready: bool,
    /// The container must be replaced, and why.
    pub failed: Option<ProbeFailure>,
}

/// A probe that condemned its container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeFailure {
    /// `liveness` or `startup`.
    pub probe: &'static str,
    /// `terminationGracePeriodSeconds` of the probe.
    pub grace_seconds: Option<i64>,
}

/// State of the Pod's volumes.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Volumes {
    /// Not yet written.
    #[default]
    Missing,
    /// Written from the [`Desired`] with this key.
    Ready(u64),
    /// Could not be written; `previous` is true when an older version is there.
    Failed {
        /// Why, and when to try again.
        failure: Failure,
        /// An older version is in place, so running containers go on.
        usable: bool,
        /// Key of the [`Desired`] that failed.
        key: u64,
    },
}

impl Volumes {
    /// Whether containers may be started.
    pub fn usable(&self) -> bool {
        matches!(self, Self::Ready(_) | Self::Failed { usable: true, .. })
    }
}

/// What a Pod's worker knows beyond what the runtime shows. Losing it (an
/// agent's restart) costs at most a repeated signal or pull.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    /// Volumes.
    pub volumes: Volumes,
    /// The Pod has ended, and its volumes are freed.
    pub volumes_released: bool,
    /// The node supports `recursiveReadOnly`.
    pub recursive_read_only: bool,
    /// The last attempt to make a sandbox failed.
    pub sandbox: Option<Failure>,
    /// Containers (by name) whose last start failed.
    pub starts: BTreeMap<String, Failure>,
    /// Images, by container name.
    pub pulls: BTreeMap<String, Pull>,
    /// Containers (by id) being stopped.
    pub kills: BTreeMap<String, Kill>,
    /// When containers (by id) last got SIGKILL.
    pub forced_at: BTreeMap<String, Timestamp>,
    /// Containers (by id) that start again whatever their exit code: they were interrupted,
    /// or failed a probe or hook under `OnFailure`.
    pub unhealthy: BTreeSet<String>,
    /// Containers (by id) whose preStop hook runs.
    pub pre_stop: BTreeSet<String>,
    /// Upper limit of the Pod's grace period in seconds, for eviction and shutdown.
    pub grace_override: Option<i64>,
    /// Why the Pod stays pending: it has fields that the node cannot run.
    pub unsupported: Option<Waiting>,
    /// Probes, by container id.
    pub probes: BTreeMap<String, ProbeResults>,
    /// Containers (by id) whose postStart hook has not succeeded: until then nobody
    /// else sees them.
    pub hooked: BTreeSet<String>,
    /// Containers (by id) that get other limits by being replaced.
    pub resized: BTreeSet<String>,
    /// Containers (by id) to which the engine gave no other limits, and why.
    pub not_resized: BTreeMap<String, String>,
    /// Why the Pod's cgroup does not have its new limits.
    pub pod_not_resized: Option<String>,
    /// When the agent accepted the Pod.
    pub start_time: Option<Timestamp>,
    /// The Pod was refused or ran out of time.
    pub verdict: Option<Verdict>,
    /// Containers (by id) that, or whose sandbox, died while the engine could not say so. Also the sandbox's id,
    /// if no container has a process left.
    pub dead: BTreeSet<String>,
    /// The status reported last.
    pub status: Option<PodStatus>,
    /// Containers (name and attempt) whose back-off was told as an event.
    pub told: BTreeSet<(String, u32)>,
}

impl Memory {
    /// After the clock was set back, ends the pauses before retries, and lets grace periods begin again.
    pub(crate) fn follow_clock(&mut self, now: Timestamp) {
        let pulls =
            self.pulls.values_mut().filter_map(|pull| if let Pull::Failed(it) = pull { Some(it) } else { None });
        let volumes = if let Volumes::Failed { failure, .. } = &mut self.volumes { Some(failure) } else { None };
        for failure in self.starts.values_mut().chain(&mut self.sandbox).chain(pulls).chain(volumes) {
            if failure.retry_at > later(now, backoff::CRASH.maximum.into()) {
                failure.retry_at = now;
            }
        }
        let kills = self.kills.values_mut().flat_map(|kill| kill.signalled.iter_mut().chain([&mut kill.since]));
        let start = self.start_time.as_mut().filter(|start| barque_api::clock::is_future(now, **start));
        for time in kills.chain(self.forced_at.values_mut()).chain(start) {
            *time = now.min(*time);
        }
    }
}
