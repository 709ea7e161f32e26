use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_backup::{RecoveryKey, stored_keys};
use barque_raft_model::backup::{Header, Item, Writer};
use barque_raft_model::options::Member;
use barque_raft_model::vault::Vault;
use barque_settings_rollout::versions;
use barque_store::tables::{COUNTERS, NEXT_MEMBER, is_removed, registry};
use barque_store::{Draft, Key, MasterId, Record, Revision};
use serde_json::{Value, json};

use super::*;

fn members(ids: &[u64]) -> Vec<Member> {
    ids.iter().map(|id| Member { id: MasterId(*id), name: format!("m{id}"), ..Member::default() }).collect()
}

fn backup(revision: u64, ids: &[u64], records: &[(&str, &str, Value)]) -> Objects {
    let header = json!({"id": "00", "clusterId": "c", "master": "m1", "revision": revision, "term": 1,
                        "takenAt": "noon", "version": "0.2.0", "encrypted": false});
    let header = Header { members: members(ids), ..serde_json::from_value(header).unwrap() };
    let (mut writer, mut bytes) = Writer::begin(header, Vault::default());
    for (resource, name, value) in records {
        let mut object = Object::from_value(value.clone()).unwrap();
        object.set(&["metadata", "name"], json!(name));
        let record = Record::seal(Key::new(*resource, "", *name), &Draft::encode(&object), Revision(revision));
        bytes.extend(writer.add(Item::Object(Arc::new(record))).unwrap_or_default());
    }
    bytes.extend(writer.finish());
    Objects::read(bytes.as_slice(), &Vault::default(), None).unwrap()
}

fn restored(backup: Objects, target: Target<'_>) -> Objects {
    let ops = backup.changes(target).unwrap();
    let rewritten = backup.rewrite(ops, Timestamp::from_second(1_800_000_000).unwrap());
    Objects::read(rewritten.as_slice(), &Vault::default(), None).unwrap()
}

fn settings(version: u64, settings: &Value) -> Value {
    json!({"value": {"version": version, "time": "", "user": "u", "note": "", "changed": [], "unconfirmed": false,
                     "settings": settings}})
}

/// Since the backup: m3 was replaced by m4, encryption turned on, the recovery key rotated, a token deleted, a
/// certificate and a node revoked, and a Node deleted.
fn a_year_later(old_key: &RecoveryKey, new_key: &RecoveryKey) -> Objects {
    let (keys, versions, nodes) =
        (registry::RECOVERY_KEYS.resource, registry::SETTINGS.resource, registry::REVOKED_NODES.resource);
    let first = (versions, "00000000000000000001", settings(1, &json!({})));
    let mut old = backup(
        9,
        &[1, 2, 3],
        &[
            first.clone(),
            (keys, "current", json!({"value": old_key.reveal()})),
            (registry::JOIN_TOKENS.resource, "leaked", json!({})),
            (registry::CA_ROTATIONS.resource, "current", json!({})),
            ("namespaces", "shop", json!({})),
            ("nodes", "stolen", json!({})),
            ("nodes", "deleted", json!({})),
        ],
    );
    let later = backup(
        99,
        &[1, 2, 4],
        &[
            first,
            (versions, "00000000000000000002", settings(2, &json!({"wireguard": {"enabled": true}}))),
            (keys, "current", json!({"value": new_key.reveal()})),
            (registry::OPERATIONS.resource, "upgrade", json!({})),
            (registry::OPERATIONS.resource, "key-rotation", json!({})),
            (registry::REVOKED_KEYS.resource, "abc", json!({"subject": "eve"})),
            (nodes, "stolen", json!({})),
            (nodes, "deleted", json!({"deleted": true})),
            ("nodes", "stolen", json!({})),
        ],
    );
    old.follow(later.into_last_seen("the newest backup".to_owned())).unwrap();
    old
}

