//! The one runner of external programs. `src/clippy.toml` bans the ways around it.
//!
//! A [`Run`] ends when the program has exited and its standard output is closed, like `$(…)` in a
//! shell. At the timeout, or when the future is dropped, the program is killed and Tokio reaps it
//! in the background, so a process in uninterruptible sleep holds nobody up.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use std::{fmt, io, thread};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStderr};
use tokio::time::timeout;

/// Room for the largest listing of packet filter rules.
const MAX_STDOUT_BYTES: usize = 128 << 20;
/// So much of the beginning of standard error is kept.
const MAX_STDERR_BYTES: usize = 16 << 10;
/// A process that a failed program left behind may keep standard error open.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a run failed. Arguments and output may hold secrets, so neither `Display` nor `Debug` shows them.
#[derive(thiserror::Error)]
pub enum RunError {
    /// The program does not exist.
    #[error("it could not be run ({0})")]
    NotFound(io::Error),
    /// It could not be started or waited for, or printed too much.
    #[error("it could not be run ({0})")]
    Io(io::Error),
    /// It did not end in time.
    #[error("it timed out after {} s", .after.as_secs())]
    TimedOut {
        /// The timeout.
        after: Duration,
        /// Its standard error, trimmed.
        stderr: String,
    },
    /// It reported a failure, or a signal ended it.
    #[error("it ended with {status}")]
    Failed {
        /// How it ended.
        status: ExitStatus,
        /// Its standard output.
        stdout: String,
        /// Its standard error, trimmed.
        stderr: String,
    },
}

impl RunError {
    /// What the program wrote to standard error.
    pub fn stderr(&self) -> &str {
        if let Self::TimedOut { stderr, .. } | Self::Failed { stderr, .. } = self { stderr } else { "" }
    }

    /// The program's own error message if it failed with one, and otherwise the text of this error.
    pub fn message(&self) -> String {
        match self {
            Self::Failed { stderr, .. } if !stderr.is_empty() => stderr.clone(),
            _ => self.to_string(),
        }
    }
}

impl fmt::Debug for RunError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound { Self::NotFound(error) } else { Self::Io(error) }
    }
}

impl From<RunError> for io::Error {
    fn from(error: RunError) -> Self {
        match error {
            RunError::NotFound(error) | RunError::Io(error) => error,
            RunError::TimedOut { .. } => Self::new(io::ErrorKind::TimedOut, error),
            RunError::Failed { .. } => Self::other(error),
        }
    }
}

/// One run of a command.
#[must_use]
pub struct Run<'a> {
    command: &'a mut Command,
    timeout: Duration,
    input: &'a str,
    kill: Kill,
}

/// What a timeout or cancellation kills.
#[derive(Clone, Copy)]
enum Kill {
    Process,
    Group,
    Nothing,
}

impl<'a> Run<'a> {
    /// Without input, with both outputs captured, and in the caller's process group, where Ctrl-C reaches it.
    pub fn new(command: &'a mut Command, timeout: Duration) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self { command, timeout, input: "", kill: Kill::Process }
    }

    /// Writes this to standard input while the output is read.
    pub fn input(self, input: &'a str) -> Self {
        self.command.stdin(Stdio::piped());
        Self { input, ..self }
    }

    /// Replaces the standard streams. Only what is [`Stdio::piped`] is captured.
    pub fn stdio(self, stdin: Stdio, stdout: Stdio, stderr: Stdio) -> Self {
        self.command.stdin(stdin).stdout(stdout).stderr(stderr);
        self
    }

    /// Gives it a process group, so that its children are killed with it. It cannot use the terminal then.
    pub fn own_group(self) -> Self {
        self.command.process_group(0);
        Self { kill: Kill::Group, ..self }
    }

    /// Leaves it running after the timeout, for a program whose death would do harm.
    pub fn never_kill(self) -> Self {
        Self { kill: Kill::Nothing, ..self }
    }

