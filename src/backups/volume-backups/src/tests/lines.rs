//! One story each of backups that go wrong.

use barque_backup::History;

use super::site::{Bucket, EMPTY, FULL, Fault, Site};
use super::*;
use crate::deletion::{Refusal, Selection};
use crate::lineage::Retention;

/// With one good backup.
fn begin(keep: u64, has_loader: bool) -> (Site, Bucket, String) {
    let (mut site, mut bucket) = (Site::new(keep, has_loader), Bucket::default());
    let first = site.back_up(&mut bucket, Fault::None);
    (site, bucket, first)
}

fn stored(bucket: &Bucket) -> usize {
    bucket.repositories.values().map(|repository| repository.snapshots.len()).sum()
}

#[track_caller]
fn assert_finding(site: &Site, words: &str) {
    assert!(site.problems().contains(words), "{}", site.problems());
}

#[test]
fn a_collapse_holds_retention_until_it_is_accepted() {
    let (mut site, mut bucket, good) = begin(1, false);
    site.bytes = EMPTY;
    let shrunk = [(); 3].map(|()| site.back_up(&mut bucket, Fault::None));
    assert_finding(&site, &format!("{} has shrunk to 20 B, where {good} has 97.7 KiB", shrunk[0]));
    assert_eq!((site.current(), stored(&bucket)), (Some(good), 4));
    site.change(Claim::accept);
    assert_eq!(site.current().as_ref(), shrunk.last());
    site.back_up(&mut bucket, Fault::None);
    assert_eq!((site.problems().as_str(), stored(&bucket)), ("", 1));
}

#[test]
fn a_line_that_is_held_stays_bounded_and_keeps_its_good_backups() {
    let mut lineage = Lineage::default();
    for number in 0..400 {
        let mut entry = Entry::default();
        (entry.backup.id, entry.backup.bytes) = (number.to_string(), Some(if number < 100 { FULL } else { EMPTY }));
        lineage.append(entry, 50);
        lineage.expire(0, &Retention { keep: 100, ..Retention::default() });
    }
    assert_eq!((lineage.line().count(), lineage.line().filter(|entry| entry.is_good()).count()), (300, 100));
}

#[test]
fn what_a_restore_leaves_behind_stays_until_thirty_days_after_it_is_accepted() {
    let (mut site, mut bucket, first) = begin(2, true);
    let second = site.back_up(&mut bucket, Fault::None);
    site.restore(&mut bucket, Some(&first), Fault::None);
    assert_eq!(site.current(), Some(first));
    for day in 1..=71 {
        site.now += 23 * HOUR;
        site.back_up(&mut bucket, Fault::None);
        assert_eq!(bucket.find(&second).is_some(), day <= 70, "on day {day}");
        assert_eq!(site.problems().contains("a restore has left behind: ns/data"), day <= 40);
        if day == 40 {
            site.change(Claim::accept);
        }
    }
    assert_eq!(site.parts[..12], [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 1, 2], "each day another part is read");
}

/// The application has deleted a large temporary file, and has gone on taking orders.
#[test]
fn after_a_clean_up_a_restore_asks_and_takes_what_is_named() {
    for chosen in 0..2 {
        let (mut site, mut bucket, before) = begin(1, true);
        site.bytes = FULL / 10;
        let [_, newest] = [(); 2].map(|()| site.back_up(&mut bucket, Fault::None));
        assert_eq!(site.recover(&bucket, &site.cluster.snapshot.clone(), 7, true), None);
        site.run(&mut bucket, Fault::None);
        assert_finding(
            &site,
            &format!("waits for your choice: its backups have shrunk; the newest backup is {newest}"),
        );
        assert!(site.problems().contains(&before) && site.restored.is_none());
        let id = [&newest, &before][chosen];
        site.restore(&mut bucket, Some(id), Fault::None);
        assert_eq!(site.restored.as_ref(), Some(id));
        assert_eq!(site.claim().state.lineage.undecided().count(), 2 * chosen);
    }
}

