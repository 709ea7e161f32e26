//! Masters behind firewalls that drop calls in one direction.

use std::time::Duration;

use barque_store::MasterId;
use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::harness::{Harness, WRITE_TIMEOUT, within};
use super::patterns::Pattern;
use crate::master::member;

/// From the block until masters must take writes again.
const RECOVERY: Duration = Duration::from_secs(5);
/// After that, no term may begin for so long.
const REST: Duration = Duration::from_secs(30);
/// Between two rounds of writes during the rest.
const PROBE_PERIOD: Duration = Duration::from_secs(10);
/// Between two writes of a client that goes on during a fault.
const WRITE_PERIOD: Duration = Duration::from_millis(500);
/// Many times what a learner needs to catch up and get its vote.
const PROMOTION: Duration = Duration::from_secs(15);

/// Writes through all masters at once, and returns the positions of those that took the write.
async fn probe(harness: &Harness, pattern: &Pattern, members: &[MasterId]) -> Vec<usize> {
    let masters = (0..members.len()).filter(|position| !pattern.is_witness(*position));
    let writes = masters.map(|position| async move {
        harness.write(members[position], WRITE_TIMEOUT).await.is_ok().then_some(position)
    });
    join_all(writes).await.into_iter().flatten().collect()
}

/// Blocks the calls of a pattern. Masters must soon take writes, and leadership must then rest.
pub async fn blocked_calls(harness: &Harness, pattern: &Pattern) -> String {
    let mut members = harness.followers();
    members.insert(0, harness.leader());
    let calls: Vec<(MasterId, MasterId)> =
        pattern.blocked.iter().map(|(from, to)| (members[*from], members[*to])).collect();
    harness.judge.note(format_args!("FAULT {pattern}, among {members:?}"));
    let (first_term, blocked_at) = (harness.term(), Instant::now());
    harness.cluster.network().block(&calls, true);

    // Clients go on, so that the logs differ when a new leader is needed. These writes may fail.
    let recovered_at = blocked_at + RECOVERY;
    while Instant::now() < recovered_at {
        let _ = timeout_at(recovered_at, probe(harness, pattern, &members)).await;
        sleep_until(recovered_at.min(Instant::now() + WRITE_PERIOD)).await;
    }

    let (term, mut after) = (harness.term(), RECOVERY);
    loop {
        sleep_until(blocked_at + after).await;
        let leader = members.iter().position(|id| Some(*id) == harness.cluster.leader());
        let served = probe(harness, pattern, &members).await;
        let leads = leader.map_or_else(|| "nobody".to_owned(), |leader| pattern.letter(leader).to_string());
        let through: Vec<char> = served.iter().map(|position| pattern.letter(*position)).collect();
        let state = format!("{leads} leads, writes through {through:?}");
        if !pattern.is_satisfied(leader, &served) {
            harness.judge.accuse("not-served", format!("after {after:?}: {state}"));
        }
        if after >= RECOVERY + REST {
            harness.check_no_election(term);
            return format!("{state}, new terms: {}", harness.term().0 - first_term.0);
        }
        after += PROBE_PERIOD;
    }
}

/// A second master joins while the first one's port is closed. With a vote, it would be needed for every write.
pub async fn blocked_learner(harness: &Harness) -> String {
    let (leader, learner) = (harness.leader(), harness.followers()[0]);
    let (cluster, judge) = (&harness.cluster, &harness.judge);
    cluster.network().block(&[(learner, leader)], true);
    let door = harness.door(leader);
    let store = door.store.clone();
    let admitted = door.ask(async move { store.admit(&member(learner), RECOVERY).await }).await;
    admitted.expect("the leader runs").expect("the learner is admitted");
    if within(PROMOTION, || harness.is_voter(leader, learner)).await {
        judge.accuse("promoted", "the learner got a vote, though it cannot call the leader".to_owned());
    }

    cluster.kill(learner, true).await;
    let (until, mut written, mut failed) = (Instant::now() + RECOVERY, 0_u32, 0_u32);
    while Instant::now() < until {
        written += 1;
        failed += u32::from(harness.write(leader, WRITE_TIMEOUT).await.is_err());
        sleep(WRITE_PERIOD).await;
    }
    let summary = format!("{failed} of {written} writes failed while the learner was off");
    if failed > 0 {
        judge.accuse("write-failed", summary.clone());
    }

    // It was the firewall that kept it from its vote, and nothing else.
    cluster.network().block(&[(learner, leader)], false);
    cluster.start(learner).await;
    if !within(PROMOTION, || harness.is_voter(leader, learner)).await {
        judge.accuse("not-promoted", format!("the learner has no vote {PROMOTION:?} after the port was opened"));
    }
    summary
}
