//! Masters that have lost their data, or got an older copy back: they must not
//! help anybody to lead who lacks acknowledged writes, and are built anew.

use std::fs;
use std::path::Path;

use barque_raft::{Description, OpenError, RaftStore, Stage, recovery};
use barque_store::{MasterId, Store};

use crate::damage::copy_live;
use crate::group::{Group, PATIENCE, eventually, put, revision_of, value_of};

/// All masters vote, and have the same state.
async fn whole(group: &Group) {
    // One that lost its data has its vote until the leader finds out.
    group.agree().await;
    // Who comes while the group is being founded is one of its founders.
    eventually("the group is founded", || {
        let founded = |id: &u64| group.store(*id).stage() == Stage::Member;
        group.running().iter().all(founded).then_some(())
    })
    .await;
    eventually("all masters vote", || {
        let leader = group.running().into_iter().map(|id| group.store(id).status()).find(|s| s.leader == Some(s.id))?;
        (leader.members.iter().filter(|member| member.voter).count() == group.masters.len()).then_some(())
    })
    .await;
    group.agree().await;
}

/// Copies a master's data directory.
fn copy_data(from: &Path, to: &Path) {
    copy_live(from, to);
    for part in ["log", "state"] {
        copy_live(&from.join(part), &to.join(part));
    }
}

