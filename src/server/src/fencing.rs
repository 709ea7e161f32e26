//! The duty `fencing`, assembled, and the process that runs the operator's fence command.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_config::ServerConfig;
use barque_controllers::{FenceCommand, FenceError, Fencing, FencingOptions, NodeLifecycleOptions};
use barque_raft::Epoch;
use barque_runtime::{Duty, Liveness};
use barque_sessions::SessionOptions;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::process::{ChildStderr, Command};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

/// So much of a failed command's standard error is logged.
const MAX_STDERR_BYTES: u64 = 4 << 10;
/// A process that the command left behind may keep the pipe open.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);

/// The duty, with this master's fence command if it has one.
pub fn duty(config: &ServerConfig, nodes: NodeLifecycleOptions, liveness: Arc<dyn Liveness>) -> Arc<dyn Duty> {
    let sessions = SessionOptions { max_heartbeat_period: nodes.monitor_grace / 2, ..SessionOptions::default() };
    let command = config.fencing.command.split_first().map(|(program, arguments)| {
        let timeout = config.fencing.command_timeout();
        Arc::new(Program { program: program.clone(), arguments: arguments.to_vec(), timeout }) as Arc<dyn FenceCommand>
    });
    let options = FencingOptions {
        heartbeat_period: Box::new(move |count| sessions.heartbeat_period(count)),
        epoch_of: |term| Epoch::of(term.0).0,
        command,
    };
    Arc::new(Fencing::new(options, nodes, liveness))
}

struct Program {
    program: String,
    arguments: Vec<String>,
    timeout: Duration,
}

/// Kills a process group when dropped: a script's children must not power a machine off later.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = killpg(leader, Signal::SIGKILL);
        }
    }
}

/// Reads to the end, so that the command never blocks, and keeps the beginning.
async fn read_stderr(pipe: Option<ChildStderr>) -> String {
    let mut kept = Vec::new();
    if let Some(mut pipe) = pipe {
        let _ = (&mut pipe).take(MAX_STDERR_BYTES).read_to_end(&mut kept).await;
        let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&kept).trim().to_owned()
}

#[async_trait]
impl FenceCommand for Program {
    async fn fence(&self, node: &str, address: &str) -> Result<(), FenceError> {
        let mut child = Command::new(&self.program)
            .args(&self.arguments)
            .env("BARQUE_NODE", node)
            .env("BARQUE_NODE_ADDRESS", address)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| FenceError::Io(error.kind()))?;
        let mut group = ProcessGroup(child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw));
        let stderr = AbortOnDropHandle::new(tokio::spawn(read_stderr(child.stderr.take())));
        let error = match timeout(self.timeout, child.wait()).await {
            Ok(Ok(status)) => {
                // It was reaped, so its id may be reused.
                group.0 = None;
                if status.success() {
                    return Ok(());
                }
                FenceError::Failed(status)
            }
            Ok(Err(error)) => FenceError::Io(error.kind()),
            Err(_) => FenceError::Timeout(self.timeout),
        };
        drop(group);
        if let Ok(Ok(stderr)) = timeout(STDERR_TIMEOUT, stderr).await
            && !stderr.is_empty()
        {
            warn!(node, %stderr, "output of the failed fence command");
        }
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(words: &[&str], timeout: Duration) -> Result<(), FenceError> {
        let arguments = words[1..].iter().map(|word| (*word).to_owned()).collect();
        Program { program: words[0].to_owned(), arguments, timeout }.fence("n1", "192.0.2.1").await
    }

    #[tokio::test]
    async fn only_exit_status_zero_in_time_counts() {
        let long = Duration::from_mins(1);
        let script = r#"test "$BARQUE_NODE $BARQUE_NODE_ADDRESS $0" = 'n1 192.0.2.1 $HOME;'"#;
        run(&["sh", "-c", script, "$HOME;"], long).await.unwrap();
        let noisy = run(&["sh", "-c", "head -c 200000 /dev/zero >&2; exit 3"], long).await;
        assert!(matches!(noisy, Err(FenceError::Failed(status)) if status.code() == Some(3)));
        assert!(matches!(run(&["/nonexistent/fence"], long).await, Err(FenceError::Io(_))));
        assert!(matches!(run(&["sleep", "60"], Duration::from_millis(50)).await, Err(FenceError::Timeout(_))));
    }
}
