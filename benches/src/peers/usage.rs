//! The CPU time and memory of all processes on the hosts: the system's, its container runtime's and the containers'.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_tests::hosts::Hosts;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::system::HOSTS;
use crate::work::Stat;

/// Of all processes with one name.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    processes: usize,
    pub cpu_percent: f64,
    pub anonymous_mib: f64,
}

/// By process name; Barque's have their subcommand added.
pub async fn measure(hosts: &Hosts, time: Duration) -> Result<BTreeMap<String, Usage>, String> {
    let init = |name| hosts.bed().host(name).map(|host| host.pid()).map_err(|error| error.to_string());
    let roots = HOSTS.into_iter().map(init).collect::<Result<Vec<_>, _>>()?;
    let (before, start) = (descendants(&roots)?, Instant::now());
    sleep(time).await;
    let (after, seconds) = (descendants(&roots)?, start.elapsed().as_secs_f64());
    let mut programs = BTreeMap::<String, Usage>::new();
    for (pid, stat) in after {
        let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
        let subcommand = read("cmdline").and_then(|line| Some(line.split('\0').nth(1)?.to_owned()));
        let name = match subcommand {
            Some(subcommand) if stat.name == "barque" => format!("barque {subcommand}"),
            _ => stat.name,
        };
        let usage = programs.entry(name).or_default();
        usage.processes += 1;
        let earlier = before.get(&pid).map_or(0, |it| it.ticks_with_children);
        usage.cpu_percent += stat.ticks_with_children.saturating_sub(earlier) as f64 / seconds;
        // A process that has ended has no memory.
        usage.anonymous_mib += read("status").and_then(|status| anonymous_kib(&status)).unwrap_or(0.0) / 1024.0;
    }
    Ok(programs)
}

fn anonymous_kib(status: &str) -> Option<f64> {
    status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse().ok())
}

fn descendants(roots: &[u32]) -> Result<BTreeMap<u32, Stat>, String> {
    let entries = std::fs::read_dir("/proc").map_err(|error| format!("/proc: {error}"))?;
    let read = |entry: std::fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        Some((pid, Stat::parse(&std::fs::read_to_string(entry.path().join("stat")).ok()?)?))
    };
    let mut all: BTreeMap<u32, Stat> = entries.flatten().filter_map(read).collect();
    let parents: BTreeMap<u32, u32> = all.iter().map(|(pid, stat)| (*pid, stat.parent)).collect();
    all.retain(|pid, _| std::iter::successors(Some(pid), |pid| parents.get(pid)).any(|pid| roots.contains(pid)));
    Ok(all)
}
