//! Backups, clusters made of them, and groups made of one survivor.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use barque_model::world::World;
use barque_raft::recovery::{self, Plan, RecoveryError};
use barque_raft::{Options, RaftStore};
use barque_raft_model::backup::{BackupError, Reader};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::vault::{KeyRing, Vault};
use barque_store::tables::{Table, registry};
use barque_store::{HistoryError, Revision, Store, TxnOutcome};

use crate::group::{Group, PATIENCE, create, delete, eventually, key, patient, put, revision_of, value_of};

fn plan(group: &Group) -> Plan {
    let ids: Vec<u64> = group.masters.keys().copied().collect();
    Plan {
        members: ids.into_iter().map(|id| group.member(id)).collect(),
        known: Epoch::default(),
        now: World::system().now(),
    }
}

async fn backup(store: &RaftStore) -> Vec<u8> {
    let pieces = store.backup("2026-11-26T10:00:00Z".to_owned(), "test", PATIENCE).await.unwrap();
    pieces.flatten().collect()
}

/// All masters vote.
async fn whole(group: &Group, count: usize) {
    eventually("all masters vote again", || {
        let status = group.running().into_iter().map(|id| group.store(id).status()).find(|s| s.leader == Some(s.id))?;
        let voters = status.members.iter().filter(|member| member.voter).count();
        (voters == count).then_some(())
    })
    .await;
    group.agree().await;
}

/// Starts a master that finds a group of a later epoch. One that starts asks its
/// peers only for a moment; if no answer came by then, it stops when it hears of
/// that group, and joins when it is started again.
async fn join(group: &mut Group, id: u64, epoch: Epoch) {
    group.run(id).await;
    if group.store(id).epoch() != epoch {
        let heard = tokio::time::timeout(PATIENCE, group.store(id).superseded()).await.expect("it hears of it");
        assert_eq!(heard.epoch, epoch);
        group.kill(id).await;
        group.run(id).await;
    }
    assert_eq!(group.store(id).epoch(), epoch);
}

fn aside(dir: &Path) -> usize {
    let names = std::fs::read_dir(dir).unwrap().map(|item| item.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("before-epoch-")).count()
}

