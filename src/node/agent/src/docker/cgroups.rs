//! The node's cgroups: set-up at the agent's start, upkeep, and what the engine can enforce.

use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_config::AgentError;
use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum, SystemInfoCgroupVersionEnum};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::DockerRuntime;
use super::dockerd::Dockerd;
use crate::cgroups::{Driver, Group, Hierarchy, PodCgroup, Qos, Resources, Tree};
use crate::node::line_of;
use crate::oom::OomLog;
use crate::options::{DockerOptions, Options};
use crate::pods::model::{Desired, Limits, stable_hash};
use crate::pods::qos;
use crate::quantity;

/// Time between two rounds of upkeep if no Pod changes.
const UPKEEP_PERIOD: Duration = Duration::from_mins(1);
/// The same while a cgroup without a Pod still has processes.
const SWEEP_RETRY: Duration = Duration::from_secs(3);
/// Changes within this time share one round.
const UPKEEP_DELAY: Duration = Duration::from_millis(250);
/// The default limit of a Pod's threads, on nodes that have at least four times as many PIDs.
const DEFAULT_POD_PIDS: u64 = 16_384;
/// The default of `reservedPids`, on nodes that have at least ten times as many.
const DEFAULT_RESERVED_PIDS: u64 = 1000;
/// The kernel's default `pid_max`.
const DEFAULT_PID_MAX: u64 = 32_768;

/// See the module. Until [`DockerRuntime::manage_cgroups`], only containers have limits.
#[derive(Default)]
pub(super) struct NodeCgroups {
    tree: OnceLock<Arc<Tree>>,
    support: OnceLock<Support>,
    changed: Notify,
    /// Whether a cgroup may have been released since the last sweep.
    released: AtomicBool,
    /// Which cgroups the OOM killer has hit.
    pub oom_log: OomLog,
}

/// What the engine and its kernel can enforce.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Support {
    /// The most threads of a Pod.
    pub pod_pids: Option<u64>,
    pub negative_oom_scores: bool,
    /// Whether the engine is known to run on the agent's kernel.
    pub shares_kernel: bool,
    /// Whether containers have a swappiness, which only cgroup v1 knows.
    pub swappiness: bool,
    discards_shares: bool,
    discards_quota: bool,
    discards_memory: bool,
}

impl Support {
    /// The part of `limits` that the engine keeps. It warns about the rest when it creates a container.
    pub fn kept(self, limits: Limits) -> Limits {
        Limits {
            cpu_shares: if self.discards_shares { 0 } else { limits.cpu_shares },
            cpu_quota: if self.discards_quota { 0 } else { limits.cpu_quota },
            memory: if self.discards_memory { 0 } else { limits.memory },
        }
    }
}

impl NodeCgroups {
    /// The cgroup of all Pods, if the agent manages one.
    pub fn root(&self) -> Option<Group> {
        Some(self.tree.get()?.root().clone())
    }

    /// A Pod's cgroup. A Pod whose sandbox was created without one has none.
    pub fn pod(&self, desired: &Desired) -> Option<Group> {
        self.tree.get()?.locate(class(desired), desired.uid()).ok().filter(Group::exists)
    }

    /// Claims a Pod's cgroup, if the agent manages cgroups.
    pub fn claim(&self, desired: &Desired) -> Result<Option<Arc<PodCgroup>>, crate::cgroups::Error> {
        self.tree.get().map(|tree| tree.claim(class(desired), desired.uid())).transpose()
    }

    /// Claims a cgroup like a Pod's for a container of the agent's own, if the agent manages cgroups.
    pub fn claim_spare(&self, name: &'static str) -> Option<(Arc<PodCgroup>, Group)> {
        let tree = self.tree.get()?;
        tree.claim(Qos::BestEffort, name).ok().zip(tree.locate(Qos::BestEffort, name).ok())
    }

    pub fn support(&self) -> Support {
        self.support.get().copied().unwrap_or_default()
    }

