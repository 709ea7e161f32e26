//! What a drill found.

use std::fmt::Write as _;

use barque_history::{Operation, Outcome, gaps};
use clap::ValueEnum;
use serde::Serialize;

use super::{DrillError, Fault};

/// Violations shown; the JSON has them all.
const SHOWN: usize = 10;

/// One fault and what clients felt of it. Durations are nanoseconds.
#[derive(Debug)]
pub struct Round {
    /// What was done.
    pub fault: Fault,
    /// How often that makes.
    pub number: u16,
    /// To whom.
    pub victims: Vec<String>,
    /// Until a write was acknowledged that was sent after the fault.
    pub write_gap: Option<u64>,
    /// Until a read was answered.
    pub read_gap: Option<u64>,
    /// The longest time without an acknowledged write, until the fault ended.
    pub longest_write_pause: u64,
    /// Until every watcher had an event.
    pub watch_gap: Option<u64>,
    /// Until some master knew another leader.
    pub detection: Option<u64>,
}

/// All rounds together.
#[derive(Debug)]
pub struct Report {
    rounds: Vec<Round>,
    answered: usize,
    unknown: usize,
    violations: Vec<String>,
    disturbed: Vec<String>,
}

/// Quantiles of a gap over all rounds of a fault, in milliseconds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Gap {
    median_ms: f64,
    p99_ms: f64,
    longest_ms: f64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    fault: String,
    rounds: usize,
    unfinished: usize,
    write: Option<Gap>,
    read: Option<Gap>,
    watch: Option<Gap>,
    detection: Option<Gap>,
    longest_write_pause: Option<Gap>,
}

fn milliseconds(nanoseconds: u64) -> f64 {
    (nanoseconds as f64 / 1e4).round() / 1e2
}

fn gap(sample: impl Iterator<Item = Option<u64>>) -> Option<Gap> {
    let sample: Vec<u64> = sample.flatten().collect();
    let at = |share| gaps::quantile(&sample, share).map(milliseconds);
    Some(Gap { median_ms: at(0.5)?, p99_ms: at(0.99)?, longest_ms: at(1.0)? })
}

/// A name as on the command line.
fn name(fault: Fault) -> String {
    fault.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

impl Round {
    /// One line for people who wait.
    pub fn line(&self) -> String {
        let gap = |gap: Option<u64>| gap.map_or("none".to_owned(), |gap| format!("{:.0} ms", milliseconds(gap)));
        format!(
            "{} {}: {}; next write after {}, read {}, watch {}",
            name(self.fault),
            self.number,
            self.victims.join(", "),
            gap(self.write_gap),
            gap(self.read_gap),
            gap(self.watch_gap)
        )
    }
}

impl Report {
    /// A report.
    pub fn new(rounds: Vec<Round>, operations: &[Operation], violations: Vec<String>, disturbed: Vec<String>) -> Self {
        let unknown = operations.iter().filter(|operation| operation.open()).count();
        let refused = operations.iter().filter(|operation| operation.outcome == Outcome::Refused).count();
        Self { rounds, answered: operations.len() - unknown - refused, unknown, violations, disturbed }
    }

    fn lines(&self) -> Vec<Line> {
        let mut faults: Vec<Fault> = self.rounds.iter().map(|round| round.fault).collect();
        faults.dedup();
        faults
            .into_iter()
            .map(|fault| {
                let of = || self.rounds.iter().filter(move |round| round.fault == fault);
                Line {
                    fault: name(fault),
                    rounds: of().count(),
                    unfinished: of().filter(|round| round.write_gap.is_none()).count(),
                    write: gap(of().map(|round| round.write_gap)),
                    read: gap(of().map(|round| round.read_gap)),
                    watch: gap(of().map(|round| round.watch_gap)),
                    detection: gap(of().map(|round| round.detection)),
                    longest_write_pause: gap(of().map(|round| Some(round.longest_write_pause))),
                }
            })
            .collect()
    }

    /// For machines.
    pub fn json(&self) -> String {
        let value = serde_json::json!({
            "faults": self.lines(),
            "answered": self.answered,
            "unknown": self.unknown,
            "violations": self.violations,
            "podsDisturbed": self.disturbed,
        });
        format!("{value:#}")
    }

    /// For people.
    pub fn text(&self) -> String {
        let mut text = String::from(
            "\nFAULT            ROUNDS  WRITE median/p99   READ median/p99    WATCH median/p99   NEW LEADER median\n",
        );
        let cell = |gap: &Option<Gap>| {
            gap.as_ref().map_or("-".to_owned(), |gap| format!("{:.0} / {:.0} ms", gap.median_ms, gap.p99_ms))
        };
        for line in self.lines() {
            let leader = line.detection.as_ref().map_or("-".to_owned(), |gap| format!("{:.0} ms", gap.median_ms));
            let (write, read, watch) = (cell(&line.write), cell(&line.read), cell(&line.watch));
            // Writing to a String does not fail.
            let _ =
                writeln!(text, "{:<16} {:>6}  {write:<17}  {read:<17}  {watch:<17}  {leader}", line.fault, line.rounds);
        }
        let _ = writeln!(text, "\n{} calls answered, {} with unknown outcome", self.answered, self.unknown);
        let disturbed = if self.disturbed.is_empty() { "none".to_owned() } else { self.disturbed.join(", ") };
        let _ = writeln!(text, "Pods disturbed: {disturbed}");
        match self.violations.len() {
            0 => text.push_str("Every answer is explained by one order of all calls: linearizable.\n"),
            count => {
                let _ = writeln!(text, "{count} VIOLATIONS:");
                for violation in self.violations.iter().take(SHOWN) {
                    let _ = writeln!(text, "  {violation}");
                }
            }
        }
        text
    }

    /// Whether the cluster passed.
    ///
    /// # Errors
    /// When it did not.
    pub fn verdict(&self) -> Result<(), DrillError> {
        let unfinished = self.rounds.iter().filter(|round| round.write_gap.is_none()).count();
        if self.violations.is_empty() && self.disturbed.is_empty() && unfinished == 0 {
            return Ok(());
        }
        Err(DrillError::Failed { violations: self.violations.len(), disturbed: self.disturbed.len(), unfinished })
    }
}
