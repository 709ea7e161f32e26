//! One run of restic. It has no timeout, but ends when the bucket keeps failing, and when its caller does.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::process::Stdio;
use std::time::Duration;

use barque_process::run::SpawnUnbounded as _;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::Instant;

use crate::restic::error::{Error, shortened};

const KEPT_LINES: usize = 20;
const MAX_LINE_BYTES: u64 = 64 << 10;
/// Requests whose retries are followed at once.
const MAX_RETRIED: usize = 256;
/// What restic prints between a request and its error.
pub(crate) const RETRYING: &str = " returned error, retrying after ";

/// restic at a low priority for CPU and disk. The kernel kills it if this process dies.
pub(crate) fn command() -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "nice", "-n", "10", "ionice", "-t", "-c", "2", "-n", "7", "restic"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// The next line, of which only the start is kept; `None` at the end.
pub(crate) async fn line(reader: &mut BufReader<impl AsyncRead + Unpin>) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    let read = reader.take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes).await?;
    Ok((read > 0).then(|| String::from_utf8_lossy(&bytes).trim_end().to_owned()))
}

pub(crate) struct Running {
    child: Child,
    stderr: BufReader<ChildStderr>,
    /// For how long one request may be retried. From 0.17 on, restic would do so for 15 minutes.
    retry_timeout: Duration,
}

impl Running {
    pub fn start(
        command: &mut Command,
        retry_timeout: Duration,
    ) -> io::Result<(Self, Option<ChildStdin>, ChildStdout)> {
        let mut child = command.spawn_unbounded()?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take().expect("it is piped"));
        let stderr = BufReader::new(child.stderr.take().expect("it is piped"));
        Ok((Self { child, stderr, retry_timeout }, stdin, stdout))
    }

    /// Waits for one of the `good` exit codes. Each line of standard error is shown to `see`.
    pub async fn finish(&mut self, good: &[i32], mut see: impl FnMut(&str)) -> Result<i32, Error> {
        let (mut last, mut retried) = (VecDeque::new(), BTreeMap::<String, Instant>::new());
        while let Some(line) = line(&mut self.stderr).await? {
            see(&line);
            if let Some((request, rest)) = line.split_once(RETRYING) {
                if retried.len() == MAX_RETRIED {
                    retried.clear();
                }
                if retried.entry(request.to_owned()).or_insert_with(Instant::now).elapsed() >= self.retry_timeout {
                    return Err(Error::Bucket(shortened(rest.split_once(": ").map_or(rest, |(_, why)| why))));
                }
                continue;
            }
            if last.len() == KEPT_LINES {
                last.pop_front();
            }
            last.push_back(line);
        }
        let code = self.child.wait().await?.code();
        code.filter(|code| good.contains(code)).ok_or_else(|| Error::of(code, last.make_contiguous()))
    }

    /// Returns when it has ended.
    pub async fn kill(&mut self) {
        drop(self.child.kill().await);
    }
}
