//! What masters make of links that work in one direction. The simulator goes through every pattern.

use barque_store::MasterId;

use crate::group::{Group, eventually, patient};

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
