//! The nine targets of speed and size: their measurements one after another,
//! and a table that says of each clause whether it is met.

mod steps;
mod table;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use clap::Args;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use serde_json::json;
use table::{Row, Verdict};

use crate::report::Report;

/// Sizes of a quick run are smaller by this factor.
const QUICK: usize = 10;

/// What to measure.
#[derive(Debug, Args)]
pub struct Plan {
    /// These targets only.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u8).range(1..=9))]
    only: Vec<u8>,
    /// One short round of each, at a tenth of the sizes.
    #[arg(long)]
    quick: bool,
    /// Target 7 with its 100,000 Pods, and with 100,000 nodes: long, and many
    /// gigabytes.
    #[arg(long)]
    large: bool,
}

impl Plan {
    fn has(&self, target: u8) -> bool {
        self.only.is_empty() || self.only.contains(&target)
    }

    /// Of one measurement.
    fn time(&self) -> Duration {
        Duration::from_secs(if self.quick { 2 } else { 3 })
    }

    fn rounds(&self) -> usize {
        if self.quick { 1 } else { 3 }
    }

    /// What is taken where a clause names a size.
    fn size(&self, named: usize) -> usize {
        if self.quick { named / QUICK } else { named }
    }
}

type Rows = Result<Vec<Row>, String>;
type Step = for<'a> fn(&'a Plan, &'a mut Report) -> LocalBoxFuture<'a, Rows>;

/// Target, name and measurement; each starts what it needs and stops it again.
const STEPS: &[(u8, &str, Step)] = &[
    (1, "creates and patches", |plan, report| steps::writes(plan, report).boxed_local()),
    (1, "instructions", |_, _| steps::instructions().boxed_local()),
    (2, "the store, many writers", |plan, report| steps::many_writers(plan, report).boxed_local()),
    (2, "the store, one writer", |plan, report| steps::one_writer(plan, report).boxed_local()),
    (3, "gets", |plan, report| steps::reads(plan, report).boxed_local()),
    (4, "lists without TLS", |plan, report| steps::plain_lists(plan, report).boxed_local()),
    (4, "lists over TLS", |plan, report| steps::lists(plan, report).boxed_local()),
    (4, "a slow list of Pods", |plan, report| steps::slow_list(plan, report).boxed_local()),
    (4, "gzip", |_, _| steps::gzip().boxed_local()),
    (5, "idle watchers", |plan, report| steps::idle_watchers(plan, report).boxed_local()),
    (5, "fan-out in one process", |plan, report| steps::fan_out(plan, report).boxed_local()),
    (5, "watches under load", |plan, report| steps::busy_watchers(plan, report).boxed_local()),
    (6, "Pods onto nodes", |plan, report| steps::placements(plan, report).boxed_local()),
    (6, "decisions alone", |plan, report| steps::decisions(plan, report).boxed_local()),
    (7, "10,000 nodes", |plan, report| steps::quiet_nodes(plan, report).boxed_local()),
    (7, "100,000 nodes", |plan, report| steps::most_nodes(plan, report).boxed_local()),
    (8, "very many objects", |plan, report| steps::objects(plan, report).boxed_local()),
    (8, "a week of writes", |plan, report| steps::week(plan, report).boxed_local()),
    (8, "idle masters", |_, report| steps::idle_masters(report).boxed_local()),
    (9, "overload", |plan, report| steps::overloaded(plan, report).boxed_local()),
];

/// The property test that holds placements against the oracle.
const ORACLE: &str = "a_pod_is_placed_exactly_when_a_node_admits_it";

/// Clauses that no step measures, and what answers them instead.
fn elsewhere() -> [Row; 2] {
    let split = Row::new("a request by layer", "told", "by hand: `perf` and `benches/split.py`", Verdict::NotMeasured);
    let test = format!("`{ORACLE}` in `src/workloads/scheduler/src/oracle_tests.rs`");
    let oracle = Row::new("quality of placements", "as a brute-force oracle's", &test, Verdict::Tested);
    [Row { target: 1, ..split }, Row { target: 6, ..oracle }]
}

/// Runs the plan to its end and prints the table. A missed aim is a result; a
/// measurement that failed is an error.
pub async fn run(plan: &Plan, report: &mut Report) -> Result<(), String> {
    report.line(&format!("environment: {}", report.environment()));
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    for &(target, name, step) in STEPS.iter().filter(|step| plan.has(step.0)) {
        report.line(&format!("\n== target {target}: {name}"));
        // A local cluster that does not come up says so by a panic.
        let outcome = AssertUnwindSafe(step(plan, report)).catch_unwind().await;
        let found = outcome.unwrap_or_else(|_| Err("it panicked: see the output above".to_owned()));
        let found = found.unwrap_or_else(|reason| {
            eprintln!("{reason}");
            failed.push(name);
            vec![Row::failed(name, &reason)]
        });
        for row in found {
            let row = Row { target, ..row };
            report.line(&row.to_string());
            rows.push(row);
        }
    }
    rows.extend(elsewhere().into_iter().filter(|row| plan.has(row.target)));
    rows.sort_by_key(|row| row.target);
    report.line(&format!(
        "\nRates of targets 1 to 3 and 9 are medians of {} × {} s; the others are of one run.\n",
        plan.rounds(),
        plan.time().as_secs()
    ));
    report.line(table::HEAD);
    for row in &rows {
        report.line(&row.to_string());
    }
    report.add("targets", json!(rows));
    if failed.is_empty() { Ok(()) } else { Err(format!("not measured: {}", failed.join("; "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_test_that_is_named_exists() {
        assert!(include_str!("../../src/workloads/scheduler/src/oracle_tests.rs").contains(&format!("fn {ORACLE}(")));
    }
}
