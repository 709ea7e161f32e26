//! Cores of their own for servers and for their load. Where they share them, a
//! generator that offers more takes from the servers what it wants to measure.

use barque_tests::{Cluster, Options};
use nix::errno::Errno;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

/// The cores of this process, which gets them all back when this is dropped.
pub struct Cores(Vec<usize>);

impl Cores {
    /// Those that it may use now.
    pub fn own() -> Result<Self, String> {
        allowed(Pid::this()).map(Self)
    }

    /// Starts a cluster whose masters share one core, and know no other. Its
    /// agents and this process keep to the rest.
    pub async fn start_apart(&self, options: Options) -> Result<Cluster, String> {
        let parts = self.0.split_last().filter(|(_, rest)| !rest.is_empty());
        let (last, rest) = parts.ok_or("masters and their load need a core each")?;
        // Children inherit it.
        pin(std::process::id(), &[*last])?;
        let cluster = Cluster::start(options).await;
        let agents = cluster.agents().into_iter().filter_map(|agent| agent.pid);
        for pid in agents.chain([cluster.dev_pid(), std::process::id()]) {
            pin(pid, rest)?;
        }
        Ok(cluster)
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        if let Err(reason) = pin(std::process::id(), &self.0) {
            eprintln!("barque-bench: {reason}");
        }
    }
}

fn allowed(thread: Pid) -> Result<Vec<usize>, String> {
    let set = sched_getaffinity(thread).map_err(|error| format!("cannot tell the cores of {thread}: {error}"))?;
    Ok((0..CpuSet::count()).filter(|core| set.is_set(*core) == Ok(true)).collect())
}

/// Keeps all threads of a process to these cores.
fn pin(pid: u32, cores: &[usize]) -> Result<(), String> {
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core).map_err(|error| format!("core {core}: {error}"))?;
    }
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).map_err(|error| format!("process {pid}: {error}"))?;
    for thread in tasks.flatten().filter_map(|task| task.file_name().to_str()?.parse::<i32>().ok()) {
        match sched_setaffinity(Pid::from_raw(thread), &set) {
            // It may have ended meanwhile.
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => return Err(format!("cannot keep process {pid} to the cores {cores:?}: {error}")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_keeps_to_its_cores() {
        let own = allowed(Pid::this()).unwrap();
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        for cores in [&own[..1], &own[..]] {
            pin(child.id(), cores).unwrap();
            assert_eq!(allowed(Pid::from_raw(child.id() as i32)).unwrap(), cores);
        }
        // That closes its input.
        child.wait().unwrap();
    }
}