/// As by a move to Ceph.
#[test]
fn a_claim_that_was_replaced_after_the_clusters_backup_does_not_come_back_old_unasked() {
    for loses_nodes in [true, false] {
        let (mut site, mut bucket, old) = begin(1, true);
        let saved = site.cluster.snapshot.clone();
        site.cluster.edit(CLAIMS, "ns", "data", |it| it["metadata"]["uid"] = json!("moved"));
        site.cluster.edit(VOLUMES, "", "data", |it| it["spec"]["claimRef"]["uid"] = json!("moved"));
        let later = site.back_up(&mut bucket, Fault::None);
        assert_eq!((site.problems().as_str(), site.recover(&bucket, &saved, 7, loses_nodes)), ("", None));
        site.back_up(&mut bucket, Fault::None);
        assert!(site.problems().contains("was replaced") && site.problems().contains(&later), "{}", site.problems());
        assert_eq!(site.restored, None);
        if loses_nodes {
            assert_finding(&site, &old);
            site.restore(&mut bucket, Some(&later), Fault::None);
        }
        site.change(Claim::accept);
        assert_eq!((site.problems().as_str(), site.restored), ("", loses_nodes.then_some(later)));
    }
}

/// With a good backup, and newer data.
fn on_any_volume(is_local: bool) -> (Site, Bucket, String) {
    let (mut site, bucket, good) = begin(1, true);
    if !is_local {
        site.cluster.edit(VOLUMES, "", "data", |it| it["metadata"]["annotations"] = json!({}));
    }
    site.bytes = FULL + 1;
    (site, bucket, good)
}

#[test]
fn a_restore_whose_backup_cannot_be_read_changes_nothing_now_or_later() {
    for is_local in [true, false] {
        let (mut site, mut bucket, good) = on_any_volume(is_local);
        site.restore(&mut bucket, Some(&good), Fault::Read);
        assert_finding(&site, "its restore has failed, and its data is unchanged");
        assert_eq!(site.claim().volume.unwrap().annotation(volume_dumps::LOADING), None);
        assert_ne!(site.back_up(&mut bucket, Fault::None), good);
        assert_eq!((site.bytes, &site.restored), (FULL + 1, &None));
    }
}

#[test]
fn a_load_that_was_reported_as_failed_is_not_tried_again() {
    for is_local in [true, false] {
        let (mut site, mut bucket, good) = on_any_volume(is_local);
        site.restore(&mut bucket, Some(&good), Fault::Load);
        (1..crate::loads::ATTEMPTS).for_each(|_| drop(site.back_up(&mut bucket, Fault::Load)));
        site.cluster.edit("pods", "ns", "db", |pod| pod["metadata"]["uid"] = json!("another"));
        site.back_up(&mut bucket, Fault::None);
        assert_finding(&site, "is not tried again, and its Pod is not ready: exited with 2");
        assert_eq!(site.claim().volume.unwrap().annotation(volume_dumps::LOADING), Some(good.as_str()));
        assert_eq!(site.restored, None);
        site.restore(&mut bucket, Some(&good), Fault::None);
        assert_eq!((site.bytes, site.problems().as_str()), (FULL, ""));
    }
}

#[test]
fn a_second_restore_that_fails_ends_the_first() {
    for is_local in [true, false] {
        let (mut site, mut bucket, good) = on_any_volume(is_local);
        site.restore(&mut bucket, Some(&good), Fault::Load);
        site.restore(&mut bucket, Some(&good), Fault::Read);
        site.back_up(&mut bucket, Fault::None);
        assert_eq!(site.restored, None);
    }
}

/// It may have been loaded by hand.
#[test]
fn a_restore_asks_while_a_restored_file_is_in_the_volume() {
    let (mut site, mut bucket, dump) = begin(1, false);
    site.restore(&mut bucket, None, Fault::None);
    site.back_up(&mut bucket, Fault::None);
    let (claim, newest) = (site.claim(), site.taken.pop().unwrap().id);
    assert_eq!(claim.choice().map(|it| [it.newest.id(), it.earlier.id()]), Some([newest.as_str(), &dump]));
}

#[test]
fn a_dump_that_fails_to_load_keeps_the_pod_unready_and_is_not_replaced() {
    let (mut site, mut bucket, good) = begin(1, true);
    site.restore(&mut bucket, None, Fault::Load);
    assert_eq!(site.claim().volume.unwrap().annotation(volume_dumps::LOADING), Some(good.as_str()));
    assert_eq!((site.back_up(&mut bucket, Fault::Load), &site.file), (good.clone(), &None));
    assert_finding(&site, "fails to load, and its Pod is not ready: exited with 2");
    site.cluster.edit("pods", "ns", "db", |pod| pod["metadata"]["uid"] = json!("corrected"));
    site.cluster.tasks(site.now);
    assert_finding(&site, "is being loaded");
    assert_ne!(site.back_up(&mut bucket, Fault::None), good);
    assert_eq!((site.bytes, site.problems().as_str()), (FULL, ""));
}

