//! Why a configuration is rejected.

use std::path::PathBuf;

use barque_input::Problem;
use barque_process::errors::chain;
use barque_process::files::FileError;

use crate::agent_error::AgentError;

/// Why a configuration is refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is not YAML of the right shape.
    #[error("{} is not a valid configuration", path.display())]
    Syntax {
        /// Which file.
        path: PathBuf,
        /// What is wrong, and where.
        #[source]
        source: serde_yaml::Error,
    },
    /// The file has unknown options, or values of the wrong type.
    #[error("{} is not a valid configuration", path.display())]
    Shape {
        /// Which file.
        path: PathBuf,
        /// What is wrong.
        #[source]
        source: serde_json::Error,
    },
    /// The agent's options contradict each other.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// An option has a value that makes no sense.
    #[error("option {option}: {problem}")]
    Option {
        /// Path of the option.
        option: &'static str,
        /// What is wrong with it.
        problem: String,
    },
}

impl ConfigError {
    /// What is wrong, for a caller that names the file itself.
    pub fn detail(&self) -> String {
        std::error::Error::source(self).map_or_else(|| self.to_string(), chain)
    }
}

impl From<ConfigError> for Problem {
    fn from(error: ConfigError) -> Self {
        match error {
            ConfigError::Option { option, problem } | ConfigError::Agent(AgentError::Options { option, problem }) => {
                Self::new(option, problem)
            }
            other => Self::new("", chain(&other)),
        }
    }
}

/// Refuses an option unless a condition holds.
pub(crate) fn require(holds: bool, option: &'static str, problem: &str) -> Result<(), ConfigError> {
    if holds { Ok(()) } else { Err(ConfigError::Option { option, problem: problem.to_owned() }) }
}
