//! An image's record as 0.4.0 stores it. Backups hold it, so the fixture never changes.

use barque_api::Object;
use barque_backup::ImageStore;
use barque_images::Reference;
use barque_store::{Draft, Key, Op, Snapshot};
use serde_json::{Value, json};

use crate::bucket::{file_name, pin_name};
use crate::records;

#[test]
fn a_stored_record_is_found_and_read_whole() {
    let stored: Value =
        serde_json::from_str(include_str!("../../../../../tests/data/shipped-image-record.json")).unwrap();
    let (object, mut snapshot) = (Object::from_value(stored.clone()).unwrap(), Snapshot::default());
    snapshot.stage(&Op::Put(Key::new("shippedimages.barque", "", object.name()), Draft::encode(&object)));

    let images = records::with_orphans(&snapshot, "shop").unwrap();
    assert_eq!(json!(images), json!([stored["value"]]));
    assert_eq!(records::key(images[0].name()), object.name());
    images[0].contents().check().unwrap();
}

#[test]
fn the_images_of_releases_are_found_and_read_whole() {
    for (_, snapshot) in crate::released::clusters() {
        let images = crate::released::values(&records::IMAGES, &snapshot);
        assert_eq!(records::with_orphans(&snapshot, "default").unwrap(), images);
        let image = &images[0];
        assert_eq!((image.user.as_str(), image.is_uploaded), ("barque-admin", true));
        assert_eq!(json!(image.holders), json!(["n3"]));
        assert!(records::IMAGES.record(&snapshot, &records::key(image.name())).is_some());
        image.contents().check().unwrap();
        // Masters of both versions must contend for the same record.
        assert!(snapshot.get(crate::quota::guard(&snapshot, "default").1.key()).is_some());
    }
}

/// `barque_backup` tests that these streams open.
#[test]
fn the_streams_that_releases_saved_keep_their_names() {
    let mut clusters = crate::released::clusters();
    clusters.retain(|(dir, _)| dir.join("bucket-images.json").exists());
    assert!(!clusters.is_empty(), "no release has images in the bucket");
    for (dir, snapshot) in clusters {
        let saved = crate::released::read_json(&dir.join("bucket-images.json"));
        let image = crate::released::values(&records::IMAGES, &snapshot).remove(0);
        assert!(image.is_saved);
        let pin: Reference = saved["pin"].as_str().unwrap().parse().unwrap();
        let mut names = vec![pin_name(&pin).unwrap()];
        names.extend(image.contents().files().into_keys().map(|file| file_name(image.name(), file)));
        for name in names {
            let id = ImageStore::id(&name);
            assert!(saved["objects"].as_object().unwrap().keys().any(|key| key.contains(&id)), "no stream of {name}");
        }
    }
}
