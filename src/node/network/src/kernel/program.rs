//! The timeout and the errors of helper programs.

use std::process::Command;
use std::time::Duration;

use barque_process::run::{Run, RunError};

use crate::NetworkError;

pub const TIMEOUT: Duration = Duration::from_mins(1);
/// Characters of error output that are reported.
const MAX_MESSAGE: usize = 500;

/// Feeds a program its input, and returns its output.
pub async fn run(command: &mut Command, input: &str) -> Result<String, NetworkError> {
    let result = Run::new(command, TIMEOUT).input(input).output().await;
    result.map_err(|error| failed(command, error, false))
}

/// Like [`run`], for a program that prints secrets: an error quotes only its standard error.
pub async fn run_secret(command: &mut Command, input: &str) -> Result<String, NetworkError> {
    let result = Run::new(command, TIMEOUT).input(input).output().await;
    result.map_err(|error| failed(command, error, true))
}

pub fn failed(command: &Command, error: RunError, is_secret: bool) -> NetworkError {
    let program = command.get_program().to_string_lossy().into_owned();
    let RunError::Failed { status, stdout, stderr } = &error else {
        return NetworkError::System { action: format!("run {program}"), cause: error.into() };
    };
    // CNI plugins report errors on standard output.
    let text = format!("{} {stderr} ({status})", if is_secret { "" } else { stdout.as_str() });
    let message = text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_MESSAGE).collect();
    NetworkError::Program { program, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_does_not_quote_secret_output() {
        let mut command = Command::new("sh");
        command.args(["-c", "cat; echo broken >&2; exit 1"]);
        assert!(run(&mut command, "key").await.unwrap_err().to_string().starts_with("sh: key broken"));
        assert!(run_secret(&mut command, "key").await.unwrap_err().to_string().starts_with("sh: broken"));
    }
}
