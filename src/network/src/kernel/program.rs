//! Runs a helper program.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::NetworkError;

const TIMEOUT: Duration = Duration::from_mins(1);
/// Characters of error output that are reported.
const MAX_MESSAGE: usize = 500;

/// Feeds a program its input, and returns its output.
pub async fn run(command: &mut Command, input: &str) -> Result<String, NetworkError> {
    execute(command, input, false).await
}

/// Like [`run`], for a program that prints secrets: an error quotes only its standard error.
pub async fn run_secret(command: &mut Command, input: &str) -> Result<String, NetworkError> {
    execute(command, input, true).await
}

async fn execute(command: &mut Command, input: &str, is_secret: bool) -> Result<String, NetworkError> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let finish = async {
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A program that stops reading says why when it exits.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(TIMEOUT, finish).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let output = output.map_err(NetworkError::system(format!("run {program}")))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(stdout);
    }
    // CNI plugins report errors on standard output.
    let quoted = if is_secret { "" } else { stdout.as_str() };
    let text = format!("{quoted} {} ({})", String::from_utf8_lossy(&output.stderr), output.status);
    let message = text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_MESSAGE).collect();
    Err(NetworkError::Program { program, message })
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
