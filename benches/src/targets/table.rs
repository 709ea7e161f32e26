//! Rows of the table of targets, and when one may say "met".

use serde::Serialize;

/// What stands above the rows.
pub const HEAD: &str = "| target | clause | aim | measured | met? |\n|--:|---|---|---|---|";
/// So much of the reason for a failure fits into a row.
const REASON_CHARS: usize = 160;

/// What a measurement says about a clause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Met,
    NotMet,
    /// The figure is good, but from a smaller size than the clause names.
    Smaller,
    /// The aim is a ratio to Kubernetes, which does not run here.
    NeedsKubernetes,
    /// The clause names no figure to compare with.
    Shown,
    /// A test holds the clause; it is not run here.
    Tested,
    NotMeasured,
    Failed,
}

/// One clause.
#[derive(Debug, Serialize)]
pub struct Row {
    pub target: u8,
    pub clause: String,
    pub aim: String,
    pub measured: String,
    pub verdict: Verdict,
}

impl Row {
    /// Of no target yet.
    pub fn new(clause: &str, aim: &str, measured: &str, verdict: Verdict) -> Self {
        Self { target: 0, clause: clause.to_owned(), aim: aim.to_owned(), measured: measured.to_owned(), verdict }
    }

    /// A figure that is to reach its aim.
    pub fn at_least(clause: &str, aim: f64, measured: f64, unit: &str) -> Self {
        Self::judged(clause, &format!("≥ {aim}"), measured, unit, measured >= aim)
    }

    /// A figure that is not to exceed its aim.
    pub fn at_most(clause: &str, aim: f64, measured: f64, unit: &str) -> Self {
        Self::judged(clause, &format!("≤ {aim}"), measured, unit, measured <= aim)
    }

    fn judged(clause: &str, aim: &str, measured: f64, unit: &str, met: bool) -> Self {
        let decimals: usize = if measured >= 100.0 || measured.fract() == 0.0 { 0 } else { 2 };
        let verdict = if met { Verdict::Met } else { Verdict::NotMet };
        Self::new(clause, &format!("{aim} {unit}"), &format!("{measured:.decimals$} {unit}"), verdict)
    }

    /// A measurement without a result.
    pub fn failed(name: &str, reason: &str) -> Self {
        let reason: String = reason.replace(['\n', '|'], " ").chars().take(REASON_CHARS).collect();
        Self::new(name, "–", &reason, Verdict::Failed)
    }

    /// Measured with `taken` of something of which the clause has `named`.
    pub fn sized(mut self, taken: usize, named: usize, what: &str) -> Self {
        if taken < named {
            self.measured.push_str(&format!(", with only {taken} {what}"));
            if self.verdict == Verdict::Met {
                self.verdict = Verdict::Smaller;
            }
        }
        self
    }
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { target, clause, aim, measured, verdict } = self;
        let verdict = match verdict {
            Verdict::Met => "met",
            Verdict::NotMet => "**not met**",
            Verdict::Smaller => "unknown at full size",
            Verdict::NeedsKubernetes => "see `make bench-kubernetes`",
            Verdict::Shown => "–",
            Verdict::Tested => "see `make test-all`",
            Verdict::NotMeasured => "not measured",
            Verdict::Failed => "**failed**",
        };
        write!(f, "| {target} | {clause} | {aim} | {measured} | {verdict} |")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_size_meets_nothing() {
        let row = |measured, taken| Row::at_most("start", 10.0, measured, "s").sized(taken, 1_000, "objects");
        assert_eq!(row(2.5, 1_000).to_string(), "| 0 | start | ≤ 10 s | 2.50 s | met |");
        assert_eq!(row(2.5, 100).measured, "2.50 s, with only 100 objects");
        assert_eq!((row(2.5, 100).verdict, row(11.0, 100).verdict), (Verdict::Smaller, Verdict::NotMet));
        assert_eq!(Row::at_least("rate", 5.0, f64::NAN, "×").verdict, Verdict::NotMet);
    }

    #[test]
    fn a_reason_stays_in_its_cell() {
        assert_eq!(Row::failed("lists", "a|b\nc").to_string(), "| 0 | lists | – | a b c | **failed** |");
    }
}
