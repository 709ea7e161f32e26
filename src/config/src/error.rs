//! Why a configuration is rejected.

use std::path::PathBuf;

use barque_process::files::FileError;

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
    Agent(#[from] barque_agent::AgentError),
    /// An option has a value that makes no sense.
    #[error("option {option}: {problem}")]
    Option {
        /// Path of the option.
        option: &'static str,
        /// What is wrong with it.
        problem: String,
    },
}
