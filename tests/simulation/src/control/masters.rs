//! Slow disks under three Raft members, while clients read and write at a fixed rate.

use std::path::PathBuf;
use std::time::Duration;

use barque_store::{Op, RequestId, Store, Txn, TxnOutcome};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::outcome::{Metric, Outcome};
use crate::clients::{RESOURCE, draft, key};
use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::faults::Mode;
use crate::judge::Judge;
use crate::master::{Door, delay_syncs};
use crate::run::Plan;

const MASTERS: u64 = 3;
const SECONDS: u64 = 45;
/// For the first election, and for the members to learn of each other's health.
const WARM_UP: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The API server's default: a late write still counts.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Whose syncs are slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlowDisks {
    All,
    Leader,
}

/// One run. Unless it `acts`, no slow disk makes a fit leader transfer leadership.
pub async fn play(slow: SlowDisks, sync_ms: u64, acts: bool, seed: u64, root: PathBuf, judge: &Judge) -> Outcome {
    let plan = Plan { ignores_slow_disks: !acts, ..Plan::draw(seed, MASTERS, SECONDS * 1000, Mode::Safety) };
    let cluster = Cluster::found(&Disk::new(root, seed), judge.clone(), &plan).await;
    sleep(WARM_UP).await;
    let leader = cluster.leader().expect("a healthy cluster has a leader");
    for id in cluster.ids().into_iter().filter(|id| slow == SlowDisks::All || *id == leader) {
        delay_syncs(id, sync_ms);
    }

    let doors: Vec<Door> = cluster.ids().into_iter().filter_map(|id| cluster.door(id)).collect();
    let newest_term = || doors.iter().map(|door| door.store.status().term).max();
    let (mut outcome, mut term) = (Outcome::new(SECONDS), newest_term());
    let mut calls = JoinSet::new();
    for (second, writer) in (1..=SECONDS).zip(doors.iter().cycle()) {
        calls.spawn(write(writer.clone(), second));
        for door in &doors {
            calls.spawn(read(door.clone()));
        }
        sleep(Duration::from_secs(1)).await;
        if newest_term() != term {
            term = newest_term();
            outcome.actions.push(second);
        }
    }
    for (metric, is_served) in calls.join_all().await {
        outcome.count(metric, usize::from(is_served));
    }
    outcome
}

async fn read(door: Door) -> (Metric, bool) {
    let store = door.store.clone();
    let response = door.ask(async move { store.read_barrier(READ_TIMEOUT).await }).await;
    (Metric::Reads, matches!(response, Some(Ok(_))))
}

async fn write(door: Door, value: u64) -> (Metric, bool) {
    let (store, name) = (door.store.clone(), format!("write-{value}"));
    let ops = vec![Op::Put(key(RESOURCE, &name), draft(&name, value))];
    let txn = Txn { request_id: RequestId(value.into()), actor_term: None, preconditions: Vec::new(), ops };
    let response = door.ask(async move { store.propose(txn, WRITE_TIMEOUT).await }).await;
    (Metric::Writes, matches!(response, Some(Ok(TxnOutcome::Committed { .. }))))
}
