//! One reading of a node. Sizes are in bytes and CPU times in nanoseconds. What is
//! unknown is `None`, and the endpoints leave it out.

use std::collections::BTreeMap;

use barque_model::k8s_openapi::jiff::Timestamp;

/// A counter, gauge or setting of a cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stat {
    /// CPU time.
    Cpu,
    /// Its recent rate, in billionths of a core.
    Nanocores,
    /// CPU time in user mode.
    CpuUser,
    /// CPU time in kernel mode.
    CpuSystem,
    /// Elapsed periods of the CPU limit.
    Periods,
    /// Those in which the limit was hit.
    ThrottledPeriods,
    /// Time spent throttled.
    Throttled,
    /// Length of a period, in microseconds.
    CpuPeriod,
    /// CPU time allowed in a period, in microseconds.
    CpuQuota,
    /// CPU weight, on the scale of cgroup v1.
    CpuShares,
    /// Memory, including all cache.
    Memory,
    /// Its highest value.
    MemoryPeak,
    /// Memory without inactive cache.
    WorkingSet,
    /// Anonymous memory.
    Rss,
    /// Page cache.
    Cache,
    /// Mapped files.
    MappedFile,
    /// Swap in use.
    Swap,
    /// The memory limit; 0 for none.
    MemoryLimit,
    /// Times that it was reached.
    LimitHits,
    /// Processes killed for lack of memory.
    OomKills,
    /// Page faults.
    PageFaults,
    /// Those that read from disk.
    MajorPageFaults,
    /// Threads.
    Threads,
    /// Their limit.
    ThreadsMax,
}

/// What a container, Pod or machine uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    values: BTreeMap<Stat, u64>,
    /// By `major:minor`: bytes read, bytes written, reads, writes.
    pub io: BTreeMap<String, [u64; 4]>,
}

impl Usage {
    /// A value, if it is known.
    pub fn get(&self, stat: Stat) -> Option<u64> {
        self.values.get(&stat).copied()
    }

    /// Stores a value, if it is known.
    pub fn set(&mut self, stat: Stat, value: Option<u64>) {
        self.values.extend(value.map(|value| (stat, value)));
    }

    /// The total of containers, for a Pod without a cgroup of its own.
    pub fn sum(containers: &[Container]) -> Self {
        let mut total = Self::default();
        for stat in [Stat::Cpu, Stat::Nanocores, Stat::Memory, Stat::WorkingSet, Stat::Rss, Stat::Swap, Stat::Threads] {
            total.set(stat, containers.iter().filter_map(|it| it.usage.get(stat)).reduce(u64::saturating_add));
        }
        total
    }
}

/// Counters of a network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// Bytes, packets, errors, drops.
    pub received: [u64; 4],
    /// Bytes, packets, errors, drops.
    pub sent: [u64; 4],
}

/// A file system, and what its subject uses of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filesystem {
    /// `major:minor`.
    pub device: String,
    /// Its size.
    pub capacity: u64,
    /// Free for unprivileged users.
    pub available: u64,
    /// Used by the subject.
    pub used: u64,
    /// All inodes.
    pub inodes: u64,
    /// Free inodes.
    pub inodes_free: u64,
    /// Inodes used by the subject.
    pub inodes_used: Option<u64>,
}

/// A mounted volume.
#[derive(Debug, Clone, Default)]
pub struct Volume {
    /// Its name in the Pod.
    pub name: String,
    /// Its PersistentVolumeClaim.
    pub claim: Option<String>,
    /// Whether it counts as the Pod's ephemeral storage.
    pub ephemeral: bool,
    /// Its usage.
    pub filesystem: Filesystem,
}

/// Identifies a Pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodRef {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
}

/// A running container.
#[derive(Debug, Clone, Default)]
pub struct Container {
    /// Its name in the Pod; empty for the sandbox.
    pub name: String,
    /// The engine's id.
    pub id: String,
    /// Its image.
    pub image: String,
    /// The path of its cgroup.
    pub cgroup: String,
    /// When it started.
    pub started: Timestamp,
    /// What it uses.
    pub usage: Usage,
    /// Its writable layer.
    pub rootfs: Option<Filesystem>,
    /// Its log files.
    pub logs: Option<Filesystem>,
}

/// A Pod with a running sandbox or container.
#[derive(Debug, Clone, Default)]
pub struct Pod {
    /// Which one.
    pub reference: PodRef,
    /// The path of its cgroup, if it has one.
    pub cgroup: Option<String>,
    /// What it uses.
    pub usage: Usage,
    /// Its sandbox, without usage.
    pub sandbox: Option<Container>,
    /// Its containers, by name.
    pub containers: Vec<Container>,
    /// Empty on the host's network.
    pub network: Vec<Interface>,
    /// Its volumes.
    pub volumes: Vec<Volume>,
}

/// A node.
#[derive(Debug, Clone, Default)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// When it was read.
    pub time: Timestamp,
    /// When it booted.
    pub booted: Timestamp,
    /// Logical CPUs.
    pub cores: u64,
    /// What it uses; the limits are the machine's.
    pub usage: Usage,
    /// Its own interfaces.
    pub network: Vec<Interface>,
    /// Paths of block devices by `major:minor`.
    pub devices: BTreeMap<String, String>,
    /// The agent's file system.
    pub filesystem: Option<Filesystem>,
    /// The engine's file system.
    pub image_filesystem: Option<Filesystem>,
    /// Its Pods.
    pub pods: Vec<Pod>,
    /// The engine is unreachable, so Pods may be missing.
    pub incomplete: bool,
}
