//! What users got from one run, and its comparison with the control. No I/O.

use std::collections::BTreeMap;
use std::fmt;

use barque_chaos::history::Violation;
use serde::{Deserialize, Serialize};

/// For reads and writes, because the two runs draw different delays.
const TOLERANCE_PERCENT: usize = 3;

/// What is counted as served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Metric {
    Reads,
    Writes,
    /// To the application.
    Requests,
    /// Of working replicas, up to the desired number.
    ReplicaSeconds,
}

/// What the actions must do, besides doing no harm and coming to rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expectation {
    /// Nothing: there is no better place.
    HoldsBack,
    /// Something, or the run has tested nothing.
    Acts,
    /// Something that serves more than the control.
    Helps,
}

/// The result of one run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The length of the run, from the fault on.
    seconds: u64,
    served: BTreeMap<Metric, usize>,
    /// The seconds in which a Raft term began, or a Pod was created or deleted.
    pub actions: Vec<u64>,
}

impl Outcome {
    pub fn new(seconds: u64) -> Self {
        Self { seconds, served: BTreeMap::new(), actions: Vec::new() }
    }

    pub fn count(&mut self, metric: Metric, amount: usize) {
        *self.served.entry(metric).or_default() += amount;
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "served {:?} in {} s; acted at {:?}", self.served, self.seconds, self.actions)
    }
}

/// Judges the run with the actions `on`. It must be at rest in its last third.
pub fn compare(on: &Outcome, off: &Outcome, expectation: Expectation) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut report = |kind: &'static str, detail: String| found.push(Violation { kind, detail });
    for (metric, &control) in &off.served {
        let served = on.served[metric];
        let tolerance = match metric {
            Metric::Reads | Metric::Writes => control * TOLERANCE_PERCENT / 100,
            Metric::Requests | Metric::ReplicaSeconds => 0,
        };
        let detail = format!("{metric:?}: {served} with the actions, {control} without");
        if served + tolerance < control {
            report("serves-less", detail);
        } else if served == 0 {
            report("serves-nothing", detail);
        } else if expectation == Expectation::Helps && *metric == Metric::ReplicaSeconds && served == control {
            report("does-not-help", detail);
        }
    }
    if let Some(last) = on.actions.last().filter(|last| **last > on.seconds * 2 / 3) {
        report("never-rests", format!("it still acted after {last} of {} s", on.seconds));
    }
    match (expectation == Expectation::HoldsBack, on.actions.first()) {
        (true, Some(first)) => report("needless-action", format!("it acted after {first} s, with no better place")),
        (false, None) => report("no-action", "the actions were on, and none happened".to_owned()),
        _ => {}
    }
    found
}
