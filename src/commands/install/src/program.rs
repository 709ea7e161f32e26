//! The timeout and the errors of the system's programs.

use std::io;
use std::process::Command;
use std::time::Duration;

use barque_process::run::{Run, RunError};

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

/// A word of a command that is printed for a shell.
pub fn quoted(word: &str) -> String {
    shlex::try_quote(word).expect("arguments and the names in a firewall have no NUL").into_owned()
}

/// A program's standard output, trimmed.
pub async fn run(program: &'static str, arguments: &[&str]) -> Result<String, ProgramError> {
    let result = Run::new(Command::new(program).args(arguments).env("LC_ALL", "C"), TIMEOUT).output().await;
    result.map(|stdout| stdout.trim().to_owned()).map_err(|error| match error {
        RunError::Failed { stderr, .. } => ProgramError::Failed(format!("{program} {}", arguments.join(" ")), stderr),
        error => ProgramError::Run(program, error.into()),
    })
}
