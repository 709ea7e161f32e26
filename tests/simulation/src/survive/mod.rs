//! Tests `barque cluster survive`: its report must name as many replicas as run after the zone has died under the
//! real controllers and scheduler.

mod cases;
mod cluster;

use std::collections::BTreeSet;

use barque_admin::survival::Fate;
use barque_admin_server::cluster::workload_survival;
use barque_scheduler::SchedulerOptions;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::cases::Setup;
use self::cluster::Cluster;
use crate::systems::{self, Failure};
use crate::{Options, batch};

/// The environment variable that holds a run's seed.
pub const SEED: &str = "BARQUE_SIMULATION_SURVIVE";

#[derive(Default, Serialize, Deserialize)]
pub struct Outcome {
    failures: Vec<String>,
    coverage: Vec<Coverage>,
}

/// What one case exercised under one seed.
#[derive(Serialize, Deserialize)]
struct Coverage {
    case: String,
    was_decisive: bool,
    fate: Fate,
    why: String,
}

/// Runs a seed inside the simulated system.
pub async fn execute(seed: u64) -> Outcome {
    // With seed 1, only the zone that dies has what the cases need.
    let setup = Setup::new(seed, seed != 1);
    let options = SchedulerOptions::default().enforce_read_write_once(!seed.is_multiple_of(2));
    let cluster = Cluster::start(seed != 1);
    let scheduler = cluster.spawn(barque_scheduler::duty(options.clone()));

    // The other zones join later, so that every workload has a Pod to lose.
    let (doomed, others) = setup.nodes.split_at(2);
    for (resource, object) in setup.objects.iter().chain(doomed) {
        cluster.create(resource, object.clone()).await;
    }
    cluster.run_for(10).await;
    for case in &setup.cases {
        cluster.create(case.resource, case.object.clone()).await;
    }
    cluster.run_for(40).await;
    for (resource, object) in others {
        cluster.create(resource, object.clone()).await;
    }
    cluster.run_for(10).await;
    for case in setup.cases.iter().filter(|case| case.replicas > 1) {
        cluster.scale(case.resource, case.name, case.replicas).await;
    }
    cluster.run_for(120).await;

    let predicted = workload_survival(&cluster.snapshot(), &options.profiles, "a");

    // The scheduler sees the whole loss at once. Between two evictions, a spread may admit a Pod by luck.
    scheduler.abort();
    cluster.kill_zone();
    cluster.run_for(360).await;
    cluster.release_unique_pods().await;
    cluster.run_for(10).await;
    let _scheduler = cluster.spawn(barque_scheduler::duty(options));
    cluster.run_for(120).await;

    let mut outcome = Outcome { failures: cluster.rejected_writes(), coverage: Vec::new() };
    for case in &setup.cases {
        let (name, running) = (case.name, cluster.running(case.name));
        let Some(row) = predicted.iter().find(|row| row.name == name) else {
            outcome.failures.push(format!("{name} had no Pod in the zone{}", cluster.describe_pods(name)));
            continue;
        };
        if row.kept + row.replaced != running {
            outcome
                .failures
                .push(format!("{name}: {running} running, predicted {row:?}{}", cluster.describe_pods(name)));
        }
        let was_decisive = if case.why.is_empty() { row.replaced > 0 } else { row.why.contains(case.why) };
        outcome.coverage.push(Coverage { case: name.to_owned(), was_decisive, fate: row.fate, why: row.why.clone() });
    }
    outcome
}

/// The cases that never decided an outcome, and the fates that never occurred.
fn coverage_gaps(coverage: &[Coverage]) -> BTreeSet<String> {
    let decisive: BTreeSet<_> = coverage.iter().filter(|it| it.was_decisive).map(|it| &it.case).collect();
    let cases = coverage.iter().filter(|it| !decisive.contains(&it.case));
    let fates = [Fate::Lost, Fate::Interrupted, Fate::Reduced, Fate::Kept];
    let fates = fates.into_iter().filter(|fate| coverage.iter().all(|it| it.fate != *fate));
    cases
        .map(|it| format!("{} never decided an outcome; the report says {:?}", it.case, it.why))
        .chain(fates.map(|fate| format!("no workload was {fate:?}")))
        .collect()
}

/// Runs all seeds, and returns whether none failed. A range that includes 1 to 3 must also exercise every case.
pub fn run(options: &Options) -> Result<bool, Failure> {
    let seeds = batch::seeds(&options.seeds)?;
    let (failed, coverage) = (Mutex::new(0_u64), Mutex::new(Vec::<Coverage>::new()));
    systems::work(options.jobs, seeds.clone(), async |seed: u64, processor: usize| {
        let outcome: Outcome = match systems::run(seed, processor, [(SEED, seed.to_string())]).await? {
            Ok(printed) => serde_json::from_slice(&printed)?,
            Err((kind, detail)) => Outcome { failures: vec![format!("{kind}: {detail}")], ..Outcome::default() },
        };
        for failure in &outcome.failures {
            println!("seed {seed} FAILED: {failure}");
        }
        *failed.lock() += u64::from(!outcome.failures.is_empty());
        coverage.lock().extend(outcome.coverage);
        Ok(())
    })?;
    let must_cover = seeds.contains(&1) && seeds.contains(&3);
    let gaps = if must_cover { coverage_gaps(&coverage.into_inner()) } else { BTreeSet::new() };
    for gap in &gaps {
        println!("FAILED: {gap}");
    }
    let failed = failed.into_inner();
    println!("{} seeds, {failed} failed", seeds.end - seeds.start);
    Ok(failed == 0 && gaps.is_empty())
}
