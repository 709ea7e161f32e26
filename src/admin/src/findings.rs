//! What is wrong with a cluster. `cluster status`, `doctor`, the production checklist, the console and
//! the alerts all show these findings, which the masters make.

mod backups;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::network::NetworkStatus;
use crate::operations::Operation;

/// The part of a cluster that a finding is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names say it")]
pub enum Area {
    Masters,
    Nodes,
    Network,
    Storage,
    /// Those on the masters' disks.
    Backups,
    /// The backups in the bucket.
    OffSite,
    /// The backups of the claims' contents.
    VolumeBackups,
    Certificates,
    Settings,
    Controllers,
    Operations,
    /// One that only a later version knows.
    #[serde(other)]
    Other,
}

impl Area {
    /// All that this version reports.
    pub const ALL: &[Self] = &[
        Self::Masters,
        Self::Nodes,
        Self::Network,
        Self::Storage,
        Self::Backups,
        Self::OffSite,
        Self::VolumeBackups,
        Self::Certificates,
        Self::Settings,
        Self::Controllers,
        Self::Operations,
    ];

    /// As in JSON.
    pub fn name(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().to_owned()
    }
}

/// A problem, or something that could not be checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// What it is about.
    pub area: Area,
    /// One line, as in `problems`.
    pub problem: String,
    /// What to do. Commands are in backticks.
    pub remedy: String,
}

impl Finding {
    /// Nodes and other servers write parts of the texts, which end up on a terminal.
    pub fn new(area: Area, problem: impl AsRef<str>, remedy: impl AsRef<str>) -> Self {
        let [problem, remedy] = [problem.as_ref(), remedy.as_ref()].map(|text| text.replace(char::is_control, " "));
        Self { area, problem, remedy }
    }
}

/// What `/barque/v1/cluster?full=true` adds to the status.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// Everything in `problems`, in the same order.
    pub findings: Vec<Finding>,
    /// The state of some areas, in a line each.
    pub summary: BTreeMap<Area, String>,
    /// The unfinished operations.
    pub operations: Vec<Operation>,
    /// The Pod network.
    pub network: NetworkStatus,
}

impl Health {
    /// The findings of one area.
    pub fn of(&self, area: Area) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.area == area)
    }

    /// Adds a summary for each place to which these masters schedule backups, and a finding if the newest one
    /// there is missing, old or outdated.
    pub fn add_backups(&mut self, masters: &[BackupHealth]) {
        for (area, line, finding) in backups::of_backups(masters) {
            self.summary.insert(area, line);
            self.findings.extend(finding);
        }
    }
}

/// What one master knows of the newest backup in a place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum NewestBackup {
    /// It could not look.
    Unknown { why: String },
    /// There is none since the cluster was made, restored or recovered.
    Missing,
    /// `lacks` names what has changed since, such as `CA`.
    Found { age_seconds: u64, lacks: Vec<String> },
}

/// The scheduled backups as one master sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupHealth {
    /// Their interval.
    pub every_minutes: u64,
    /// On its own disk.
    pub local: NewestBackup,
    /// It has just started or seen a change, and is about to take one.
    pub is_due: bool,
    /// Its bucket's URL, and what that holds.
    pub off_site: Option<(String, NewestBackup)>,
}

impl BackupHealth {
    /// Without a bucket.
    pub fn new(every_minutes: u64, local: NewestBackup) -> Self {
        Self { every_minutes, local, is_due: false, off_site: None }
    }
}
