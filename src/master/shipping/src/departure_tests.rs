//! When a drain warns, and when it waits.

use barque_admin::images::NewImage;
use barque_api::Object;
use barque_images::shipped::{Blob, Contents, Name};
use barque_store::{Draft, Key, Op};
use serde_json::{Value, json};

use super::*;

fn put(snapshot: &mut Snapshot, resource: &str, value: Value) {
    let object = Object::from_value(value).unwrap();
    snapshot.stage(&Op::Put(Key::new(resource, object.namespace(), object.name()), Draft::encode(&object)));
}

#[test]
fn a_drain_waits_only_for_a_last_copy_that_can_be_handed_over() {
    let config = Blob { digest: "a".repeat(64).parse().unwrap(), size: 1 };
    let name = Name::new("shop", "web", &config.digest).unwrap();
    let contents = Contents { name: name.clone(), platform: "linux/amd64".to_owned(), config, layers: Vec::new() };
    let image = Image::new(NewImage::new(contents, String::new(), String::new()));
    for (holders, others, case, expected) in [
        ("leaving", "ready", "", (true, true)),
        ("leaving ready", "ready", "", (false, false)),
        ("leaving cordoned down", "cordoned down ready", "", (true, true)),
        ("leaving", "cordoned down", "", (true, false)),
        ("cordoned", "cordoned ready", "", (false, false)),
        ("leaving", "ready", "saved", (false, false)),
        ("leaving", "ready", "unneeded", (false, false)),
        ("leaving", "ready", "overdue", (true, false)),
    ] {
        let mut snapshot = Snapshot::default();
        for node in others.split(' ').chain(["leaving"]) {
            let info = json!({
                "containerRuntimeVersion": "docker://28", "kubeletVersion": "v1.36.0-barque.0.4.0",
                "operatingSystem": "linux", "architecture": "amd64",
            });
            let ready = if node == "down" { "Unknown" } else { "True" };
            let status = json!({"nodeInfo": info, "conditions": [{"type": "Ready", "status": ready}]});
            let spec = json!({"unschedulable": matches!(node, "leaving" | "cordoned")});
            put(&mut snapshot, "nodes", json!({"metadata": {"name": node}, "spec": spec, "status": status}));
        }
        if case != "unneeded" {
            let spec = json!({"template": {"spec": {"containers": [{"image": name}]}}});
            let web = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec});
            put(&mut snapshot, "deployments.apps", web);
        }
        let holders: BTreeSet<String> = holders.split(' ').map(str::to_owned).collect();
        let (is_saved, short_since) = (case == "saved", Some(if case == "overdue" { 300 } else { 301 }));
        let record = Image { is_uploaded: true, holders, short_since, is_saved, ..image.clone() };
        snapshot.stage(&record.put());
        let found = check_departure(&snapshot, "leaving", Timestamp::from_second(600).unwrap());
        assert_eq!((found.warning.is_some(), found.is_handing_over), expected, "{:?} {case}", record.holders);
    }
}
