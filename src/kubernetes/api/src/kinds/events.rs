//! The row of `events.k8s.io/v1`: Events over stored core Events, the same
//! object with other field names.
//!
//! Source: `pkg/apis/events/v1/conversion.go`.

use super::fields;
use super::row::Group;
use crate::object::Object;
use crate::resource::{Conversion, Resource, Strategy};
use crate::table::{columns, rows as cells};
use crate::validation::events as rules;

const V1: Group = Group::v1("events.k8s.io");

/// All rows.
pub(super) fn rows() -> Vec<Resource> {
    let event = Strategy {
        validate: |event| rules::validate(&to_core(event.clone())),
        validate_create: |event| rules::validate_strict(&to_core(event.clone())),
        validate_update: |new, old| rules::validate_strict_update(&to_core(new.clone()), &to_core(old.clone())),
        row: |event, now| cells::event(&to_core(event.clone()), now),
        fields: fields::new_event,
        field_names: fields::NEW_EVENT,
        ..Strategy::default()
    };
    let conversion = Conversion { from_storage: from_core, to_storage: to_core };
    vec![V1.namespaced("Event", "events", &["ev"], columns::event, event).over("events", conversion)]
}

/// Fields by their core name and their name in `events.k8s.io/v1`.
const RENAMED: &[(&str, &str)] = &[
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];
/// What only the core shape has even when it is empty.
const REPORTER: [&str; 2] = ["reportingComponent", "reportingInstance"];

fn rename(mut object: Object, names: impl Iterator<Item = (&'static str, &'static str)>, api_version: &str) -> Object {
    for (from, to) in names {
        if let Some(value) = object.0.remove(from) {
            object.0.insert(to.to_owned(), value);
        }
    }
    object.0.insert("apiVersion".to_owned(), api_version.into());
    object
}

/// The `eventTime` that this group shows for an Event in the older style. The schema requires
/// one, so generated clients fail on a whole list if one item has null, as it does upstream.
/// An Event with its own `eventTime` must have an `action`, so the two cannot be confused.
fn implied_time(core: &Object) -> Option<String> {
    let seconds = core.text(&["firstTimestamp"]).strip_suffix('Z')?;
    core.text(&["action"]).is_empty().then(|| format!("{seconds}.000000Z"))
}

/// From the stored shape; an object in the other shape stays as it is.
fn from_core(object: Object) -> Object {
    let mut object = object;
    if let Some(time) = implied_time(&object) {
        object.0.entry("eventTime").or_insert(time.into());
    }
    for field in REPORTER {
        if object.text(&[field]).is_empty() {
            object.0.remove(field);
        }
    }
    rename(object, RENAMED.iter().copied(), "events.k8s.io/v1")
}

/// To the stored shape; an object in it stays as it is.
pub(super) fn to_core(object: Object) -> Object {
    let mut core = rename(object, RENAMED.iter().map(|(core, own)| (*own, *core)), "v1");
    for field in REPORTER {
        core.0.entry(field).or_insert_with(|| "".into());
    }
    if implied_time(&core).is_some_and(|time| time == core.text(&["eventTime"])) {
        core.0.remove("eventTime");
    }
    core
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn there_and_back() {
        let core = Object::from_value(json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": "a"}, "involvedObject": {"kind": "Pod"},
            "message": "m", "reportingComponent": "c", "source": {"component": "c"}, "count": 2,
            "firstTimestamp": "1", "lastTimestamp": "2", "type": "Normal", "reportingInstance": ""
        }))
        .expect("an object");
        let own = from_core(core.clone());
        assert_eq!(own.api_version(), "events.k8s.io/v1");
        assert_eq!(own.text(&["regarding", "kind"]), "Pod");
        assert_eq!(own.text(&["note"]), "m");
        assert_eq!(from_core(own.clone()), own);
        assert_eq!(to_core(own), core);
    }
}
