//! Runs the programs that the test bed is made of.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use barque_process::run::{Run, SpawnUnbounded as _};
use nix::poll::{PollFd, PollFlags, poll};

use super::BedError;
use crate::network::TIMEOUT;

const POLL: Duration = Duration::from_millis(20);
/// How long namespaces may take to go away.
const EXIT_TIMEOUT: Duration = Duration::from_mins(2);
/// Lines of a log that an error quotes.
const LOG_LINES: usize = 10;

/// Runs a command with an input, and returns its standard output.
pub fn output(command: &mut Command, input: &str) -> Result<String, BedError> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let result = Run::new(command, TIMEOUT).input(input).output_blocking();
    result.map_err(|error| BedError::Command { command: line, output: error.message() })
}

/// Polls a condition; false if it does not hold in time.
pub fn wait_until(timeout: Duration, condition: impl FnMut() -> bool) -> bool {
    wait_with_pause(timeout, POLL, condition)
}

/// As [`wait_until`], with another pause between attempts.
#[allow(clippy::disallowed_methods, reason = "real processes take real time")]
pub fn wait_with_pause(timeout: Duration, pause: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !condition() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(pause);
    }
    true
}

/// The error for a program that did not start, with the end of its log.
pub fn start_failed(what: &str, log: &Path) -> BedError {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let output = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
    let output = if output.is_empty() { "it printed nothing".to_owned() } else { output };
    BedError::Command { command: format!("starting {what}"), output }
}

/// Appends a shell that runs a script. Its text goes in the environment, to keep it out of `ps`.
pub fn append_script<'a>(command: &'a mut Command, name: &str, text: &str) -> &'a mut Command {
    command.args(["sh", "-c", r#"eval "$SCRIPT""#, name]).env("SCRIPT", text)
}

/// A script that holds namespaces until its standard input closes. The kernel
/// closes that however this process ends, so the script cannot outlive it.
pub struct Holder {
    child: Child,
    /// The PID that the script printed when it was ready.
    pub pid: u32,
    /// Scripts that keep a host's disks frozen, by directory. A process that waits for one cannot be killed.
    pub freezers: Vec<(PathBuf, Holder)>,
}

impl Holder {
    /// Starts the script and waits until it is ready.
    pub fn start(command: &mut Command, what: &str, log: &Path) -> Result<Self, BedError> {
        let errors = File::create(log).map_err(BedError::io(log))?;
        // Its own process group: a signal to the owner's must not interrupt the clean-up.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors).process_group(0);
        let child = command.spawn_unbounded().map_err(BedError::io(command.get_program()))?;
        let mut holder = Self { child, pid: 0, freezers: Vec::new() };
        let stdout = holder.child.stdout.take().filter(|pipe| {
            wait_until(TIMEOUT, || poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], 1000_u16) == Ok(1))
        });
        let line = stdout.and_then(|stdout| BufReader::new(stdout).lines().next()?.ok());
        holder.pid = line.and_then(|line| line.parse().ok()).ok_or_else(|| start_failed(what, log))?;
        Ok(holder)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        self.freezers.clear();
        wait_until(EXIT_TIMEOUT, || !matches!(self.child.try_wait(), Ok(None)));
    }
}
