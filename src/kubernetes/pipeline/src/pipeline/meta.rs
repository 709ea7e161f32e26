//! `metadata` that the server owns: names, uids, times, generation.

use barque_api::world::{World, format_time};
use barque_api::{FieldError, Object, Resource, StatusError};
use barque_store::Record;
use serde_json::{Map, Value, json};

use super::{Door, Memo, RequestContext, Target};

/// Longest base of a generated name: room for the suffix within 63.
const MAX_GENERATE_BASE: usize = 58;
/// What a new object has of the server only.
const SYSTEM_FIELDS: &[&str] =
    &["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink", "resourceVersion"];
/// Said when an object names another namespace than its request.
const OTHER_NAMESPACE: &str = "the namespace of the provided object does not match the namespace sent on the request";
/// Length of a generated suffix.
const SUFFIX_LENGTH: usize = 5;

/// Checks that a body is an object of a row's kind and version, and fills them in if it leaves them out.
pub(super) fn match_type(row: &Resource, object: &mut Object) -> Result<(), StatusError> {
    if object.get(&["metadata"]).is_some_and(|m| !m.is_object() && !m.is_null()) {
        return Err(StatusError::bad_request(format!(
            "{} in version {:?} cannot be handled as a {}: metadata must be an object",
            row.kind, row.version, row.kind
        )));
    }
    let expected = row.api_version();
    for (field, expected, text) in
        [("apiVersion", expected.as_str(), "API version"), ("kind", row.kind.as_ref(), "kind")]
    {
        let given = object.text(&[field]);
        // `/v1` is `v1` with its empty group spelled out.
        if given.is_empty() || (given == "/v1" && expected == "v1") {
            if object.get(&[field]).is_some_and(|value| !value.is_string() && !value.is_null()) {
                return Err(StatusError::bad_request(format!("the {text} in the data is not a string")));
            }
            object.set(&[field], json!(expected));
        } else if given != expected && field == "kind" && row.custom().is_some() {
            let error = FieldError::invalid("kind", &json!(given), &format!("must be {expected}"));
            return Err(StatusError::invalid(&row.group, given, object.name(), &[error]));
        } else if given != expected {
            return Err(StatusError::bad_request(format!(
                "the {text} in the data ({given}) does not match the expected {text} ({expected})"
            )));
        }
    }
    Ok(())
}

/// Checks that a body belongs to the URL and fills in what it leaves out.
pub(super) fn match_target(target: &Target, object: &mut Object, names_object: bool) -> Result<(), StatusError> {
    match_type(&target.resource, object)?;
    let namespace = object.namespace();
    if target.namespace.is_empty() {
        // What belongs to the cluster is in no namespace, whatever it says.
        object.remove(&["metadata", "namespace"]);
    } else if namespace.is_empty() {
        if object.get(&["metadata", "namespace"]).is_some_and(|value| !value.is_string() && !value.is_null()) {
            return Err(StatusError::bad_request("the namespace in the data is not a string"));
        }
        object.set(&["metadata", "namespace"], json!(target.namespace));
    } else if namespace != target.namespace {
        return Err(StatusError::bad_request(OTHER_NAMESPACE));
    }
    if names_object {
        let name = object.name();
        if name.is_empty() {
            return Err(unnamed(target));
        }
        if name != target.name {
            return Err(StatusError::bad_request(format!(
                "the name of the object ({name}) does not match the name on the URL ({})",
                target.name
            )));
        }
    }
    Ok(())
}

/// Said of a body that should name its object.
pub(super) fn unnamed(target: &Target) -> StatusError {
    let name = &target.name;
    StatusError::bad_request(format!(
        "the name of the object ({name} based on URL) was undeterminable: name must be provided"
    ))
}

/// Refuses what is created under an object and says that it belongs to another
/// namespace.
pub(super) fn check_namespace(target: &Target, part: &Object) -> Result<(), StatusError> {
    let given = part.namespace();
    if given.is_empty() || given == target.namespace { Ok(()) } else { Err(StatusError::bad_request(OTHER_NAMESPACE)) }
}

/// Takes away what only the server gives: clients may not set it, and
/// mutating admission does not see it yet.
pub(super) fn wipe_new(object: &mut Object) {
    let metadata = object.metadata_mut();
    for field in SYSTEM_FIELDS {
        metadata.remove(*field);
    }
    // As upstream, a kind that does not count generations keeps the client's.
    if metadata.get("generation").and_then(Value::as_i64).is_none_or(|generation| generation < 1) {
        metadata.remove("generation");
    }
}

