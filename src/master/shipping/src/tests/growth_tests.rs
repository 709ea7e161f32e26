//! What many deploys leave, and what gives way when room is short.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::Reason;
use barque_store::Snapshot;
use serde_json::json;

use super::{facts, image, minute, put, set};
use crate::plan::Facts;
use crate::records::{self, IMAGES, Image};
use crate::spare::Spares;
use crate::{needs, quota};

/// A workload runs the image with the last of these numbers, and its history has the others.
fn deploy(snapshot: &mut Snapshot, numbers: impl Iterator<Item = u64>) {
    let names: Vec<String> = numbers.map(|number| image(number, "").name().to_string()).collect();
    put(snapshot, "deployments.apps", "shop", json!({"kind": "Deployment", "spec": {"image": names.last()}}));
    put(snapshot, "replicasets.apps", "shop", json!({"kind": "ReplicaSet", "spec": {"replicas": 0, "images": names}}));
}

fn delete(snapshot: &mut Snapshot, image: &Image) {
    snapshot.stage(&IMAGES.delete(&records::key(image.name())));
}

/// The number of images after each of 200 deploys, which are a minute apart.
fn counts(limit: Option<u64>, collects_garbage: bool) -> Result<Vec<usize>, Reason> {
    let (mut snapshot, mut counts, mut since) = (Snapshot::default(), Vec::new(), BTreeMap::new());
    for number in 1..=200_u64 {
        let now = minute(number as i64);
        let new = Image { shipped_at: now.as_second(), ..image(number, "a1 b1") };
        let room = quota::make_room(&snapshot, new.contents(), limit, collects_garbage, now).map_err(|it| it.reason)?;
        for evicted in &room.evicted {
            delete(&mut snapshot, evicted);
        }
        snapshot.stage(&new.put());
        deploy(&mut snapshot, number.saturating_sub(9).max(1)..=number);

        let mut images = records::list(&snapshot, "shop").unwrap();
        let (needs, spares) = (needs::of(&snapshot, &["shop"].into()), Spares::of(&images, collects_garbage));
        let mut facts = Facts { now, needs, spares, ..facts(&snapshot, "", "", 0) };
        for name in images.iter().map(Image::name).filter(|name| !facts.needs.contains_key(*name)) {
            let first = *since.entry(name.clone()).or_insert(number);
            facts.unneeded.insert(name.clone(), Duration::from_mins(number - first));
        }
        images.retain(|image| facts.step(image).record.is_none());
        for expired in &images {
            delete(&mut snapshot, expired);
        }
        counts.push(snapshot.count(IMAGES.resource()));
    }
    Ok(counts)
}

#[test]
fn two_hundred_deploys_leave_what_thirty_leave() {
    // Ten for the history, and those of the last ten minutes; or what the limit allows.
    for (limit, expected) in [(None, 20), (Some(150), 5)] {
        let counts = counts(limit, true).unwrap();
        assert_eq!((counts[29], counts[199]), (expected, expected), "{limit:?}");
    }
    assert_eq!(counts(Some(150), false), Err(Reason::Forbidden));
}

#[test]
fn a_full_disk_costs_as_much_as_the_new_image_adds() {
    let mut snapshot = Snapshot::default();
    for number in 1..=6 {
        snapshot.stage(&image(number, "a1 b1").put());
    }
    // Only image 3 is unneeded.
    deploy(&mut snapshot, [1, 2, 4, 5, 6].into_iter());
    for (size, full, collects_garbage, expected) in [
        (10, "a1", true, vec![3]),
        (20, "a1", true, vec![1, 3]),
        (40, "a1", true, vec![4, 2, 1, 3]),
        (41, "a1", true, vec![3]),
        (20, "a1", false, vec![3]),
        (10, "a2", true, vec![]),
    ] {
        let mut new = Image { is_uploaded: false, ..image(7, "") };
        new.sent.contents.config.size = size;
        // A load is refused after the upload was recorded.
        snapshot.stage(&new.put());
        let evicted = quota::make_disk_room(&snapshot, new.contents(), &set(full), collects_garbage, minute(0));
        let numbers: Vec<u64> = evicted.unwrap().iter().map(|it| it.attempt).collect();
        assert_eq!(numbers, expected, "{size} {full} {collects_garbage}");
    }
}

#[test]
fn a_node_under_pressure_gives_up_all_but_the_last_copy_of_what_is_needed() {
    let snapshot = Snapshot::default();
    // a1 and b1 have had pressure for two minutes. Two newer images exist unless it is `new`.
    for (holders, need, age, collects_garbage, removed, is_kept) in [
        ("a1 b1", "new", 3, false, "a1 b1", false),
        ("a1 b1", "new", 1, true, "", true),
        ("a1 b1", "history", 3, true, "a1 b1", false),
        ("a1 b1", "history", 3, false, "", true),
        ("a1 b1", "running", 3, true, "", true),
        ("a1 a2 b1", "running", 3, true, "b1", true),
        ("a1 a2 b1", "history", 3, false, "a1 b1", true),
    ] {
        let mut images = vec![image(1, holders)];
        let mut facts = Facts { now: minute(age), ..facts(&snapshot, holders, "", 0) };
        if need != "new" {
            images.extend([image(2, ""), image(3, "")]);
            let entry = facts.needs.entry(images[0].name().clone()).or_default();
            if need == "running" {
                (entry.current, entry.nodes) = (set("deployment/web"), set("a1"));
            }
        }
        facts.spares = Spares::of(&images, collects_garbage);
        for node in set("a1 b1") {
            facts.nodes.get_mut(&node).unwrap().has_disk_pressure = true;
            facts.pressed.insert(node, Duration::from_mins(2));
        }
        let step = facts.step(&images[0]);
        assert_eq!((step.remove, step.record.is_some()), (set(removed), is_kept), "{holders} {need} {age}");
    }
}