    /// The standard output of a program that succeeds in time.
    pub async fn output(self) -> Result<String, RunError> {
        if self.command.get_envs().all(|(name, _)| name != "PATH")
            && let Some(path) = crate::inherited::completed_path(std::env::var_os("PATH").as_deref())
        {
            self.command.env("PATH", path);
        }
        // Tokio needs to own the command while it starts it.
        let mut command = tokio::process::Command::from(std::mem::replace(self.command, Command::new("")));
        let spawned = command.spawn_unbounded();
        *self.command = command.into_std();
        let mut running = Running { child: spawned?, kill: self.kill };
        let (mut pipe, mut stderr) = (running.child.stderr.take(), Vec::new());
        let mut finishing = std::pin::pin!(timeout(self.timeout, finish(&mut running.child, self.input)));
        let finished = tokio::select! {
            finished = &mut finishing => finished,
            () = read_stderr(pipe.as_mut(), &mut stderr) => finishing.await,
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        let (status, stdout) =
            finished.map_err(|_| RunError::TimedOut { after: self.timeout, stderr: text(&stderr) })??;
        if status.success() {
            return Ok(stdout);
        }
        let _ = timeout(STDERR_TIMEOUT, read_stderr(pipe.as_mut(), &mut stderr)).await;
        Err(RunError::Failed { status, stdout, stderr: text(&stderr) })
    }

    /// As [`Self::output`], but it blocks. It works with or without a runtime on the calling thread.
    pub fn output_blocking(self) -> Result<String, RunError> {
        let run = move || -> Result<String, RunError> {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(self.output())
        };
        let joined = thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, run).map(|it| it.join()))?;
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// Kills when dropped, unless the child was reaped and its id may be another process's.
struct Running {
    child: Child,
    kill: Kill,
}

impl Drop for Running {
    fn drop(&mut self) {
        let target = match (self.kill, self.child.id()) {
            (Kill::Process, Some(id)) => id.cast_signed(),
            (Kill::Group, Some(id)) => -id.cast_signed(),
            _ => return,
        };
        let _ = kill(Pid::from_raw(target), Signal::SIGKILL);
    }
}

/// The child is reaped last, so that its group can be killed while another member holds the pipe.
async fn finish(child: &mut Child, input: &str) -> io::Result<(ExitStatus, String)> {
    let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
    let write = async move {
        if let Some(mut pipe) = stdin {
            // A program that stops reading says why when it exits.
            let _ = pipe.write_all(input.as_bytes()).await;
        }
        Ok::<(), io::Error>(())
    };
    let read = async move {
        let mut bytes = Vec::new();
        if let Some(pipe) = stdout {
            pipe.take(MAX_STDOUT_BYTES as u64).read_to_end(&mut bytes).await?;
        }
        if bytes.len() < MAX_STDOUT_BYTES { Ok(bytes) } else { Err(io::Error::other("its output is too long")) }
    };
    let ((), bytes) = tokio::try_join!(write, read)?;
    let status = child.wait().await?;
    Ok((status, String::from_utf8_lossy(&bytes).into_owned()))
}

/// Reads to the end, so that the program never blocks. Cancel safe.
async fn read_stderr(pipe: Option<&mut ChildStderr>, kept: &mut Vec<u8>) {
    let Some(pipe) = pipe else { return };
    while matches!(pipe.read_buf(kept).await, Ok(1..)) {
        kept.truncate(MAX_STDERR_BYTES);
    }
}

/// A program that the operator has named in a configuration file, with its first arguments. No shell is involved.
#[derive(Clone)]
pub struct Program {
    command: Vec<String>,
    timeout: Duration,
}

impl Program {
    /// `None` for an empty command.
    pub fn new(command: &[String], timeout: Duration) -> Option<Self> {
        (!command.is_empty()).then(|| Self { command: command.to_vec(), timeout })
    }

    /// Runs it with further arguments and variables. It may leave a daemon behind; otherwise its children die with it.
    pub async fn run(&self, arguments: &[String], environment: &[(&str, &str)]) -> Result<(), RunError> {
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).args(arguments).envs(environment.iter().copied());
        let run = Run::new(&mut command, self.timeout).stdio(Stdio::null(), Stdio::null(), Stdio::piped());
        run.own_group().output().await.map(drop)
    }
}

/// The way to start a child that has no timeout by design: a daemon, a stream, or the user's own program.
pub trait SpawnUnbounded {
    /// The running child.
    type Child;

    /// As `spawn`. The caller is responsible for the child's end.
    fn spawn_unbounded(&mut self) -> io::Result<Self::Child>;
}

impl SpawnUnbounded for Command {
    type Child = std::process::Child;

    #[expect(clippy::disallowed_methods, reason = "this is the runner")]
    fn spawn_unbounded(&mut self) -> io::Result<Self::Child> {
        self.spawn()
    }
}

impl SpawnUnbounded for tokio::process::Command {
    type Child = Child;

    #[expect(clippy::disallowed_methods, reason = "this is the runner")]
    fn spawn_unbounded(&mut self) -> io::Result<Self::Child> {
        self.spawn()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_mins(1);

    fn sh(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[tokio::test]
    async fn large_streams_flow_and_are_bounded_even_when_a_runtime_thread_blocks() {
        let input = "secret".repeat(1 << 20);
        let mut command = sh("head -c 200000 /dev/zero >&2; cat; exit 3");
        let error = Run::new(&mut command, LONG).input(&input).output_blocking().unwrap_err();
        assert!(matches!(&error, RunError::Failed { stdout, .. } if *stdout == input));
        assert_eq!(error.stderr().len(), MAX_STDERR_BYTES);
        assert_eq!(format!("{error:?}"), "it ended with exit status: 3");
        assert!(matches!(Run::new(&mut sh("exec cat /dev/zero"), LONG).output().await, Err(RunError::Io(_))));
    }

    #[test]
    fn a_missing_program_is_not_found() {
        let result = Run::new(&mut Command::new("/nonexistent/program"), LONG).output_blocking();
        assert!(matches!(result, Err(RunError::NotFound(_))));
    }

    #[tokio::test]
    async fn a_timeout_kills_the_program_or_a_grandchild_that_holds_the_pipe() {
        for (script, kill) in [("echo $$ >&2; exec sleep 600", Kill::Process), ("sleep 600 & echo $! >&2", Kill::Group)]
        {
            let mut command = sh(script);
            let run = Run::new(&mut command, Duration::from_secs(2));
            let run = if matches!(kill, Kill::Group) { run.own_group() } else { run };
            let Err(RunError::TimedOut { stderr: pid, .. }) = run.output().await else { panic!("{script}") };
            let ended = async {
                // A zombie has no working directory.
                while std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok() {
                    tokio::task::yield_now().await;
                }
            };
            timeout(LONG, ended).await.expect(script);
        }
    }

    #[tokio::test]
    async fn a_program_gets_its_arguments_as_they_are_and_may_leave_a_daemon() {
        let script = r#"printf '[%s]' "$@" >&2; while echo; do sleep 1; done >&2 & exit 1"#;
        let program = Program::new(&["sh", "-c", script, "sh"].map(str::to_owned), LONG).unwrap();
        let error = program.run(&["*.example.com", "", "$HOME; a b"].map(str::to_owned), &[]).await.unwrap_err();
        assert_eq!(error.message(), "[*.example.com][][$HOME; a b]");
    }
}