/// Sets what a new object gets from the server.
pub(super) fn stamp_new(world: &World, memo: &Memo, tracks_generation: bool, object: &mut Object) {
    let uid = memo.uid(world);
    let now = format_time(memo.now(world));
    wipe_new(object);
    let metadata = object.metadata_mut();
    metadata.insert("uid".to_owned(), json!(uid));
    metadata.insert("creationTimestamp".to_owned(), json!(now));
    if tracks_generation {
        metadata.insert("generation".to_owned(), json!(1));
    }
}

/// Makes a name from `generateName`, if there is no name. True if it did.
pub(super) fn generate_name(world: &World, memo: &Memo, attempt: usize, object: &mut Object) -> bool {
    let base = object.text(&["metadata", "generateName"]);
    if !object.name().is_empty() || base.is_empty() {
        return false;
    }
    let mut end = base.len().min(MAX_GENERATE_BASE);
    while !base.is_char_boundary(end) {
        end -= 1;
    }
    let name = format!("{}{}", &base[..end], memo.suffix(world, attempt, SUFFIX_LENGTH));
    object.set(&["metadata", "name"], json!(name));
    true
}

/// Puts back what an update cannot change. That an object is to go is said by
/// deleting it: an update that says so is left for validation to refuse.
pub(super) fn keep_system_fields(new: &mut Object, old: &Object) {
    let metadata = new.metadata_mut();
    for field in ["creationTimestamp", "generation", "selfLink"] {
        match old.get(&["metadata", field]) {
            Some(value) => metadata.insert(field.to_owned(), value.clone()),
            None => metadata.remove(field),
        };
    }
    if let Some(since) = old.get(&["metadata", "deletionTimestamp"]) {
        metadata.insert("deletionTimestamp".to_owned(), since.clone());
    }
    if let Some(grace) = old.get(&["metadata", "deletionGracePeriodSeconds"]) {
        metadata.entry("deletionGracePeriodSeconds").or_insert_with(|| grace.clone());
    }
    // An empty uid is taken from the object; another one is a precondition
    // and was compared before.
    metadata.insert("uid".to_owned(), json!(old.uid()));
    metadata.remove("resourceVersion");
}

/// Said of what is found when nobody changes the object any more.
pub(super) const AFTER_ADMISSION: &str = " after mutating admission happens";

/// Leaves out owners that are named twice in the very same way; the warning for
/// it. `when` says at which point they were found.
pub(super) fn join_owners(object: &mut Object, when: &str) -> Option<String> {
    let owners = object.0.get_mut("metadata")?.get_mut("ownerReferences")?.as_array_mut()?;
    if owners.len() < 2 {
        return None;
    }
    let (mut kept, mut twice) = (Vec::with_capacity(owners.len()), Vec::new());
    for owner in owners.drain(..) {
        if kept.contains(&owner) {
            twice.push(owner["uid"].as_str().unwrap_or_default().to_owned());
        } else {
            kept.push(owner);
        }
    }
    *owners = kept;
    let uids = (!twice.is_empty()).then(|| twice.join(", "))?;
    Some(format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, and \
         may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {uids}"
    ))
}

/// Takes only what the door lets through.
pub(super) fn through_door(door: Door, row: &Resource, mut new: Object, old: &Object) -> Object {
    match door {
        Door::Main | Door::Scale => {
            if row.has_status {
                take_over(&mut new.0, &old.0, "status");
            }
            new
        }
        Door::Status => {
            let changes = |field: &str| matches!(field, "metadata" | "status");
            new.0.retain(|field, _| changes(field) || old.0.contains_key(field));
            for field in old.0.keys().filter(|field| !changes(field)) {
                take_over(&mut new.0, &old.0, field);
            }
            let nothing = Map::new();
            let before = old.metadata().unwrap_or(&nothing);
            // Whether the object is to go is nothing that a status says.
            for field in row.strategy.status_keeps.iter().chain(&["deletionTimestamp", "deletionGracePeriodSeconds"]) {
                take_over(new.metadata_mut(), before, field);
            }
            new
        }
        Door::Part(part) => {
            // The manager's entry is merged by whoever owns managedFields.
            let fields = new.remove(&["metadata", "managedFields"]);
            let mut kept = (part.take)(new, old);
            if let Some(fields) = fields {
                kept.set(&["metadata", "managedFields"], fields);
            }
            kept
        }
    }
}

/// Makes a field what it was. Mostly it is: to see that takes less than a copy.
fn take_over(new: &mut Map<String, Value>, old: &Map<String, Value>, field: &str) {
    let before = old.get(field);
    if new.get(field) == before {
        return;
    }
    match before {
        Some(value) => new.insert(field.to_owned(), value.clone()),
        None => new.remove(field),
    };
}

