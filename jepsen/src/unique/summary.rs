//! What a run with unique Pods found.

use std::collections::BTreeSet;

use barque_history::Violation;
use serde::Serialize;

use crate::verdict::Verdict;

/// One step and its effect.
#[derive(Debug, Serialize)]
pub struct Record {
    pub step: String,
    /// The host that it was aimed at, if it hits one.
    pub host: &'static str,
    /// From its start until all writers wrote again.
    pub seconds: u64,
    /// The writers that got another container.
    pub restarted: Vec<&'static str>,
}

impl Record {
    /// One line of progress.
    pub fn line(&self) -> String {
        let restarted = if self.restarted.is_empty() { "none".to_owned() } else { self.restarted.join(", ") };
        format!("{} ({}): {} s; new containers: {restarted}", self.step, self.host, self.seconds)
    }
}

/// The outcome of a run.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    pub seed: u64,
    pub lease_seconds: u64,
    pub rounds: Vec<Record>,
    /// The number of acknowledged appends of all writers.
    pub acknowledged: u64,
    pub violations: Vec<Violation>,
    /// Why the run was aborted.
    pub broken: Option<String>,
}

impl Summary {
    pub fn verdict(&self) -> Verdict {
        Verdict::of(&self.violations, self.broken.is_none())
    }

    /// The kinds of its violations.
    pub fn kinds(&self) -> BTreeSet<&'static str> {
        self.violations.iter().map(|violation| violation.kind).collect()
    }

    /// The findings and the verdict.
    pub fn text(&self) -> String {
        let mut lines: Vec<String> =
            self.violations.iter().map(|violation| format!("{}: {}", violation.kind, violation.detail)).collect();
        lines.extend(self.broken.iter().map(|why| format!("aborted: {why}")));
        let (verdict, rounds, count) = (self.verdict().headline(), self.rounds.len(), self.acknowledged);
        let (lease, seed) = (self.lease_seconds, self.seed);
        lines.push(format!("{verdict}; {rounds} rounds; {count} acknowledged appends; lease {lease} s; seed {seed}"));
        lines.join("\n")
    }
}
