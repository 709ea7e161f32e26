//! The steps of a CA rotation, as commands and masters name them.

use serde::{Deserialize, Serialize};

/// A step of replacing the authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum AuthorityStep {
    /// Make the next authority, and trust both.
    Prepare,
    /// Let the next authority sign.
    Switch,
    /// Trust the new authority alone.
    Finish,
}
