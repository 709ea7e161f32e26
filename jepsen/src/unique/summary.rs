//! What a run with unique Pods found.

use serde::Serialize;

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
pub type Summary = crate::writers::run::Summary<Record>;

impl Summary {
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
