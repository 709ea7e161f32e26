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

/// How every version begins its refusal of a step that would lock the caller out.
pub const OLD_KUBECONFIG: &str = "your kubeconfig uses only the old CA";
/// The reason of that refusal's cause. Masters up to 0.4.0 send none.
pub const OLD_KUBECONFIG_CAUSE: &str = "OldKubeconfig";
