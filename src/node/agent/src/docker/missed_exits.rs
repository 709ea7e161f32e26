//! Docker misses the exit of a container while containerd restarts, and calls it running for good.
//!
//! When Docker fails to deliver any signal, it waits for the container's stop timeout, and then fetches the exit from
//! containerd. So the agent sends one that harms no living process, and Docker still judges the exit.

use std::io;
use std::path::Path;
use std::time::Duration;

use barque_process::{blocking, tick};
use tokio::time::{Instant, sleep_until};

use super::{dockerd, outage};
use crate::engine::{Engine, message};

/// Between two looks at the processes of a Pod whose containers have no event.
const WATCH_PERIOD: Duration = Duration::from_secs(10);

/// The first processes of a Pod's containers, as far as they are alive and in sight.
pub(super) struct Watched {
    processes: Vec<String>,
    /// Probes end the worker's waits more often than that.
    due: Instant,
}

impl Watched {
    pub fn of(pids: &[(String, i64)]) -> Self {
        let identity = |(_, pid): &(String, i64)| dockerd::identity(Path::new(&format!("/proc/{pid}"))).ok()?;
        Self { processes: pids.iter().filter_map(identity).collect(), due: tick::after(WATCH_PERIOD) }
    }

    /// Returns once one of them has ended.
    pub async fn exit(&mut self) {
        loop {
            sleep_until(self.due).await;
            self.due = tick::after(WATCH_PERIOD);
            if self.processes.iter().any(|process| matches!(dockerd::is_alive(process), Ok(false))) {
                return;
            }
        }
    }
}

/// Those of the containers, given with their pids, that certainly have no process. A living one costs one read.
pub(super) async fn find(socket: String, pids: Vec<(String, i64)>) -> io::Result<Vec<String>> {
    if pids.is_empty() {
        return Ok(Vec::new());
    }
    let suspects = blocking::in_place(|| {
        let suspects = without_process(Path::new("/proc"), pids);
        // From another PID namespace or machine, no process of the engine is in sight.
        let is_dockerd = |process: &Path| dockerd::read(process, "comm").is_some_and(|name| name.trim() == "dockerd");
        if !suspects.is_empty() && dockerd::process(&socket).as_deref().is_some_and(is_dockerd) {
            suspects
        } else {
            Vec::new()
        }
    });
    let mut gone = Vec::new();
    for id in suspects {
        // An engine in a nested PID namespace has other numbers for its processes.
        if outage::processes_of(vec![id.clone()]).await?.is_empty() {
            gone.push(id);
        }
    }
    Ok(gone)
}

/// A process that cannot be read may be alive.
fn without_process(proc: &Path, pids: Vec<(String, i64)>) -> Vec<String> {
    let has_ended = |pid: i64| matches!(dockerd::identity(&proc.join(pid.to_string())), Ok(None));
    pids.into_iter().filter(|(_, pid)| has_ended(*pid)).map(|(id, _)| id).collect()
}

/// Makes Docker look at a container. The call may wait for containerd, so nobody waits for the call.
pub(super) fn notify_docker(engine: Engine, id: String) {
    tokio::spawn(async move {
        if let Err(error) = engine.kill(&id, "SIGCONT").await {
            tracing::warn!(container = id, error = message(&error), "cannot signal a container without a process");
        }
    });
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_missing_process_or_a_zombie_has_ended() {
        let proc = tempfile::tempdir().unwrap();
        let stat = |state: &str| format!("1 (sh) {state}{}", " 0".repeat(30));
        for (pid, text) in [("1", stat("S")), ("2", stat("Z")), ("3", "unreadable".to_owned())] {
            fs::create_dir(proc.path().join(pid)).unwrap();
            fs::write(proc.path().join(pid).join("stat"), text).unwrap();
        }
        let pids = [("alive", 1), ("zombie", 2), ("unknown", 3), ("missing", 4)].map(|(id, pid)| (id.to_owned(), pid));
        assert_eq!(without_process(proc.path(), pids.into()), ["zombie", "missing"]);
    }
}