/// Keeps out a first master that waits for others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_begins_with_one_master_whose_data_say_so() {
    let mut group = Group::prepare(1, |_| {}).await;
    let (options, own) = (group.options(1), group.member(1));
    recovery::found(&options, &own).unwrap();
    let again = recovery::found(&options, &own).unwrap_err();
    assert!(matches!(again, RecoveryError::Occupied { .. }), "{again}");
    group.run(1).await;
    group.leader().await;
    group.write_many(1, "a", 3).await;
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_becomes_a_cluster_elsewhere() {
    let group = Group::start(3).await;
    let follower = group.follower().await;
    group.write_many(follower, "before", 200).await;
    revision_of(group.write(follower, delete("before0")).await.unwrap());
    let retried = create("retried", "x");
    revision_of(group.write(follower, retried.clone()).await.unwrap());
    let known = group.store(follower).view().revision();
    // From a master that does not lead, while others write.
    let load = async {
        for round in 0..20 {
            group.write_many(1, &format!("during{round}-"), 10).await;
        }
    };
    let (file, ()) = tokio::join!(backup(group.store(follower)), load);
    let newest = group.store(1).view().revision();
    let old_term = group.store(1).status().term;

    let mut fresh = Group::prepare(3, |_| {}).await;
    let options = fresh.options(1);
    let restored = recovery::restore(&file[..], &Vault::default(), &options, &plan(&fresh), false).unwrap();
    assert!(restored.header.revision() >= known && restored.epoch > Epoch::default());
    assert!(restored.revision > newest);
    assert_eq!(restored.set_aside, None);
    // The others start with nothing, and must not found a cluster of their own.
    fresh.run(1).await;
    for id in [2, 3] {
        join(&mut fresh, id, restored.epoch).await;
        let members: Vec<_> = (1..=3).map(|id| fresh.member(id)).collect();
        fresh.store(id).initialize(&members).await.unwrap();
    }
    whole(&fresh, 3).await;
    let store = fresh.store(3);
    for n in 1..200 {
        assert_eq!(value_of(store, &format!("before{n}")), Some(n.to_string()), "an acknowledged write is missing");
    }
    assert_eq!(value_of(store, "before0"), None);
    assert!(store.status().term > old_term && Epoch::of(store.status().term.0) == restored.epoch);

    // Whoever knows any revision of the old cluster is told to list anew.
    for known in [known, newest, Revision(newest.0 + 1_000_000)] {
        let told = store.view().changes("configmaps", known, 10);
        assert!(matches!(told, Err(HistoryError::Compacted { .. })), "{told:?}");
        assert!(store.view().resource_at("configmaps", known).is_err());
    }
    // A retry of what was applied before the backup is not applied again.
    revision_of(fresh.write(2, retried).await.unwrap());
    let after = revision_of(fresh.write(2, put("after", "x")).await.unwrap());
    assert!(after > restored.revision);
    fresh.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_drops_the_records_that_the_registry_says() {
    let group = Group::start(1).await;
    let tables = [registry::RESTART_LOCKS, registry::RECOVERY_KEYS].map(Table::<u8>::new);
    let mut write = put("a", "x");
    write.ops.extend(tables.iter().map(|table| table.put("a", &1)));
    group.write(1, write).await.unwrap();
    let file = backup(group.store(1)).await;
    let mut fresh = Group::prepare(1, |_| {}).await;
    recovery::restore(&file[..], &Vault::default(), &fresh.options(1), &plan(&fresh), false).unwrap();
    fresh.run(1).await;
    let snapshot = fresh.store(1).view().snapshot();
    assert_eq!(tables.map(|table| table.get(&snapshot, "a").unwrap()), [None, Some(1)]);
}

/// Keeps out masters that apply a repeated request which others know to have
/// been answered: their states differ from then on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_masters_of_a_restored_cluster_remember_the_same_requests() {
    let group = Group::start(1).await;
    revision_of(group.write(1, put("a", "first")).await.unwrap());
    for _ in 0..5 {
        let refused = group.write(1, create("a", "refused")).await.unwrap();
        assert!(matches!(refused, TxnOutcome::PreconditionFailed { .. }), "{refused:?}");
    }
    let retried = put("a", "retried");
    revision_of(group.write(1, retried.clone()).await.unwrap());
    let file = backup(group.store(1)).await;

    let mut fresh = Group::prepare(3, |_| {}).await;
    let restored = recovery::restore(&file[..], &Vault::default(), &fresh.options(1), &plan(&fresh), false).unwrap();
    join(&mut fresh, 1, restored.epoch).await;
    // The others get all of this from its disk, and nothing from its memory.
    fresh.write_many(1, "b", 10).await;
    revision_of(fresh.write(1, put("a", "new")).await.unwrap());
    for id in [2, 3] {
        join(&mut fresh, id, restored.epoch).await;
    }
    whole(&fresh, 3).await;
    revision_of(fresh.write(2, retried).await.unwrap());
    fresh.agree().await;
    for id in 1..=3 {
        assert_eq!(value_of(fresh.store(id), "a").as_deref(), Some("new"), "master {id}");
    }
}

