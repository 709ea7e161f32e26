//! Groups whose round trips or disks are slower than their configured timeouts.

use std::time::Duration;

use barque_store::Store;
use tokio::time::{sleep, timeout};

use crate::group::{Group, PATIENCE, patient, put, revision_of};

/// Keeps out heartbeats that count only if they are answered before the next is due.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_group_keeps_its_leader_over_long_round_trips() {
    let group = Group::start_with(3, patient).await;
    group.slow_down(Duration::from_millis(75)).await;
    revision_of(group.write(1, put("a", "x")).await.unwrap());
    let follower = group.follower().await;
    let mut leadership = group.store(follower).leadership();
    let term = leadership.borrow().term;
    // Longer than both leases and an election timeout together.
    assert!(timeout(Duration::from_secs(6), leadership.wait_for(|now| now.term != term)).await.is_err());
    revision_of(group.write(follower, put("b", "x")).await.unwrap());
    group.store(follower).read_barrier(PATIENCE).await.unwrap();
}

/// Keeps out votes that count only within the shortest election timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_leader_is_replaced_though_votes_outlast_the_election_timeout() {
    let group = Group::start(3).await;
    group.slow_down(Duration::from_millis(175)).await;
    let old = group.leader().await;
    group.isolate(old, true);
    let survivor = group.other(old);
    revision_of(group.write(survivor, put("a", "x")).await.unwrap());
    group.store(survivor).read_barrier(PATIENCE).await.unwrap();
}

/// Keeps out candidates that start again while the votes for them wait for the disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_in_few_terms_while_disks_are_busy() {
    const WRITE: Duration = Duration::from_millis(1500);
    let mut group = Group::start(3).await;
    let old = group.leader().await;
    let survivor = group.other(old);
    for id in (1..=3).filter(|id| *id != old) {
        group.masters[&id].disk.slow_down(WRITE);
    }
    // The fake disk does not delay a write that closely follows another.
    sleep(WRITE / 10).await;
    let _unfinished = group.store(old).propose(put("a", "x"), WRITE / 10).await;
    let before = group.store(survivor).status().term.0;
    group.kill(old).await;
    revision_of(group.write(survivor, put("b", "x")).await.unwrap());
    let terms = group.store(survivor).status().term.0 - before;
    assert!(terms <= 3, "{terms} terms");
}

/// openraft's own lease is too long to keep such writes out of the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_appends_nothing() {
    let group = Group::start_with(3, patient).await;
    let leader = group.leader().await;
    let store = group.store(leader);
    group.isolate(leader, true);
    timeout(PATIENCE, store.leadership().wait_for(|now| !now.established)).await.unwrap().unwrap();
    let last = store.status().last_log_index;
    assert!(store.propose(put("a", "x"), Duration::from_millis(300)).await.is_err());
    assert_eq!(store.status().last_log_index, last);
}
