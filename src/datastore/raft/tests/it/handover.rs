//! Leadership that is handed over: nobody's write fails, and nobody waits for an election timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use barque_raft::{MembershipError, Options};
use barque_store::{Leadership, MasterId, Store, StoreError, Term};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::{Group, PATIENCE, create, eventually, patient, put, revision_of};

/// Between two masters that are far from each other.
const ONE_WAY: Duration = Duration::from_millis(80);

/// Every write is an entry of its own, and long ways are no reason for an
/// election.
fn far_apart(options: &mut Options) {
    patient(options);
    options.timings.heartbeat = Duration::from_millis(250);
    options.bounds.entry_txns = 1;
}

/// Keeps out a new leader that looks for the ends of the others' logs by
/// halving: that is a round trip for each bit of their length, before its first
/// write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_writes_after_a_few_round_trips() {
    let group = Group::start_with(3, far_apart).await;
    let leader = group.leader().await;
    group.write_many(leader, "a", 1_500).await;
    group.agree().await;
    group.slow_down(ONE_WAY).await;
    let trips = |time: Duration| time.as_secs_f64() / (2 * ONE_WAY).as_secs_f64();
    // Each new leader looks for all ends anew. A busy machine can only add to what
    // that takes, so one quick attempt is proof, and a slow one is none.
    let deadline = Instant::now() + 4 * PATIENCE;
    loop {
        group.agree().await;
        let heir = group.follower().await;
        let begin = Instant::now();
        group.hand_over(Some(heir)).await;
        let known = begin.elapsed();
        revision_of(group.write(heir, put("after", "x")).await.unwrap());
        let written = trips(begin.elapsed());
        println!("the heir was known after {:.1} round trips, the first write after {written:.1}", trips(known));
        if written < 9.0 {
            break;
        }
        assert!(Instant::now() < deadline, "no new leader wrote within 9 round trips");
    }
}

/// How many writes have ended, and which of them failed.
#[derive(Default)]
struct Record {
    stop: AtomicBool,
    ended: AtomicUsize,
    failures: Mutex<Vec<StoreError>>,
}

impl Record {
    /// Waits until so many more writes have ended.
    async fn await_writes(&self, count: usize) {
        let enough = self.ended.load(Ordering::Relaxed) + count;
        eventually("writes go on", || (self.ended.load(Ordering::Relaxed) >= enough).then_some(())).await;
    }
}

/// Keeps out hand-overs that fail writes, that take several elections, or after
/// which everybody waits for an ordinary election: here none would come.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hand_overs_fail_no_write_and_take_one_term_each() {
    const ROUNDS: usize = 25;
    const WRITERS: usize = 12;
    let group = Group::start_without_elections().await;
    let record = Arc::new(Record::default());
    let writers: Vec<_> = (0..WRITERS as u64)
        .map(|writer| {
            let (store, record) = (group.store(1 + writer % 3).clone(), Arc::clone(&record));
            tokio::spawn(async move {
                let mut count = 0;
                while !record.stop.load(Ordering::Relaxed) {
                    // Exactly once: a second application would find it present.
                    match store.propose(create(&format!("w{writer}-{count}"), "x"), PATIENCE).await {
                        Ok(outcome) => drop(revision_of(outcome)),
                        Err(error) => record.failures.lock().push(error),
                    }
                    record.ended.fetch_add(1, Ordering::Relaxed);
                    count += 1;
                }
                count
            })
        })
        .collect();
    let term_at = |id: u64| group.store(id).leadership().borrow().term.0;
    for round in 0..ROUNDS {
        record.await_writes(4 * WRITERS).await;
        let before = term_at(group.leader().await);
        group.hand_over(None).await;
        assert_eq!(term_at(group.leader().await), before + 1, "round {round}");
    }
    record.await_writes(4 * WRITERS).await;
    record.stop.store(true, Ordering::Relaxed);
    let mut written = 0;
    for writer in writers {
        written += writer.await.unwrap();
    }
    let failures = std::mem::take(&mut *record.failures.lock());
    assert!(failures.is_empty(), "writes failed: {failures:?}");
    group.agree().await;
    assert_eq!(group.store(1).view().snapshot().count("configmaps"), written);
}

/// Nobody stands for election by itself.
fn only_when_told(options: &mut Options) {
    patient(options);
    options.timings.election_min = Duration::from_secs(2);
    options.timings.election_max = Duration::from_hours(1);
}

