//! Commands of probes and hooks. Docker can neither limit nor stop one, so the
//! agent times it from when its process exists, and kills it from the host.

use std::time::Duration;

use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, StartExecOptions, StartExecResults};
use futures::StreamExt as _;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use tokio::time::{Instant, sleep, timeout};

use super::{Engine, message};

/// Bytes of output that are kept.
const MAX_OUTPUT: usize = 10 * 1024;
/// How often the engine is asked whether a command has started, or ended.
const POLL: Duration = Duration::from_millis(250);
/// How long the engine may take to start a command that has a time limit.
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// Levels of child processes that are killed before their parents.
const MAX_DEPTH: usize = 4;
/// Time for a parent to reap its killed children.
const REAP_PAUSE: Duration = Duration::from_millis(50);

/// A command without an exit code.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The engine failed, which says nothing about the container.
    #[error("{}", message(.0))]
    Engine(#[from] Error),
    /// It ran for too long.
    #[error("command timed out after {}s", .0.as_secs())]
    Timeout(Duration),
}

impl Engine {
    /// Runs a command in a container, and kills it after `limit`: exit code and the start of its output.
    pub async fn exec(&self, id: &str, command: &[String], limit: Duration) -> Result<(i64, String), ExecError> {
        run(self, id, command.to_vec(), Some(limit)).await
    }
}

/// Runs a command in a container; returns its exit code and the start of its output.
pub async fn run(
    engine: &Engine,
    container: &str,
    command: Vec<String>,
    limit: Option<Duration>,
) -> Result<(i64, String), ExecError> {
    run_created(engine, container, create(engine, container, command).await?, limit).await
}

/// Prepares a command whose output is read, and returns its id.
pub(crate) async fn create(engine: &Engine, container: &str, command: Vec<String>) -> Result<String, Error> {
    let options = CreateExecOptions {
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        cmd: Some(command),
        ..CreateExecOptions::default()
    };
    Ok(engine.docker.create_exec(container, options).await?.id)
}

/// Kills a command, if it still runs.
pub(crate) async fn stop(engine: &Engine, exec: &str) -> std::io::Result<()> {
    let state = match engine.docker.inspect_exec(exec).await {
        Err(Error::DockerResponseServerError { status_code: 404, .. }) => return Ok(()),
        state => state.map_err(std::io::Error::other)?,
    };
    let pid = state.pid.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 1 && state.running == Some(true));
    let Some((container, pid)) = state.container_id.zip(pid) else { return Ok(()) };
    terminate(&container, Pid::from_raw(pid)).await
}

/// As [`run`], after [`create`]. If Docker cannot start the command, its error is the output, so that is redacted too.
pub(crate) async fn run_created(
    engine: &Engine,
    container: &str,
    exec: String,
    limit: Option<Duration>,
) -> Result<(i64, String), ExecError> {
    let mut output = Vec::new();
    let code = {
        let mut finished = Box::pin(finish(engine, &exec, &mut output));
        match limit {
            None => finished.await?,
            Some(limit) => tokio::select! {
                biased;
                code = &mut finished => code?,
                pid = overrun(engine, &exec, limit) => {
                    if let Some(pid) = pid? {
                        if let Err(error) = terminate(container, pid).await {
                            // It may have ended in time, and containerd has not said so.
                            engine.docker.top_processes(container, None).await?;
                            tracing::warn!(container, %error, "cannot kill a probe that timed out");
                        }
                        return Err(ExecError::Timeout(limit));
                    }
                    // It ended in time, but a process that it left behind may hold its output open.
                    match timeout(POLL, finished).await {
                        Ok(code) => code?,
                        Err(_) => exit_code(engine, &exec).await?,
                    }
                }
            },
        }
    };
    if code != 0 {
        let text = engine.redact(container, &output).await;
        if is_engine_error(code, &output) && engine.docker.inspect_exec(&exec).await?.pid.unwrap_or(0) == 0 {
            return Err(Error::DockerStreamError { error: text }.into());
        }
        return Ok((code, text));
    }
    Ok((code, String::from_utf8_lossy(&output).into_owned()))
}

