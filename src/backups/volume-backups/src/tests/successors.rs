//! Claims and namespaces that are deleted and created again.

use barque_api::volume_restore::Cause;

use super::site::{EMPTY, FULL};
use super::*;
use crate::plan::decide::{self, Surveyed};
use crate::{PlanRequest, view};

/// The claim `data`, whose backup `full` has its data.
fn with_data() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.claim("data", json!({}), json!({NODE: "a"}));
    back_up(&mut cluster, "full", FULL);
    cluster
}

fn recreate(cluster: &mut Cluster, uid: &str, with_namespace: bool) {
    if with_namespace {
        cluster.edit("namespaces", "", "ns", |it| it["metadata"]["uid"] = json!(uid));
    }
    cluster.edit(CLAIMS, "ns", "data", |it| it["metadata"]["uid"] = json!(uid));
    cluster.edit(VOLUMES, "", "data", |it| it["spec"]["claimRef"]["uid"] = json!(uid));
}

fn live(cluster: &Cluster) -> Claim {
    cluster.all().into_iter().find(|claim| claim.object.is_some()).unwrap()
}

fn change(cluster: &mut Cluster, edit: impl FnOnce(&mut Claim)) {
    let (before, mut next) = (live(cluster), live(cluster));
    edit(&mut next);
    cluster.save(&before, &next);
}

/// Retention keeps one backup.
fn back_up(cluster: &mut Cluster, id: &str, bytes: u64) {
    (cluster.config.keep, cluster.config.keep_days) = (1, 0);
    let times = cluster.all().into_iter().flat_map(|claim| claim.record.backups).map(|backup| backup.time);
    let mut entry = Entry::default();
    (entry.backup.id, entry.backup.bytes) = (id.to_owned(), Some(bytes));
    entry.backup.time = times.max().unwrap_or(NOW) + 1;
    change(cluster, |claim| {
        entry.backup.claim_uid = claim.uid().unwrap().to_owned();
        claim.state.lineage.append(entry, claim.policy.min_percent);
        let rule = claim.retention();
        claim.state.lineage.expire(0, &rule);
        claim.settle_succession();
    });
}

/// The newest and the earlier candidate.
fn question(cluster: &Cluster) -> String {
    live(cluster).choice().map(|it| format!("{} {}", it.newest.id(), it.earlier.id())).unwrap_or_default()
}

#[test]
fn an_empty_successor_is_a_finding_and_a_question_until_it_is_accepted() {
    for [first, second] in [[false, false], [false, true], [true, false], [true, true]] {
        let mut cluster = with_data();
        recreate(&mut cluster, "second", first);
        assert_eq!(question(&cluster), "full full");
        back_up(&mut cluster, "empty", EMPTY);
        recreate(&mut cluster, "third", second);
        back_up(&mut cluster, "void", EMPTY);
        back_up(&mut cluster, "grown", FULL);
        assert_eq!(question(&cluster), "grown full");
        assert!(cluster.problems(NOW).contains("whose backup full has 97.7 KiB"), "{}", cluster.problems(NOW));

        change(&mut cluster, Claim::accept);
        assert_eq!([question(&cluster), cluster.problems(NOW)], ["", ""]);
        recreate(&mut cluster, "fourth", first);
        assert_eq!(question(&cluster), "grown grown");
    }
}

#[test]
fn a_restore_of_the_earlier_backup_ends_the_question() {
    for with_namespace in [false, true] {
        let mut cluster = with_data();
        recreate(&mut cluster, "second", with_namespace);
        back_up(&mut cluster, "empty", EMPTY);
        let mut named = restore(Phase::Copying);
        named.backup = Some("full".to_owned());
        let entry = restores::resolve(&cluster.all(), &live(&cluster), &named).unwrap();
        change(&mut cluster, |claim| claim.go_back_to(entry, None));
        assert_eq!(question(&cluster), "");
        back_up(&mut cluster, "again", FULL);
        assert!(question(&cluster).is_empty() && !cluster.problems(NOW).contains("deleted claim"));
    }
}

#[test]
fn a_successor_that_has_lost_nothing_or_is_opted_out_is_no_finding() {
    let mut cluster = with_data();
    recreate(&mut cluster, "second", true);
    for (id, percent) in [("same", 100), ("less", 60), ("least", 36)] {
        back_up(&mut cluster, id, FULL * percent / 100);
        assert_eq!([question(&cluster), cluster.problems(NOW)], ["", ""], "{id}");
    }
    recreate(&mut cluster, "third", true);
    cluster.edit("namespaces", "", "ns", |it| {
        it["metadata"]["annotations"] = json!({"barque.dev/backup-min-percent": "0"});
    });
    back_up(&mut cluster, "empty", EMPTY);
    assert_eq!([question(&cluster), cluster.problems(NOW)], ["", ""]);
}

#[test]
fn only_an_administrator_is_shown_the_backup_of_an_earlier_namespace() {
    for (with_namespace, is_restricted) in [(true, true), (true, false), (false, true)] {
        let mut cluster = with_data();
        recreate(&mut cluster, "second", with_namespace);
        back_up(&mut cluster, "empty", EMPTY);
        let mut claim = live(&cluster);
        claim.is_restricted = is_restricted;
        let (shown, is_hidden) = (view::claim(&cluster.snapshot, &claim, NOW), with_namespace && is_restricted);
        assert_eq!(json!(shown).to_string().contains("full"), !is_hidden, "{shown:?}");
        assert_eq!(shown.choice().unwrap().to_string().contains("an administrator can"), is_hidden);
    }
}

#[test]
fn a_data_source_an_abandoned_volume_and_the_plan_ask_too() {
    for with_namespace in [false, true] {
        let mut cluster = with_data();
        recreate(&mut cluster, "second", with_namespace);
        back_up(&mut cluster, "empty", EMPTY);
        let mut request = PlanRequest::default();
        request.config.volumes = cluster.config.clone();
        let plan = decide::plan(&cluster.snapshot, &request, vec![Surveyed::new(live(&cluster))]).unwrap().to_string();
        assert!(plan.contains("waits for your choice") && plan.contains("is full ("), "{plan}");

        for of_claim in [Some("second".to_owned()), None] {
            if of_claim.is_none() {
                recreate(&mut cluster, "third", false);
            }
            let mut filling = Restore::new("1".to_owned(), Phase::Filling, live(&cluster).repository);
            filling.of_claim = of_claim;
            cluster.set_volume(filling.applied_to(&live(&cluster).volume.unwrap()));
            let (all, claim) = (cluster.all(), live(&cluster));
            assert_eq!(restores::prepare(&cluster.snapshot, &all, &claim), None);
            let volume = restores::advanced(&cluster.snapshot, &all, &claim, None, Decision::Scheduler).unwrap();
            assert_eq!(Restore::of(&volume).unwrap().cause(), Some(Cause::Undecided));
            cluster.set_volume(volume);
            let found = findings(&cluster.snapshot, &cluster.config, NOW).1;
            assert!(found[0].remedy.contains("the deleted claim's is full"), "{found:?}");
        }
    }
}