/// Keeps out an heir that waits for an ordinary election when the votes for it
/// were given, but did not reach it in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_heir_whose_votes_were_lost_asks_for_them_again() {
    let group = Group::start_restarted(only_when_told).await;
    let leader = group.leader().await;
    let heir = group.other(leader);
    let voters: Vec<u64> = (1..=3).filter(|id| *id != heir).collect();
    let term = group.store(leader).leadership().borrow().term;
    for voter in &voters {
        group.slow_down_questions(heir, *voter, Duration::from_millis(200)).await;
    }
    let store = group.store(leader).clone();
    let handing = tokio::spawn(async move { store.hand_over(Some(MasterId(heir)), PATIENCE).await });
    eventually("both have voted", || {
        voters.iter().all(|id| group.store(*id).leadership().borrow().term > term).then_some(())
    })
    .await;
    // Their answers are on the way.
    for voter in &voters {
        group.cut_questions(heir, *voter, true);
    }
    for voter in &voters {
        group.slow_down_questions(heir, *voter, Duration::ZERO).await;
    }
    assert_eq!(handing.await.unwrap(), Ok(()));
    assert_eq!(group.leader().await, heir);
    revision_of(group.write(leader, put("after", "x")).await.unwrap());
}

/// Keeps out a leader that gives up its office to one that cannot take it:
/// writes would have to wait for an ordinary election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_handed_to_one_that_does_not_keep_up() {
    let group = Group::start_with(3, patient).await;
    let leader = group.leader().await;
    let heir = group.other(leader);
    let term = group.store(leader).leadership().borrow().term;
    group.masters[&heir].disk.set_free(1 << 20);
    eventually("the heir sees its full disk", || group.store(heir).status().disk_full.then_some(())).await;
    revision_of(group.write(leader, put("a", "x")).await.unwrap());
    let refused = group.store(leader).hand_over(Some(MasterId(heir)), PATIENCE).await;
    assert!(matches!(refused, Err(MembershipError::Refused(ref text)) if text.contains("keep up")), "{refused:?}");
    revision_of(group.write(leader, put("b", "x")).await.unwrap());
    assert_eq!(group.store(leader).leadership().borrow().term, term, "there was an election");
}

/// Leaders leave office soon after there is a reason.
fn impatient(options: &mut Options) {
    patient(options);
    options.placement.settle = Duration::from_secs(1);
    options.placement.pause = Duration::ZERO;
}

/// Has the disk of a leader take a second for each write, until it leaves office.
async fn check_slow_disk(tune: fn(&mut Options)) {
    const WRITE: Duration = Duration::from_secs(1);
    let group = Group::start_with(3, tune).await;
    let slow = group.leader().await;
    let next_term = Term(group.store(slow).status().term.0 + 1);
    group.masters[&slow].disk.slow_down(WRITE);
    // One after the other: what comes meanwhile is written together, at once.
    let mut turns = tokio::time::interval(WRITE + WRITE / 10);
    let leaves = async {
        while group.store(slow).leadership().borrow().leader.is_none_or(|leader| leader.0 == slow) {
            turns.tick().await;
            revision_of(group.write(slow, put("a", "x")).await.unwrap());
        }
    };
    tokio::time::timeout(PATIENCE, leaves).await.expect("another master leads");
    let reason = group.running().into_iter().find_map(|id| group.store(id).transfer_reason(next_term));
    assert_eq!(reason.as_deref(), Some("its disk is slow"));
    revision_of(group.write(slow, put("after", "x")).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_writes_take_long_on_average_leaves_office() {
    check_slow_disk(|options| {
        impatient(options);
        options.placement.slow_disk = Duration::from_millis(250);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_does_not_finish_a_write_leaves_office() {
    check_slow_disk(|options| {
        impatient(options);
        options.timings.slow_disk = Duration::from_millis(500);
    })
    .await;
}

/// Its heartbeats are answered in time all the same: it is no election that ends
/// its office.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_far_from_all_others_leaves_office() {
    let group = Group::start_with(3, |options| {
        impatient(options);
        options.timings.heartbeat = Duration::from_millis(800);
        options.placement.slow_peers = Duration::from_millis(100);
    })
    .await;
    // Before it leads: one that reaches fewer voters for a moment has another reason.
    let far = group.follower().await;
    for id in (1..=3).filter(|id| *id != far) {
        group.slow_down_questions(far, id, Duration::from_millis(200)).await;
    }
    let mut leadership = group.store(far).leadership();
    group.hand_over(Some(far)).await;
    for leads in [true, false] {
        let is_so = |now: &Leadership| now.leader.is_some_and(|leader| (leader.0 == far) == leads);
        let seen = tokio::time::timeout(PATIENCE, leadership.wait_for(is_so)).await;
        assert!(seen.is_ok_and(|seen| seen.is_ok()), "{far} leads: never {leads}");
    }
}
