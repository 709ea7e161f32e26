//! The counters of the machine and of this process, from `/proc`. What cannot be parsed has no sample.

use std::collections::BTreeMap;

use barque_model::k8s_openapi::jiff::Timestamp;
use procfs::net::{DeviceStatus, InterfaceDeviceStatus};
use procfs::{FromBufRead as _, FromBufReadSI as _, FromRead as _, KernelStats, LoadAverage, Meminfo, PartitionEntry};

use crate::stats::{Interface, Node, Stat};

/// The unit of CPU times: `USER_HZ` is 100 on all supported architectures.
pub(crate) const TICK_NANOS: u64 = 10_000_000;

/// The machine's CPU, memory and threads. `read` takes a path below `/proc`.
pub fn machine(read: &dyn Fn(&str) -> String) -> Node {
    let mut node = Node::default();
    let usage = &mut node.usage;
    if let Ok(stats) = KernelStats::from_buf_read(read("stat").as_bytes(), procfs::current_system_info()) {
        node.booted = Timestamp::from_second(stats.btime.cast_signed()).unwrap_or_default();
        node.cores = stats.cpu_time.len() as u64;
        let cpu = stats.total;
        let (user, system) = (cpu.user + cpu.nice, cpu.system + cpu.irq.unwrap_or(0) + cpu.softirq.unwrap_or(0));
        usage.set(Stat::Cpu, (user + system + cpu.steal.unwrap_or(0)).checked_mul(TICK_NANOS));
        usage.set(Stat::CpuUser, user.checked_mul(TICK_NANOS));
        usage.set(Stat::CpuSystem, system.checked_mul(TICK_NANOS));
    }
    if let Ok(memory) = Meminfo::from_buf_read(read("meminfo").as_bytes()) {
        usage.set(Stat::MemoryLimit, Some(memory.mem_total));
        usage.set(Stat::Memory, Some(memory.mem_total.saturating_sub(memory.mem_free)));
        usage.set(Stat::WorkingSet, memory.mem_available.map(|available| memory.mem_total.saturating_sub(available)));
        usage.set(Stat::Swap, Some(memory.swap_total.saturating_sub(memory.swap_free)));
        usage.set(Stat::Rss, memory.anon_pages);
        usage.set(Stat::Cache, Some(memory.cached));
    }
    usage.set(Stat::Threads, LoadAverage::from_read(read("loadavg").as_bytes()).ok().map(|load| load.max.into()));
    let limits = ["sys/kernel/pid_max", "sys/kernel/threads-max"].map(|file| read(file).trim().parse::<u64>());
    usage.set(Stat::ThreadsMax, limits.into_iter().flatten().min());
    node
}

/// The interfaces in `net/dev`, without loopback. They keep the kernel's order, because the first is the default.
pub fn interfaces(text: &str) -> Vec<Interface> {
    let Ok(InterfaceDeviceStatus(mut devices)) = InterfaceDeviceStatus::from_buf_read(text.as_bytes()) else {
        return Vec::new();
    };
    let names = text.lines().filter_map(|line| Some(line.split_once(':')?.0.trim())).filter(|name| *name != "lo");
    let interface = |device: DeviceStatus| Interface {
        name: device.name,
        received: [device.recv_bytes, device.recv_packets, device.recv_errs, device.recv_drop],
        sent: [device.sent_bytes, device.sent_packets, device.sent_errs, device.sent_drop],
    };
    names.filter_map(|name| devices.remove(name)).map(interface).collect()
}

/// The devices in `partitions`, by `major:minor`.
pub fn devices(text: &str) -> BTreeMap<String, String> {
    let entries = Vec::<PartitionEntry>::from_buf_read(text.as_bytes()).unwrap_or_default();
    entries.iter().map(|entry| (format!("{}:{}", entry.major, entry.minor), format!("/dev/{}", entry.name))).collect()
}

/// What the agent itself uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Process {
    pub(crate) cpu_nanos: u64,
    pub(crate) start_seconds: u64,
    pub(crate) resident_bytes: u64,
}

/// This process.
pub fn process() -> Option<Process> {
    let own = procfs::process::Process::myself().ok()?;
    let stat = own.stat().ok()?;
    Some(Process {
        cpu_nanos: (stat.utime + stat.stime).checked_mul(TICK_NANOS)?,
        start_seconds: procfs::boot_time_secs().ok()? + stat.starttime / procfs::ticks_per_second(),
        resident_bytes: own.status().ok()?.vmrss? * 1024,
    })
}
