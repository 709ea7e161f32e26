//! Members in and out through any master, witnesses, and where leadership
//! goes by itself.

use std::time::Duration;

use barque_model::member::MemberRole;
use barque_raft::{Description, MembershipError, Options, Stage};
use barque_raft_model::options::{Member, Placement};
use barque_store::tables::is_removed;
use barque_store::{MasterId, Store, StoreError};
use tokio::time::Instant;

use crate::group::{Group, PATIENCE, eventually, patient, put, revision_of, value_of};

async fn start(size: u64, founders: u64, tune: fn(&mut Options), role: fn(u64) -> MemberRole) -> Group {
    let mut group = Group::prepare(size, tune).await;
    for id in 1..=founders {
        group.run(id).await;
    }
    let members: Vec<Member> = (1..=founders).map(|id| Member { role: role(id), ..group.member(id) }).collect();
    for id in 1..=founders {
        group.store(id).initialize(&members).await.unwrap();
    }
    group.settled(founders as usize).await;
    group
}

fn voters(group: &Group, at: u64) -> Vec<u64> {
    let members = group.store(at).status().members;
    members.into_iter().filter(|member| member.voter).map(|member| member.member.id.0).collect()
}

/// Keeps out ids that are used twice, and former members that come back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_come_and_go_through_any_master_and_never_twice() {
    let mut group = start(5, 3, |_| {}, |_| MemberRole::Voter).await;
    let leader = group.leader().await;
    let follower = group.other(leader);
    let store = group.store(follower).clone();
    // Ids are beyond those of the founders, and grow.
    assert_eq!(store.take_id("master-4", PATIENCE).await.unwrap(), MasterId(4));
    group.run(4).await;
    store.admit(&group.member(4), PATIENCE).await.unwrap();
    eventually("the new member votes", || voters(&group, leader).contains(&4).then_some(())).await;
    assert_eq!(store.take_id("master-5", PATIENCE).await.unwrap(), MasterId(5));
    group.run(5).await;
    store.admit(&Member { role: MemberRole::Learner, ..group.member(5) }, PATIENCE).await.unwrap();
    revision_of(group.write(4, put("a", "x")).await.unwrap());
    eventually("the learner serves", || value_of(group.store(5), "a")).await;
    group.store(5).read_barrier(PATIENCE).await.unwrap();
    assert!(!voters(&group, leader).contains(&5), "a learner was given a vote");
    let taken = store.admit(&Member { id: MasterId(9), ..group.member(5) }, PATIENCE).await;
    assert!(matches!(taken, Err(MembershipError::Refused(ref text)) if text.contains("master-5")), "{taken:?}");
    store.promote(MasterId(5), PATIENCE).await.unwrap();
    eventually("all five vote", || (voters(&group, leader) == [1, 2, 3, 4, 5]).then_some(())).await;

    // The leader itself may be removed: it hands over first.
    store.remove(MasterId(leader), false, PATIENCE).await.unwrap();
    eventually("the follower sees it", || (!voters(&group, follower).contains(&leader)).then_some(())).await;
    let former = group.store(leader).clone();
    let reason = tokio::time::timeout(PATIENCE, former.stopped()).await.unwrap();
    assert_eq!(reason.as_deref(), Some("this master was removed from the cluster"));
    eventually("the removal is recorded", || is_removed(&store.view().snapshot(), MasterId(leader)).then_some(()))
        .await;
    let back = store.admit(&group.member(leader), PATIENCE).await;
    assert!(matches!(back, Err(MembershipError::Refused(ref text)) if text.contains("former member")), "{back:?}");
    assert_eq!(store.take_id("master-6", PATIENCE).await.unwrap(), MasterId(6));
    group.kill(leader).await;
    let rest: Vec<u64> = (1..=5).filter(|id| *id != leader).collect();
    let leader = group.leader_among(&rest).await;

    // With two of four dead nothing more may go, and the dead may.
    let missing = store.remove(MasterId(77), false, PATIENCE).await;
    assert!(matches!(missing, Err(MembershipError::NotFound(_))), "{missing:?}");
    let dead = *rest.iter().find(|id| **id != follower && **id != leader).unwrap();
    group.kill(dead).await;
    let alive: Vec<u64> = rest.iter().copied().filter(|id| *id != dead).collect();
    eventually("the dead one is seen to be dead", || {
        let leader = group.store(follower).leadership().borrow().leader.filter(|leader| alive.contains(&leader.0))?;
        let status = group.store(leader.0).status();
        status.members.iter().any(|m| m.member.id == MasterId(dead) && !m.connected).then_some(())
    })
    .await;
    store.remove(MasterId(dead), false, PATIENCE).await.unwrap();
    let leader = group.leader_among(&alive).await;
    eventually("three are left", || (voters(&group, leader).len() == 3).then_some(())).await;
}

