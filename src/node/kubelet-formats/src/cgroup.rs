//! Parses a cgroup's files. See the kernel's `admin-guide/cgroup-v1` and `cgroup-v2`.

use crate::procfs::TICK_NANOS;
use crate::stats::{Stat, Usage};

/// cgroup v1 shows "no limit" as a number near `i64::MAX`.
const UNLIMITED: u64 = 1 << 62;

/// Keys of `memory.stat` in v1 and v2.
const MEMORY: [(Stat, &str, &str); 5] = [
    (Stat::Rss, "total_rss", "anon"),
    (Stat::Cache, "total_cache", "file"),
    (Stat::MappedFile, "total_mapped_file", "file_mapped"),
    (Stat::PageFaults, "total_pgfault", "pgfault"),
    (Stat::MajorPageFaults, "total_pgmajfault", "pgmajfault"),
];

/// How much to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// CPU time and working set: three files.
    Basic,
    /// Everything.
    Full,
}

/// Reads a file of one cgroup by name.
pub type Files<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The number after `key` at the start of a line.
fn field(text: &str, key: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

fn number(read: Files<'_>, file: &str) -> Option<u64> {
    read(file)?.trim().parse().ok()
}

/// Reads a v1 cgroup; `None` if it is gone.
pub fn v1(read: Files<'_>, detail: Detail) -> Option<Usage> {
    let (memory, used) = (read("memory.stat")?, number(read, "memory.usage_in_bytes")?);
    let mut usage = Usage::default();
    usage.set(Stat::Cpu, Some(number(read, "cpuacct.usage")?));
    usage.set(Stat::WorkingSet, Some(used.saturating_sub(field(&memory, "total_inactive_file")?)));
    if detail == Detail::Basic {
        return Some(usage);
    }
    usage.set(Stat::Memory, Some(used));
    usage.set(Stat::Swap, field(&memory, "total_swap"));
    for (stat, key, _) in MEMORY {
        usage.set(stat, field(&memory, key));
    }
    for (stat, file) in [
        (Stat::CpuPeriod, "cpu.cfs_period_us"),
        (Stat::CpuQuota, "cpu.cfs_quota_us"),
        (Stat::CpuShares, "cpu.shares"),
        (Stat::MemoryPeak, "memory.max_usage_in_bytes"),
        (Stat::LimitHits, "memory.failcnt"),
        (Stat::Threads, "pids.current"),
        (Stat::ThreadsMax, "pids.max"),
    ] {
        usage.set(stat, number(read, file));
    }
    let text = |file| read(file).unwrap_or_default();
    usage.set(Stat::MemoryLimit, number(read, "memory.limit_in_bytes").filter(|limit| *limit < UNLIMITED).or(Some(0)));
    usage.set(Stat::OomKills, field(&text("memory.oom_control"), "oom_kill"));
    let modes = text("cpuacct.stat");
    for (stat, key) in [(Stat::CpuUser, "user"), (Stat::CpuSystem, "system")] {
        usage.set(stat, field(&modes, key).map(|ticks| ticks.saturating_mul(TICK_NANOS)));
    }
    if usage.get(Stat::CpuQuota).is_some() {
        let cpu = text("cpu.stat");
        usage.set(Stat::Periods, field(&cpu, "nr_periods"));
        usage.set(Stat::ThrottledPeriods, field(&cpu, "nr_throttled"));
        usage.set(Stat::Throttled, field(&cpu, "throttled_time"));
    }
    for (at, file) in [(0, "blkio.throttle.io_service_bytes_recursive"), (2, "blkio.throttle.io_serviced_recursive")] {
        for (device, rest) in text(file).lines().filter_map(|line| line.split_once(' ')) {
            for (at, key) in [(at, "Read"), (at + 1, "Write")] {
                if let Some(value) = field(rest, key) {
                    usage.io.entry(device.to_owned()).or_default()[at] = value;
                }
            }
        }
    }
    Some(usage)
}

/// Reads a v2 cgroup; `None` if it is gone.
pub fn v2(read: Files<'_>, detail: Detail) -> Option<Usage> {
    let (cpu, memory, used) = (read("cpu.stat")?, read("memory.stat")?, number(read, "memory.current")?);
    let nanos = |key| field(&cpu, key).map(|micros| micros.saturating_mul(1000));
    let mut usage = Usage::default();
    usage.set(Stat::Cpu, Some(nanos("usage_usec")?));
    usage.set(Stat::WorkingSet, Some(used.saturating_sub(field(&memory, "inactive_file")?)));
    if detail == Detail::Basic {
        return Some(usage);
    }
    usage.set(Stat::Memory, Some(used));
    for (stat, _, key) in MEMORY {
        usage.set(stat, field(&memory, key));
    }
    for (stat, file) in [
        (Stat::MemoryPeak, "memory.peak"),
        (Stat::Swap, "memory.swap.current"),
        (Stat::Threads, "pids.current"),
        (Stat::ThreadsMax, "pids.max"),
    ] {
        usage.set(stat, number(read, file));
    }
    let text = |file| read(file).unwrap_or_default();
    let events = text("memory.events");
    usage.set(Stat::MemoryLimit, number(read, "memory.max").or(Some(0)));
    usage.set(Stat::LimitHits, field(&events, "max"));
    usage.set(Stat::OomKills, field(&events, "oom_kill"));
    usage.set(Stat::CpuUser, nanos("user_usec"));
    usage.set(Stat::CpuSystem, nanos("system_usec"));
    // Weights 1..=10000 stand for shares 2..=262144.
    usage.set(Stat::CpuShares, number(read, "cpu.weight").map(|it| 2 + (it.clamp(1, 10_000) - 1) * 262_142 / 9999));
    for (stat, value) in [Stat::CpuQuota, Stat::CpuPeriod].into_iter().zip(text("cpu.max").split_whitespace()) {
        usage.set(stat, value.parse().ok());
    }
    if usage.get(Stat::CpuQuota).is_some() {
        usage.set(Stat::Periods, field(&cpu, "nr_periods"));
        usage.set(Stat::ThrottledPeriods, field(&cpu, "nr_throttled"));
        usage.set(Stat::Throttled, nanos("throttled_usec"));
    }
    for (device, rest) in text("io.stat").lines().filter_map(|line| line.split_once(' ')) {
        let value = |key: &str| rest.split(' ').find_map(|pair| pair.strip_prefix(key)?.parse().ok()).unwrap_or(0);
        usage.io.insert(device.to_owned(), ["rbytes=", "wbytes=", "rios=", "wios="].map(value));
    }
    Some(usage)
}
