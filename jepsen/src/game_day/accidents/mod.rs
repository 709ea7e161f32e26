//! `barque-jepsen game-day --accidents`: the steps of [`barque_chaos::history::accidents`] on hosts, with an operator who
//! follows the advice of `barque cluster status`.

mod advice;
mod application;
mod cluster;
mod operator;
mod steps;
mod storage;

use std::path::Path;

use barque_chaos::history::Violation;
use barque_chaos::history::accidents::{Accident, Step};
use serde::Serialize;
use tokio::time::Instant;

use self::operator::Operator;
use self::steps::{Outcome, Sequence};
use super::fleet::{BUCKET_HOST, Fleet, Setup};
use crate::failure::Harness;
use crate::verdict::Verdict;
use crate::writers::run::without_panic;

/// Gives every sequence data to lose, and backups to go back to.
const PRELUDE: [Accident; 5] =
    [Accident::Write, Accident::Write, Accident::Write, Accident::BackUp, Accident::BackUpCluster];

/// A step, and the operator's work after it.
#[derive(Debug, Serialize)]
struct Record {
    step: Step,
    outcome: Outcome,
    seconds: u64,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    seed: u64,
    steps: Vec<Record>,
    violations: Vec<Violation>,
    /// Why the run was aborted.
    broken: Option<String>,
}

async fn run(sequence: &mut Sequence<'_>, steps: &[Step], records: &mut Vec<Record>) -> Harness<()> {
    let fleet = sequence.operator.fleet;
    cluster::install(fleet).await?;
    application::deploy(fleet).await?;
    application::await_first_use(fleet).await?;
    for accident in PRELUDE {
        if sequence.take(Step::new(accident, 0)).await? != Outcome::Done {
            return Err(format!("the first {accident} did not succeed").into());
        }
    }
    for &step in steps {
        let start = Instant::now();
        let outcome = sequence.take(step).await?;
        if outcome != Outcome::Skipped {
            sequence.operator.settle().await?;
        }
        let seconds = start.elapsed().as_secs();
        println!("{step}: {outcome:?}, {seconds} s");
        records.push(Record { step, outcome, seconds });
        if !sequence.operator.violations.is_empty() {
            return Ok(());
        }
    }
    fleet.site.step("all machines come back");
    for machine in cluster::machines_off(fleet) {
        cluster::bring_back(fleet, machine).await?;
    }
    sequence.operator.settle().await
}

/// Runs the steps on new hosts, and writes the logs and the summary into `store`.
pub async fn execute(seed: u64, steps: &[Step], store: &Path) -> Harness<Verdict> {
    println!("--steps {}", steps.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
    let setup = Setup { third_node: true, ..Setup::default() };
    let fleet = without_panic(Fleet::boot(&store.join("commands.log"), setup)).await?;
    let (mut sequence, mut records) = (Sequence::new(Operator::new(&fleet)), Vec::new());
    let outcome = without_panic(run(&mut sequence, steps, &mut records)).await;
    let done = records.iter().filter(|record| record.outcome == Outcome::Done).count();
    let broken = outcome.err().map(|error| error.to_string());
    let summary = Summary { seed, steps: records, violations: sequence.operator.violations, broken };
    fleet.site.keep_journals(BUCKET_HOST, store).await?;
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    for Violation { kind, detail } in &summary.violations {
        println!("{kind}: {detail}");
    }
    if let Some(why) = &summary.broken {
        println!("aborted: {why}");
    }
    let verdict = Verdict::of(&summary.violations, summary.broken.is_none() && done > 0);
    println!("{done} of {} steps done: {}", steps.len(), verdict.headline());
    Ok(verdict)
}
