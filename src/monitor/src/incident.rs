//! A finding that has lasted, and what each receiver has been told of it.

use std::collections::BTreeMap;

use barque_admin::findings::{Finding, Severity};
use barque_admin::timeline::{Entry, Kind};
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The code of the finding about a receiver, which is its subject.
pub const RECEIVER_FAILING: &str = "ReceiverFailing";
const MAX_CHARS: usize = 600;
const MAX_OBJECTS: usize = 100;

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
    finding
}

impl Incident {
    pub fn new(finding: Finding, is_application: bool) -> Self {
        Self { finding, is_application, is_recorded: false, version: 0, sent: BTreeMap::new(), ended: None }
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
            self.sent.contains_key(receiver) || wants(self.finding.severity, self.is_application)
        };
        self.version > 0 && is_wanted
    }

    pub fn is_known_to(&self, receiver: &str) -> bool {
        self.sent.get(receiver) == Some(&self.version)
    }

    fn kind(&self) -> Kind {
        if self.is_application { Kind::Application } else { Kind::Problem }
    }

    /// Its present state, for the timeline.
    pub fn entry(&self, time: Timestamp) -> Entry {
        let Finding { problem, impact, severity, .. } = &self.finding;
        let text = if impact.is_empty() { problem.clone() } else { format!("{problem}; affects {impact}") };
        Entry::new(time, self.kind(), *severity, text)
    }

    pub fn closing_entry(&self, end: Timestamp) -> Entry {
        let text = format!("resolved: {}", self.finding.problem);
        let mut entry = Entry::new(end, self.kind(), self.finding.severity, text);
        entry.seconds = self.start().map(|start| clock::since(end, start).as_secs());
        entry
    }
}
