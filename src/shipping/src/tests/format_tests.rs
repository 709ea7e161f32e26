//! An image's record as 0.4.0 stores it. Backups hold it, so the fixture never changes.

use barque_api::Object;
use barque_store::{Draft, Key, Op, Snapshot};
use serde_json::{Value, json};

use crate::records;

#[test]
fn a_stored_record_is_found_and_read_whole() {
    let stored: Value = serde_json::from_str(include_str!("../../../../tests/data/shipped-image-record.json")).unwrap();
    let (object, mut snapshot) = (Object::from_value(stored.clone()).unwrap(), Snapshot::default());
    snapshot.stage(&Op::Put(Key::new("shippedimages.barque", "", object.name()), Draft::encode(&object)));

    let images = records::with_orphans(&snapshot, "shop").unwrap();
    assert_eq!(json!(images), json!([stored["value"]]));
    assert_eq!(records::key(images[0].name()), object.name());
    images[0].contents().check().unwrap();
}
