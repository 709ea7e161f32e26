//! Limits, and the interface files that hold them.
//!
//! The conversions are the kubelet's (`pkg/kubelet/cm`).

use crate::cgroups::{Group, Version};

/// The CPU bandwidth period, in microseconds.
pub const CPU_PERIOD: u64 = 100_000;
/// The kernel's range of `cpu.shares`.
const MIN_SHARES: u64 = 2;
const MAX_SHARES: u64 = 1 << 18;
/// The kernel's range of quotas, in microseconds.
const MIN_QUOTA: u64 = 1000;
const MAX_QUOTA: u64 = 1 << 43;

/// The shares for a request in millicores.
pub fn cpu_shares(millicores: u64) -> u64 {
    (millicores.saturating_mul(1024) / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

/// The microseconds of each [`CPU_PERIOD`] for a limit in millicores.
pub fn cpu_quota(millicores: u64) -> u64 {
    millicores.saturating_mul(CPU_PERIOD / 1000).clamp(MIN_QUOTA, MAX_QUOTA)
}

/// What the processes of a cgroup may use together. `None` is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Resources {
    /// The CPU request in millicores, which sets the weight among siblings.
    pub cpu_request: u64,
    /// Microseconds of each [`CPU_PERIOD`].
    pub cpu_quota: Option<u64>,
    /// Bytes.
    pub memory: Option<u64>,
    /// Threads.
    pub pids: Option<u64>,
}

impl Resources {
    /// These resources, with no CPU or memory limit below what `group` has now.
    pub(crate) fn at_least(self, group: &Group) -> Self {
        let quota = match group.version() {
            Version::V1 => group.number("cpu.cfs_quota_us"),
            Version::V2 => group.read("cpu.max").and_then(|text| text.split(' ').next()?.parse().ok()),
        };
        let higher = |a: Option<u64>, b: Option<u64>| Some(a?.max(b?));
        Self { cpu_quota: higher(self.cpu_quota, quota), memory: higher(self.memory, group.memory_limit()), ..self }
    }

    /// `cpu.shares` on v1; on v2 the same, mapped onto `cpu.weight`'s range of 1 to 10,000.
    pub(crate) fn weight(self, version: Version) -> u64 {
        let shares = cpu_shares(self.cpu_request);
        match version {
            Version::V1 => shares,
            Version::V2 => 1 + (shares - MIN_SHARES) * 9999 / (MAX_SHARES - MIN_SHARES),
        }
    }

    /// Interface files and their values.
    pub(crate) fn files(self, version: Version) -> [(&'static str, String); 4] {
        let or = |limit: Option<u64>, none: &str| limit.map_or_else(|| none.to_owned(), |limit| limit.to_string());
        let (weight, pids) = (self.weight(version).to_string(), ("pids.max", or(self.pids, "max")));
        match version {
            // A new cgroup's period is CPU_PERIOD.
            Version::V1 => [
                pids,
                ("cpu.shares", weight),
                ("cpu.cfs_quota_us", or(self.cpu_quota, "-1")),
                ("memory.limit_in_bytes", or(self.memory, "-1")),
            ],
            Version::V2 => [
                pids,
                ("cpu.weight", weight),
                ("cpu.max", format!("{} {CPU_PERIOD}", or(self.cpu_quota, "max"))),
                ("memory.max", or(self.memory, "max")),
            ],
        }
    }
}
