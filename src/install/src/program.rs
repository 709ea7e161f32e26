//! Runs the system's programs.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// Longer than the units' `TimeoutStopSec`.
const TIMEOUT: Duration = Duration::from_mins(3);

/// Why a program gave no output.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// It did not start, or did not end.
    #[error("cannot run {0}")]
    Run(&'static str, #[source] io::Error),
    /// The command, and its error output.
    #[error("`{0}` failed: {1}")]
    Failed(String, String),
}

/// A program's standard output, trimmed.
pub async fn run(program: &'static str, arguments: &[&str]) -> Result<String, ProgramError> {
    let output =
        Command::new(program).args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, output).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let output = output.map_err(|error| ProgramError::Run(program, error))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    Err(ProgramError::Failed(format!("{program} {}", arguments.join(" ")), text(&output.stderr)))
}
