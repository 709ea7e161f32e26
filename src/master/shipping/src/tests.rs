//! The pure parts, by data. A node's zone is the first letter of its name.

mod format_tests;
mod growth_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::images::NewImage;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::{Object, Reason};
use barque_images::shipped::{Blob, Contents, Name};
use barque_store::tables::{Table, registry};
use barque_store::{Draft, Key, Op, Snapshot};
use serde_json::{Value, json};

use crate::agents::{Held, Listing};
use crate::needs::{self, Needs};
use crate::nodes::{Node, Nodes, Runtime};
use crate::plan::Facts;
use crate::records::{self, Image};
use crate::{placement, quota};

fn minute(minute: i64) -> Timestamp {
    Timestamp::from_second(60 * minute).unwrap()
}

/// It has 10 bytes of its own, shares 100 with all others, and was shipped at minute 0.
fn image(number: u64, holders: &str) -> Image {
    let blob = |number: u64, size| Blob { digest: format!("{number:04x}").repeat(16).parse().unwrap(), size };
    let name = Name::new("shop", "web", &blob(number, 10).digest).unwrap();
    let contents =
        Contents { name, platform: "linux/amd64".to_owned(), config: blob(number, 10), layers: vec![blob(0, 100)] };
    let new = Image::new(NewImage::new(contents, String::new(), String::new()));
    Image { attempt: number, is_uploaded: true, holders: set(holders), ..new }
}

fn set(names: &str) -> BTreeSet<String> {
    names.split_whitespace().map(str::to_owned).collect()
}

fn cluster() -> Nodes {
    let node = |name: String| Node {
        zone: name[..1].to_owned(),
        name,
        platform: "linux/amd64".to_owned(),
        runtime: Runtime::Docker,
        is_ready: true,
        is_schedulable: true,
        ..Node::default()
    };
    set("a1 a2 a3 b1").into_iter().map(|name| (name.clone(), node(name))).collect()
}

fn put(snapshot: &mut Snapshot, resource: &str, namespace: &str, mut object: Value) {
    object["metadata"] = json!({"name": "x", "namespace": namespace, "uid": format!("{namespace}-{resource}")});
    snapshot.stage(&Op::Put(Key::new(resource, namespace, "x"), Draft::encode(&Object::from_value(object).unwrap())));
}

/// The nodes in `with` have had image 1 idle for so many minutes, and those in `without` lack it.
fn facts<'a>(snapshot: &'a Snapshot, with: &str, without: &str, idle: u64) -> Facts<'a> {
    let listing =
        Listing::from([(image(1, "").name().clone(), Held { is_whole: true, idle: Duration::from_mins(idle) })]);
    let mut listings: BTreeMap<_, _> = set(with).into_iter().map(|node| (node, listing.clone())).collect();
    listings.extend(set(without).into_iter().map(|node| (node, Listing::new())));
    let (spares, unready, pressed, unneeded) = Default::default();
    Facts {
        snapshot,
        now: minute(0),
        nodes: cluster(),
        needs: Needs::new(),
        spares,
        listings,
        unready,
        pressed,
        unneeded,
    }
}

#[test]
fn holders_follow_the_nodes_and_only_confirmed_copies_justify_a_removal() {
    let snapshot = Snapshot::default();
    for (recorded, with, without, idle, holders, removed) in [
        ("a1 b1", "", "", 10, "a1 b1", ""),
        ("a1 b1 deleted", "a2", "a1", 10, "a2 b1", ""),
        ("a1 a2 b1", "a1 a2 b1", "", 10, "a1 b1", "a2"),
        ("a1 a2 b1", "a1 a2 b1", "", 9, "a1 a2 b1", ""),
        ("a1 a2 a3 b1", "a1 a2 a3", "", 10, "a1 a2 a3 b1", ""),
    ] {
        let step = facts(&snapshot, with, without, idle).step(&image(1, recorded));
        assert_eq!((step.record.unwrap().holders, step.remove), (set(holders), set(removed)), "{recorded}; {with}");
    }
    let (mut facts, image) = (facts(&snapshot, "a1 a2 a3 b1", "", 10), image(1, ""));
    facts.needs.entry(image.name().clone()).or_default().nodes = set("a2 a3");
    assert_eq!(facts.step(&image).remove, set("a1"));
}

#[test]
fn a_copy_is_made_after_the_grace_period_and_goes_to_another_zone() {
    let (snapshot, image) = (Snapshot::default(), image(1, "a1 b1"));
    let mut facts = facts(&snapshot, "b1", "", 0);
    for (minutes, is_short) in [(1, false), (2, true)] {
        facts.unready.insert("a1".to_owned(), Duration::from_mins(minutes));
        assert_eq!(facts.shortage(&image).is_some(), is_short);
    }
    let ranked = placement::ranked(&facts.nodes, &set(""), &[], image.contents());
    assert_eq!(placement::targets(&ranked, &[&facts.nodes["a1"]])[0].name, "b1");
}

#[test]
fn an_image_expires_only_when_every_timer_has() {
    let snapshot = Snapshot::default();
    for (is_uploaded, now, unneeded, with, idle, is_kept) in [
        (true, 1440, Some(10), "a1", 0, false),
        (true, 1439, Some(10), "a1", 0, true),
        (true, 1440, Some(9), "a1", 0, true),
        (true, 1440, None, "a1", 0, true),
        (true, -1440, Some(10), "a1", 0, true),
        (false, 60, Some(0), "a1", 60, false),
        (false, 60, Some(0), "a1", 59, true),
        (false, 60, Some(0), "", 60, true),
    ] {
        let image = Image { is_uploaded, receivers: set("a1"), ..image(1, "") };
        let mut facts = Facts { now: minute(now), ..facts(&snapshot, with, "", idle) };
        facts.unneeded.extend(unneeded.map(|minutes| (image.name().clone(), Duration::from_mins(minutes))));
        assert_eq!(facts.step(&image).record.is_some(), is_kept, "{is_uploaded} {now} {unneeded:?} {with} {idle}");
    }
}

