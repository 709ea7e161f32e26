//! How a rollback restores a hook that is a ConfigMap or Secret. Pure.
//!
//! Hooks are applied outside a revision's transaction, so its contents lack them. But each revision records its
//! hooks' manifests, and two of those tell what has changed.

use barque_api::Object;
use barque_api::validation::Fields as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use super::record::{Changed, Member};
use super::revert;

const FIELDS: [&str; 2] = ["data", "binaryData"];

/// The entries that a manifest sets, as they are stored.
pub fn data(manifest: &Value) -> Value {
    let mut data = json!({});
    for field in FIELDS {
        for (key, value) in manifest[field].as_object().into_iter().flatten() {
            data[field][key] = value.clone();
        }
    }
    for (key, text) in manifest["stringData"].as_object().into_iter().flatten() {
        data["data"][key] = json!(STANDARD.encode(text.as_str().unwrap_or_default()));
    }
    data
}

/// The change from one manifest to another, as if a revision had recorded it.
pub fn step(member: Member, earlier: &Value, later: &Value, live: &Object, manager: &str) -> Changed {
    let before = data(earlier);
    // The manager owns the restored keys again. Otherwise no later apply would remove them.
    let mut fields = revert::fields(live, manager, false);
    let entries = fields.as_array_mut().into_iter().flatten();
    for owned in entries.filter_map(|entry| entry.get_mut("fieldsV1")?.as_object_mut()) {
        for field in FIELDS {
            let keys: Map<String, Value> =
                before.entries(field).map(|(key, _)| (format!("f:{key}"), json!({}))).collect();
            if keys.is_empty() {
                owned.remove(&format!("f:{field}"));
            } else {
                owned.insert(format!("f:{field}"), Value::Object(keys));
            }
        }
    }
    Changed {
        member: Member { uid: live.uid().to_owned(), ..member },
        before: Some(before),
        after: Some(data(later)),
        manager: manager.to_owned(),
        fields: Some(fields),
    }
}

#[cfg(test)]
mod tests {
    use super::revert::{Undo, undo};
    use super::*;

    /// An object whose manager owns the keys `owned`.
    fn object(data: Value, owned: Value) -> Value {
        let entry = json!({"manager": "ci", "operation": "Apply", "fieldsV1": {"f:data": owned, "f:type": {}}});
        json!({"metadata": {"uid": "1", "managedFields": [entry]}, "data": data})
    }

    fn undone(earlier: Value, later: Value, live: Value) -> Undo {
        let live = Object::from_value(live).unwrap();
        undo(&[step(Member::default(), &earlier, &later, &live, "ci")], Some(&live))
    }

    #[test]
    fn the_earlier_keys_come_back_with_their_owner_and_later_edits_survive() {
        let restored = |data: Value| Undo::Write(object(data, json!({"f:changed": {}, "f:removed": {}})));
        for (live, expected) in [
            (json!({"changed": "2", "added": "2"}), restored(json!({"changed": "1", "removed": "1"}))),
            (json!({"changed": "2", "other": "3"}), restored(json!({"changed": "1", "removed": "1", "other": "3"}))),
            (json!({"changed": "1", "removed": "1"}), Undo::Nothing),
            (json!({"changed": "3", "added": "2"}), Undo::Conflict("data.changed was changed since".to_owned())),
        ] {
            let earlier = json!({"data": {"changed": "1", "removed": "1"}});
            let later = json!({"data": {"changed": "2", "added": "2"}});
            assert_eq!(undone(earlier, later, object(live, json!({"f:changed": {}, "f:added": {}}))), expected);
        }
    }

    #[test]
    fn a_secrets_texts_are_compared_and_restored_as_they_are_stored() {
        let [earlier, later] = ["old", "new"].map(|text| json!({"stringData": {"password": text}}));
        let [old, new] = ["b2xk", "bmV3"].map(|it| object(json!({"password": it}), json!({"f:password": {}})));
        assert_eq!(undone(earlier, later, new), Undo::Write(old));
    }
}