/// Keeps out a removal that stays half done when the leader dies over it: the
/// member got its vote back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_completes_a_removal() {
    let mut group = Group::start_with(5, patient).await;
    let leader = group.leader().await;
    let others: Vec<u64> = (1..=5).filter(|id| *id != leader).collect();
    let [leaves, stays, away, also_away] = others[..] else { unreachable!("there are four") };
    eventually("the leader is connected with all", || {
        group.store(leader).status().members.iter().all(|member| member.connected).then_some(())
    })
    .await;
    // There is a majority of the five, but none of the four that stay, which the first
    // step needs.
    group.isolate(away, true);
    group.isolate(also_away, true);
    let is_known = || [leaves, stays].iter().all(|id| !voters(&group, *id).contains(&leaves)).then_some(());
    tokio::select! {
        result = group.store(stays).remove(MasterId(leaves), true, PATIENCE) => panic!("not half done: {result:?}"),
        () = eventually("all that are reached know the first step", is_known) => {}
    }
    group.kill(leader).await;
    group.isolate(away, false);
    group.isolate(also_away, false);
    // Nobody asks again.
    eventually("the member is removed", || {
        let is_done = |id: &u64| {
            let store = group.store(*id);
            let is_member = store.status().members.iter().any(|member| member.member.id == MasterId(leaves));
            !is_member && is_removed(&store.view().snapshot(), MasterId(leaves))
        };
        [stays, away, also_away].iter().all(is_done).then_some(())
    })
    .await;
    let reason = tokio::time::timeout(PATIENCE, group.store(leaves).stopped()).await.unwrap();
    assert_eq!(reason.as_deref(), Some("this master was removed from the cluster"));
}

/// Keeps out a removal that is refused for good because of a passing failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_is_tried_again_while_the_members_cannot_be_recorded() {
    let group = start(2, 1, patient, |_| MemberRole::Voter).await;
    let (store, disk) = (group.store(1), &group.masters[&1].disk);
    // Deep in the reserve: the membership can be changed, and no record written.
    disk.set_free(12 << 20);
    eventually("it sees its full disk", || store.status().disk_full.then_some(())).await;
    store.admit(&Member { role: MemberRole::Learner, ..group.member(2) }, PATIENCE).await.unwrap();
    eventually("it is a member", || (store.status().members.len() == 2).then_some(())).await;
    let early = store.remove(MasterId(2), false, Duration::from_millis(500)).await;
    assert!(matches!(early, Err(MembershipError::Hindered(_) | MembershipError::OutcomeUnknown)), "{early:?}");
    let (removed, ()) = tokio::join!(store.remove(MasterId(2), false, PATIENCE), async { disk.set_free(1 << 40) });
    removed.unwrap();
    eventually("the removal is recorded", || is_removed(&store.view().snapshot(), MasterId(2)).then_some(())).await;
}

fn third_is_witness(options: &mut Options) {
    options.witness = options.id == MasterId(3);
}

fn third_role(id: u64) -> MemberRole {
    if id == 3 { MemberRole::Witness } else { MemberRole::Voter }
}

