//! Keys that have left a Secret's `stringData`. Pure.
//!
//! A server-side apply owns `stringData.KEY`, but the value is stored as `data.KEY`, so Kubernetes never removes it.
//! `barque apply` does: a password that was taken out of the file must not stay in use.

use barque_api::Object;
use serde_json::Value;

const FIELDS: [&str; 2] = ["data", "stringData"];

/// Removes from `new` the keys that `manager` applied as `stringData` before, and that nobody owns any more.
pub(super) fn prune(live: &Object, new: &mut Object, manager: &str) {
    let own = entries(live).filter(|entry| entry["manager"] == manager && entry["operation"] == "Apply");
    for field in own.filter_map(|entry| entry["fieldsV1"]["f:stringData"].as_object()).flat_map(|keys| keys.keys()) {
        let owns = |entry: &Value| FIELDS.iter().any(|it| entry["fieldsV1"][format!("f:{it}")].get(field).is_some());
        if let Some(key) = field.strip_prefix("f:")
            && !entries(new).any(owns)
        {
            new.remove(&["data", key]);
            if new.get(&["data"]).and_then(Value::as_object).is_some_and(serde_json::Map::is_empty) {
                new.remove(&["data"]);
            }
        }
    }
}

fn entries(object: &Object) -> impl Iterator<Item = &Value> {
    object.get(&["metadata", "managedFields"]).and_then(Value::as_array).into_iter().flatten()
}
