//! Few objects that are replaced again and again: the disk holds what is there,
//! not what there was.

use std::fs;
use std::path::Path;
use std::time::Duration;

use barque_store::{Op, Store, Txn};

use crate::group::{Group, PATIENCE, eventually, key, patient, put, revision_of, value_of};

const OBJECTS: u64 = 8;
const VALUE_BYTES: u64 = 16 << 10;
const WRITES: u64 = 2_000;
const SNAPSHOT_ENTRIES: u64 = 50;
/// For each database: a third of the values that went through it, and room for as
/// many files as may wait for a compaction.
const MOST_BYTES: u64 = WRITES * VALUE_BYTES / 3;

/// Another for each number, and one that cannot be compressed.
fn value(number: u64) -> String {
    let words = VALUE_BYTES / 16;
    let mut text = String::new();
    for word in number * words..(number + 1) * words {
        text.push_str(&format!("{:016x}", word.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    }
    text
}

/// Creates an object, and deletes the oldest one.
fn replacement(number: u64) -> Txn {
    let mut txn = put(&format!("o{number}"), &value(number));
    txn.ops.extend(number.checked_sub(OBJECTS).map(|oldest| Op::Delete(key(&format!("o{oldest}")))));
    txn
}

/// Of a database that is in use, without RocksDB's text about its own work.
fn bytes(database: &Path) -> u64 {
    let files = fs::read_dir(database).unwrap().flatten().filter(|file| file.file_name() != "LOG");
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// Keeps out a log that is not purged, a history or deleted objects that stay on
/// disk, and snapshots that pile up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_and_state_do_not_grow_with_the_number_of_writes() {
    let mut group = Group::start_with(1, |options| {
        options.bounds.snapshot_entries = SNAPSHOT_ENTRIES;
        options.bounds.keep_entries = 10;
        options.bounds.write_buffer_bytes = 128 << 10;
        options.limits.history_events_per_resource = 16;
        options.limits.history_bytes = 512 << 10;
        options.limits.remembered_requests = 64;
    })
    .await;
    for number in 0..WRITES {
        revision_of(group.write(1, replacement(number)).await.unwrap());
        eventually("the log is purged", || {
            let status = group.store(1).status();
            (status.last_log_index? <= status.purged_index.unwrap_or(0) + 2 * SNAPSHOT_ENTRIES).then_some(())
        })
        .await;
    }
    let data = group.dir(1);
    eventually("the log is compacted", || (bytes(&data.join("log")) <= MOST_BYTES).then_some(())).await;
    eventually("the state is compacted", || (bytes(&data.join("state")) <= MOST_BYTES).then_some(())).await;
    let snapshots = || fs::read_dir(data.join("snapshots")).unwrap().count();
    eventually("one snapshot is left", || (snapshots() == 1).then_some(())).await;

    // Nothing went that is still needed.
    group.kill(1).await;
    group.run(1).await;
    group.leader().await;
    group.store(1).read_barrier(PATIENCE).await.unwrap();
    assert_eq!(group.store(1).view().snapshot().count("configmaps") as u64, OBJECTS);
    for number in WRITES - OBJECTS..WRITES {
        assert_eq!(value_of(group.store(1), &format!("o{number}")), Some(value(number)));
    }
}

/// Keeps out a log of few, large entries that fills the disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_large_entries_is_purged_however_few_they_are() {
    const FITTING: u64 = 32;
    let mut group = Group::start_with(3, |options| {
        patient(options);
        options.bounds.snapshot_entries = 1_000_000;
        options.bounds.log_bytes = (FITTING * VALUE_BYTES) as usize;
    })
    .await;
    for number in 0..4 * FITTING {
        revision_of(group.write(1, replacement(number)).await.unwrap());
    }
    for id in 1..=3 {
        eventually("the log is purged", || {
            let status = group.store(id).status();
            (status.last_log_index? <= status.purged_index? + 2 * FITTING).then_some(())
        })
        .await;
    }
    group.kill(2).await;
    group.run(2).await;
    group.agree().await;
}

/// Keeps out a former leader whose log stays too large until it grows again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_that_was_put_off_is_made_when_the_leader_loses_its_office() {
    const FITTING: u64 = 32;
    let group = Group::start_with(3, |options| {
        patient(options);
        options.bounds.snapshot_entries = 1_000_000;
        options.bounds.log_bytes = (FITTING * VALUE_BYTES) as usize;
    })
    .await;
    let leader = group.leader().await;
    let stuck = group.other(leader);
    let heir = (1..=3).find(|id| ![leader, stuck].contains(id));
    // It is sent entries and acknowledges none, so they are kept for it.
    group.masters[&stuck].disk.set_free(1 << 20);
    eventually("it sees its full disk", || group.store(stuck).status().disk_full.then_some(())).await;
    for number in 0..FITTING + FITTING / 4 {
        revision_of(group.write(leader, replacement(number)).await.unwrap());
    }
    eventually("there is a snapshot", || group.store(leader).status().snapshot_index).await;
    // The log is looked at after each look at the disk.
    let disk = &group.masters[&leader].disk;
    let looks = disk.looks();
    eventually("the purge was asked for", || (disk.looks() >= looks + 2).then_some(())).await;
    assert_eq!(group.store(leader).status().purged_index, None, "it is put off");
    group.hand_over(heir).await;
    eventually("the log is purged", || group.store(leader).status().purged_index).await;
}

/// Writes on a master, one after the other, until something has happened.
async fn write_until(group: &Group, id: u64, txn: fn(u64) -> Txn, what: &str, condition: impl Fn() -> bool) {
    let writing = async {
        for number in 0.. {
            revision_of(group.write(id, txn(number)).await.unwrap());
        }
    };
    tokio::select! {
        () = writing => {}
        () = eventually(what, || condition().then_some(())) => {}
    }
}

/// Keeps out a master that is sent one snapshot after the other, because the entries
/// after each are gone when it has arrived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_catches_up_though_its_snapshot_takes_longer_than_entries_are_kept() {
    let mut group = Group::start_with(3, |options| {
        patient(options);
        options.bounds.snapshot_entries = 8;
        options.bounds.keep_entries = 1;
    })
    .await;
    let leader = group.leader().await;
    let far = group.other(leader);
    group.slow_down_questions(leader, far, Duration::from_millis(150)).await;
    group.kill(far).await;
    let small = |number| put("a", &format!("{number}"));
    let end = group.store(leader).status().last_log_index;
    write_until(&group, leader, small, "the log is purged", || group.store(leader).status().purged_index > end).await;
    group.run(far).await;
    write_until(&group, leader, small, "entries follow a snapshot", || {
        let status = group.store(far).status();
        status.applied_index > status.snapshot_index && status.snapshot_index > end
    })
    .await;
}

/// Keeps out a leader whose disk fills up because a follower always lacks what is
/// to be purged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_is_always_behind_does_not_keep_the_log_from_being_purged() {
    let mut group = Group::start_with(3, |options| {
        patient(options);
        options.bounds.snapshot_entries = 8;
        options.bounds.keep_entries = 1;
        options.bounds.log_bytes = 16 * VALUE_BYTES as usize;
    })
    .await;
    let leader = group.leader().await;
    let far = group.other(leader);
    group.slow_down_questions(leader, far, Duration::from_millis(150)).await;
    let end = group.store(leader).status().last_log_index.unwrap();
    let is_purged = || group.store(leader).status().purged_index > Some(end + 200);
    write_until(&group, leader, replacement, "the log is purged", is_purged).await;
    group.agree().await;
    // Its log is checked when it is opened.
    group.kill(far).await;
    group.run(far).await;
    group.agree().await;
}
