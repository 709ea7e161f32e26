//! What has happened in a cluster, as `/barque/v1/cluster/timeline` lists it.

use std::fmt;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use serde::{Deserialize, Serialize};

use crate::findings::Severity;

/// What an entry is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A finding began, grew or ended.
    Problem,
    /// The same for a workload that fails for reasons of its own.
    Application,
    /// The quorum was lost for a time.
    Outage,
    /// A master became the leader.
    Leader,
    /// An operation began or ended, or the settings changed.
    Operation,
    /// A release was applied, judged or rolled back.
    Release,
    /// Pods or an address left a node.
    Failover,
    /// One that only a later version knows.
    #[serde(other)]
    Other,
}

impl fmt::Display for Kind {
    /// As in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(serde_json::json!(self).as_str().unwrap_or_default())
    }
}

/// One thing that happened. Masters store it in this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// When, RFC 3339. For an outage, when it began.
    pub time: String,
    /// What it is about.
    pub kind: Kind,
    /// How urgent it was.
    pub severity: Severity,
    /// One line.
    pub text: String,
    /// The length of an outage, or of a problem that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The key of the finding that began or changed. Leaders of 0.4.0 record none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub finding: String,
    /// That finding has not ended yet. This is set when the entry is read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
}

impl Entry {
    /// Without a length.
    pub fn new(time: Timestamp, kind: Kind, severity: Severity, text: impl AsRef<str>) -> Self {
        Self {
            time: format_time(time),
            kind,
            severity,
            text: text.as_ref().replace(char::is_control, " "),
            seconds: None,
            finding: String::new(),
            open: false,
        }
    }
}

/// The entries of a period.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    /// Oldest first.
    pub entries: Vec<Entry>,
    /// Why entries of the period may be missing, in a line each.
    pub warnings: Vec<String>,
}