    /// Schedules upkeep after a Pod's cgroup was released.
    pub fn changed(&self) {
        self.released.store(true, Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// Schedules an update of the weights. Unlike [`Self::changed`], it causes no scan of all cgroups.
    pub fn resized(&self) {
        self.changed.notify_one();
    }

    async fn keep_up(&self, tree: &Arc<Tree>) {
        let mut sweep_at = Instant::now() + SWEEP_RETRY;
        loop {
            let _ = tokio::time::timeout_at(sweep_at, self.changed.notified()).await;
            tokio::time::sleep(UPKEEP_DELAY).await;
            let sweeps = self.released.swap(false, Ordering::Relaxed) || Instant::now() >= sweep_at;
            let tree = Arc::clone(tree);
            let pause = match blocking(move || tree.balance().and(if sweeps { tree.sweep() } else { Ok(0) })).await {
                Ok(0) => UPKEEP_PERIOD,
                Ok(_) => SWEEP_RETRY,
                Err(error) => {
                    tracing::warn!(%error, "cannot update the node's cgroups; will retry");
                    UPKEEP_PERIOD
                }
            };
            if sweeps {
                sweep_at = Instant::now() + pause;
            }
        }
    }
}

impl DockerRuntime {
    /// Sets up the node's cgroups; call it before the first Pod. Where that is impossible the agent
    /// runs without them, unless `cgroupRoot` asks for them.
    pub(crate) async fn manage_cgroups(&self, options: &Options, info: &SystemInfo) -> Result<(), AgentError> {
        let docker = self.shared.site.read().docker.clone();
        let dockerd = Dockerd::find(&docker.socket);
        let pids =
            ["pid_max", "threads-max"].map(|name| line_of(&format!("/proc/sys/kernel/{name}")).parse::<u64>().ok());
        let pids = pids.into_iter().flatten().min().unwrap_or(DEFAULT_PID_MAX);
        let support = self.shared.cgroups.support.get_or_init(|| Support {
            pod_pids: pod_pids(&docker, pids),
            negative_oom_scores: dockerd.as_ref().is_some_and(|dockerd| dockerd.lowers_oom_scores),
            shares_kernel: dockerd.is_some(),
            swappiness: info.cgroup_version == Some(SystemInfoCgroupVersionEnum::_1) && info.memory_limit == Some(true),
            discards_shares: info.cpu_shares == Some(false),
            discards_quota: info.cpu_cfs_quota == Some(false),
            discards_memory: info.memory_limit == Some(false),
        });
        if !support.negative_oom_scores {
            tracing::warn!(
                "found no dockerd with CAP_SYS_RESOURCE; Guaranteed and critical Pods get an OOM score adjustment of 0"
            );
        }
        if let Err(error) = self.shared.cgroups.oom_log.open() {
            tracing::info!(%error, "cannot read the kernel log; only OOM kills that Docker notices are reported");
        }
        if !docker.pod_cgroups {
            remove_abandoned(&self.shared.engine.docker, &docker.socket).await;
            return Ok(());
        }
        let allocatable = allocatable(options, info, pids)?;
        let tree = match open(options, info, docker.cgroup_root.clone().or(dockerd.map(parent)), allocatable).await {
            Ok(tree) => tree,
            Err(problem) if docker.cgroup_root.is_some() => {
                return Err(AgentError::Options { option: "runtime.docker.cgroupRoot", problem });
            }
            Err(problem) => {
                tracing::warn!(
                    problem,
                    "running without Pod cgroups; reservations and Pod-level limits are not enforced"
                );
                return Ok(());
            }
        };
        tracing::info!(root = tree.root().path(), version = ?tree.root().version(), "managing Pod cgroups");
        let _ = self.shared.cgroups.tree.set(Arc::clone(&tree));
        let (shared, shutdown) = (Arc::clone(&self.shared), self.shutdown.clone());
        self.tasks.spawn(async move {
            // Workers drop their claims at shutdown, which must not change any weight.
            tokio::select! { biased; () = shutdown.cancelled() => {}, () = shared.cgroups.keep_up(&tree) => {} }
            if let Err(error) = blocking(move || tree.close()).await {
                tracing::warn!(%error, "cannot remove the node's cgroups");
            }
        });
        Ok(())
    }
}

async fn open(
    options: &Options,
    info: &SystemInfo,
    parent: Option<String>,
    allocatable: Resources,
) -> Result<Arc<Tree>, String> {
    let driver = driver(info)?;
    let parent = parent.ok_or("dockerd is rootless, or does not share the agent's PID and cgroup namespaces")?;
    // Agents that share a kernel may have the same name and path, but not the same directory.
    let inode = options.data_dir.metadata().map_err(|error| error.to_string())?.ino();
    let id = stable_hash(options.node_name.bytes().chain(inode.to_le_bytes())) as u32;
    blocking(move || {
        let hierarchy = Hierarchy::detect()?;
        let tree = Tree::open(&hierarchy, driver, &parent, id, allocatable)?;
        if let Err(error) = crate::cgroups::remove_abandoned(&hierarchy, driver, &parent) {
            tracing::warn!(%error, "cannot remove abandoned cgroups");
        }
        Ok(tree)
    })
    .await
}

/// Removes the cgroups of stopped agents whose containers are gone.
pub(super) async fn remove_abandoned(docker: &bollard::Docker, socket: &str) {
    let driver = docker.info().await.ok().and_then(|info| driver(&info).ok());
    let (Some(driver), Some(parent)) = (driver, Dockerd::find(socket).map(parent)) else { return };
    if let Err(error) = blocking(move || crate::cgroups::remove_abandoned(&Hierarchy::detect()?, driver, &parent)).await
    {
        tracing::warn!(%error, "cannot remove abandoned cgroups");
    }
}

/// Runs a cgroup operation on a thread that may block. The error is text for an event or the log.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, crate::cgroups::Error> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// Pods stay within the cgroup that an administrator chose for all containers.
fn parent(dockerd: Dockerd) -> String {
    dockerd.cgroup_parent.unwrap_or_else(|| "/".to_owned())
}

fn driver(info: &SystemInfo) -> Result<Driver, &'static str> {
    match info.cgroup_driver {
        _ if !nix::unistd::geteuid().is_root() => Err("the agent does not run as root"),
        Some(SystemInfoCgroupDriverEnum::CGROUPFS) => Ok(Driver::Cgroupfs),
        Some(SystemInfoCgroupDriverEnum::SYSTEMD) => Ok(Driver::Systemd),
        _ => Err("the engine has no cgroup driver"),
    }
}

fn class(desired: &Desired) -> Qos {
    match qos::class(desired.spec()) {
        "Guaranteed" => Qos::Guaranteed,
        "BestEffort" => Qos::BestEffort,
        _ => Qos::Burstable,
    }
}

fn pod_pids(docker: &DockerOptions, capacity: u64) -> Option<u64> {
    match docker.pod_pids_limit {
        None => Some(DEFAULT_POD_PIDS.min(capacity / 4)),
        Some(limit) => (limit > 0).then_some(limit.unsigned_abs().min(capacity)),
    }
}

/// Capacity minus reservations. Eviction thresholds are not subtracted, so that eviction comes
/// before the OOM killer.
fn allocatable(options: &Options, info: &SystemInfo, pids: u64) -> Result<Resources, AgentError> {
    let left =
        |capacity: i64, reserved: Option<i64>| capacity.saturating_sub(reserved.unwrap_or(0)).max(0).unsigned_abs();
    let positive = |option, amount: u64| match amount {
        0 => Err(AgentError::Options { option, problem: "leaves nothing for Pods".to_owned() }),
        _ => Ok(amount),
    };
    let memory = left(info.mem_total.unwrap_or(0), options.reserved_memory.as_deref().and_then(quantity::units));
    let reserved_pids = options.reserved_pids.unwrap_or(DEFAULT_RESERVED_PIDS.min(pids / 10));
    Ok(Resources {
        cpu_request: left(info.ncpu.unwrap_or(0) * 1000, options.reserved_cpu.as_deref().and_then(quantity::milli)),
        cpu_quota: None,
        // A node that reserves all of its memory still runs Pods that request none.
        memory: (memory > 0).then_some(memory),
        pids: Some(positive("reservedPids", pids.saturating_sub(reserved_pids))?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_are_kept_from_pods() {
        let info = SystemInfo { ncpu: Some(4), mem_total: Some(8 << 30), ..SystemInfo::default() };
        let options =
            Options { reserved_cpu: Some("500m".into()), reserved_memory: Some("1Gi".into()), ..Options::default() };
        let expected = Resources { cpu_request: 3500, cpu_quota: None, memory: Some(7 << 30), pids: Some(31_768) };
        assert_eq!(allocatable(&options, &info, 32_768).unwrap(), expected);
        let error = allocatable(&Options { reserved_pids: Some(40_000), ..options }, &info, 32_768).unwrap_err();
        assert_eq!(error.to_string(), "option reservedPids: leaves nothing for Pods");
    }

    #[test]
    fn one_pod_cannot_take_all_pids_by_default() {
        let limit = |pod_pids_limit, capacity| {
            pod_pids(&DockerOptions { pod_pids_limit, ..DockerOptions::default() }, capacity)
        };
        assert_eq!([limit(None, 32_768), limit(None, 1 << 22)], [Some(8192), Some(16_384)]);
        assert_eq!([-1, 0, 100, i64::MAX].map(|set| limit(Some(set), 500)), [None, None, Some(100), Some(500)]);
    }
}
