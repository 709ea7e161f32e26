//! Runs a program that the operator has named in this master's own file. No shell is involved.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::process::{ChildStderr, Command};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// So much of a failed program's standard error is kept.
const MAX_STDERR_BYTES: u64 = 4 << 10;
/// A process that the program left behind may keep the pipe open.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a run counts as failed.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// It could not be started, or not be waited for.
    #[error("it could not be run ({0})")]
    Io(io::ErrorKind),
    /// It reported a failure.
    #[error("it ended with {0}")]
    Failed(ExitStatus),
    /// It was killed after this time.
    #[error("it timed out after {} s", .0.as_secs())]
    Timeout(Duration),
}

/// A failed run.
#[derive(Debug)]
pub struct Failure {
    /// What went wrong.
    pub error: ProgramError,
    /// The beginning of the standard error. It may hold secrets, so it belongs in the log only.
    pub stderr: String,
}

/// A program with its first arguments.
pub struct Program {
    path: String,
    arguments: Vec<String>,
    timeout: Duration,
}

impl Program {
    /// `None` for an empty command.
    pub fn new(command: &[String], timeout: Duration) -> Option<Self> {
        command.split_first().map(|(path, rest)| Self { path: path.clone(), arguments: rest.to_vec(), timeout })
    }

    /// Runs it with further arguments and variables. Dropping the future kills it and its children.
    pub async fn run(&self, arguments: &[String], environment: &[(&str, &str)]) -> Result<(), Failure> {
        let mut child = Command::new(&self.path)
            .args(&self.arguments)
            .args(arguments)
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| Failure { error: ProgramError::Io(error.kind()), stderr: String::new() })?;
        let mut group = ProcessGroup(child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw));
        let stderr = AbortOnDropHandle::new(tokio::spawn(read_stderr(child.stderr.take())));
        let error = match timeout(self.timeout, child.wait()).await {
            Ok(Ok(status)) => {
                // It was reaped, so its id may be reused.
                group.0 = None;
                if status.success() {
                    return Ok(());
                }
                ProgramError::Failed(status)
            }
            Ok(Err(error)) => ProgramError::Io(error.kind()),
            Err(_) => ProgramError::Timeout(self.timeout),
        };
        drop(group);
        let stderr = timeout(STDERR_TIMEOUT, stderr).await.ok().and_then(Result::ok).unwrap_or_default();
        Err(Failure { error, stderr })
    }
}

/// Kills a process group when dropped: a script's children must not act later.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = killpg(leader, Signal::SIGKILL);
        }
    }
}

/// Reads to the end, so that the program never blocks, and keeps the beginning.
async fn read_stderr(pipe: Option<ChildStderr>) -> String {
    let mut kept = Vec::new();
    if let Some(mut pipe) = pipe {
        let _ = (&mut pipe).take(MAX_STDERR_BYTES).read_to_end(&mut kept).await;
        let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&kept).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn arguments_arrive_as_they_are() {
        let command = ["sh", "-c", r#"printf '[%s]' "$@" >&2; exit 1"#, "sh"].map(str::to_owned);
        let arguments = ["*.example.com", "", "$HOME; a b"].map(str::to_owned);
        let failure = Program::new(&command, Duration::from_mins(1)).unwrap().run(&arguments, &[]).await.unwrap_err();
        assert_eq!(failure.stderr, "[*.example.com][][$HOME; a b]");
    }
}