/// Raises the generation when what it counts has changed.
pub(super) fn bump_generation(row: &Resource, new: &mut Object, old: &Object) {
    let generation = old.generation();
    if row.tracks_generation && (row.strategy.changes_generation)(new, old) {
        new.set(&["metadata", "generation"], json!(generation + 1));
    }
}

/// Compares the version and uid that a caller gave with what is there.
pub(super) fn check_lock(target: &Target, given: &Object, current: &Record) -> Result<(), StatusError> {
    check_uid(target, given, current.uid())?;
    check_version(target, given, current.revision().0)
}

/// As [`check_lock`], for a patch: with another uid it is refused like any change of
/// what cannot change, and clients look for that. Duties are told that they came too
/// late.
pub(super) fn check_patch_lock(
    context: &RequestContext,
    target: &Target,
    given: &Object,
    record: &Record,
) -> Result<(), StatusError> {
    let uid = given.uid();
    if context.trusted || uid.is_empty() || uid == record.uid() {
        return check_lock(target, given, record);
    }
    check_version(target, given, record.revision().0)?;
    Err(target.invalid(&target.name, &[FieldError::invalid("metadata.uid", &json!(uid), "field is immutable")]))
}

/// Compares the uid that a caller gave, if any, with that of what is there.
pub(super) fn check_uid(target: &Target, given: &Object, current: &str) -> Result<(), StatusError> {
    let uid = given.uid();
    if uid.is_empty() || uid == current {
        return Ok(());
    }
    Err(target.conflict(&format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {current}")))
}

fn check_version(target: &Target, given: &Object, revision: u64) -> Result<(), StatusError> {
    match given.resource_version() {
        "" | "0" => Ok(()),
        text if text.parse() == Ok(revision) => Ok(()),
        text if text.parse::<u64>().is_err() => Err(target.invalid(
            &target.name,
            &[FieldError::invalid("metadata.resourceVersion", &Value::from(text), "must be an unsigned integer")],
        )),
        _ => Err(StatusError::modified(&target.resource.group, &target.resource.plural, &target.name)),
    }
}

/// Whether the last finalizer is gone from an object that is going away.
pub(super) fn is_finished(storage: &str, new: &Object) -> bool {
    let list_is_empty = |path: &[&str]| new.get(path).and_then(Value::as_array).is_none_or(Vec::is_empty);
    new.is_terminating()
        && list_is_empty(&["metadata", "finalizers"])
        && new.integer(&["metadata", "deletionGracePeriodSeconds"]).unwrap_or(0) == 0
        && (storage != "namespaces" || list_is_empty(&["spec", "finalizers"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(value: Value) -> Object {
        Object::from_value(value).expect("an object")
    }

    #[test]
    fn an_owner_is_named_once() {
        let owner = |uid: &str, controller: bool| json!({"uid": uid, "name": "o", "controller": controller});
        let owners = json!([owner("a", true), owner("b", false), owner("a", true), owner("a", false)]);
        let mut held = object(json!({"metadata": {"ownerReferences": owners}}));
        let warning = join_owners(&mut held, " now").expect("a warning");
        assert!(warning.contains("duplicate entries now;") && warning.ends_with("observed: a"), "{warning}");
        // What differs is for validation to judge.
        assert_eq!(
            held.get(&["metadata", "ownerReferences"]),
            Some(&json!([owner("a", true), owner("b", false), owner("a", false)]))
        );
        assert_eq!(join_owners(&mut held, ""), None);
    }

    #[test]
    fn updates_neither_start_nor_stop_a_deletion() {
        let registry = barque_api::kinds::builtin();
        let row = registry.by_path("", "v1", "configmaps").expect("a row");
        let going = json!({"deletionTimestamp": "2026-11-01T00:00:00Z", "deletionGracePeriodSeconds": 30});
        for (before, after, refused) in [
            (json!({}), json!({}), vec![]),
            (json!({}), going.clone(), vec!["metadata.deletionTimestamp", "metadata.deletionGracePeriodSeconds"]),
            (going.clone(), json!({}), vec![]),
            (going.clone(), json!({"deletionTimestamp": "2026-11-02T00:00:00Z"}), vec![]),
            (going, json!({"deletionGracePeriodSeconds": 0}), vec!["metadata.deletionGracePeriodSeconds"]),
        ] {
            let of = |metadata: &Value| {
                let mut object = object(json!({"metadata": metadata}));
                object.set(&["metadata", "name"], json!("a"));
                object.set(&["metadata", "namespace"], json!("default"));
                object.set(&["metadata", "uid"], json!("1"));
                object
            };
            let (old, mut new) = (of(&before), of(&after));
            keep_system_fields(&mut new, &old);
            let errors = barque_api::validation::metadata::validate_update(row, &new, &old);
            let fields: Vec<&str> = errors.iter().map(|error| error.field.as_str()).collect();
            assert_eq!(fields, refused, "{before} to {after}");
        }
    }

    #[test]
    fn the_generation_follows_everything_but_metadata_and_status() {
        let registry = barque_api::kinds::builtin();
        let row = registry.by_path("apps", "v1", "replicasets").expect("a row");
        let old = object(json!({"metadata": {"generation": 4}, "spec": {"a": 1}, "status": {"b": 1}}));
        for (new, expected) in [
            (json!({"metadata": {"generation": 4, "labels": {"x": "y"}}, "spec": {"a": 1}, "status": {"b": 2}}), 4),
            (json!({"metadata": {"generation": 4}, "spec": {"a": 2}}), 5),
            (json!({"metadata": {"generation": 4}}), 5),
            (json!({"metadata": {"generation": 4}, "spec": {"a": 1}, "data": {}}), 5),
        ] {
            let mut new = object(new);
            bump_generation(row, &mut new, &old);
            assert_eq!(new.generation(), expected, "{new:?}");
        }
    }

    #[test]
    fn another_spelling_of_an_amount_is_no_new_generation() {
        let registry = barque_api::kinds::builtin();
        let row = registry.by_path("", "v1", "pods").expect("a row");
        let pod = |image: &str, memory: &str| {
            let container = json!({"image": image, "resources": {"limits": {"memory": memory}}});
            let spec = json!({"containers": [container]});
            object(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"generation": 1}, "spec": spec}))
        };
        for (image, memory, expected) in [("1k", "1024", 1), ("1k", "1025", 2), ("1000", "1024", 2)] {
            let mut new = pod(image, memory);
            bump_generation(row, &mut new, &pod("1k", "1Ki"));
            assert_eq!(new.generation(), expected, "{new:?}");
        }
    }

    #[test]
    fn a_terminating_object_is_finished_without_finalizers_and_grace() {
        let finished = |value: Value| is_finished("namespaces", &object(value));
        assert!(finished(json!({"metadata": {"deletionTimestamp": "x"}})));
        assert!(finished(
            json!({"metadata": {"deletionTimestamp": "x", "deletionGracePeriodSeconds": 0}, "spec": {"finalizers": []}})
        ));
        assert!(!finished(json!({"metadata": {}})));
        assert!(!finished(json!({"metadata": {"deletionTimestamp": "x", "finalizers": ["a"]}})));
        assert!(!finished(json!({"metadata": {"deletionTimestamp": "x", "deletionGracePeriodSeconds": 30}})));
        assert!(!finished(json!({"metadata": {"deletionTimestamp": "x"}, "spec": {"finalizers": ["kubernetes"]}})));
    }

    #[test]
    fn the_status_door_changes_status_and_metadata() {
        let registry = barque_api::kinds::builtin();
        let old =
            object(json!({"metadata": {"name": "a", "labels": {"x": "1"}}, "spec": {"r": 1}, "status": {"s": 1}}));
        let new = object(json!({
            "metadata": {"name": "a", "labels": {"x": "2"}, "annotations": {"y": "1"}}, "spec": {"r": 2}, "status": {"s": 2},
            "data": {}
        }));
        let through = |door, group: &str, plural: &str| {
            let row = registry.by_path(group, "v1", plural).expect("a row");
            let kept = through_door(door, row, new.clone(), &old);
            let texts =
                ["metadata", "spec", "status"].map(|key| kept.0.get(key).map(ToString::to_string).unwrap_or_default());
            (texts.join(" "), kept.0.contains_key("data"))
        };
        assert_eq!(
            through(Door::Status, "apps", "replicasets"),
            (r#"{"annotations":{"y":"1"},"labels":{"x":"2"},"name":"a"} {"r":1} {"s":2}"#.to_owned(), false)
        );
        assert_eq!(
            through(Door::Status, "apps", "deployments"),
            (r#"{"annotations":{"y":"1"},"labels":{"x":"1"},"name":"a"} {"r":1} {"s":2}"#.to_owned(), false)
        );
        assert_eq!(
            through(Door::Main, "apps", "replicasets"),
            (r#"{"annotations":{"y":"1"},"labels":{"x":"2"},"name":"a"} {"r":2} {"s":1}"#.to_owned(), true)
        );
    }
}