#[test]
fn a_deleted_namespaces_image_is_hidden_until_its_last_copy_is_gone() {
    let mut snapshot = Snapshot::default();
    let image = Image { namespace_uid: Some("former".to_owned()), ..image(1, "a1 b1") };
    snapshot.stage(&image.put());
    assert_eq!(records::list(&snapshot, "shop"), Ok(Vec::new()));
    assert_eq!(facts(&snapshot, "a1", "", 0).step(&image).remove, set("a1"));
    assert!(facts(&snapshot, "", "a1", 0).step(&image).record.is_some());
    assert!(facts(&snapshot, "", "a1 b1", 0).step(&image).record.is_none());
}

#[test]
fn a_record_that_cannot_be_decoded_keeps_its_files() {
    let mut snapshot = Snapshot::default();
    assert_eq!(facts(&snapshot, "a1", "", 10).strays().len(), 1);
    snapshot.stage(&Table::<u8>::new(registry::SHIPPED_IMAGES).put(&records::key(image(1, "").name()), &0));
    assert!(facts(&snapshot, "a1", "", 10).strays().is_empty());
}

#[test]
fn only_objects_of_its_namespace_need_an_image() {
    let (mut snapshot, image) = (Snapshot::default(), image(1, ""));
    let object =
        |kind: &str, replicas: u8| json!({"kind": kind, "spec": {"replicas": replicas, "image": image.name()}});
    put(&mut snapshot, "deployments.apps", "shop", object("Deployment", 1));
    put(&mut snapshot, "replicasets.apps", "shop", object("ReplicaSet", 0));
    put(&mut snapshot, "pods", "other", object("Pod", 1));
    for namespace in ["shop", "other"] {
        let changes = json!([{"member": {"namespace": namespace}, "before": object("Deployment", 1)}]);
        snapshot.stage(&Table::<Value>::new(registry::RELEASE_CONTENTS).put(&format!("uid.{namespace}.1"), &changes));
    }
    let needs = needs::of(&snapshot, &BTreeSet::from(["shop", "other"]));
    assert_eq!(needs[image.name()].current, set("deployment/x"));
    assert_eq!(needs[image.name()].history, set("release/shop replicaset/x"));
}

#[test]
fn the_oldest_spare_images_make_room_and_a_size_cannot_be_understated() {
    let mut snapshot = Snapshot::default();
    for number in 1..=3 {
        snapshot.stage(&image(number, "").put());
    }
    put(&mut snapshot, "pods", "shop", json!({"spec": {"image": image(1, "").name()}}));
    let evicted = |image: &Image, limit, now| {
        let room = quota::make_room(&snapshot, image.contents(), Some(limit), true, minute(now));
        room.map(|room| room.evicted.iter().map(|it| it.attempt).collect::<Vec<_>>()).map_err(|error| error.reason)
    };
    let mut new = image(4, "");
    assert_eq!(evicted(&new, 140, 15), Ok(vec![]));
    assert_eq!(evicted(&new, 130, 15), Ok(vec![2]));
    assert_eq!(evicted(&new, 130, 14), Err(Reason::Forbidden));
    assert_eq!(evicted(&new, 119, 15), Err(Reason::Forbidden));
    assert_eq!(evicted(&image(3, ""), 1, 15), Ok(vec![]));
    new.sent.contents.layers[0].size = 1;
    assert_eq!(evicted(&new, 140, 15), Err(Reason::Conflict));
}

#[test]
fn a_platform_is_refused_only_if_no_node_has_it() {
    let (mut nodes, mut contents) = (cluster(), image(1, "").sent.contents);
    contents.platform = "linux/arm64".into();
    let refusal = placement::check_platform(&nodes, &contents).unwrap_err().message;
    assert!(refusal.contains("linux/arm64") && refusal.contains("--platform linux/amd64"), "{refusal}");
    nodes.get_mut("b1").unwrap().platform = "linux/arm64".into();
    assert!(placement::check_platform(&nodes, &contents).unwrap().is_some());
}

#[test]
fn a_whole_stray_stays_for_a_day() {
    let (snapshot, name) = (Snapshot::default(), image(1, "").name().clone());
    for (is_whole, idle, hours, is_kept) in
        [(true, 10, 23, true), (true, 10, 24, false), (false, 10, 0, false), (false, 9, 24, true)]
    {
        let mut facts = facts(&snapshot, "a1", "", idle);
        facts.listings.get_mut("a1").unwrap().get_mut(&name).unwrap().is_whole = is_whole;
        let ages = BTreeMap::from([(name.clone(), Duration::from_hours(hours))]);
        assert_eq!(facts.expired_strays(&ages).is_empty(), is_kept, "{is_whole} {idle} {hours}");
    }
}

#[test]
fn the_namespaces_nodes_come_first_and_then_those_without_taints() {
    let mut nodes = cluster();
    for name in ["a1", "a3"] {
        nodes.get_mut(name).unwrap().is_tainted = true;
    }
    let ranked = placement::ranked(&nodes, &set("a3 b1"), &[], image(1, "").contents());
    assert_eq!(ranked.iter().map(|node| node.name.as_str()).collect::<Vec<_>>(), ["b1", "a3", "a2", "a1"]);
}
