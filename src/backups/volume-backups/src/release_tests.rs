//! What released versions stored about backups still decodes; see `docs/internals/packaging.md`.

use std::fs;

use barque_api::Object;
use barque_api::volume_copies::{CURRENT, Current};
use barque_api::volume_import::{IMPORT, Import};
use barque_api::volume_restore::{Phase, RESTORE, Restore};
use barque_backup::RecoveryKey;
use barque_config::VolumeBackupsConfig;
use barque_store::{Draft, Op, Snapshot};
use serde_json::{Value, json};

use crate::inventory::{INVENTORIES, Inventory};
use crate::record::{RECORDS, Record};
use crate::released::{includes, read_json};
use crate::state::{STATES, State};
use crate::{claims, view};

/// The repository and its record. Every field has a default, so only encoding it again shows that all were read.
fn decode(stored: &Value) -> (String, Record) {
    let object = Object::from_value(stored.clone()).unwrap();
    let mut snapshot = Snapshot::default();
    snapshot.stage(&Op::Put(RECORDS.key(object.name()), Draft::encode(&object)));
    let record = RECORDS.get(&snapshot, object.name()).unwrap().unwrap();
    assert!(includes(&json!(record), &stored["value"]), "{record:?}, was {stored}");
    let claim = claims::all(&snapshot, &VolumeBackupsConfig::default()).unwrap().remove(0);
    let listed = view::claim(&snapshot, &claim, 0);
    assert!(includes(&json!(listed.backups), &stored["value"]["backups"]), "{listed:?}, was {stored}");
    assert_eq!(listed.current(), listed.backups.first());
    assert!(listed.backups.iter().all(|backup| backup.lineage.as_ref().unwrap().folder == object.name()));
    claim.writes(&claim).iter().for_each(|op| snapshot.stage(op));
    assert_eq!(RECORDS.get(&snapshot, object.name()).unwrap().unwrap(), record, "its release still reads the same");
    (object.name().to_owned(), record)
}

fn restore_of(volume: &Value) -> Option<Restore> {
    let volume = Object::from_value(volume.clone()).unwrap();
    let stored: Value = serde_json::from_str(volume.annotation(RESTORE)?).unwrap();
    let restore = Restore::of(&volume).unwrap();
    assert!(includes(&json!(restore), &stored), "{restore:?}, was {stored}");
    Some(restore)
}

#[test]
fn the_records_and_restores_of_releases_decode_whole() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
    let dirs: Vec<_> =
        releases.map(|release| release.unwrap().path().join("node")).filter(|dir| dir.exists()).collect();
    assert!(!dirs.is_empty(), "no release has a node");
    for dir in dirs {
        let text = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
        let read = |name: &str| serde_json::from_str::<Value>(&text(name)).unwrap();
        let (tables, volumes) = (read("records.json"), read("volumes.json"));
        let records: Vec<_> = tables[RECORDS.resource()].as_array().unwrap().iter().map(decode).collect();
        let [(repository, files), (_, lost)] = &records[..] else { panic!("{records:?}") };

        let [backup] = &files.backups[..] else { panic!("{files:?}") };
        assert_eq!((backup.consistency.as_str(), backup.bytes), ("stopped", Some(8)));
        assert_eq!((files.requested, files.served(), files.restored.is_some()), (1, 1, true));
        let key = RecoveryKey::parse(&text("recovery.key")).unwrap();
        assert_eq!(key.volume_password(repository), text("repository.password").trim());

        let task = lost.task.as_ref().unwrap();
        assert_eq!((task.node.as_str(), task.serves, lost.served(), lost.failures), ("n3", 2, 1, 1));
        assert!(lost.failure.as_ref().unwrap().ends_with("is missing"), "{lost:?}");

        let restores: Vec<_> = volumes.as_array().unwrap().iter().filter_map(restore_of).collect();
        let [restore] = &restores[..] else { panic!("{restores:?}") };
        assert_eq!((restore.phase, &restore.repository), (Phase::Copying, repository));
        assert_eq!(restore.backup.as_ref(), Some(&backup.id));

        // From 0.4.0 on: the prepared restore, and the attempts.
        for stored in tables[STATES.resource()].as_array().into_iter().flatten() {
            let state: State = serde_json::from_value(stored["value"].clone()).unwrap();
            assert!(includes(&json!(state), &stored["value"]), "{state:?}, was {stored}");
        }
    }
}

#[test]
fn the_copies_and_imports_of_releases_decode_whole() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
    let dirs: Vec<_> =
        releases.map(|release| release.unwrap().path().join("copies")).filter(|dir| dir.exists()).collect();
    assert!(!dirs.is_empty(), "no release has copies");
    for dir in dirs {
        let tables = read_json(&dir.join("records.json"));
        let stored = &tables[INVENTORIES.resource()][0]["value"];
        let inventory: Inventory = serde_json::from_value(stored.clone()).unwrap();
        assert!(includes(&json!(inventory), stored), "{inventory:?}, was {stored}");

        let [volume, claim] =
            ["volume.json", "claim.json"].map(|name| Object::from_value(read_json(&dir.join(name))).unwrap());
        let (current, import) = (Current::of(&volume).unwrap(), Import::of(&claim).unwrap());
        for (now, then) in [(json!(current), volume.annotation(CURRENT)), (json!(import), claim.annotation(IMPORT))] {
            let then: Value = serde_json::from_str(then.unwrap()).unwrap();
            assert!(includes(&now, &then), "{now}, was {then}");
        }
        let in_place = inventory.copies.iter().find(|copy| copy.is_in_place()).unwrap();
        assert_eq!(in_place.stored_identity(), Some(&current.identity));
    }
}