#[test]
fn both_restores_keep_what_protects_the_cluster() {
    let ([old_key, new_key], present) = ([(); 2].map(|()| RecoveryKey::generate()), members(&[1, 2, 4]));
    for (target, keeps_machines) in [(Target::SameMachines(&present), true), (Target::NewMachines, false)] {
        let after = restored(a_year_later(&old_key, &new_key), target);
        let snapshot = after.snapshot();
        let has = |table: barque_store::tables::Schema, name: &str| snapshot.find(table.resource, "", name).is_some();
        assert!(has(registry::REVOKED_KEYS, "abc") && has(registry::REVOKED_NODES, "stolen"));
        assert!(!has(registry::REVOKED_NODES, "deleted"));
        assert!(!has(registry::JOIN_TOKENS, "leaked") && !has(registry::CA_ROTATIONS, "current"));
        assert_eq!(["upgrade", "key-rotation"].map(|it| has(registry::OPERATIONS, it)), [true, keeps_machines]);
        assert_eq!([3, 4].map(|id| is_removed(snapshot, MasterId(id))), [true, !keeps_machines]);
        assert_eq!(stored_keys::current(snapshot), Ok(Some(new_key.clone())));
        assert_eq!(stored_keys::find(snapshot, &old_key.id()), Ok(Some(old_key.clone())));
        let history = versions::all(snapshot).unwrap();
        let encrypts = history.iter().map(|it| (it.version, it.settings.get("wireguard").is_some()));
        assert_eq!(encrypts.collect::<Vec<_>>(), [(1, false), (2, true), (3, false)]);
        assert_eq!(snapshot.find("namespaces", "", "shop").unwrap().revision(), Revision(9));
        assert!(after.header().revision < 1_800_000_000_000_000, "the new epoch begins at the clock");
    }
}

#[test]
fn the_preview_marks_what_weakens_the_cluster() {
    let [old_key, new_key] = [(); 2].map(|()| RecoveryKey::generate());
    let preview = a_year_later(&old_key, &new_key).preview(Target::SameMachines(&members(&[1, 2, 4]))).unwrap();
    let expected = format!(
        "Compared with the newest backup:
  members: not in the backup, and kept: m4
! settings: wireguard.enabled goes back to its default
  settings: `barque cluster config undo` brings the later ones back
  keys: the recovery key has been rotated, and stays {}
  revocations: made after the backup, and kept: node stolen, the certificate of eve
! revocations: these deleted nodes come back, and their certificates work again: deleted
",
        new_key.id()
    );
    assert_eq!(preview.to_string(), expected);

    let report = json!({"value": {"not_backed_up": ["fencing.command"]}});
    let alone = backup(9, &[1], &[(registry::SETTINGS_REPORTS.resource, "1", report)]);
    let text = alone.preview(Target::NewMachines).unwrap().to_string();
    assert!(text.contains("! settings: off until you set them in each new master's file: fencing.command"), "{text}");
    assert!(text.contains("! revocations: those made after noon are undone"), "{text}");
}

#[test]
fn the_preview_names_the_volume_backups_that_a_second_restore_passes_over() {
    for (history, expected) in
        [(json!({"epochs": [7]}), true), (json!({"epochs": [7], "copyOf": ""}), false), (json!({}), false)]
    {
        let mut old = backup(9, &[1], &[(registry::VOLUME_BACKUPS.resource, "data", json!({}))]);
        let later = backup(99, &[2], &[(registry::BACKUP_HISTORY.resource, "cluster", json!({"value": history}))]);
        old.follow(later.into_last_seen(String::new())).unwrap();
        assert_eq!(old.preview(Target::NewMachines).unwrap().to_string().contains("! volumes: "), expected);
    }
}

#[test]
fn data_that_is_older_than_the_backup_only_retires_its_ids() {
    let mut newer = backup(9, &[1], &[]);
    newer.follow(backup(5, &[1, 1 << 40], &[]).into_last_seen(String::new())).unwrap();
    assert_eq!(newer.last_members(), members(&[1]));
    assert_eq!(newer.new_member_id(), MasterId((1 << 40) + 100));
}

#[test]
fn a_second_restore_of_a_backup_gives_out_other_ids() {
    let seconds = barque_api::world::World::system().now().as_second() - 1_767_225_600;
    let after = restored(backup(9, &[1], &[]), Target::NewMachines);
    assert!(COUNTERS.get(after.snapshot(), NEXT_MEMBER).unwrap().unwrap().next as i64 > seconds);
}
