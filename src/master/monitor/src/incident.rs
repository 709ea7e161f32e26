//! A finding that has lasted, and what each receiver has been told of it.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::findings::{Finding, Severity};
use barque_admin::timeline::{Entry, Kind};
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The code of the finding about a receiver, which is its subject.
pub const RECEIVER_FAILING: &str = "ReceiverFailing";
const MAX_CHARS: usize = 600;
pub const MAX_OBJECTS: usize = 100;
pub const MAX_EXTENT: usize = 4_096;
/// Of one incident at one webhook. Only failed requests leave more than two.
const MAX_ALERTS: usize = 16;

/// The labels that tell the alerts of one incident apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// `None` in the group that all findings share: for a grouped webhook, or from a leader of 0.4.0.
    pub escalation: Option<u32>,
    pub severity: Severity,
}

/// Stored, so that the next leader neither forgets nor repeats it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Incident {
    pub finding: Finding,
    pub is_application: bool,
    /// The timeline has its beginning.
    pub is_recorded: bool,
    /// Zero until it is due to be sent. It rises when the problem gets worse, and when it ends.
    pub version: u32,
    /// The version that each receiver has.
    pub sent: BTreeMap<String, u32>,
    /// Unix time.
    pub ended: Option<i64>,
    /// The [`extent`] that has been reported. A leader of 0.4.0 stores none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extent: Option<BTreeSet<u32>>,
    /// By webhook; see [`Incident::firing`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub alerts: BTreeMap<String, Vec<Alert>>,
}

/// Digests of a finding's objects and of what it affects. The names would be too large to store.
pub fn extent(finding: &Finding) -> BTreeSet<u32> {
    let digests = finding.objects.iter().chain(&finding.affected).take(MAX_EXTENT).map(Sha256::digest);
    digests.map(|it| u32::from_be_bytes([it[0], it[1], it[2], it[3]])).collect()
}

/// A copy that is small enough to store.
pub fn bounded(finding: &Finding) -> Finding {
    let mut finding = finding.clone();
    for text in [&mut finding.problem, &mut finding.remedy, &mut finding.impact] {
        *text = text.chars().take(MAX_CHARS).collect();
    }
    finding.objects.sort();
    finding.objects.dedup();
    finding.objects.truncate(MAX_OBJECTS);
    finding.affected.clear();
    finding
}

impl Incident {
    pub fn new(finding: Finding, is_application: bool) -> Self {
        Self {
            finding,
            is_application,
            is_recorded: false,
            version: 0,
            sent: BTreeMap::new(),
            ended: None,
            extent: None,
            alerts: BTreeMap::new(),
        }
    }

    pub fn start(&self) -> Option<Timestamp> {
        self.finding.since.as_ref()?.parse().ok()
    }

    /// Whoever has heard of a problem also hears of its end, whatever its severity is by then. All others hear of a
    /// receiver that fails, since it may be the only one for warnings.
    pub fn concerns(&self, receiver: &str, wants: impl Fn(Severity, bool) -> bool) -> bool {
        let is_wanted = if self.finding.code == RECEIVER_FAILING {
            self.finding.subject != receiver
        } else {
            self.sent.contains_key(receiver)
                || self.alerts.contains_key(receiver)
                || wants(self.finding.severity, self.is_application)
        };
        self.version > 0 && is_wanted
    }

    pub fn is_known_to(&self, receiver: &str) -> bool {
        self.sent.get(receiver) == Some(&self.version)
    }

    /// The alerts that a webhook may have seen fire, and has not seen resolved; oldest first.
    pub fn firing(&self, receiver: &str) -> Vec<Alert> {
        match self.alerts.get(receiver) {
            _ if self.ended.is_some() && self.is_known_to(receiver) => Vec::new(),
            Some(alerts) => alerts.clone(),
            None if self.sent.contains_key(receiver) => {
                vec![Alert { escalation: None, severity: self.finding.severity }]
            }
            None => Vec::new(),
        }
    }

    /// At the limit, it takes the place of the last failed attempt.
    pub fn add_firing(&mut self, receiver: &str, alert: Alert) {
        let mut firing = self.firing(receiver);
        firing.retain(|it| *it != alert);
        firing.truncate(MAX_ALERTS - 1);
        firing.push(alert);
        self.alerts.insert(receiver.to_owned(), firing);
    }

    /// Takes over the unresolved alerts of an earlier incident with the same key.
    pub fn inherit_alerts(&mut self, earlier: &Self) {
        for receiver in earlier.sent.keys().chain(earlier.alerts.keys()) {
            for alert in earlier.firing(receiver) {
                self.add_firing(receiver, alert);
            }
        }
    }

    fn kind(&self) -> Kind {
        if self.is_application { Kind::Application } else { Kind::Problem }
    }

    /// Its present state, for the timeline.
    pub fn entry(&self, time: Timestamp) -> Entry {
        let Finding { problem, impact, severity, .. } = &self.finding;
        let text = if impact.is_empty() { problem.clone() } else { format!("{problem}; affects {impact}") };
        let mut entry = Entry::new(time, self.kind(), *severity, text);
        entry.finding = self.finding.key();
        entry
    }

    pub fn closing_entry(&self, end: Timestamp) -> Entry {
        let text = format!("resolved: {}", self.finding.problem);
        let mut entry = Entry::new(end, self.kind(), self.finding.severity, text);
        entry.seconds = self.start().map(|start| clock::since(end, start).as_secs());
        entry
    }
}