/// Keeps out a witness that serves, leads for long, or lets an acknowledged
/// write be lost with one of two data zones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_masters_and_a_witness_survive_the_loss_of_either() {
    let mut group = start(3, 3, third_is_witness, third_role).await;
    // The witness may have founded the group; then it leads until another can.
    let leader = group.leader_among(&[1, 2]).await;
    let other = 3 - leader;
    group.write_many(leader, "a", 50).await;
    // The other master lacks what the leader and the witness agree on...
    group.kill(other).await;
    revision_of(group.write(leader, put("late", "x")).await.unwrap());
    // ... when the leader is lost, and it comes back.
    group.kill(leader).await;
    group.run(other).await;
    eventually("the survivor leads", || {
        let leadership = *group.store(other).leadership().borrow();
        (leadership.leader == Some(MasterId(other)) && leadership.established).then_some(())
    })
    .await;
    group.store(other).read_barrier(PATIENCE).await.unwrap();
    assert_eq!(value_of(group.store(other), "late").as_deref(), Some("x"), "an acknowledged write is lost");
    revision_of(group.write(other, put("after", "y")).await.unwrap());
    let witness = group.store(3);
    assert_eq!(witness.view().snapshot().count("configmaps"), 0, "a witness keeps objects");
    assert!(witness.status().applied_index.is_some());
    let refused = group.store(other).hand_over(Some(MasterId(3)), PATIENCE).await;
    assert!(matches!(refused, Err(MembershipError::Refused(ref text)) if text.contains("witness")), "{refused:?}");
    // The first one returns, and catches up.
    group.run(leader).await;
    eventually("the returned one has everything", || value_of(group.store(leader), "after")).await;
}

/// An empty log may have held acknowledged writes that the witness lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_master_and_a_witness_wait_for_the_other_master() {
    let mut group = start(3, 3, third_is_witness, third_role).await;
    let leader = group.leader_among(&[1, 2]).await;
    let empty = 3 - leader;
    group.kill(3).await;
    revision_of(group.write(leader, put("late", "x")).await.unwrap());
    group.kill(leader).await;
    group.wipe(&[empty]).await;
    group.run(3).await;
    group.run(empty).await;
    // Long enough for the witness to campaign.
    let refused = group.store(empty).propose(put("after", "y"), Duration::from_secs(5)).await;
    assert!(refused.is_err(), "a quorum without an acknowledged write: {refused:?}");
    assert_eq!(group.store(empty).stage(), Stage::Blank);

    group.run(leader).await;
    group.settled(3).await;
    eventually("the write is back", || value_of(group.store(empty), "late")).await;
}

/// Keeps out a witness whose disk fills with a few large entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_of_a_witness_is_bounded_in_bytes() {
    fn tune(options: &mut Options) {
        third_is_witness(options);
        if options.witness {
            options.bounds.log_bytes = 64 << 10;
        }
    }
    let mut group = start(3, 3, tune, third_role).await;
    let leader = group.leader_among(&[1, 2]).await;
    // About 8 KiB that cannot be compressed.
    let value: String = (0..400_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_string()).collect();
    for round in 0..64 {
        revision_of(group.write(leader, put(&format!("a{round}"), &value)).await.unwrap());
    }
    eventually("the witness has purged its log", || {
        let status = group.store(3).status();
        (status.last_log_index? <= status.purged_index? + 24).then_some(())
    })
    .await;
    group.kill(3).await;
    group.run(3).await;
    group.kill(3 - leader).await;
    revision_of(group.write(leader, put("b", "x")).await.unwrap());
}