/// Docker reports any failure to start a command as exit code 126 or 128, with its error as the output. It is the
/// container's only if the OCI runtime got as far as the container's process, as when the program is missing.
fn is_engine_error(code: i64, output: &[u8]) -> bool {
    let text = String::from_utf8_lossy(output);
    // runc's words, and crun's.
    let is_of_process =
        ["container process", "executable file `", "executable file '"].iter().any(|words| text.contains(words));
    matches!(code, 126..=128) && !is_of_process
}

async fn finish(engine: &Engine, exec: &str, output: &mut Vec<u8>) -> Result<i64, Error> {
    if let StartExecResults::Attached { output: mut chunks, .. } =
        engine.docker.start_exec(exec, Some(StartExecOptions::default())).await?
    {
        while let Some(chunk) = chunks.next().await {
            let room = MAX_OUTPUT - output.len();
            output.extend(chunk?.as_ref().iter().take(room));
        }
    }
    exit_code(engine, exec).await
}

/// Waits for the command's end, which may come after the end of its output.
pub(crate) async fn exit_code(engine: &Engine, exec: &str) -> Result<i64, Error> {
    loop {
        if let Some(code) = engine.docker.inspect_exec(exec).await?.exit_code {
            return Ok(code);
        }
        sleep(POLL).await;
    }
}

/// Waits until a command has had its time; returns its process if it still runs.
async fn overrun(engine: &Engine, exec: &str, limit: Duration) -> Result<Option<Pid>, Error> {
    let begun = Instant::now();
    while begun.elapsed() < START_TIMEOUT {
        sleep(POLL).await;
        let state = engine.docker.inspect_exec(exec).await?;
        if state.exit_code.is_some() {
            return Ok(None);
        }
        if let Some(pid) = state.pid.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 1) {
            sleep(limit).await;
            return Ok(engine.docker.inspect_exec(exec).await?.exit_code.is_none().then_some(Pid::from_raw(pid)));
        }
    }
    Err(Error::RequestTimeoutError)
}

/// Kills a command's process group. Children go first, so that their parents
/// reap them: a container's first process often leaves orphans as zombies.
async fn terminate(container: &str, leader: Pid) -> std::io::Result<()> {
    // The engine may be in another PID namespace, where the number means another process.
    if !tokio::fs::read_to_string(format!("/proc/{leader}/cgroup")).await?.contains(container) {
        return Err(std::io::Error::other("the process is not in the container's cgroup"));
    }
    for _ in 0..MAX_DEPTH {
        let leaves = tokio::task::spawn_blocking(move || leaves(leader)).await??;
        if leaves.is_empty() {
            break;
        }
        for leaf in leaves {
            // It may have ended; any other error comes again below.
            let _ = kill(leaf, Signal::SIGKILL);
        }
        sleep(REAP_PAUSE).await;
    }
    match killpg(leader, Signal::SIGKILL) {
        Ok(()) | Err(nix::Error::ESRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The members of a process group that have no child in it, without its leader.
fn leaves(leader: Pid) -> std::io::Result<Vec<Pid>> {
    let with_parent = |entry: std::fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
        nix::unistd::getpgid(Some(pid)).ok().filter(|group| *group == leader && pid != leader)?;
        let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        Some((pid, Pid::from_raw(stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?)))
    };
    let members: Vec<_> = std::fs::read_dir("/proc")?.flatten().filter_map(with_parent).collect();
    Ok(members.iter().map(|(pid, _)| *pid).filter(|pid| members.iter().all(|(_, parent)| parent != pid)).collect())
}

#[cfg(test)]
mod tests {
    use super::is_engine_error;

    #[test]
    fn only_an_error_about_the_process_is_the_containers() {
        for (code, output, expected) in [
            (126, r#"Unavailable: connection error: desc = "transport: Error while dialing: timeout""#, true),
            (126, "OCI runtime exec failed: write /tmp/runc-process1: no space left on device", true),
            (127, r#"OCI runtime exec failed: unable to start container process: exec: "a": not found"#, false),
            (126, "OCI runtime exec failed: container_linux.go:380: starting container process caused: exec", false),
            (127, r#"OCI runtime exec failed: exec: "runc": executable file not found in $PATH"#, true),
            (1, "connection refused", false),
        ] {
            assert_eq!(is_engine_error(code, output.as_bytes()), expected, "{output}");
        }
    }
}
