//! Parses files of `/proc`. See `proc(5)`.

use std::collections::BTreeMap;

use barque_model::k8s_openapi::jiff::Timestamp;

use crate::stats::{Interface, Node, Stat};

/// The unit of CPU times: `USER_HZ` is 100 on all supported architectures.
pub(crate) const TICK_NANOS: u64 = 10_000_000;

/// The number after `key` at the start of a line.
pub(crate) fn field(text: &str, key: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix([' ', ':']))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

/// A value of `meminfo`, such as `MemTotal`, in bytes.
pub fn memory_bytes(meminfo: &str, key: &str) -> Option<u64> {
    field(meminfo, key)?.checked_mul(1024)
}

fn numbers(text: &str) -> Vec<u64> {
    text.split_ascii_whitespace().map_while(|number| number.parse().ok()).collect()
}

/// The machine's CPU, memory and threads. `read` takes a path below `/proc`.
pub fn machine(read: &dyn Fn(&str) -> String) -> Node {
    let (stat, meminfo) = (read("stat"), read("meminfo"));
    let mut node = Node {
        booted: field(&stat, "btime").and_then(|at| Timestamp::from_second(at as i64).ok()).unwrap_or_default(),
        cores: stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu ")).count() as u64,
        ..Node::default()
    };
    let usage = &mut node.usage;
    let ticks = numbers(stat.strip_prefix("cpu ").unwrap_or_default());
    if let [user, nice, system, _idle, _iowait, irq, softirq, steal, ..] = ticks[..] {
        let (user, system) = (user + nice, system + irq + softirq);
        usage.set(Stat::Cpu, (user + system + steal).checked_mul(TICK_NANOS));
        usage.set(Stat::CpuUser, user.checked_mul(TICK_NANOS));
        usage.set(Stat::CpuSystem, system.checked_mul(TICK_NANOS));
    }
    let bytes = |key| memory_bytes(&meminfo, key);
    let used = |total, free| Some(bytes(total)?.saturating_sub(bytes(free)?));
    usage.set(Stat::MemoryLimit, bytes("MemTotal"));
    usage.set(Stat::Memory, used("MemTotal", "MemFree"));
    usage.set(Stat::WorkingSet, used("MemTotal", "MemAvailable"));
    usage.set(Stat::Swap, used("SwapTotal", "SwapFree"));
    usage.set(Stat::Rss, bytes("AnonPages"));
    usage.set(Stat::Cache, bytes("Cached"));
    usage.set(Stat::Threads, read("loadavg").split_once('/').and_then(|(_, rest)| numbers(rest).first().copied()));
    let limits = ["sys/kernel/pid_max", "sys/kernel/threads-max"].into_iter().flat_map(|file| numbers(&read(file)));
    usage.set(Stat::ThreadsMax, limits.min());
    node
}

/// The interfaces in `net/dev`, without loopback.
pub fn interfaces(text: &str) -> Vec<Interface> {
    let parse = |line: &str| {
        let (name, counters) = line.trim_start().split_once(':').filter(|(name, _)| *name != "lo")?;
        let counters = numbers(counters);
        let (received, sent) = (*counters.first_chunk()?, *counters.get(8..)?.first_chunk()?);
        Some(Interface { name: name.to_owned(), received, sent })
    };
    text.lines().filter_map(parse).collect()
}

/// The devices in `partitions`, by `major:minor`.
pub fn devices(text: &str) -> BTreeMap<String, String> {
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [major, minor, _, name] => Some((format!("{major}:{minor}"), format!("/dev/{name}"))),
        _ => None,
    };
    text.lines().skip(1).filter_map(parse).collect()
}

/// What the agent itself uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Process {
    pub(crate) cpu_nanos: u64,
    pub(crate) start_seconds: u64,
    pub(crate) resident_bytes: u64,
}

/// This process. `read` takes a path below `/proc`.
pub fn process(read: &dyn Fn(&str) -> String) -> Option<Process> {
    let stat = read("self/stat");
    // Field 2 is the program's name, which may contain anything.
    let (_, rest) = stat.rsplit_once(") ")?;
    let nanos = |number: usize| rest.split(' ').nth(number - 3)?.parse::<u64>().ok()?.checked_mul(TICK_NANOS);
    Some(Process {
        cpu_nanos: nanos(14)? + nanos(15)?,
        start_seconds: field(&read("stat"), "btime")? + nanos(22)? / 1_000_000_000,
        resident_bytes: field(&read("self/status"), "VmRSS")? * 1024,
    })
}
