//! What a drill found.

use std::fmt::Write as _;
use std::time::Duration;

use barque_chaos::history::appends::{LOST_APPEND, TWO_WRITERS};
use barque_chaos::history::{Operation, Outcome, Violation, gaps};
use clap::ValueEnum;
use serde::Serialize;

use super::impact::{Impact, Route};
use super::steady::Steady;
use super::traffic::TIMEOUT;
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
    /// What the application's users saw.
    pub impact: Impact,
    /// Why the application did not recover, if it did not.
    pub unrecovered: Option<String>,
}

/// All rounds together.
#[derive(Debug)]
pub struct Report {
    pub rounds: Vec<Round>,
    pub request_timeout: Duration,
    steady: Option<Steady>,
    not_measured: Vec<String>,
    answered: usize,
    unknown: usize,
    violations: Vec<String>,
    disturbed: Vec<String>,
    appends: Option<Appends>,
}

/// What the stateful writer's file showed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Appends {
    acknowledged: u64,
    any_lost: bool,
    second_writer: bool,
}

impl Appends {
    pub fn new(acknowledged: u64, violations: &[Violation]) -> Self {
        let found = |kind: &str| violations.iter().any(|violation| violation.kind == kind);
        Self { acknowledged, any_lost: found(LOST_APPEND), second_writer: found(TWO_WRITERS) }
    }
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
    full_strength: Option<Gap>,
    traffic: Vec<Traffic>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stateful_write_gap: Option<Gap>,
}

/// One route over all rounds of a fault.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Traffic {
    through: Route,
    requests: usize,
    failed: usize,
    longest_outage: Gap,
    last_failure: Gap,
}

fn traffic<'a>(route: Route, rounds: impl Iterator<Item = &'a Round>) -> Option<Traffic> {
    let all: Vec<_> = rounds.filter_map(|round| round.impact.figures(route)).collect();
    Some(Traffic {
        through: route,
        requests: all.iter().map(|figures| figures.requests).sum(),
        failed: all.iter().map(|figures| figures.failed).sum(),
        longest_outage: gap(all.iter().map(|figures| Some(figures.longest_outage)))?,
        last_failure: gap(all.iter().map(|figures| Some(figures.last_failure)))?,
    })
}

