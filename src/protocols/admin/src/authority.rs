//! The steps of a CA rotation, as commands and masters name them.

use serde::{Deserialize, Serialize};

/// A step of replacing the authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum AuthorityStep {
    /// Create the new CA and trust both.
    Prepare,
    /// Sign with the new CA.
    Switch,
    /// Stop trusting the old CA.
    Finish,
}

/// The reason of the cause with which a master refuses a step that would lock the caller out.
pub const OLD_KUBECONFIG_CAUSE: &str = "OldKubeconfig";
