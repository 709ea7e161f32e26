//! What is wrong with a cluster. `cluster status`, `doctor`, the production checklist, the console and
//! the alerts all show these findings, which the masters make.

mod advisory;
mod backups;

use std::collections::BTreeMap;
use std::fmt;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use serde::{Deserialize, Serialize};

use crate::network::NetworkStatus;
use crate::operations::Operation;

/// The part of a cluster that a finding is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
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
    /// What Barque installs, and workloads that lack replicas.
    Workloads = 12,
    /// Webhooks, aggregated APIs, and clients at their limits.
    Api,
    Notifications,
    /// One that only a later version knows.
    #[serde(other)]
    Other = 11,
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
        Self::Workloads,
        Self::Api,
        Self::Notifications,
    ];

    /// As in JSON.
    pub fn name(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().to_owned()
    }
}

/// How urgent something is. The names are those of Prometheus' convention.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// It normally ends by itself, as an upgrade does.
    Info = 0,
    /// Something does not run, or data is at risk.
    Critical = 2,
    /// It needs attention, though not at night. So does a severity that only a later version knows.
    #[default]
    #[serde(other)]
    Warning = 1,
}

impl fmt::Display for Severity {
    /// As in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(serde_json::json!(self).as_str().unwrap_or_default())
    }
}

/// A problem, or something that could not be checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What it is about.
    pub area: Area,
    /// One line, as in `problems`.
    pub problem: String,
    /// What to do. Commands are in backticks.
    pub remedy: String,
    /// The kind of problem, such as `MasterDown`.
    #[serde(default)]
    pub code: String,
    /// Tells findings of one code apart. Unlike the text, it stays the same while the problem lasts.
    #[serde(default)]
    pub subject: String,
    /// How urgent it is.
    #[serde(default)]
    pub severity: Severity,
    /// When it began, or was first seen; RFC 3339.
    #[serde(default)]
    pub since: Option<String>,
    /// The machines or objects that share the problem. A further one is reported again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// The workloads that lack replicas because of it, in a line.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub impact: String,
    /// It is not in `problems`, and so does not fail `status --check`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub advisory: bool,
    /// Stable names of what else it covers, such as workloads, but never Pods. A further one is reported again.
    /// Only the master that made the finding has them.
    #[serde(skip)]
    pub affected: Vec<String>,
    /// A drain explains it. Only the findings that the leader records have this mark.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub planned: bool,
}

/// Nodes, users and other servers write parts of the texts, which end up on a terminal.
fn one_line(text: impl AsRef<str>) -> String {
    text.as_ref().replace(char::is_control, " ")
}

impl Finding {
    /// The code of a check that could not run. While it stands, no finding of its area counts as resolved.
    pub const NOT_CHECKED: &str = "NotChecked";

    /// A warning without a code.
    pub fn new(area: Area, problem: impl AsRef<str>, remedy: impl AsRef<str>) -> Self {
        Self {
            area,
            problem: one_line(problem),
            remedy: one_line(remedy),
            code: String::new(),
            subject: String::new(),
            severity: Severity::Warning,
            since: None,
            objects: Vec::new(),
            impact: String::new(),
            advisory: false,
            affected: Vec::new(),
            planned: false,
        }
    }

    /// Sets the code and the severity.
    pub fn coded(self, code: &str, severity: Severity) -> Self {
        Self { code: code.to_owned(), severity, ..self }
    }

    /// Sets the subject.
    pub fn about(self, subject: impl AsRef<str>) -> Self {
        Self { subject: one_line(subject), ..self }
    }

    /// Sets the objects.
    pub fn shared_by(self, objects: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self { objects: objects.into_iter().map(one_line).collect(), ..self }
    }

    /// Sets what is affected.
    pub fn affecting(self, names: impl IntoIterator<Item = String>) -> Self {
        Self { affected: names.into_iter().collect(), ..self }
    }

    /// Sets the start, where the check knows it.
    pub fn began(self, time: Option<Timestamp>) -> Self {
        Self { since: time.map(format_time), ..self }
    }

    /// What identifies the problem from one evaluation to the next.
    pub fn key(&self) -> String {
        format!("{}/{}/{}", self.area.name(), self.code, self.subject)
    }
}

/// What `/barque/v1/cluster?full=true` adds to the status.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// Everything in `problems`, in the same order, and then the advisory ones.
    pub findings: Vec<Finding>,
    /// The state of some areas, in a line each.
    pub summary: BTreeMap<Area, String>,
    /// The unfinished operations.
    pub operations: Vec<Operation>,
    /// The Pod network.
    pub network: NetworkStatus,
    /// Workloads that fail for reasons of their own. They are not in `problems`.
    #[serde(default)]
    pub applications: Vec<Finding>,
}

impl Health {
    /// The problems of an area, without advisory findings.
    pub fn of(&self, area: Area) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.area == area && !finding.advisory)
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
