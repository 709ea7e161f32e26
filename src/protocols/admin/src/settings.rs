//! Requests and responses of `/barque/v1/cluster/config`. `S` is the document of the settings.

use serde::{Deserialize, Serialize};

/// An unconfirmed change is undone this long after the masters have applied it.
pub const CONFIRM_SECONDS: u64 = 20;

/// One version of the settings.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version<S> {
    /// Counts from 1.
    pub version: u64,
    /// When it was made, RFC 3339.
    pub time: String,
    /// Who made it.
    pub user: String,
    /// How it came about, such as `edit`.
    pub note: String,
    /// The options in which it differs from its predecessor.
    pub changed: Vec<String>,
    /// Its author has not yet shown that they still have access.
    pub unconfirmed: bool,
    /// The settings.
    pub settings: S,
}

/// A version that a master cannot use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Which.
    pub version: u64,
    /// Why.
    pub error: String,
}

/// How far a master has followed the settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// The master's name.
    pub name: String,
    /// The version that it runs with; 0 for none.
    pub version: u64,
    /// The options in which its own file or flags win.
    pub overridden: Vec<String>,
    /// Why it keeps its previous settings.
    pub failure: Option<Failure>,
    /// Why it may not restart yet.
    pub waiting: Option<String>,
}

impl Progress {
    /// Why the master cannot use this version, if it has tried.
    pub fn error(&self, version: u64) -> Option<&str> {
        self.failure.as_ref().filter(|failure| failure.version == version).map(|failure| failure.error.as_str())
    }

    /// Whether it has applied this version, or given up.
    pub fn is_done_with(&self, version: u64) -> bool {
        self.version >= version || self.error(version).is_some()
    }
}

/// The response to a GET.
#[derive(Serialize, Deserialize)]
pub struct Overview<S> {
    /// The latest version, if any; with `history=true` all that are kept, oldest first.
    /// Secrets are hidden, except with `secrets=true`.
    pub versions: Vec<Version<S>>,
    /// Every master but witnesses.
    pub masters: Vec<Progress>,
}

/// The body of a POST.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Change<S> {
    /// The version that it replaces, which must be the latest; 0 for none.
    pub base: u64,
    /// The whole new document.
    pub settings: S,
    /// For the history.
    #[serde(default)]
    pub note: String,
    /// Only validate.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response to a [`Change`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Accepted {
    /// The new version.
    pub version: u64,
    /// The options that it changes.
    pub changed: Vec<String>,
    /// It is undone unless a [`Confirmation`] follows.
    pub unconfirmed: bool,
    /// The masters that have validated it.
    pub masters: Vec<String>,
    /// Changed options that each of those masters overrides.
    pub shadowed: Vec<String>,
    /// Where it will not take effect, or not yet.
    pub warnings: Vec<String>,
}

/// Shows that an administrator has access under a version.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Confirmation {
    /// That version.
    pub version: u64,
}