#[test]
fn a_dump_is_not_loaded_over_what_clients_may_have_written() {
    let (mut site, mut bucket, good) = begin(1, false);
    site.restore(&mut bucket, None, Fault::None);
    site.start_pod(true);
    site.back_up(&mut bucket, Fault::None);
    assert_eq!(site.restored, None, "the command came after the Pod had served");

    site.restore(&mut bucket, Some(&good), Fault::Load);
    site.recover(&bucket, &site.cluster.snapshot.clone(), 7, false);
    site.back_up(&mut bucket, Fault::None);
    assert_eq!(site.restored, None, "the cluster has gone back in time");
    assert_finding(&site, "may not have been loaded, so no later backup replaces it");
}

#[test]
fn corruption_begins_a_new_repository_and_is_reported_until_it_is_deleted() {
    let (mut site, mut bucket, _) = begin(1, false);
    bucket.repositories.get_mut(&(0, 0)).unwrap().is_corrupt = true;
    let new = site.back_up(&mut bucket, Fault::None);
    assert_eq!((&bucket.repositories[&(0, 1)].snapshots[0].backup.id, site.current()), (&new, Some(new.clone())));
    assert_finding(&site, "its repository ns/data/ns is corrupt, so 1 of its backups may not restore: pack 1");
    site.change(|claim| *claim = Selection::Corrupt.deleted(claim));
    assert_eq!((site.problems().as_str(), site.current()), ("", Some(new)));
}

#[test]
fn the_snapshot_of_a_failed_task_is_removed_and_that_of_a_cloned_cluster_is_not() {
    let (mut site, mut bucket, _) = begin(2, false);
    site.back_up(&mut bucket, Fault::AfterSnapshot);
    site.back_up(&mut bucket, Fault::None);
    assert_eq!((site.problems().as_str(), stored(&bucket)), ("", 2));
    let foreign = site.clone().back_up(&mut bucket, Fault::None);
    let own = [(); 3].map(|()| site.back_up(&mut bucket, Fault::None));
    assert_finding(&site, "another cluster has written to its repository");
    assert!(site.current().as_ref() == own.last() && bucket.find(&foreign).is_some() && bucket.find(&own[0]).is_some());
}

#[test]
fn a_backup_that_a_restored_cluster_never_saw_is_named_and_not_pruned() {
    let (mut site, mut bucket, full) = begin(1, true);
    site.recover(&bucket, &Site::new(1, true).cluster.snapshot, 7, false);
    site.cluster.edit(VOLUMES, "", "data", |it| it["metadata"]["creationTimestamp"] = json!("2027-01-15T09:30:00Z"));
    site.back_up(&mut bucket, Fault::None);
    assert_finding(&site, &format!("the bucket has the earlier backup {full}"));
    assert!(site.claim().retention().is_held);
    site.restore(&mut bucket, Some(&full), Fault::None);
    assert!(!site.claim().retention().is_held && !site.problems().contains("earlier backup"));
    site.change(Claim::accept);
    site.back_up(&mut bucket, Fault::None);
    bucket.repositories.get_mut(&(7, 0)).unwrap().snapshots.clear();
    site.back_up(&mut bucket, Fault::None);
    assert_eq!(site.problems(), "claim ns/data: the bucket has lost its 2 earlier backups");
}

#[test]
fn inherited_backups_are_deleted_only_when_nobody_needs_them() {
    let (mut site, mut bucket, first) = begin(1, true);
    site.recover(&bucket, &site.cluster.snapshot.clone(), 7, true);
    site.run(&mut bucket, Fault::None);
    let check =
        |site: &Site, at: i64| Selection::Inherited.check(&site.claim(), &site.cluster.all(), &[(0, at)], 0, site.now);
    assert_eq!(check(&site, NOW), Err(Refusal::Current(first)));
    site.back_up(&mut bucket, Fault::None);
    assert_eq!(site.claim().current().unwrap().verified, Some(site.now), "a new repository is read back at once");
    assert_eq!([NOW, site.now].map(|at| check(&site, at)), [Ok(()), Err(Refusal::OriginalRuns)]);
    assert_eq!(Selection::Inherited.check(&site.claim(), &[], &[], 120, site.now), Err(Refusal::TooSoon(60)));
    assert!(Selection::Own.locations(&site.claim()).iter().all(|location| location.epoch == 7));
}

#[test]
fn a_claim_keeps_the_backup_that_another_has_as_its_only_one() {
    let (mut site, mut bucket, first) = begin(1, false);
    site.cluster.claim("later", json!({BACKUP: "false"}), json!({NODE: "b"}));
    let all = site.cluster.all();
    let mut copy = all[1].clone();
    copy.go_back_to(restores::lent(&all[0], all[0].current().unwrap(), &all[1]), None);
    site.cluster.save(&all[1], &copy);
    site.back_up(&mut bucket, Fault::None);
    assert!(bucket.find(&first).is_some() && site.cluster.all()[1].current().unwrap().id() == first);
}

