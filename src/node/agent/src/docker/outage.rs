//! Noticing that the engine hangs, and finding out without it which containers run.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use barque_process::tick;
use bollard::Docker;
use nix::errno::Errno;
use nix::unistd::Pid;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::fencing::ledger::Ledger;
use crate::threads::aside;

/// Pause before each ping.
const PING_PERIOD: Duration = Duration::from_secs(3);
/// After a ping this slow, the absence of events proves nothing.
const SLOW: Duration = Duration::from_secs(3);
/// After this long without a response, calls in progress are abandoned.
pub const HUNG: Duration = Duration::from_secs(30);
/// How long one scan of `/proc` serves all workers.
const SCAN_TTL: Duration = Duration::from_secs(1);
/// Hex digits of a container id.
const ID_LENGTH: usize = 64;

async fn unresponsive(docker: &Docker, limit: Duration) {
    loop {
        tick::sleep(PING_PERIOD).await;
        if timeout(limit, docker.ping()).await.is_err() {
            return;
        }
    }
}

/// Calls `alert` each time the engine stops responding. Never returns.
pub async fn watch(docker: &Docker, alert: impl Fn()) {
    loop {
        unresponsive(docker, SLOW).await;
        tracing::warn!("the container engine is not responding");
        alert();
        while docker.ping().await.is_err() {
            sleep(PING_PERIOD).await;
        }
        tracing::info!("the container engine responds again");
    }
}

/// Runs `work`, or drops it and returns `None` once the engine hangs.
pub async fn unless_hung<T>(docker: &Docker, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = unresponsive(docker, HUNG) => None,
    }
}

/// The containers that have a process, by the kernel's account.
#[derive(Default)]
pub struct Processes {
    last_scan: Mutex<Option<(Instant, Arc<HashSet<String>>)>>,
    /// The starts that may still add one.
    pub ledger: Ledger,
    /// The runtime is down, so the engine may call a dead container running.
    pub is_runtime_down: AtomicBool,
}

impl Processes {
    /// Their ids; `None` if `/proc` cannot be read.
    pub async fn containers(&self) -> Option<Arc<HashSet<String>>> {
        let mut last = self.last_scan.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= SCAN_TTL) {
            let ids = tokio::task::spawn_blocking(scan).await.ok()?.ok()?;
            *last = Some((Instant::now(), Arc::new(ids)));
        }
        last.as_ref().map(|(_, ids)| Arc::clone(ids))
    }
}

/// The processes of these containers at this moment.
pub async fn processes_of(containers: Vec<String>) -> io::Result<Vec<Pid>> {
    if containers.is_empty() {
        return Ok(Vec::new());
    }
    aside(move || {
        let mut found = Vec::new();
        each_process(|pid, cgroups| {
            if ids(cgroups).any(|id| containers.iter().any(|wanted| wanted == id)) {
                found.push(pid);
            }
        })?;
        Ok(found)
    })
    .await
}

fn scan() -> io::Result<HashSet<String>> {
    let mut found = HashSet::new();
    each_process(|_, cgroups| found.extend(ids(cgroups).map(str::to_owned)))?;
    Ok(found)
}

/// Calls `visit` with each process and the list of its cgroups.
fn each_process(mut visit: impl FnMut(Pid, &str)) -> io::Result<()> {
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        match std::fs::read(entry.path().join("cgroup")) {
            Ok(text) => visit(Pid::from_raw(pid), &String::from_utf8_lossy(&text)),
            // The process has just ended.
            Err(error) if matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::ENOENT | Errno::ESRCH)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Both cgroup drivers put a container's id into the name of its cgroup.
fn ids(cgroups: &str) -> impl Iterator<Item = &str> {
    cgroups.split(|c: char| !c.is_ascii_hexdigit()).filter(|word| word.len() == ID_LENGTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_under_both_cgroup_drivers() {
        let id = "0a".repeat(32);
        for text in [format!("4:memory:/docker/{id}\n"), format!("0::/system.slice/docker-{id}.scope/init\n")] {
            assert_eq!(ids(&text).collect::<Vec<_>>(), [id.as_str()]);
        }
    }
}
