//! The user's Docker as a source of data, through the `docker` command, which has the user's context.

pub mod engine;

use std::process::Command;
use std::time::Duration;

use barque_process::run::{Run, RunError};

use crate::cmd::remedy::quoted;

pub const QUERY_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, thiserror::Error)]
pub enum DockerError {
    #[error("`docker {step}` failed: {}", .error.message())]
    Failed { step: &'static str, error: RunError },
    #[error("cannot read the output of `docker`")]
    Description(#[from] serde_json::Error),
    #[error("the container {container} writes to {origin}, so a copy could be corrupt; stop it with `{stop}`")]
    InUse { container: String, origin: String, stop: String },
}

/// What Docker reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mount {
    /// A named volume.
    Volume(String),
    /// A directory on the engine's machine, by its absolute path there.
    Bind(String),
}

fn command(step: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.args(step.split(' ')).args(arguments);
    command
}

/// Runs a `docker` command. `step` has its first words.
pub async fn docker(step: &'static str, arguments: &[&str], timeout: Duration) -> Result<String, DockerError> {
    let mut command = command(step, arguments);
    Run::new(&mut command, timeout).output().await.map_err(|error| DockerError::Failed { step, error })
}

/// As [`docker`], outside the runtime.
pub fn docker_blocking(step: &'static str, arguments: &[&str], timeout: Duration) -> Result<String, DockerError> {
    let mut command = command(step, arguments);
    Run::new(&mut command, timeout).output_blocking().map_err(|error| DockerError::Failed { step, error })
}

/// A `docker` command as the user can type it into another shell.
pub fn printed(step: &str, arguments: &[&str]) -> String {
    let variables = ["DOCKER_HOST", "DOCKER_CONTEXT"].into_iter().filter_map(|variable| {
        let value = std::env::var(variable).ok().filter(|value| !value.is_empty())?;
        Some(format!("{variable}={}", quoted(&value)))
    });
    let words = variables.chain([format!("docker {step}")]).chain(arguments.iter().map(|word| quoted(word)));
    words.collect::<Vec<_>>().join(" ")
}

/// For messages.
pub fn describe(mount: &Mount) -> String {
    match mount {
        Mount::Volume(volume) => format!("volume {volume}"),
        Mount::Bind(path) => path.clone(),
    }
}