#[test]
fn backups_that_only_the_record_lists_join_the_line() {
    let (mut site, _, first) = begin(1, false);
    let mut record = site.claim().record;
    let mut added = record.backups[0].clone();
    (added.id, added.bytes) = ("by-0-3-0".to_owned(), Some(EMPTY));
    record.backups.insert(0, added);
    site.cluster.snapshot.stage(&RECORDS.put("ns/data/ns", &record));
    assert_eq!(site.claim().state.lineage.line().map(Entry::id).collect::<Vec<_>>(), ["by-0-3-0", &first]);
    assert_eq!(site.current(), Some(first));
}

#[test]
fn backups_are_verified_daily_also_in_a_cluster_without_a_history() {
    let (mut site, ..) = begin(1, false);
    site.cluster.snapshot.stage(&Op::Delete(History::default().put().key().clone()));
    assert_eq!(site.claim().policy.verify_minutes, 24 * 60);
    site.cluster.config.verify_every_minutes = Some(5);
    assert_eq!(site.claim().policy.verify_minutes, 5);
}

#[test]
fn data_that_a_pod_uses_is_backed_up_opted_out_or_a_finding() {
    let (mut site, mut bucket, first) = begin(1, false);
    for (resource, namespace) in [(CLAIMS, "ns"), (VOLUMES, "")] {
        site.cluster.edit(resource, namespace, "data", |it| {
            it["metadata"]["deletionTimestamp"] = json!("2027-01-15T08:00:00Z");
        });
    }
    assert_ne!(site.back_up(&mut bucket, Fault::None), first, "a deleted claim lasts as long as its Pod");

    let volumes = json!([
        {"name": "a", "hostPath": {"path": "/srv/uploads"}}, {"name": "b", "nfs": {"server": "nas", "path": "/x"}},
        {"name": "c", "hostPath": {"path": "/var/run/docker.sock"}}, {"name": "d", "hostPath": {"path": "/etc/app"}},
    ]);
    let mounts = json!([{"name": "a"}, {"name": "b"}, {"name": "c"}, {"name": "d", "readOnly": true}]);
    site.cluster.put(
        "pods",
        "ns",
        "web",
        json!({"spec": {"volumes": volumes, "containers": [{"volumeMounts": mounts}]}}),
    );
    for (ignored, expected) in
        [("", "/srv/uploads, nas:/x"), ("/srv, /other", "nas:/x"), ("/srv/up,nas:/x", "/srv/uploads"), ("*", "")]
    {
        site.cluster.put(
            "namespaces",
            "",
            "ns",
            json!({"metadata": {"annotations": {"barque.dev/backup-ignore": ignored}}}),
        );
        assert_eq!(site.problems().rsplit("in no backup: ").next(), Some(expected));
    }
}

/// Begins the claim's next job, and ends it some seconds later.
fn report(site: &mut Site, phase: Reported, message: &str, seconds: i64) {
    site.cluster.tasks(site.now);
    let job = crate::jobs::of(&site.cluster.snapshot, &site.cluster.all(), &site.claim()).unwrap();
    let task = Some(BackupTaskState { phase: phase.into(), message: message.to_owned(), backups: Vec::new() });
    let state = barque_proto::v1::BackupJobState { task, ..Default::default() };
    site.now += seconds;
    let next = crate::reports::after(&site.claim(), &job, Ok(&state), site.now).unwrap();
    site.change(|claim| *claim = next);
}

#[test]
fn a_slow_verification_that_fails_is_reported_and_leaves_time_for_backups() {
    let (mut site, mut bucket, first) = begin(1, true);
    site.now += 24 * HOUR;
    report(&mut site, Reported::Failed, "timed out", HOUR);
    site.run(&mut bucket, Fault::None);
    assert_ne!(site.current(), Some(first));
    assert_finding(&site, "its backups could not be verified: timed out");
}

#[test]
fn a_cluster_that_goes_back_into_a_finished_restore_loads_nothing() {
    let (mut site, _, _) = begin(1, true);
    let mut filling = restore(Phase::Filling);
    filling.of_claim = Some("data".to_owned());
    site.cluster.set_volume(filling.applied_to(&site.claim().volume.unwrap()));
    report(&mut site, Reported::Done, "it has happened before", 0);
    assert!(site.claim().unloaded().is_some() && site.claim().loading().is_none());
}