pub fn seconds(nanoseconds: u64) -> String {
    format!("{:.2} s", nanoseconds as f64 / 1e9)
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
pub fn name(fault: Fault) -> String {
    fault.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

impl Round {
    /// One line for people who wait.
    pub fn line(&self) -> String {
        let gap = |gap: Option<u64>| gap.map_or("none".to_owned(), |gap| format!("{:.0} ms", milliseconds(gap)));
        let mut line = format!(
            "{} {}: {}; next write after {}, read {}, watch {}",
            name(self.fault),
            self.number,
            self.victims.join(", "),
            gap(self.write_gap),
            gap(self.read_gap),
            gap(self.watch_gap)
        );
        let failed = |route: Route| Some(format!("{} {}", route.label(), self.impact.figures(route)?.failed));
        let failed: Vec<String> = Route::ALL.into_iter().filter_map(failed).collect();
        if !failed.is_empty() {
            line += &format!("; failed requests: {}; {}", failed.join(", "), self.strength());
        }
        if let Some(time) = self.impact.append_gap {
            line += &format!("; stateful write gap {}", seconds(time));
        }
        line
    }

    /// What became of the application's replicas.
    pub fn strength(&self) -> String {
        match self.impact.full_strength() {
            Some(0) => "no replica lost".to_owned(),
            Some(time) => format!("full strength after {}", seconds(time)),
            None => "full strength not reached".to_owned(),
        }
    }

    fn is_unfinished(&self) -> bool {
        self.write_gap.is_none() || self.unrecovered.is_some()
    }
}

impl Report {
    /// A report.
    pub fn new(rounds: Vec<Round>, operations: &[Operation], violations: Vec<String>, disturbed: Vec<String>) -> Self {
        let unknown = operations.iter().filter(|operation| operation.open()).count();
        let refused = operations.iter().filter(|operation| operation.outcome == Outcome::Refused).count();
        Self {
            rounds,
            answered: operations.len() - unknown - refused,
            unknown,
            violations,
            disturbed,
            not_measured: Vec::new(),
            appends: None,
            request_timeout: TIMEOUT,
            steady: None,
        }
    }

    /// Names the routes that were not measured, each with the reason.
    pub fn without(self, not_measured: Vec<String>) -> Self {
        Self { not_measured, ..self }
    }

    /// Adds the findings about the stateful writer, if there was one.
    pub fn with_appends(self, appends: Option<Appends>) -> Self {
        Self { appends, ..self }
    }

    /// Adds what happened before the first fault, if that was watched.
    pub fn with_steady(self, steady: Option<Steady>) -> Self {
        Self { steady, ..self }
    }

    /// Says after how long a request counted as failed.
    pub fn with_request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout, ..self }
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
                    unfinished: of().filter(|round| round.is_unfinished()).count(),
                    write: gap(of().map(|round| round.write_gap)),
                    read: gap(of().map(|round| round.read_gap)),
                    watch: gap(of().map(|round| round.watch_gap)),
                    detection: gap(of().map(|round| round.detection)),
                    longest_write_pause: gap(of().map(|round| Some(round.longest_write_pause))),
                    full_strength: gap(of()
                        .filter(|round| round.impact.wanted > 0)
                        .map(|round| round.impact.full_strength())),
                    traffic: Route::ALL.into_iter().filter_map(|route| traffic(route, of())).collect(),
                    stateful_write_gap: gap(of().map(|round| round.impact.append_gap)),
                }
            })
            .collect()
    }

    /// For machines.
    pub fn json(&self) -> String {
        let mut value = serde_json::json!({
            "faults": self.lines(),
            "answered": self.answered,
            "unknown": self.unknown,
            "violations": self.violations,
            "podsDisturbed": self.disturbed,
            "notMeasured": self.not_measured,
            "notRecovered": self.unrecovered(),
        });
        if let Some(appends) = &self.appends {
            value["stateful"] = serde_json::json!(appends);
        }
        if let Some(steady) = &self.steady {
            value["steady"] = serde_json::json!(steady);
        }
        format!("{value:#}")
    }

    /// For people.
    pub fn text(&self) -> String {
        let mut text = String::from(
            "\nFAULT            ROUNDS  WRITE median/p99   READ median/p99    WATCH median/p99   NEW LEADER median\n",
        );
        for [fault, rounds, write, read, watch, leader] in self.api_rows() {
            // Writing to a String does not fail.
            let _ = writeln!(text, "{fault:<18} {rounds:>4}  {write:<17}  {read:<17}  {watch:<17}  {leader}");
        }
        let rows = self.traffic_rows();
        if !rows.is_empty() {
            text.push('\n');
            let head =
                ["FAULT", "THROUGH", "FAILED", "LONGEST OUTAGE", "LAST FAILURE", "FULL STRENGTH (median / worst)"];
            for [fault, route, failed, outage, last, strength] in [head.map(str::to_owned)].into_iter().chain(rows) {
                let _ = writeln!(text, "{fault:<18} {route:<11} {failed:<14} {outage:<15} {last:<15} {strength}");
            }
        }
        let rows = self.stateful_rows();
        if !rows.is_empty() {
            text.push_str("\nFAULT              STATEFUL WRITE GAP (median / worst)\n");
            for [fault, times] in rows {
                let _ = writeln!(text, "{fault:<18} {times}");
            }
        }
        format!("{text}\n{}", self.findings())
    }

    /// For each fault: its name, and the stateful writer's write gap. Empty without that writer.
    pub fn stateful_rows(&self) -> Vec<[String; 2]> {
        let row = |line: Line| {
            let times = line.stateful_write_gap?;
            Some([line.fault, format!("{:.1} / {:.1} s", times.median_ms / 1e3, times.longest_ms / 1e3)])
        };
        self.lines().into_iter().filter_map(row).collect()
    }

    /// For each fault: name, rounds, the gaps of writes, reads and watches, and the time to a new leader.
    pub fn api_rows(&self) -> Vec<[String; 6]> {
        let cell =
            |gap: Option<Gap>| gap.map_or("-".to_owned(), |gap| format!("{:.0} / {:.0} ms", gap.median_ms, gap.p99_ms));
        let row = |line: Line| {
            let leader = line.detection.map_or("-".to_owned(), |gap| format!("{:.0} ms", gap.median_ms));
            [line.fault, line.rounds.to_string(), cell(line.write), cell(line.read), cell(line.watch), leader]
        };
        self.lines().into_iter().map(row).collect()
    }

    /// For each fault and route: their names, failed requests, longest outage, last failure, time to full strength.
    pub fn traffic_rows(&self) -> Vec<[String; 6]> {
        let cell = |gap: &Gap| format!("{:.1} / {:.1} s", gap.median_ms / 1e3, gap.longest_ms / 1e3);
        let mut rows = Vec::new();
        for line in self.lines() {
            rows.extend(line.traffic.iter().map(|traffic| {
                [
                    line.fault.clone(),
                    traffic.through.label().to_owned(),
                    format!("{} of {}", traffic.failed, traffic.requests),
                    cell(&traffic.longest_outage),
                    cell(&traffic.last_failure),
                    line.full_strength.as_ref().map_or("not reached".to_owned(), cell),
                ]
            }));
        }
        rows
    }

    fn unrecovered(&self) -> Option<&str> {
        self.rounds.last()?.unrecovered.as_deref()
    }

    /// The reasons for the verdict, one on each line.
    pub fn findings(&self) -> String {
        let mut text = String::new();
        if let Some(steady) = &self.steady {
            let _ = writeln!(text, "{}", steady.line());
        }
        for note in &self.not_measured {
            let _ = writeln!(text, "Not measured: {note}");
        }
        if let Some(why) = self.unrecovered() {
            let _ = writeln!(text, "The drill stopped because the application did not recover: {why}");
        }
        let _ = writeln!(text, "{} requests completed, {} with unknown outcome", self.answered, self.unknown);
        if let Some(Appends { acknowledged, any_lost, second_writer }) = &self.appends {
            let lost = if *any_lost { "SOME LOST" } else { "none lost" };
            let second = if *second_writer { "TWO WRITERS AT ONCE" } else { "no second writer" };
            let _ = writeln!(text, "Stateful writer: {acknowledged} appends acknowledged, {lost}, {second}");
        }
        let disturbed = if self.disturbed.is_empty() { "none".to_owned() } else { self.disturbed.join(", ") };
        let _ = writeln!(text, "Pods disturbed: {disturbed}");
        match self.violations.len() {
            0 => text.push_str("The history of all requests is linearizable.\n"),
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
        let unfinished = self.rounds.iter().filter(|round| round.is_unfinished()).count();
        if self.violations.is_empty() && self.disturbed.is_empty() && unfinished == 0 {
            return self.steady.as_ref().map_or(Ok(()), Steady::verdict);
        }
        Err(DrillError::Failed { violations: self.violations.len(), disturbed: self.disturbed.len(), unfinished })
    }
}