async fn restart(group: &mut Group, id: u64) {
    group.run(id).await;
    let members: Vec<_> = group.masters.keys().map(|id| group.member(*id)).collect();
    group.store(id).initialize(&members).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_data_votes_for_nobody_until_it_has_caught_up() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let (lagging, wiped) = match leader {
        1 => (2, 3),
        2 => (1, 3),
        _ => (1, 2),
    };
    group.write_many(leader, "a", 20).await;
    whole(&group).await;
    // Acknowledged by the leader and the one that is about to lose its disk.
    group.isolate(lagging, true);
    revision_of(group.write(leader, put("precious", "x")).await.unwrap());
    group.kill(wiped).await;
    group.kill(leader).await;
    fs::remove_dir_all(group.dir(wiped)).unwrap();
    group.isolate(lagging, false);
    restart(&mut group, wiped).await;
    // The two are a majority, but of the write there is no copy among them.
    let refused = group.store(lagging).propose(put("b", "x"), std::time::Duration::from_secs(3)).await;
    assert!(refused.is_err(), "two masters without an acknowledged write formed a quorum: {refused:?}");
    restart(&mut group, leader).await;
    whole(&group).await;
    for id in 1..=3 {
        assert_eq!(value_of(group.store(id), "precious").as_deref(), Some("x"), "master {id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_data_is_built_anew_while_the_others_go_on() {
    let mut group = Group::start_with(3, |options| options.bounds.snapshot_entries = 50).await;
    whole(&group).await;
    for round in 0..3 {
        for id in 1..=3 {
            group.write_many(id, &format!("{round}-{id}-"), 30).await;
            group.wipe(&[id]).await;
            let other = group.running()[0];
            revision_of(group.write(other, put("meanwhile", "x")).await.unwrap());
            restart(&mut group, id).await;
            whole(&group).await;
        }
    }
    assert_eq!(group.store(1).view().snapshot().count("configmaps"), 271);
}

/// Keeps out a master that leads a group of its own: what it is sent begins with
/// a snapshot from when it was the only voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_was_the_only_voter_once_does_not_lead_by_that_when_it_is_built_anew() {
    let mut group = Group::prepare(3, |options| options.bounds.keep_entries = 0).await;
    group.run(1).await;
    group.store(1).initialize(&[group.member(1)]).await.unwrap();
    group.leader().await;
    group.write_many(1, "a", 20).await;
    group.store(1).trigger_snapshot().await;
    eventually("there is a snapshot", || group.store(1).status().snapshot_index).await;
    for id in 2..=3 {
        group.run(id).await;
        group.store(1).admit(&group.member(id), PATIENCE).await.unwrap();
    }
    whole(&group).await;
    for round in 0..3 {
        group.wipe(&[1]).await;
        group.write_many(2, &format!("{round}-"), 20).await;
        restart(&mut group, 1).await;
        group.write_many(1, &format!("{round}+"), 20).await;
        whole(&group).await;
        assert_eq!(group.store(1).view().snapshot().count("configmaps"), 20 + 40 * (round + 1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_copy_of_the_data_is_told_from_the_newest() {
    let mut group = Group::start(3).await;
    let victim = group.follower().await;
    group.write_many(victim, "a", 20).await;
    group.agree().await;
    group.kill(victim).await;
    let old = tempfile::tempdir().unwrap();
    copy_data(group.dir(victim), old.path());
    group.run(victim).await;
    // What a leader has acknowledged to itself counts as well.
    group.hand_over(Some(victim)).await;
    group.write_many(victim, "b", 20).await;
    group.agree().await;
    // Once a second masters tell each other what was acknowledged.
    let victims = MasterId(victim);
    let running = group.running();
    for id in running.into_iter().filter(|id| *id != victim) {
        // What the others have may be committed before it is on the victim's disk.
        let has_all = |told: &Description| told.acknowledged.get(&victims) == Some(&told.next_log_index);
        let asking = async {
            while !group.store(id).describe_all().await[&victims].as_ref().is_some_and(has_all) {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, asking).await.expect("the victim tells what it has acknowledged");
    }
    group.wipe(&[victim]).await;
    copy_data(old.path(), group.dir(victim));
    // One that starts asks its peers only for a moment.
    let opening = async {
        loop {
            match RaftStore::open(group.options(victim)).await {
                Ok(store) => store.shutdown().await,
                Err(refused) => return refused,
            }
        }
    };
    let refused = tokio::time::timeout(PATIENCE, opening).await.expect("an older copy was taken");
    assert!(refused.is_damage() && refused.to_string().contains("older copy"), "{refused}");
    assert!(matches!(refused, OpenError::Damaged { .. }));
    assert!(recovery::has_peers(&group.options(victim)));
    let kept = recovery::set_damaged_aside(group.dir(victim)).unwrap().expect("there were data");
    assert!(kept.join("log").exists());
    restart(&mut group, victim).await;
    whole(&group).await;
    assert_eq!(value_of(group.store(victim), "b19").as_deref(), Some("19"));
    group.store(victim).read_barrier(PATIENCE).await.unwrap();
}

/// Keeps out a master that goes on with a state that nobody else has. Nobody can
/// recognize a copy that was made when the last one who could tell was cut off.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_what_the_others_lost_is_built_anew() {
    let (keeper, lagging, forgetful) = (1, 2, 3);
    let mut group = Group::start(3).await;
    group.write_many(keeper, "a", 20).await;
    whole(&group).await;
    group.kill(forgetful).await;
    group.isolate(lagging, true);
    let old = tempfile::tempdir().unwrap();
    copy_data(group.dir(forgetful), old.path());
    restart(&mut group, forgetful).await;
    group.leader_among(&[keeper, forgetful]).await;
    revision_of(group.write(keeper, put("precious", "x")).await.unwrap());
    eventually("the write is applied", || value_of(group.store(keeper), "precious")).await;

    group.kill(forgetful).await;
    group.cut(keeper, forgetful, true);
    fs::remove_dir_all(group.dir(forgetful)).unwrap();
    copy_data(old.path(), group.dir(forgetful));
    group.cut(lagging, forgetful, false);
    restart(&mut group, forgetful).await;
    // Both sides may have had an election: who leads in the later term is right.
    let term = |id| group.store(id).leadership().borrow().term;
    loop {
        let leader = group.leader_among(&[lagging, forgetful]).await;
        if term(leader) > term(keeper) {
            break;
        }
        let heir = if leader == lagging { forgetful } else { lagging };
        // One that does not keep up is refused, and asked again.
        let _ = group.store(leader).hand_over(Some(MasterId(heir)), PATIENCE).await;
    }
    group.write_many(lagging, "b", 20).await;

    group.isolate(keeper, false);
    let stopping = tokio::time::timeout(PATIENCE, group.store(keeper).stopped());
    stopping.await.expect("it goes on").expect("nobody asked it to stop");
    group.kill(keeper).await;
    let refused = RaftStore::open(group.options(keeper)).await.err().unwrap();
    assert!(
        refused.is_damage() && refused.to_string().contains("lacks entries that this master committed"),
        "{refused}"
    );
    assert!(recovery::is_quarantined(group.dir(keeper)), "only an operator may give these writes up");
    recovery::set_damaged_aside(group.dir(keeper)).unwrap();
    restart(&mut group, keeper).await;
    whole(&group).await;
    for id in 1..=3 {
        assert_eq!(value_of(group.store(id), "precious"), None, "master {id}");
        assert_eq!(value_of(group.store(id), "b19").as_deref(), Some("19"), "master {id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_and_incomplete_data_are_refused() {
    let mut group = Group::start(1).await;
    group.write_many(1, "a", 10).await;
    group.kill(1).await;
    let mut options = group.options(1);
    options.cluster_id = "other".to_owned();
    let refused = RaftStore::open(options).await.err().unwrap();
    assert!(matches!(refused, OpenError::ForeignData { found: 1, .. }), "{refused}");
    let mut options = group.options(1);
    options.timings.election_min = options.timings.heartbeat;
    assert!(matches!(RaftStore::open(options).await.err().unwrap(), OpenError::Options(_)));
    std::fs::rename(group.dir(1).join("log"), group.dir(1).join("elsewhere")).unwrap();
    let refused = RaftStore::open(group.options(1)).await.err().unwrap();
    assert!(refused.is_damage(), "{refused}");
    std::fs::rename(group.dir(1).join("elsewhere"), group.dir(1).join("log")).unwrap();
    group.run(1).await;
    group.leader().await;
    assert_eq!(group.store(1).view().snapshot().count("configmaps"), 10);
}
