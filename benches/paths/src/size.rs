//! A replica with very many objects: its memory, how long it takes to start
//! from disk, and what writers notice of a snapshot.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_raft::{Bounds, RaftStore};
use barque_raft_model::options::Member;
use barque_store::{MasterId, Store, Txn, TxnOutcome};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::group;
use crate::paths::creation;

/// Objects created by one transaction.
const TOGETHER: usize = 100;
/// Transactions under way at once.
const WRITERS: usize = 16;
/// Objects in one namespace.
const NAMESPACE: usize = 1_000;
/// For one transaction.
const PATIENCE: Duration = Duration::from_mins(1);
/// For how long latencies are measured with and without a snapshot.
const WATCHED: Duration = Duration::from_secs(3);

/// Fills a replica in one process and opens it in another; prints both
/// reports, a line of JSON each.
pub fn measure(options: &[&str]) {
    let objects = options.first().copied().unwrap_or("100000");
    group::in_steps("size", &["fill", "open"], objects, options.get(1).copied());
}

/// One step, in a process of its own.
pub fn step(options: &[&str]) {
    group::step(options, run);
}

async fn run(directory: &Path, objects: usize, step: &str) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let member = Member { id: MasterId(1), name: "m1".to_owned(), address, ..Member::default() };
    let began = Instant::now();
    let store = Arc::new(group::open(directory, 1, std::slice::from_ref(&member), listener, Bounds::default()).await);
    store.read_barrier(PATIENCE).await.expect("it leads itself");
    let ready = began.elapsed().as_secs_f64();
    let report = if step == "fill" {
        let began = Instant::now();
        create(&store, objects).await;
        let seconds = began.elapsed().as_secs_f64();
        let without = latencies(&store, 1).await;
        store.trigger_snapshot().await;
        let with = latencies(&store, 2).await;
        json!({
            "objects": objects, "fill_seconds": seconds, "resident_mib": resident_mib(),
            "p99_us": without, "p99_us_during_snapshot": with,
        })
    } else {
        assert!(store.view().snapshot().count("configmaps") >= objects, "objects are missing");
        json!({"objects": objects, "start_seconds": ready, "resident_mib": resident_mib()})
    };
    store.halt().await;
    report
}

async fn create(store: &Arc<RaftStore>, objects: usize) {
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let store = Arc::clone(store);
            tokio::spawn(async move {
                for first in (writer * TOGETHER..objects).step_by(WRITERS * TOGETHER) {
                    let mut all = (first..objects.min(first + TOGETHER)).map(|number| {
                        creation(&format!("n{}", number / NAMESPACE), &format!("c{number}"), number as u128)
                    });
                    let mut txn: Txn = all.next().expect("there is one at least");
                    txn.ops.extend(all.flat_map(|other| other.ops));
                    write(&store, txn).await;
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.expect("a writer does not panic");
    }
}

/// One that must be committed.
pub async fn write(store: &RaftStore, txn: Txn) {
    let outcome = store.propose(txn, PATIENCE).await.expect("written");
    assert!(matches!(outcome, TxnOutcome::Committed { .. }), "{outcome:?}");
}

/// The 99th percentile of single writes for a while.
async fn latencies(store: &RaftStore, round: u128) -> u64 {
    let (begin, mut all) = (Instant::now(), Vec::new());
    while begin.elapsed() < WATCHED {
        let number = (round << 64) + all.len() as u128;
        let started = Instant::now();
        write(store, creation("late", &format!("l{number}"), number)).await;
        all.push(started.elapsed().as_micros() as u64);
    }
    all.sort_unstable();
    all.get(all.len() * 99 / 100).copied().unwrap_or_default()
}

/// Of this process.
pub fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or_default() / 1024
}
