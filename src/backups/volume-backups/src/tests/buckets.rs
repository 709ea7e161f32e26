//! Changes of the bucket.

use super::site::{Bucket, Fault, Site};
use super::*;
use crate::lineage::{Location, Verdict};
use crate::relocation::{self, Listing};
use crate::view;

/// What a leader with this address does before it schedules anything.
fn point_at(site: &mut Site, address: &str, bucket: &Bucket) {
    if let Some(next) = relocation::after_change(&site.claim(), address) {
        site.change(|claim| *claim = next);
    }
    let (repository, mut listing) = (site.claim().repository, Listing::new());
    for (&(epoch, generation), stored) in &bucket.repositories {
        let ids = stored.snapshots.iter().map(|snapshot| format!("{}0123", snapshot.backup.id)).collect();
        listing.insert(Location { epoch, generation }.folder(&repository), ids);
    }
    site.change(|claim| *claim = relocation::after_listing(claim, address, &listing));
}

/// With two backups in the bucket `first`.
fn begin(keep: u64) -> (Site, Bucket, [String; 2]) {
    let (mut site, mut bucket) = (Site::new(keep, true), Bucket::default());
    let ids = [(); 2].map(|()| site.back_up(&mut bucket, Fault::None));
    point_at(&mut site, "first", &bucket);
    (site, bucket, ids)
}

/// Its ids differ from those of the first.
fn empty() -> Bucket {
    Bucket { count: 0x1000.into(), ..Bucket::default() }
}

fn summary(site: &Site) -> String {
    findings(&site.cluster.snapshot, &site.cluster.config, site.now).0.unwrap()
}

fn line(site: &Site) -> Vec<String> {
    site.claim().state.lineage.line().map(|entry| entry.id().to_owned()).collect()
}

#[test]
fn a_claim_is_not_backed_up_until_a_new_bucket_has_it_and_goes_there_at_once() {
    let ((mut site, _, [_, last]), mut second) = (begin(5), empty());
    point_at(&mut site, "second", &second);
    assert!(summary(&site).starts_with("0 of 1 claims"), "{}", summary(&site));
    assert!(site.problems().contains(&format!("{last} is not in today's bucket")), "{}", site.problems());
    assert!(view::claim(&site.cluster.snapshot, &site.claim(), site.now).current().is_none());
    assert!(crate::verification::locations(&site.claim(), true).is_empty());

    site.cluster.tasks(site.now);
    let job = crate::jobs::of(&site.cluster.snapshot, &site.cluster.all(), &site.claim()).unwrap();
    assert!(matches!(job.kind, barque_proto::v1::backup_job::Kind::Take(take) if !take.must_exist));
    site.change(|claim| (claim.record.task, claim.state.is_due) = (None, true));
    site.run(&mut second, Fault::None);
    assert!(second.find(&site.current().unwrap()).is_some() && second.catalogs.contains_key(&0));
    assert!(summary(&site).starts_with("1 of 1 claims"), "{}", summary(&site));
    assert_eq!((site.problems().as_str(), line(&site).len()), ("", 3));
}

#[test]
fn an_upgrade_a_new_name_and_a_copy_keep_the_backups_and_need_no_upload() {
    let (mut site, mut bucket, [first, last]) = begin(5);
    for address in ["first", "renamed"] {
        point_at(&mut site, address, &bucket);
        site.run(&mut bucket, Fault::None);
        assert_eq!((site.problems().as_str(), line(&site)), ("", vec![last.clone(), first.clone()]));
        assert!(summary(&site).starts_with("1 of 1 claims"), "{}", summary(&site));
    }
}

#[test]
fn a_change_counts_before_the_new_bucket_responds_and_ends_the_running_task() {
    let (mut site, ..) = begin(5);
    assert_eq!(site.cluster.tasks(site.now + HOUR), "data@a");
    assert!(relocation::after_change(&site.claim(), "first").is_none());
    site.change(|claim| *claim = relocation::after_change(claim, "second").unwrap());
    assert!(site.claim().record.task.is_none() && relocation::is_unchecked(&site.claim()));
    assert!(summary(&site).starts_with("0 of 1 claims"), "{}", summary(&site));
}

#[test]
fn retention_leaves_the_former_bucket_alone_and_a_change_back_finds_its_backups() {
    let ((mut site, mut first, ids), mut second) = (begin(3), empty());
    point_at(&mut site, "second", &second);
    for _ in 0..5 {
        site.back_up(&mut second, Fault::None);
    }
    assert_eq!((second.repositories[&(0, 0)].snapshots.len(), line(&site).len()), (3, 5));

    point_at(&mut site, "first", &first);
    assert!(summary(&site).starts_with("0 of 1 claims"), "what it has is stale: {}", summary(&site));
    site.run(&mut first, Fault::None);
    let lineage = site.claim().state.lineage;
    assert!(ids.iter().all(|id| lineage.find(id).is_some_and(|entry| entry.is_good() && !entry.is_elsewhere)));
    assert!(lineage.entries.iter().all(|entry| entry.verdict != Verdict::Foreign));
    assert_eq!((site.problems().as_str(), line(&site).len()), ("", 6));
}

#[test]
fn a_stale_copy_is_not_taken_for_the_work_of_another_cluster() {
    let (mut site, mut first, [_, removed]) = begin(5);
    let mut copy = Bucket { repositories: first.repositories.clone(), ..empty() };
    site.change(|claim| assert_eq!(claim.state.lineage.remove(|entry| entry.id() == removed), 1));
    first.repositories.get_mut(&(0, 0)).unwrap().snapshots.remove(0);
    site.back_up(&mut first, Fault::None);
    point_at(&mut site, "copy", &copy);
    site.run(&mut copy, Fault::None);
    assert_eq!(site.problems(), "");
    assert!(copy.find(&removed).is_some() && copy.find(&site.current().unwrap()).is_some());
}

#[test]
fn a_restore_waits_for_a_backup_that_is_elsewhere_until_it_is_copied_over() {
    let (mut site, first, [_, last]) = begin(5);
    point_at(&mut site, "second", &empty());
    let mut filling = restore(Phase::Filling);
    filling.of_claim = Some("data".to_owned());
    site.cluster.set_volume(filling.applied_to(&site.claim().volume.unwrap()));
    site.cluster.tasks(site.now);
    let obstacle =
        |site: &Site| crate::jobs::of(&site.cluster.snapshot, &site.cluster.all(), &site.claim()).unwrap().obstacle;
    assert!(format!("{:?}", obstacle(&site)).contains(&format!("{last} is not in today's bucket")));
    assert!(relocation::awaits_copy(&site.claim()));
    point_at(&mut site, "second", &first);
    assert!(obstacle(&site).is_none());
}

#[test]
fn a_backup_that_disappears_from_the_same_bucket_is_still_lost() {
    let (mut site, mut bucket, _) = begin(5);
    bucket.repositories.get_mut(&(0, 0)).unwrap().snapshots.pop();
    point_at(&mut site, "first", &bucket);
    site.back_up(&mut bucket, Fault::None);
    assert!(site.problems().contains("has lost its 1 earlier backups"), "{}", site.problems());
}
