//! Promise 14 under sequences of accidents. Whatever the masters decide is their real code, around models of disks,
//! buckets and a StatefulSet. The game day takes the same steps on hosts. `BARQUE_ACCIDENT_SEEDS=1..5000` runs others.

mod leader;
mod machine;
mod operator;
mod world;

use barque_chaos::history::Violation;
use barque_chaos::history::accidents::{Step, draw};

use self::world::{Defect, World};

const STEPS: usize = 12;

/// With the log of what has happened.
fn run(steps: &[Step], uses_dumps: bool, defect: Option<Defect>) -> (Vec<Violation>, World) {
    let mut world = World::new(uses_dumps, defect);
    for step in steps {
        world.take(*step);
        if !world.violations.is_empty() {
            break;
        }
    }
    if world.violations.is_empty() {
        world.finish();
    }
    (world.violations.clone(), world)
}

fn parsed(steps: &str) -> Vec<Step> {
    steps.split(',').map(|step| step.parse().unwrap()).collect()
}

fn assert_holds(steps: &[Step], uses_dumps: bool) -> World {
    let (violations, world) = run(steps, uses_dumps, None);
    let steps: Vec<String> = steps.iter().map(Step::to_string).collect();
    assert!(
        violations.is_empty(),
        "{}, dumps: {uses_dumps}\n{}\n{violations:?}",
        steps.join(","),
        world.log.join("\n")
    );
    world
}

#[test]
fn no_sequence_of_accidents_loses_a_write_or_serves_old_data_in_silence() {
    let named = std::env::var("BARQUE_ACCIDENT_SEEDS").ok();
    let named =
        named.map(|seeds| seeds.split_once("..").map(|(a, b)| a.parse().unwrap()..=b.parse().unwrap()).unwrap());
    for seed in named.unwrap_or(1..=u64::from(barque_prerequisites::cases(200))) {
        assert_holds(&draw(seed, STEPS), seed % 2 == 0);
    }
}

#[test]
fn the_model_finds_each_defect_of_the_last_release() {
    for (defect, steps, kind) in [
        (Defect::TrustsNames, "write,abandon,bring-back,write,back-up,abandon:1", "stale-data"),
        (Defect::DeletesReplaced, "write,fail-load", "lost-data"),
        (Defect::DeletesReplaced, "fail-load", "advice-circle"),
        (Defect::ForgetsDeletedClaims, "delete-namespace", "stale-data"),
        (Defect::IgnoresBucket, "change-bucket", "untrue-status"),
    ] {
        let finds = |steps: &[Step]| run(steps, true, Some(defect)).0.iter().any(|violation| violation.kind == kind);
        assert!(finds(&parsed(steps)), "{defect:?}: {}", run(&parsed(steps), true, Some(defect)).1.log.join("\n"));
        assert!((1..=400).any(|seed| finds(&draw(seed, STEPS))), "no seed finds {defect:?}");
        assert_holds(&parsed(steps), true);
    }
}

#[test]
fn a_restored_cluster_learns_of_a_later_copy_from_the_bucket_alone() {
    // It looks for the data on the first machine, which is back. The second, which took over, is off.
    let steps = parsed("abandon,write,back-up,lose-machine,bring-back,restore-cluster");
    let world = assert_holds(&steps, false);
    assert!(world.log.iter().any(|line| line.contains("is not on its node a")), "{}", world.log.join("\n"));
}

#[test]
fn a_deleted_namespaces_backup_is_found_once_it_is_copied_to_the_new_bucket() {
    assert_holds(&parsed("delete-namespace,lose-machine,change-bucket,abandon"), false);
}

#[test]
fn a_copy_that_was_written_to_before_its_successor_came_back_is_named() {
    let mut world = World::new(false, None);
    for step in parsed("abandon,lose-machine") {
        world.take(step);
    }
    world.buckets[0].catalogs.clear();
    for step in parsed("restore-cluster,bring-back:0,write,bring-back") {
        world.take(step);
    }
    let log = world.log.join("\n");
    assert!(world.violations.is_empty() && log.contains("but on b; a has another copy"), "{log}");
}

