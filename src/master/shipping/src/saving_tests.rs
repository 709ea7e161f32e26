//! What belongs in the bucket, and when it may go.

use barque_api::Object;
use barque_store::{Draft, Key, Op};
use serde_json::json;

use super::*;

#[test]
fn a_stream_stays_while_a_backup_may_need_it() {
    let mut unused = Unused::default();
    unused.note(vec!["a", "b"], 10);
    unused.note(vec!["a"], 20);
    unused.note(vec!["a", "b"], 30);
    for (oldest_backup, expected) in [
        (None, [false, false, false]),
        (Some(9), [false, false, false]),
        (Some(25), [true, false, false]),
        (Some(30), [true, true, false]),
    ] {
        assert_eq!(["a", "b", "used"].map(|it| unused.has_expired(it, oldest_backup)), expected, "{oldest_backup:?}");
    }
}

#[test]
fn the_pins_of_pinned_workloads_are_wanted() {
    let (mut snapshot, digest) = (Snapshot::default(), format!("sha256:{}", "a".repeat(64)));
    for (resource, name, annotation) in
        [("deployments.apps", "web", PINNED), ("cronjobs.batch", "report", PINNED), ("deployments.apps", "db", "other")]
    {
        let containers = json!([{"image": format!("r.example/{name}:1@{digest}")}, {"image": "r.example/tagged:1"}]);
        let spec = json!({"template": {"spec": {"containers": containers}}});
        let spec = if resource == "cronjobs.batch" { json!({"jobTemplate": {"spec": spec}}) } else { spec };
        let object = json!({"metadata": {"name": name, "annotations": {annotation: "true"}}, "spec": spec});
        snapshot.stage(&Op::Put(Key::new(resource, "shop", name), Draft::encode(&Object::from_value(object).unwrap())));
    }
    let names: Vec<String> = Wanted::of(&snapshot).unwrap().pins.into_keys().collect();
    assert_eq!(names, ["report", "web"].map(|name| format!("r.example/{name}@{digest}")));
}

#[test]
fn an_image_is_not_saved_in_a_bucket_that_lacks_it() {
    use barque_images::shipped::{Blob, Contents, Name};

    let config = Blob { digest: "a".repeat(64).parse().unwrap(), size: 1 };
    let name = Name::new("shop", "web", &config.digest).unwrap();
    let contents = Contents { name, platform: "linux/amd64".to_owned(), config, layers: Vec::new() };
    let sent = barque_admin::images::NewImage::new(contents, String::new(), String::new());
    let (images, mut memory) = ([Image { is_uploaded: true, is_saved: true, ..Image::new(sent) }], Memory::default());
    assert!(memory.is_overstated(&images));
    memory.own.extend(files(&images[0]).into_iter().map(|(_, id)| id));
    assert!(!memory.is_overstated(&images));
}

/// A restore must find what earlier versions have written.
#[test]
fn the_name_of_a_files_stream_never_changes() {
    let file: Digest = "a".repeat(64).parse().unwrap();
    let image = barque_images::shipped::Name::new("shop", "web", &file).unwrap();
    assert_eq!(file_name(&image, &file), format!("shop/{file}"));
}
