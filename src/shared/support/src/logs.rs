//! The end of a service's log, from the journal or from the file that its standard error goes to.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use barque_model::world::{World, format_time};
use barque_process::run::{Run, RunError};
use regex::Regex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::report::{MAX_PART_BYTES, Part};
use crate::role::Role;

const FILE: &str = "log.txt";
const STDERR: &str = "/proc/self/fd/2";
const MAX_LINES: usize = 20_000;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The time at the start of a line of text or JSON.
static TIME: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"^(?:\{"timestamp":")?([0-9]{4}-[0-9-]{5}T[0-9:]{8})"#).expect("the pattern is valid")
});

#[derive(Debug, thiserror::Error)]
enum LogError {
    #[error("standard error goes neither to the journal nor to a file")]
    Elsewhere,
    #[error("the journal has no entries of {0} that this user may read")]
    Empty(&'static str),
    #[error("journalctl failed: {}", .0.message())]
    Journal(RunError),
    #[error("cannot read the log file")]
    File(#[source] io::Error),
}

/// The log of this process and its predecessors.
pub(crate) async fn own(role: Role, since: Duration) -> Part {
    let read = async { timeout(TIMEOUT, spawn_blocking(stderr_file)).await?? };
    let read: io::Result<Option<String>> = read.await;
    match read {
        Ok(Some(log)) => recent(&log, &start(since)),
        Ok(None) if std::env::var_os("JOURNAL_STREAM").is_some() => journal(role, since).await,
        Ok(None) => Part::new(FILE, Err(LogError::Elsewhere)),
        Err(error) => Part::new(FILE, Err(LogError::File(error))),
    }
}

/// The journal of a role's unit, over all boots.
pub(crate) async fn journal(role: Role, since: Duration) -> Part {
    let mut command = Command::new("journalctl");
    command.args(["--unit", role.unit(), "--quiet", "--no-pager", "--all", "--utc", "--output=short-iso-precise"]);
    // No `--since`: with it, `--lines` gives the oldest lines in some versions. One line too many shows the cut.
    command.arg(format!("--lines={}", MAX_LINES + 1));
    match Run::new(&mut command, TIMEOUT).output().await {
        Ok(log) if log.is_empty() => Part::new(FILE, Err(LogError::Empty(role.unit()))),
        Ok(log) => recent(&log, &start(since)),
        Err(error) => Part::new(FILE, Err(LogError::Journal(error))),
    }
}

/// One byte too many, so that [`recent`] sees the cut and drops the partial line.
fn stderr_file() -> io::Result<Option<String>> {
    const LIMIT: u64 = MAX_PART_BYTES as u64 + 1;
    let metadata = std::fs::metadata(STDERR)?;
    if !metadata.is_file() {
        return Ok(None);
    }
    let (mut file, mut bytes) = (File::open(STDERR)?, Vec::new());
    file.seek(SeekFrom::Start(metadata.len().saturating_sub(LIMIT)))?;
    file.take(LIMIT).read_to_end(&mut bytes)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// In the form of [`TIME`]. Empty, and so before every line, if the period is longer than time itself.
fn start(since: Duration) -> String {
    let time = World::system().now().checked_sub(since).map(format_time).unwrap_or_default();
    time.trim_end_matches('Z').to_owned()
}

/// The last lines within the limits, less those at their beginning that are older than `start`.
fn recent(log: &str, start: &str) -> Part {
    let (mut fitting, mut wanted) = (0, 0);
    let mut is_old = false;
    for line in log.split_inclusive('\n').rev().take(MAX_LINES) {
        if fitting + line.len() > MAX_PART_BYTES {
            break;
        }
        fitting += line.len();
        // An old line does not end the search: a machine may boot with a wrong clock.
        is_old = TIME.captures(line).map_or(is_old, |time| time[1] < *start);
        if !is_old {
            wanted = fitting;
        }
    }
    let problem = (fitting < log.len() && !is_old)
        .then(|| format!("older lines were left out: the limit is {MAX_LINES} lines or {} MiB", MAX_PART_BYTES >> 20));
    Part { name: FILE.to_owned(), text: Some(log[log.len() - wanted..].to_owned()), problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: &str = "2030-01-02T00:00:00";
    const NEW: &str = "2030-01-02T00:00:00.1+0000 new\n";

    #[test]
    fn only_the_lines_before_the_period_are_dropped() {
        let wanted = format!("{NEW}  a panic\n1970-01-01T00:00:09Z booted\n{NEW}");
        let part = recent(&("{\"timestamp\":\"2030-01-01T23:59:59.9Z\"}\n".repeat(MAX_LINES) + &wanted), START);
        assert_eq!((part.text, part.problem), (Some(wanted), None));
    }

    #[test]
    fn a_long_log_keeps_its_end_and_says_so() {
        for (log, lines) in [(NEW.repeat(MAX_LINES + 1), MAX_LINES), ("x".repeat(MAX_PART_BYTES) + "\n" + NEW, 1)] {
            let part = recent(&log, START);
            assert!(part.text == Some(NEW.repeat(lines)) && part.problem.is_some());
        }
    }
}