#[test]
fn only_a_copy_that_a_backup_has_expires() {
    for (steps, expected) in [("restore", 0), ("write,restore", 1)] {
        let mut world = assert_holds(&parsed(steps), false);
        assert_eq!(world.spare_copies(), 1);
        world.wait(crate::copies::expiry::KEEP_SECONDS / 2);
        assert_eq!(world.spare_copies(), 1);
        world.wait(crate::copies::expiry::KEEP_SECONDS / 2);
        assert_eq!(world.spare_copies(), expected, "{steps}");
    }
}

#[test]
fn a_full_disk_takes_only_the_copies_that_have_no_write_of_their_own() {
    let mut world = assert_holds(&parsed("write,restore,fail-load"), true);
    assert_eq!(world.spare_copies(), 2);
    world.machines.values_mut().for_each(|machine| machine.is_full = true);
    world.wait(1);
    assert_eq!((world.spare_copies(), world.anywhere().contains(&3)), (1, true));
}

#[test]
fn a_copy_that_a_second_pod_could_write_to_during_the_load_stays() {
    let mut world = World::new(true, None);
    world.fails_loads = true;
    world.command("barque volume restore data -n ns --yes").unwrap();
    world.rest();
    world.cluster.pod("other", "data", "a");
    world.rest();
    world.stage(&barque_store::Op::Delete(barque_store::Key::new("pods", "ns", "other")));
    world.settle();
    world.wait(2 * crate::copies::expiry::KEEP_SECONDS);
    assert_eq!((world.spare_copies(), world.served().unwrap().len()), (1, 2));
}

#[test]
fn one_command_undoes_a_restore_and_the_next_backup_follows() {
    for uses_dumps in [false, true] {
        let mut world = assert_holds(&parsed("write,restore,fail-load,move"), uses_dumps);
        assert!(!world.served().unwrap().contains(&3));
        world.command("barque volume restore data -n ns --undo --yes").unwrap();
        world.wait(1);
        assert!(world.served().unwrap().contains(&3), "{}", world.log.join("\n"));
        assert!(world.content(world.claim().current().unwrap().id()).contains(&3));
    }
}

#[test]
fn a_second_directory_from_before_the_upgrade_is_a_question() {
    let mut world = World::new(false, Some(Defect::TrustsNames));
    for step in parsed("write,abandon,bring-back") {
        world.take(step);
    }
    let served = world.served();
    world.defect = None;
    world.wait(1);
    let codes: Vec<String> = world.findings().into_iter().map(|finding| finding.code).collect();
    assert_eq!((codes, world.served()), (vec!["VolumeCopyUndecided".to_owned()], served));
}

#[test]
fn the_copy_that_a_failing_load_falls_back_to_cannot_be_deleted() {
    let mut world = World::new(true, None);
    world.fails_loads = true;
    world.command("barque volume restore data -n ns --yes").unwrap();
    world.rest();
    let former = world.claim().unloaded().unwrap().former_copy.clone().unwrap();
    let refusal = world.command(&format!("barque volume delete-copy {former} --yes")).unwrap_err();
    assert!(format!("{refusal:?}").contains("if its dump does not load"), "{refusal:?}");
    world.settle();
    assert_eq!(world.served().unwrap().len(), 2);
}

#[test]
fn a_pending_claims_own_directory_is_neither_an_orphan_nor_a_new_volume() {
    let mut world = World::new(false, None);
    let (name, catalog) = (world.volume().name().to_owned(), world.claim().state.lineage);
    world.stage(&barque_store::Op::Delete(barque_store::Key::new(crate::claims::VOLUMES, "", name)));
    world.cluster.edit(crate::claims::CLAIMS, "ns", "data", |claim| claim["spec"] = serde_json::json!({}));
    for _ in 0..3 {
        world.pass_of_copies();
    }
    let all = crate::inventory::Inventories::of(&world.cluster.snapshot).unwrap();
    assert_eq!(all.all().count(), 1);
    assert_eq!(crate::copies::findings::spare(&world.cluster.snapshot, &world.cluster.all(), &all), []);
    assert_eq!(crate::copies::findings::spare(&world.cluster.snapshot, &[], &all).len(), 1);

    let mut pending = world.claim();
    pending.state = crate::state::State::default();
    pending.inherit(1, Some(catalog));
    assert_eq!((pending.current().is_some(), pending.state.discovered), (true, None));
}
