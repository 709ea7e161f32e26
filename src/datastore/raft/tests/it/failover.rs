//! Leaders that go, masters that come back.

use std::time::Duration;

use barque_raft::Role;
use barque_store::{MasterId, Store};

use crate::group::{Group, PATIENCE, eventually, put, revision_of, value_of};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_when_the_leader_is_killed() {
    let mut group = Group::start(3).await;
    let mut written = 0;
    for round in 0..4 {
        let leader = group.leader().await;
        let term = group.store(leader).leadership().borrow().term;
        let survivor = group.other(leader);
        group.write_many(survivor, &format!("r{round}-"), 50).await;
        written += 50;
        group.kill(leader).await;
        revision_of(group.write(survivor, put(&format!("after-{round}"), "x")).await.unwrap());
        written += 1;
        assert!(group.store(survivor).leadership().borrow().term > term);
        group.run(leader).await;
    }
    group.agree().await;
    for id in 1..=3 {
        group.store(id).read_barrier(PATIENCE).await.unwrap();
        assert_eq!(group.store(id).view().snapshot().count("configmaps"), written);
    }
}

/// Followers may hold entries that a killed leader had sent but not yet synced
/// itself. A leader that goes on in its old term gives the ids of those entries
/// to others, and the replicas diverge: two masters applied different writes
/// at one index after all had been killed at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_comes_back_does_not_go_on_in_its_term() {
    for size in [1, 3] {
        let mut group = Group::start(size).await;
        let leader = group.leader().await;
        group.write_many(leader, "before-", 20).await;
        let term = group.store(leader).leadership().borrow().term;
        for id in 1..=size {
            group.kill(id).await;
        }
        for id in 1..=size {
            group.run(id).await;
        }
        let successor = group.leader().await;
        let now = group.store(successor).leadership().borrow().term;
        assert!(now > term, "{size} members: term {now} after {term}");
        revision_of(group.write(successor, put("after", "x")).await.unwrap());
        group.agree().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_under_way_while_leaders_die_are_neither_lost_nor_doubled() {
    let mut group = Group::start(3).await;
    let writer = group.follower().await;
    let store = group.store(writer).clone();
    let writing = tokio::spawn(async move {
        for n in 0..400 {
            // Exactly once: a second application would find it present.
            let outcome = store.propose(crate::group::create(&format!("n{n}"), "x"), PATIENCE).await.unwrap();
            revision_of(outcome);
        }
    });
    while !writing.is_finished() {
        let leader = group.leader().await;
        if leader != writer {
            group.kill(leader).await;
            group.run(leader).await;
        } else {
            let _ = group.store(leader).hand_over(None, Duration::from_secs(2)).await;
        }
    }
    writing.await.unwrap();
    group.agree().await;
    for id in 1..=3 {
        assert_eq!(group.store(id).view().snapshot().count("configmaps"), 400);
    }
}

/// Keeps out a healthy master that tells its callers that it is shutting down, or has
/// no peers, because the leader told it so of itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_ending_leader_refuses_goes_to_its_successor() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let survivor = group.other(leader);
    let term = group.store(survivor).status().term;
    let remains = group.abandon(leader);
    let ending = async {
        eventually("there is an election", || (group.store(survivor).status().term > term).then_some(())).await;
        drop(remains);
    };
    let ordering = group.store(survivor).remove(MasterId(leader), false, PATIENCE);
    let (written, removed, ()) = tokio::join!(group.write(survivor, put("a", "x")), ordering, ending);
    revision_of(written.unwrap());
    removed.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graceful_stop_hands_leadership_over_first() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let survivor = group.other(leader);
    group.store(leader).shutdown().await;
    let status = group.store(leader).status();
    assert_eq!((status.role, status.failure.is_some()), (Role::Stopped, true));
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    assert_ne!(group.leader_among(&others).await, leader);
    revision_of(group.write(survivor, put("a", "x")).await.unwrap());
    group.kill(leader).await;
    group.run(leader).await;
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_is_there_after_all_have_been_killed() {
    let mut group = Group::start(3).await;
    group.write_many(1, "a", 300).await;
    let revision = group.agree().await;
    for id in 1..=3 {
        group.kill(id).await;
    }
    for id in 1..=3 {
        group.run(id).await;
    }
    group.leader().await;
    for id in 1..=3 {
        assert_eq!(group.store(id).read_barrier(PATIENCE).await.unwrap(), revision);
        assert_eq!(group.store(id).view().snapshot().count("configmaps"), 300);
        // The history survives, too.
        let view = group.store(id).view();
        let (events, _) = view.changes("configmaps", barque_store::Revision(0), 1000).unwrap();
        assert_eq!(events.len(), 300);
    }
    assert!(revision_of(group.write(2, put("b", "x")).await.unwrap()) > revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_whose_log_is_gone_elsewhere_is_caught_up_by_a_snapshot() {
    let mut group = Group::start_with(3, |options| {
        options.bounds.snapshot_entries = 40;
        options.bounds.keep_entries = 5;
        options.bounds.entry_txns = 4;
    })
    .await;
    let lagging = group.follower().await;
    group.write_many(lagging, "before", 20).await;
    let reached = group.store(lagging).status().applied_index.unwrap();
    group.kill(lagging).await;
    let leader = group.leader().await;
    for batch in 0..10 {
        group.write_many(leader, &format!("b{batch}-"), 100).await;
    }
    // Whoever leads when it comes back.
    eventually("what the lagging one needs was purged", || {
        let is_purged = |id: &u64| group.store(*id).status().purged_index.is_some_and(|purged| purged > reached + 1);
        group.running().iter().all(is_purged).then_some(())
    })
    .await;
    group.run(lagging).await;
    group.agree().await;
    let status = group.store(lagging).status();
    assert!(status.snapshot_index.is_some_and(|index| index > reached), "no snapshot was installed");
    assert_eq!(group.store(lagging).view().snapshot().count("configmaps"), 1020);
    // Once when it was opened.
    let generation = *group.store(lagging).view().generation().borrow();
    assert!(generation >= 2, "watches must end when the state is replaced");
    // It takes part again, and what it was given survives a restart.
    revision_of(group.write(lagging, put("after", "x")).await.unwrap());
    group.kill(lagging).await;
    group.run(lagging).await;
    group.agree().await;
    assert_eq!(value_of(group.store(lagging), "after").as_deref(), Some("x"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_crash_leaves_on_disk_leads_to_the_same_state() {
    let mut group = Group::start_with(1, |options| options.bounds.snapshot_entries = 100).await;
    group.write_many(1, "a", 50).await;
    let mut images = Vec::new();
    for image in 0..6 {
        for n in 0..60 {
            revision_of(group.write(1, put(&format!("i{image}-{n}"), "x")).await.unwrap());
        }
        // While files of a snapshot are being made, a copy of some and then of
        // others is not what a crash leaves.
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let status = eventually("no snapshot is due", || {
            let status = group.store(1).status();
            (next(status.applied_index) < next(status.snapshot_index) + 100).then_some(status)
        })
        .await;
        let copy = tempfile::tempdir().unwrap();
        // The state first: it is never ahead of the log.
        crate::damage::copy_live(&group.dir(1).join("state"), &copy.path().join("state"));
        crate::damage::copy_live(&group.dir(1).join("log"), &copy.path().join("log"));
        for file in ["log.tail", "identity.json"] {
            std::fs::copy(group.dir(1).join(file), copy.path().join(file)).unwrap();
        }
        images.push((copy, status.revision));
    }
    group.kill(1).await;
    for (image, revision) in images {
        std::fs::remove_dir_all(group.dir(1)).unwrap();
        std::fs::rename(image.path(), group.dir(1)).unwrap();
        group.run(1).await;
        group.leader().await;
        let restored = group.store(1).read_barrier(PATIENCE).await.unwrap();
        assert_eq!(restored, revision);
        group.kill(1).await;
    }
}
