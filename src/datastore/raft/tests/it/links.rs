//! What masters make of links that work in one direction. The simulator goes through every pattern.

use std::time::Duration;

use barque_store::{MasterId, Store};

use crate::group::{Group, PATIENCE, eventually, patient, put, revision_of};

/// Keeps out masters that take a peer behind a firewall for dead, while others see it run.
#[tokio::test(flavor = "multi_thread")]
async fn all_masters_see_the_same_blocked_calls_and_a_dead_member_as_dead() {
    let mut group = Group::start_with(3, patient).await;
    let closed = group.follower().await;
    let callers: Vec<u64> = group.running().into_iter().filter(|id| *id != closed).collect();
    for caller in &callers {
        group.cut_questions(*caller, closed, true);
    }
    let expected: Vec<(u64, u64)> = callers.iter().map(|caller| (*caller, closed)).collect();
    eventually("all masters know all members and the blocked calls", || {
        let agrees = |id: u64| {
            let survey = group.store(id).recent_survey();
            let blocked: Vec<_> = survey.blocked_calls().iter().map(|(from, to)| (from.id.0, to.id.0)).collect();
            survey.descriptions.len() == 3 && blocked == expected
        };
        group.running().into_iter().all(agrees).then_some(())
    })
    .await;

    group.kill(closed).await;
    eventually("nobody passes the dead member's description on", || {
        let knows = |id: &u64| group.store(*id).recent_survey().descriptions.contains_key(&MasterId(closed));
        (!callers.iter().any(knows)).then_some(())
    })
    .await;
}

/// Keeps out heartbeats that keep a leader in place whose entries never arrive, and a link that flaps with each one.
#[tokio::test(flavor = "multi_thread")]
async fn a_path_that_passes_only_small_messages_is_down_until_large_ones_pass() {
    let group = Group::start_with(3, patient).await;
    for (from, to) in [(1, 2), (1, 3)] {
        group.slow_down_questions(from, to, Duration::from_millis(1)).await;
        group.limit_message_size(from, to, 4 << 10);
    }
    group.hand_over(Some(1)).await;
    let connected = || group.store(1).status().members.iter().filter(|member| member.connected).count();
    // Large also after compression.
    let value: String = (0..64 << 10).map(|_| rand::random_range('a'..='z')).collect();
    let large = || put("large", &value);
    assert!(group.store(1).propose(large(), Duration::from_secs(1)).await.is_err());
    eventually("both links are down", || (connected() == 1).then_some(())).await;

    let leader = group.leader_among(&[2, 3]).await;
    revision_of(group.store(leader).propose(large(), PATIENCE).await.unwrap());
    assert_eq!(connected(), 1);

    for to in [2, 3] {
        group.limit_message_size(1, to, usize::MAX);
    }
    eventually("both links are up", || (connected() == 3).then_some(())).await;
}
