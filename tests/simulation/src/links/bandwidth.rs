//! Bulk data on slow links: it causes no election, and takes about the time that its bytes need.

use std::time::Duration;

use barque_raft::Bounds;
use barque_store::{MasterId, StoreError};
use rand::SeedableRng;
use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep};

use super::harness::{Harness, WARM_UP, WRITE_TIMEOUT, within};

const KBIT_PER_SECOND: u64 = 10_000;
const ROUND_TRIP: Duration = Duration::from_millis(30);
/// The objects of the largest write.
const OBJECTS: usize = 8;
/// Left in each of them for its metadata and key.
const OVERHEAD_BYTES: usize = 2 << 10;
/// Random text repeats after so many bytes, which is more than LZ4 looks back.
const RANDOM_BYTES: usize = 128 << 10;
/// Several times what any case needs.
const TIMEOUT: Duration = Duration::from_mins(1);
/// For the round trips and syncs of a write.
const WRITE_SLACK: Duration = Duration::from_secs(1);
/// For a master's start, its demotion and its admission.
const REBUILD_SLACK: Duration = Duration::from_secs(3);
/// Several times the entries after which a simulated master purges its log.
const MAX_FILLER_WRITES: u32 = 1000;

fn value_bytes() -> usize {
    Bounds::default().txn_bytes / OBJECTS - OVERHEAD_BYTES
}

/// Writes the largest transaction that masters accept. It cannot be compressed.
async fn write_largest(harness: &Harness, through: MasterId) -> Result<(), StoreError> {
    let random = Alphanumeric.sample_string(&mut StdRng::seed_from_u64(harness.seed), RANDOM_BYTES);
    let mut value = random.repeat(value_bytes().div_ceil(RANDOM_BYTES));
    value.truncate(value_bytes());
    harness.create(through, OBJECTS, &value, TIMEOUT).await
}

async fn slow_down(harness: &Harness) {
    let network = harness.cluster.network();
    network.set_round_trip(ROUND_TRIP);
    for id in harness.cluster.ids() {
        network.limit(id, Some(KBIT_PER_SECOND));
    }
    sleep(WARM_UP).await;
}

/// Compares a duration with what an uplink needs for so many copies of the largest write.
fn check_duration(harness: &Harness, took: Duration, copies: u32, slack: Duration) -> String {
    let one_copy = Duration::from_millis((OBJECTS * value_bytes()) as u64 * 8 / KBIT_PER_SECOND);
    let needed = one_copy * copies;
    let summary = format!("took {took:.1?}, its bytes need {needed:.1?}");
    if took > needed * 5 / 4 + slack {
        harness.judge.accuse("too-slow", summary.clone());
    }
    if took < one_copy * 9 / 10 {
        harness.judge.accuse("not-limited", format!("the case does not fill the uplink: it {summary}"));
    }
    summary
}

/// The leader's uplink carries a copy for each follower. A follower that forwards the write sends one before that.
pub async fn largest_write(harness: &Harness, is_forwarded: bool) -> String {
    slow_down(harness).await;
    let (through, copies) = if is_forwarded { (harness.followers()[0], 3) } else { (harness.leader(), 2) };
    let (term, began) = (harness.term(), Instant::now());
    if let Err(error) = write_largest(harness, through).await {
        harness.judge.accuse("write-failed", error.to_string());
    }
    let summary = check_duration(harness, began.elapsed(), copies, WRITE_SLACK);
    let ids = harness.cluster.ids();
    if !within(TIMEOUT, || ids.iter().all(|id| harness.objects(*id) == OBJECTS)).await {
        harness.judge.accuse("not-replicated", format!("a master still lacks the write after {TIMEOUT:?}"));
    }
    sleep(WARM_UP).await;
    harness.check_no_election(term);
    summary
}

/// A follower loses its disk after the largest write has left the leader's log.
pub async fn snapshot(harness: &Harness) -> String {
    let (leader, follower) = (harness.leader(), harness.followers()[0]);
    let store = harness.door(leader).store;
    write_largest(harness, leader).await.expect("a write on a fast network");
    let (index, mut fillers) = (store.status().last_log_index, 0);
    while store.status().purged_index < index {
        fillers += 1;
        assert!(fillers <= MAX_FILLER_WRITES, "the log is not purged");
        harness.write(leader, WRITE_TIMEOUT).await.expect("a write on a fast network");
    }
    slow_down(harness).await;

    let (objects, term, began) = (harness.objects(leader), harness.term(), Instant::now());
    harness.cluster.replace_disk(follower).await;
    let has_objects = within(TIMEOUT, || harness.objects(follower) == objects).await;
    let summary = check_duration(harness, began.elapsed(), 1, REBUILD_SLACK);
    if !has_objects || !within(TIMEOUT, || harness.is_voter(leader, follower)).await {
        harness.judge.accuse("not-rebuilt", format!("the master still lacks objects or its vote after {TIMEOUT:?}"));
    }
    sleep(WARM_UP).await;
    harness.check_no_election(term);
    summary
}