/// Keeps out a witness that a snapshot fills with objects.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_takes_no_objects_from_a_snapshot() {
    fn tune(options: &mut Options) {
        third_is_witness(options);
        options.bounds.snapshot_entries = 20;
        options.bounds.keep_entries = 5;
    }
    let mut group = start(3, 3, tune, third_role).await;
    let leader = group.leader_among(&[1, 2]).await;
    let reached = group.store(3).status().last_log_index;
    group.kill(3).await;
    for round in 0..40 {
        revision_of(group.write(leader, put(&format!("a{round}"), "x")).await.unwrap());
    }
    group.store(leader).trigger_snapshot().await;
    // Whoever leads when it comes back.
    eventually("what the witness needs was purged", || {
        (1..=2).all(|id| group.store(id).status().purged_index > reached).then_some(())
    })
    .await;
    group.run(3).await;
    eventually("the witness has caught up", || {
        let (ours, its) = (group.store(leader).status(), group.store(3).status());
        (ours.applied_index == its.applied_index).then_some(())
    })
    .await;
    assert_eq!(group.store(3).view().snapshot().count("configmaps"), 0);
    // It starts again on what it has.
    group.kill(3).await;
    group.run(3).await;
    group.kill(3 - leader).await;
    revision_of(group.write(leader, put("b", "x")).await.unwrap());
    let proposed = group.write(3, put("c", "x")).await;
    assert!(proposed.is_ok() || proposed == Err(StoreError::OutcomeUnknown), "{proposed:?}");
}

fn zones(options: &mut Options) {
    patient(options);
    ["", "a", "b", "c"][options.id.0 as usize].clone_into(&mut options.zone);
    options.placement = Placement {
        preferred_zones: vec!["b".to_owned(), "c".to_owned()],
        settle: Duration::from_millis(300),
        pause: Duration::from_millis(300),
        ..options.placement.clone()
    };
}

/// Keeps out leadership that stays where nobody wants it, or wanders.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_goes_to_the_preferred_zone_and_stays() {
    let mut group = start(3, 3, zones, |_| MemberRole::Voter).await;
    let leads = |group: &Group, id: u64| {
        let leadership = *group.store(id).leadership().borrow();
        (leadership.leader == Some(MasterId(id)) && leadership.established).then_some(leadership.term)
    };
    // Until then any may lead, and another one for a better zone.
    eventually("the membership knows the zones", || {
        let status = group.store(1).status();
        let zones: Vec<_> = status.members.iter().map(|m| m.member.zone.clone()).collect();
        (zones == ["a", "b", "c"]).then_some(())
    })
    .await;
    // A master that does not reach all gives way to one that does.
    eventually("all are connected with all", || {
        let whole = |id: u64| group.store(id).status().members.iter().all(|member| member.connected);
        (1..=3).all(whole).then_some(())
    })
    .await;
    let term = eventually("the master in zone b leads", || leads(&group, 2)).await;
    // Long enough for several looks at who should lead.
    let begin = Instant::now();
    while begin.elapsed() < Duration::from_secs(2) {
        revision_of(group.write(1, put("a", "x")).await.unwrap());
    }
    assert_eq!(leads(&group, 2), Some(term), "leadership wandered");
    group.kill(2).await;
    eventually("the second choice leads", || leads(&group, 3)).await;
    group.run(2).await;
    eventually("the first choice leads again", || leads(&group, 2)).await;
    let reaches_all = |told: &Option<Description>| told.as_ref().is_some_and(|told| told.reaches.len() == 3);
    let asking = async {
        while !group.store(1).describe_all().await.values().all(reaches_all) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, asking).await.expect("all tell that they reach all");
}

/// Keeps out a leader that is cut off from some voter and stays although
/// another one reaches all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_cut_leader_hands_over() {
    fn tune(options: &mut Options) {
        options.placement =
            Placement { settle: Duration::from_millis(300), pause: Duration::from_millis(300), ..Placement::default() };
    }
    let group = start(3, 3, tune, |_| MemberRole::Voter).await;
    let leader = group.leader().await;
    let other = group.other(leader);
    let third = 6 - leader - other;
    group.cut(leader, third, true);
    eventually("the master that reaches both leads", || {
        let now = *group.store(other).leadership().borrow();
        (now.leader == Some(MasterId(other)) && now.established).then_some(())
    })
    .await;
    revision_of(group.write(leader, put("a", "x")).await.unwrap());
}
