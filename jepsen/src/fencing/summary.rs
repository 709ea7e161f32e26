//! What a fencing run found.

use std::collections::BTreeSet;

use barque_chaos::history::gaps;
use serde::Serialize;

use crate::writers::scenario::Scenario;

/// One fault and what the writer's client saw of it.
#[derive(Debug, Serialize)]
pub struct Round {
    pub fault: Scenario,
    /// The writer's host before the fault.
    pub host: String,
    pub leader: String,
    /// The longest time without an acknowledged append.
    pub gap_ms: u64,
    /// From the fault until a new container acknowledged an append, if one took over.
    pub takeover_ms: Option<u64>,
    /// Whether the writer runs on another host afterwards.
    pub moved: bool,
    /// Whether the watchdog reset the host.
    pub reset: bool,
}

/// The outcome of a run.
pub type Summary = crate::writers::run::Summary<Round>;

fn seconds(milliseconds: Option<u64>) -> String {
    milliseconds.map_or_else(|| "-".to_owned(), |time| format!("{:.1}", time as f64 / 1e3))
}

/// The median and the worst of a sample.
fn spread(sample: &[u64]) -> String {
    format!("{} / {}", seconds(gaps::quantile(sample, 0.5)), seconds(gaps::quantile(sample, 1.0)))
}

impl Round {
    /// One line of progress.
    pub fn line(&self) -> String {
        let writer = match (self.takeover_ms, self.moved) {
            (None, _) => "kept its container".to_owned(),
            (time, true) => format!("moved after {} s", seconds(time)),
            (time, false) => format!("restarted in place after {} s", seconds(time)),
        };
        let (gap, reset) = (seconds(Some(self.gap_ms)), if self.reset { "; the host was reset" } else { "" });
        let (fault, host, leader) = (self.fault.name(), &self.host, &self.leader);
        format!("{fault} (writer on {host}, leader on {leader}): write gap {gap} s; the writer {writer}{reset}")
    }
}

impl Summary {
    /// A table with a row for each fault, and the findings.
    pub fn text(&self) -> String {
        let mut text = "| fault | rounds | moved | reset | write gap, median / worst (s) | fault to takeover (s) |\n\
                        |---|---|---|---|---|---|\n"
            .to_owned();
        let faults: BTreeSet<Scenario> = self.rounds.iter().map(|round| round.fault).collect();
        for fault in faults {
            let rounds: Vec<&Round> = self.rounds.iter().filter(|round| round.fault == fault).collect();
            let write_gaps: Vec<u64> = rounds.iter().map(|round| round.gap_ms).collect();
            let takeovers: Vec<u64> = rounds.iter().filter_map(|round| round.takeover_ms).collect();
            text.push_str(&format!(
                "| `{}` | {} | {} | {} | {} | {} |\n",
                fault.name(),
                rounds.len(),
                rounds.iter().filter(|round| round.moved).count(),
                rounds.iter().filter(|round| round.reset).count(),
                spread(&write_gaps),
                spread(&takeovers),
            ));
        }
        text.push('\n');
        for violation in &self.violations {
            text.push_str(&format!("{}: {}\n", violation.kind, violation.detail));
        }
        if let Some(why) = &self.broken {
            text.push_str(&format!("aborted: {why}\n"));
        }
        let (verdict, count, lease) = (self.verdict().headline(), self.acknowledged, self.lease_seconds);
        format!("{text}{verdict}; {count} acknowledged appends; lease {lease} s; seed {}", self.seed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::verdict::Verdict;

    #[test]
    fn the_table_has_medians_and_an_aborted_run_no_verdict() {
        let round = |gap_ms| Round {
            fault: Scenario::PowerOff,
            host: "h1".to_owned(),
            leader: "h2".to_owned(),
            gap_ms,
            takeover_ms: None,
            moved: true,
            reset: false,
        };
        let rounds = vec![round(9000), round(1000), round(2500)];
        let summary = Summary { rounds, broken: Some("why".to_owned()), ..Summary::new(0, Duration::ZERO) };
        assert!(summary.text().contains("| `power-off` | 3 | 3 | 0 | 2.5 / 9.0 | - / - |"), "{}", summary.text());
        assert_eq!(summary.verdict(), Verdict::Inconclusive);
    }
}