/// Keeps out masters that take the second cluster out of a backup for the first
/// one, and go on with entries that it does not have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_restore_that_knows_nothing_of_the_first_is_joined() {
    let group = Group::start(1).await;
    group.write_many(1, "a", 10).await;
    let file = backup(group.store(1)).await;

    let mut fresh = Group::prepare(3, |_| {}).await;
    let plan = plan(&fresh);
    let restore =
        |options: &Options, plan: &Plan| recovery::restore(&file[..], &Vault::default(), options, plan, false).unwrap();
    let first = restore(&fresh.options(1), &plan);
    for id in 1..=3 {
        join(&mut fresh, id, first.epoch).await;
    }
    whole(&fresh, 3).await;
    revision_of(fresh.write(2, put("lost", "x")).await.unwrap());
    fresh.agree().await;
    for id in 1..=3 {
        fresh.kill(id).await;
    }
    std::fs::remove_dir_all(fresh.dir(1)).unwrap();
    let second = restore(&fresh.options(1), &Plan { now: plan.now + Duration::from_secs(30), ..plan });
    assert!(second.epoch > first.epoch && second.revision > first.revision);
    for id in 1..=3 {
        join(&mut fresh, id, second.epoch).await;
    }
    whole(&fresh, 3).await;
    for id in 1..=3 {
        assert_eq!(value_of(fresh.store(id), "lost"), None);
        assert_eq!(value_of(fresh.store(id), "a0").as_deref(), Some("0"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_be_restored_changes_nothing() {
    let group = Group::start_with(1, |options| {
        options.vault = Vault::new(&KeyRing::parse("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=").unwrap());
    })
    .await;
    group.write_many(1, "a", 10).await;
    let file = backup(group.store(1)).await;
    let key = group.options(1).vault;
    assert!(Reader::open(&file[..]).unwrap().verify(&key).unwrap().opened);

    let mut fresh = Group::prepare(1, |_| {}).await;
    let (options, plan) = (fresh.options(1), plan(&fresh));
    let restore = |file: &[u8], key: &Vault, aside| recovery::restore(file, key, &options, &plan, aside);
    let refused = restore(&file, &Vault::default(), false).unwrap_err();
    assert!(matches!(refused, RecoveryError::Backup(BackupError::MissingKey(_))), "{refused}");
    let refused = restore(&file[..file.len() - 1], &key, false).unwrap_err();
    assert!(matches!(refused, RecoveryError::Backup(BackupError::CutOff { .. })), "{refused}");
    assert!(!recovery::exchange::is_occupied(&options.data_dir), "a failed restore left something");
    // The new cluster has its own keys, or none.
    let first = restore(&file, &key, false).unwrap();
    let refused = restore(&file, &key, false).unwrap_err();
    assert!(matches!(refused, RecoveryError::Occupied { .. }), "{refused}");
    let second = restore(&file, &key, true).unwrap();
    assert!(second.set_aside.is_some_and(|path| path.join("state").exists()));
    assert!(second.epoch > first.epoch, "the backup knows nothing of what was restored from it");
    // Not even when only what was set aside is left.
    for part in ["state", "log", "log.tail", "identity.json"] {
        let path = options.data_dir.join(part);
        if path.is_dir() { std::fs::remove_dir_all(path).unwrap() } else { std::fs::remove_file(path).unwrap() }
    }
    let third = restore(&file, &key, false).unwrap();
    assert!(third.epoch > second.epoch);
    fresh.run(1).await;
    fresh.leader().await;
    assert_eq!(fresh.store(1).view().snapshot().count("configmaps"), 10);
    // It survives a restart, and is what an inspection says.
    fresh.kill(1).await;
    let inspected = recovery::inspect(&fresh.options(1)).unwrap();
    assert_eq!((inspected.epoch, inspected.members.len()), (third.epoch, 1));
    fresh.run(1).await;
    fresh.leader().await;
    fresh.write_many(1, "b", 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_is_recovered_and_old_members_come_back() {
    let mut group = Group::start(3).await;
    group.write_many(1, "a", 50).await;
    let last = group.agree().await;
    let old_term = group.store(1).status().term;
    let old = backup(group.store(1)).await;
    group.kill(2).await;
    group.kill(3).await;
    group.kill(1).await;

    let before = recovery::inspect(&group.options(1)).unwrap();
    assert_eq!((before.revision, before.epoch, before.members.len()), (last, Epoch::default(), 3));
    assert!(before.committed <= before.last.1);
    let is_listed = before.unconfirmed_count > 0;
    assert!(before.committed_revision == before.revision || is_listed, "what may be lost is told: {before:?}");
    assert!(before.committed_revision <= before.revision);
    let recovered = recovery::recover(&group.options(1), &plan(&group), None).unwrap();
    assert_eq!(recovered.before, before);
    assert_eq!(recovered.rejoining, ["master-2", "master-3"]);
    assert!(recovered.set_aside.is_some_and(|path| path.join("log").exists()));

    group.run(1).await;
    assert_eq!(group.leader().await, 1);
    for n in 0..50 {
        assert_eq!(value_of(group.store(1), &format!("a{n}")), Some(n.to_string()));
    }
    let after = revision_of(group.write(1, put("alone", "x")).await.unwrap());
    assert!(after > recovered.revision && recovered.revision > Revision(last.0 + 1_000_000));
    assert!(group.store(1).status().term > old_term);
    // The old ones start with their old data.
    for id in [2, 3] {
        join(&mut group, id, recovered.epoch).await;
        assert_eq!(aside(group.dir(id)), 1, "the old data are kept");
    }
    whole(&group, 3).await;
    assert_eq!(value_of(group.store(2), "alone").as_deref(), Some("x"));
    // The group is as good as any: it survives the loss of the recovered one.
    group.kill(1).await;
    group.leader().await;
    revision_of(group.write(2, put("later", "x")).await.unwrap());
    group.run(1).await;
    group.agree().await;
    // And a restart of one that came back finds nothing to set aside.
    group.kill(2).await;
    group.run(2).await;
    let newest = group.agree().await;
    assert_eq!(aside(group.dir(2)), 1);

    // An old backup, restored beside masters of the newer group: they join it.
    for id in 1..=3 {
        group.kill(id).await;
    }
    let plan = plan(&group);
    let restored = recovery::restore(&old[..], &Vault::default(), &group.options(1), &plan, true).unwrap();
    assert!(restored.epoch > recovered.epoch);
    assert!(restored.revision > newest, "a revision that the newer group used would mean two states");
    for id in 1..=3 {
        join(&mut group, id, restored.epoch).await;
    }
    whole(&group, 3).await;
    for id in 1..=3 {
        assert_eq!(value_of(group.store(id), "later"), None);
        assert_eq!(value_of(group.store(id), "a0").as_deref(), Some("0"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_an_older_epoch_stop_when_they_hear_of_a_later_one() {
    let mut group = Group::start(3).await;
    group.write_many(1, "a", 20).await;
    group.agree().await;
    group.kill(1).await;
    // Somebody holds the quorum for lost that is only cut off.
    let recovered = recovery::recover(&group.options(1), &plan(&group), None).unwrap();
    group.isolate(1, true);
    group.leader_among(&[2, 3]).await;
    revision_of(group.write(2, put("lost", "x")).await.unwrap());
    group.run(1).await;
    group.leader_among(&[1]).await;
    revision_of(group.write(1, put("kept", "x")).await.unwrap());

    group.isolate(1, false);
    for id in [2, 3] {
        let heard = tokio::time::timeout(PATIENCE, group.store(id).superseded()).await.expect("it hears of it");
        assert_eq!(heard.epoch, recovered.epoch);
        group.write(id, put("refused", "x")).await.unwrap_err();
    }
    for id in [2, 3] {
        group.kill(id).await;
        group.run(id).await;
        assert_eq!(aside(group.dir(id)), 1);
        // What is lost can be named, while the master runs.
        let stored = recovery::stored_after(&group.options(id), recovered.before.committed_revision).unwrap();
        let names: Vec<&str> = stored.events.iter().map(|event| &*event.record.key().object.name).collect();
        assert!(names.contains(&"lost") && !names.contains(&"kept"), "{names:?}");
    }
    whole(&group, 3).await;
    for id in 1..=3 {
        assert_eq!(value_of(group.store(id), "kept").as_deref(), Some("x"));
        assert_eq!(value_of(group.store(id), "lost"), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_named_survivors_stay() {
    let mut group = Group::start(3).await;
    group.write_many(1, "a", 5).await;
    group.agree().await;
    for id in 1..=3 {
        group.kill(id).await;
    }
    let named = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
    let refused = recovery::recover(&group.options(1), &plan(&group), Some(&named(&["master-9"]))).unwrap_err();
    assert!(refused.to_string().contains("there is no member \"master-9\""), "{refused}");
    let recovered = recovery::recover(&group.options(1), &plan(&group), Some(&named(&["master-2"]))).unwrap();
    assert_eq!(recovered.rejoining, ["master-2"]);
    group.run(1).await;
    join(&mut group, 2, recovered.epoch).await;
    whole(&group, 2).await;
    let members: Vec<u64> = group.store(1).status().members.iter().map(|member| member.member.id.0).collect();
    assert_eq!(members, [1, 2]);
}

/// Keeps out clients and agents that take a recovered object for the one that they
/// know under its revision.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_that_another_leader_gave_away_is_not_recovered() {
    let mut group = Group::start_with(3, patient).await;
    let deposed = group.leader().await;
    let certain = revision_of(group.write(deposed, put("certain", "x")).await.unwrap());
    group.agree().await;
    let store = group.store(deposed).clone();
    let end = store.status().last_log_index;
    group.isolate(deposed, true);
    tokio::select! {
        outcome = store.propose(put("disputed", "first"), PATIENCE) => panic!("without a quorum: {outcome:?}"),
        () = eventually("it is in the log", || (store.status().last_log_index > end).then_some(())) => {}
    }
    drop(store);
    group.kill(deposed).await;
    let seen = revision_of(group.write(group.other(deposed), put("disputed", "second")).await.unwrap());
    for id in group.running() {
        group.kill(id).await;
    }

    let recovered = recovery::recover(&group.options(deposed), &plan(&group), None).unwrap();
    group.run(deposed).await;
    let snapshot = group.store(deposed).view().snapshot();
    let revision = |name| snapshot.get(&key(name)).unwrap().revision();
    assert_eq!(value_of(group.store(deposed), "disputed").as_deref(), Some("first"));
    assert_eq!((revision("certain"), revision("disputed")), (certain, recovered.revision));
    assert!(recovered.revision > seen);
}
