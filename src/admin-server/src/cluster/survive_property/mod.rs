//! A seeded property test: the report names as many replicas as run after the zone has died under the real
//! controllers and scheduler. `BARQUE_SURVIVE_SEEDS` sets the number of seeds.

mod cases;
mod cluster;

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::survival::{Fate, WorkloadReport};
use barque_raft::Survey;
use barque_scheduler::SchedulerOptions;
use barque_shipping::Inventory;

use self::cases::{Case, Setup};
use self::cluster::{Cluster, Random};
use super::survive::report;
use super::survive_resources::VirtualIps;

/// Returns each case with its row of the report.
async fn compare(seed: u64) -> Vec<(Case, WorkloadReport)> {
    // With seed 0, only the zone that dies has what the cases need.
    let setup = Setup::new(&Random::new(seed), seed > 0);
    let options = SchedulerOptions::default().enforce_read_write_once(seed.is_multiple_of(2));
    let cluster = Cluster::start(seed);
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

    let (survey, images) = (Survey::new(Vec::new(), Default::default()), Inventory::default());
    let predicted = report(&cluster.snapshot(), &survey, None, &options.profiles, &VirtualIps::default(), &images);

    // The scheduler sees the whole loss at once. Between two evictions, a spread may admit a Pod by luck.
    scheduler.abort();
    cluster.kill_zone();
    cluster.run_for(360).await;
    cluster.release_unique_pods().await;
    cluster.run_for(10).await;
    let _scheduler = cluster.spawn(barque_scheduler::duty(options));
    cluster.run_for(120).await;

    let check = |case: Case| {
        let row = predicted.zones[0].workloads.iter().find(|row| row.name == case.name);
        let row = row.unwrap_or_else(|| panic!("seed {seed}: {} had no Pod in the zone", case.name));
        assert_eq!(row.kept + row.replaced, cluster.running(case.name), "seed {seed}: {row:?}");
        (case, row.clone())
    };
    setup.cases.into_iter().map(check).collect()
}

#[test]
fn the_prediction_matches_a_simulated_loss() {
    let seeds = std::env::var("BARQUE_SURVIVE_SEEDS").map_or(3, |it| it.parse::<u64>().unwrap());
    let (mut covered, mut fates) = (BTreeMap::<&str, bool>::new(), BTreeSet::new());
    for seed in 0..seeds {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        for (case, row) in runtime.block_on(compare(seed)) {
            let was_decisive = if case.why.is_empty() { row.replaced > 0 } else { row.why.contains(case.why) };
            *covered.entry(case.name).or_default() |= was_decisive;
            fates.insert(row.fate);
        }
    }
    covered.retain(|_, was_decisive| !*was_decisive);
    assert!(covered.is_empty(), "these cases never decided an outcome: {:?}", covered.keys());
    assert_eq!(fates, BTreeSet::from([Fate::Lost, Fate::Interrupted, Fate::Reduced, Fate::Kept]));
}
