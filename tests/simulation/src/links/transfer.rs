//! Leadership transfers under write load: no write fails, and none waits for long.

use std::time::Duration;

use barque_raft::Timings;
use barque_store::MasterId;
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::harness::Harness;

const TRANSFERS: usize = 10;
/// Spread over all masters.
const WRITERS: usize = 6;
/// Between two writes of one writer.
const THINK_TIME: Duration = Duration::from_millis(5);
/// How long writers run before a transfer, and after it.
const LOAD: Duration = Duration::from_millis(100);
/// So long that a late write is reported as late, and not as failed.
const TIMEOUT: Duration = Duration::from_secs(30);
/// No write takes so long, even if a transfer meets a few of the simulated disks' slowest syncs.
const LONGEST_WRITE: Duration = Duration::from_millis(500);

/// Writes until `done`, and returns how long the slowest write took.
async fn keep_writing(harness: &Harness, through: MasterId, done: &CancellationToken) -> Duration {
    let mut slowest = Duration::ZERO;
    while !done.is_cancelled() {
        let began = Instant::now();
        if let Err(error) = harness.write(through, TIMEOUT).await {
            harness.judge.accuse("write-failed", format!("through master {through}: {error}"));
        }
        slowest = slowest.max(began.elapsed());
        sleep(THINK_TIME).await;
    }
    slowest
}

async fn transfer(harness: &Harness, done: &CancellationToken) {
    sleep(LOAD).await;
    let leader = harness.leader();
    let door = harness.door(leader);
    let store = door.store.clone();
    let result = door.ask(async move { store.hand_over(None, TIMEOUT).await }).await.expect("the leader runs");
    sleep(LOAD).await;
    if result.is_err() || harness.cluster.leader() == Some(leader) {
        harness.judge.accuse("not-transferred", format!("from master {leader}: {result:?}"));
    }
    done.cancel();
}

/// Transfers leadership again and again, while clients write through all masters.
pub async fn under_load(harness: &Harness) -> String {
    let (ids, mut pauses) = (harness.cluster.ids(), Vec::<Duration>::new());
    for _ in 0..TRANSFERS {
        let done = CancellationToken::new();
        let writers = join_all(ids.iter().cycle().take(WRITERS).map(|id| keep_writing(harness, *id, &done)));
        let ((), slowest) = tokio::join!(transfer(harness, &done), writers);
        pauses.push(slowest.into_iter().max().expect("there are writers"));
    }
    pauses.sort_unstable();
    let (median, longest) = (pauses[TRANSFERS / 2], pauses[TRANSFERS - 1]);
    // No ordinary election begins before the shortest election timeout.
    if median >= Timings::default().election_min || longest >= LONGEST_WRITE {
        harness.judge.accuse("too-slow", format!("the slowest write of each transfer took {pauses:.0?}"));
    }
    format!("a transfer's slowest write took {median:.0?} in the median, and {longest:.0?} at most")
}
