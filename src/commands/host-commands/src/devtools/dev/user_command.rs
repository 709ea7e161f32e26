//! The command of `--run`. It shares the terminal, and so the process group, with `barque dev`.
//! An environment variable therefore marks the processes that it starts.

use barque_process::errln;
use barque_process::run::SpawnUnbounded as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};

use super::DevError;
use super::layout::Layout;

const MARKER: &str = "BARQUE_DEV_RUN_ID";

/// Runs the command to its end. Without one, it waits for ever.
pub async fn run(command: Option<&str>, id: u64, layout: &Layout) -> Result<(), DevError> {
    let Some(line) = command else { return std::future::pending().await };
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", line]).env("KUBECONFIG", &layout.kubeconfig).env("BARQUE_DEV_DIR", &layout.dir);
    shell.env(MARKER, id.to_string());
    let failed = |source| DevError::Start { name: "sh".to_owned(), source };
    let status = shell.kill_on_drop(true).spawn_unbounded().map_err(failed)?.wait().await.map_err(failed)?;
    if status.success() { Ok(()) } else { Err(DevError::Command { line: line.to_owned(), status }) }
}

/// Sends SIGTERM to what remains of the command. A daemon, which has a session of its own, is meant to stay.
pub fn terminate(id: u64) {
    let (Ok(session), Ok(entries)) = (getsid(None), std::fs::read_dir("/proc")) else { return };
    let marker = format!("{MARKER}={id}");
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw);
    let mut stopped = 0_usize;
    for pid in pids.filter(|pid| getsid(Some(*pid)) == Ok(session)) {
        // The process may end at any time.
        let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        if environment.split(|byte| *byte == 0).any(|variable| variable == marker.as_bytes()) {
            stopped += usize::from(kill(pid, Signal::SIGTERM).is_ok());
        }
    }
    if stopped > 0 {
        errln!("barque dev: sent SIGTERM to {stopped} process(es) that --run left; start one with `setsid` to keep it");
    }
}
