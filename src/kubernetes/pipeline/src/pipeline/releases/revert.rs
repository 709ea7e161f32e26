//! Undoing the changes to one object: a three-way merge that never overwrites a later change.

use std::collections::BTreeSet;

use barque_api::Object;
use barque_api::managed::ReplicasField;
use serde_json::{Map, Value};

use super::record::Changed;

const MANAGED_FIELDS: &[&str] = &["metadata", "managedFields"];
/// What the server and the controllers write. It is neither recorded nor restored.
const BOOKKEEPING: &[&[&str]] = &[
    &["status"],
    MANAGED_FIELDS,
    &["metadata", "uid"],
    &["metadata", "resourceVersion"],
    &["metadata", "generation"],
    &["metadata", "creationTimestamp"],
    &["metadata", "deletionTimestamp"],
    &["metadata", "deletionGracePeriodSeconds"],
    &["metadata", "annotations", "deployment.kubernetes.io/revision"],
    &["metadata", "annotations", "deprecated.daemonset.template.generation"],
    &["metadata", "annotations", barque_api::cron::SCHEDULE_CHANGED],
];
/// An autoscaler's changes are no conflict.
const REPLICAS: &str = ".spec.replicas";

/// What undoing comes to for one object.
#[derive(Debug, PartialEq, Eq)]
pub enum Undo {
    /// It is as it was.
    Nothing,
    /// Somebody has changed it since, as the text says.
    Conflict(String),
    /// It did not exist.
    Delete,
    /// It is to be updated or created like this.
    Write(Value),
}

/// An object without its bookkeeping.
pub fn content(object: &Object) -> Value {
    let mut object = object.clone();
    for path in BOOKKEEPING {
        object.remove(path);
    }
    if object.get(&["metadata", "annotations"]).and_then(Value::as_object).is_some_and(Map::is_empty) {
        object.remove(&["metadata", "annotations"]);
    }
    Value::Object(object.0)
}

/// The value of [`Changed::fields`] for an object that a manager changes or deletes.
pub fn fields(before: &Object, manager: &str, is_deleted: bool) -> Value {
    let counts = |entry: &Value| if is_deleted { entry["subresource"].is_null() } else { is_apply_by(entry, manager) };
    let mut entries = entries(before.get(MANAGED_FIELDS));
    entries.retain(counts);
    Value::Array(entries)
}

fn entries(list: Option<&Value>) -> Vec<Value> {
    list.and_then(Value::as_array).cloned().unwrap_or_default()
}

fn is_apply_by(entry: &Value, manager: &str) -> bool {
    entry["manager"] == manager && entry["operation"] == "Apply" && entry["subresource"].is_null()
}

/// Undoes `steps`, newest first. One at a time, so that changes by others in between survive too.
pub fn undo(steps: &[Changed], live: Option<&Object>) -> Undo {
    let mut present = live.map(content);
    let (mut state, mut uid) = (present.clone(), live.map(Object::uid));
    for step in steps {
        let (before, after) = (step.before.as_ref(), step.after.as_ref());
        let next = match (&state, after) {
            (None, Some(_)) if before.is_some() => Err("it was deleted since".to_owned()),
            (None, _) => Ok(step.before.clone()),
            (Some(_), _) if uid != Some(step.member.uid.as_str()) => Err("it was created again since".to_owned()),
            (Some(_), None) => Err("it is being deleted".to_owned()),
            (Some(state), Some(after)) => match before {
                Some(_) => revert("", before, Some(after), Some(state)),
                None => first_change("", after, state).map_or(Ok(None), Err),
            }
            .map_err(|path| format!("{} was changed since", path.trim_start_matches('.'))),
        };
        match next {
            Ok(next) => state = next,
            Err(why) => return Undo::Conflict(why),
        }
        uid = Some(step.member.uid.as_str());
    }
    let (Some(oldest), Some(mut state)) = (steps.last(), state) else {
        return if live.is_some() && !steps.is_empty() { Undo::Delete } else { Undo::Nothing };
    };
    if uid != live.map(Object::uid) {
        state = renewed(oldest, state);
        present = present.map(|present| renewed(oldest, present));
    }
    if present.as_ref() == Some(&state) {
        return Undo::Nothing;
    }
    if live.is_some_and(Object::is_terminating) {
        return Undo::Conflict("it is being deleted".to_owned());
    }
    let mut object = Object::from_value(state).unwrap_or_default();
    for path in BOOKKEEPING {
        if let Some(value) = live.and_then(|live| live.get(path)) {
            object.set(path, value.clone());
        }
    }
    restore_managers(steps, &mut object);
    if let Some(live) = live {
        keep_scale_unowned(live, &mut object);
    }
    Undo::Write(Value::Object(object.0))
}

/// The managers own again what they owned. If the rollback became an owner, their next apply would conflict.
fn restore_managers(steps: &[Changed], object: &mut Object) {
    let mut list = entries(object.remove(MANAGED_FIELDS).as_ref());
    for step in steps.iter().filter(|step| step.fields.is_some()) {
        list.retain(|entry| step.after.is_some() && !is_apply_by(entry, &step.manager));
        list.extend(entries(step.fields.as_ref()));
    }
    if !list.is_empty() {
        object.set(MANAGED_FIELDS, Value::Array(list));
    }
}

/// A scale that survives does not become the manager's number, or its next apply would undo it without a conflict.
fn keep_scale_unowned(live: &Object, object: &mut Object) {
    const PATH: &[&str] = &["spec", "replicas"];
    let (field, replicas) = (ReplicasField::at(PATH), live.integer(PATH));
    if replicas.is_some_and(|number| number != 1) && replicas == object.integer(PATH) && field.is_unowned(live) {
        field.disown(object);
    }
}

/// `live` without the change from `before` to `after`, or the path of a conflict. Lists are atomic,
/// unless their elements have names.
fn revert(
    path: &str,
    before: Option<&Value>,
    after: Option<&Value>,
    live: Option<&Value>,
) -> Result<Option<Value>, String> {
    if before == after || live == before {
        return Ok(live.cloned());
    }
    if live == after {
        return Ok(before.cloned());
    }
    if path == REPLICAS {
        return Ok(live.cloned());
    }
    let versions = [before, after, live];
    if let [Some(before), Some(after), Some(live)] = versions.map(|list| list.map_or(Some(Vec::new()), named)) {
        return revert_named(path, &before, &after, &live);
    }
    if versions.into_iter().flatten().any(|value| !value.is_object()) {
        return Err(path.to_owned());
    }
    let keys: BTreeSet<&String> =
        versions.into_iter().flatten().filter_map(Value::as_object).flat_map(Map::keys).collect();
    let mut merged = Map::new();
    for key in keys {
        let [before, after, live] = versions.map(|version| version.and_then(|value| value.get(key.as_str())));
        if let Some(value) = revert(&format!("{path}.{key}"), before, after, live)? {
            merged.insert(key.clone(), value);
        }
    }
    Ok((!merged.is_empty() || before.is_some()).then_some(Value::Object(merged)))
}

/// The elements of a list by their names, if each has its own.
fn named(list: &Value) -> Option<Vec<(&str, &Value)>> {
    let all: Vec<_> =
        list.as_array()?.iter().map(|item| Some((item["name"].as_str()?, item))).collect::<Option<_>>()?;
    (all.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() == all.len()).then_some(all)
}

fn element<'a>(list: &[(&str, &'a Value)], name: &str) -> Option<&'a Value> {
    list.iter().find(|(own, _)| *own == name).map(|(_, item)| *item)
}

/// As [`revert`], for containers, variables and the like.
fn revert_named(
    path: &str,
    before: &[(&str, &Value)],
    after: &[(&str, &Value)],
    live: &[(&str, &Value)],
) -> Result<Option<Value>, String> {
    let order = |list: &[(&str, &Value)], other: &[(&str, &Value)]| -> Vec<String> {
        list.iter().filter(|(name, _)| element(other, name).is_some()).map(|(name, _)| (*name).to_owned()).collect()
    };
    if order(before, after) != order(after, before) {
        return Err(path.to_owned());
    }
    let mut names: Vec<&str> = live.iter().map(|(name, _)| *name).collect();
    for (index, (name, _)) in before.iter().enumerate().filter(|(_, (name, _))| element(live, name).is_none()) {
        names.insert(index.min(names.len()), name);
    }
    let mut merged = Vec::new();
    for name in names {
        let (path, versions) = (format!("{path}[{name}]"), [before, after, live].map(|list| element(list, name)));
        let [before, after, live] = versions;
        // Half an element is of no use.
        if versions.contains(&None) && before != after && live != before && live != after {
            return Err(path);
        }
        merged.extend(revert(&path, before, after, live)?);
    }
    Ok((!merged.is_empty()).then_some(Value::Array(merged)))
}

/// The path of a change to a created object. Controllers add to metadata and specs, which is none.
fn first_change(path: &str, created: &Value, live: &Value) -> Option<String> {
    if created == live
        || path == REPLICAS
        || path == ".metadata.finalizers"
        || path.rsplit('.').next() == Some("caBundle")
    {
        return None;
    }
    let may_grow = [".metadata", ".spec", ".webhooks"].iter().any(|start| path.starts_with(start));
    if let Some((created, live)) = named(created).zip(named(live)).filter(|_| may_grow) {
        let changed = |(name, item): &(&str, &Value)| {
            first_change(&format!("{path}[{name}]"), item, element(&live, name).unwrap_or(&Value::Null))
        };
        return created.iter().find_map(changed);
    }
    let (Some(fields), Some(live_fields)) = (created.as_object(), live.as_object()) else {
        return Some(path.to_owned());
    };
    let added = live_fields.keys().find(|key| !may_grow && !fields.contains_key(key.as_str()));
    added.map(|key| format!("{path}.{key}")).or_else(|| {
        fields.iter().find_map(|(key, value)| first_change(&format!("{path}.{key}"), value, &live[key.as_str()]))
    })
}

/// A deleted object without what the cluster had chosen for it, and will choose again.
fn renewed(step: &Changed, content: Value) -> Value {
    let mut object = Object::from_value(content).unwrap_or_default();
    let owners = entries(step.fields.as_ref());
    let was_given =
        |field: &str| owners.iter().any(|entry| !entry["fieldsV1"]["f:spec"][format!("f:{field}")].is_null());
    let is_headless = object.text(&["spec", "clusterIP"]) == "None";
    match step.member.storage.as_str() {
        "services" if !is_headless && !was_given("clusterIP") && !was_given("clusterIPs") => {
            object.remove(&["spec", "clusterIP"]);
            object.remove(&["spec", "clusterIPs"]);
        }
        "pods" if !was_given("nodeName") => drop(object.remove(&["spec", "nodeName"])),
        "jobs.batch" if object.get(&["spec", "manualSelector"]) != Some(&Value::Bool(true)) => {
            object.remove(&["spec", "selector"]);
            for label in ["controller-uid", "batch.kubernetes.io/controller-uid"] {
                object.remove(&["metadata", "labels", label]);
                object.remove(&["spec", "template", "metadata", "labels", label]);
            }
        }
        _ => {}
    }
    Value::Object(object.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pipeline::releases::Member;

    /// `null` is an object that does not exist.
    fn step(before: Value, after: Value) -> Changed {
        let version = |mut value: Value| {
            value.as_object_mut()?.entry("metadata").or_insert_with(|| json!({}));
            Some(value)
        };
        let member = Member { storage: "services".to_owned(), uid: "1".to_owned(), ..Member::default() };
        Changed { member, before: version(before), after: version(after), ..Changed::default() }
    }

    fn object(mut value: Value, uid: &str) -> Object {
        value["metadata"]["uid"] = json!(uid);
        Object::from_value(value).unwrap()
    }

    fn written(value: Value) -> Undo {
        Undo::Write(Value::Object(object(value, "1").0))
    }

    fn conflict(why: &str) -> Undo {
        Undo::Conflict(why.to_owned())
    }

    #[test]
    fn later_changes_survive() {
        let data = |data: Value| json!({"data": data});
        let steps = [step(data(json!({"a": 1, "b": 1})), data(json!({"a": 2, "c": 2})))];
        for (live, expected) in [
            (json!({"a": 2, "c": 2}), written(data(json!({"a": 1, "b": 1})))),
            (json!({"a": 2, "c": 2, "z": 9}), written(data(json!({"a": 1, "b": 1, "z": 9})))),
            (json!({"a": 1, "b": 1}), Undo::Nothing),
            (json!({"a": 3, "c": 2}), conflict("data.a was changed since")),
            (json!({"a": 2, "b": 3, "c": 2}), conflict("data.b was changed since")),
        ] {
            assert_eq!(undo(&steps, Some(&object(data(live), "1"))), expected);
        }
        assert_eq!(undo(&steps, None), conflict("it was deleted since"));
        assert_eq!(undo(&steps, Some(&object(json!({}), "2"))), conflict("it was created again since"));
    }

    #[test]
    fn what_a_controller_adds_to_a_container_survives() {
        let pod =
            |image: &str, env: Value| json!({"spec": {"containers": [{"name": "c", "image": image, "env": env}]}});
        let [a, b, hash] = ["a", "b", "hash"].map(|name| json!({"name": name, "value": "1"}));
        let steps = [step(pod("old", json!([a])), pod("new", json!([b])))];
        let undone = |live: Value| undo(&steps, Some(&object(live, "1")));
        assert_eq!(undone(pod("new", json!([b, hash]))), written(pod("old", json!([a, hash]))));
        assert_eq!(undone(pod("fix", json!([b]))), conflict("spec.containers[c].image was changed since"));
        let edited = json!([{"name": "b", "value": "2"}]);
        assert_eq!(undone(pod("new", edited)), conflict("spec.containers[c].env[b] was changed since"));
        let created = [step(Value::Null, pod("new", json!([b])))];
        assert_eq!(undo(&created, Some(&object(pod("new", json!([b, hash])), "1"))), Undo::Delete);
    }

    #[test]
    fn a_change_between_two_revisions_survives() {
        let steps = [step(json!({"a": 2, "z": 9}), json!({"a": 3, "z": 9})), step(json!({"a": 1}), json!({"a": 2}))];
        assert_eq!(undo(&steps, Some(&object(json!({"a": 3, "z": 9}), "1"))), written(json!({"a": 1, "z": 9})));
    }

    #[test]
    fn an_autoscaler_keeps_its_replicas_and_a_controller_its_status() {
        let spec = |replicas: u32, image: &str| json!({"replicas": replicas, "image": image});
        let steps = [step(json!({"spec": spec(1, "old")}), json!({"spec": spec(2, "new")}))];
        let live = object(json!({"spec": spec(7, "new"), "status": 1}), "1");
        assert_eq!(undo(&steps, Some(&live)), written(json!({"spec": spec(7, "old"), "status": 1})));
    }

    #[test]
    fn a_stopped_workload_does_not_get_the_managers_number_back() {
        let entries = |fields: Value| {
            json!([{"manager": "m", "operation": "Apply", "apiVersion": "apps/v1", "fieldsType": "FieldsV1",
                "fieldsV1": {"f:spec": fields}}])
        };
        let spec = |replicas: u32, image: &str| json!({"replicas": replicas, "image": image});
        let mut steps = [step(json!({"spec": spec(2, "old")}), json!({"spec": spec(2, "new")}))];
        steps[0].manager = "m".into();
        steps[0].fields = Some(entries(json!({"f:image": {}, "f:replicas": {}})));
        let stopped = |image: &str| json!({"metadata": {"managedFields": entries(json!({"f:image": {}}))}, "spec": spec(0, image)});
        assert_eq!(undo(&steps, Some(&object(stopped("new"), "1"))), written(stopped("old")));
    }

    #[test]
    fn a_created_object_is_deleted_unless_somebody_has_changed_it() {
        let steps = [step(Value::Null, json!({"data": {"a": 1}, "spec": {}}))];
        for (live, expected) in [
            (json!({"data": {"a": 1}, "spec": {"nodeName": "n"}, "metadata": {"finalizers": ["f"]}}), Undo::Delete),
            (json!({"data": {"a": 2}, "spec": {}}), conflict("data.a was changed since")),
            (json!({"data": {"a": 1, "b": 1}, "spec": {}}), conflict("data.b was changed since")),
        ] {
            assert_eq!(undo(&steps, Some(&object(live, "1"))), expected);
        }
        assert_eq!(undo(&steps, None), Undo::Nothing);
    }

    #[test]
    fn a_pruned_service_gets_a_new_address_unless_it_asked_for_one() {
        let spec = json!({"clusterIP": "10.0.0.9"});
        let mut steps = [step(json!({"spec": spec}), Value::Null)];
        assert_eq!(undo(&steps, None), Undo::Write(json!({"metadata": {}, "spec": {}})));
        let owners = json!([{"fieldsV1": {"f:spec": {"f:clusterIP": {}}}}]);
        steps[0].fields = Some(owners.clone());
        assert_eq!(undo(&steps, None), Undo::Write(json!({"metadata": {"managedFields": owners}, "spec": spec})));
    }

    #[test]
    fn the_manager_owns_again_what_it_owned() {
        let entry = |manager: &str, owns: &str| json!({"manager": manager, "operation": "Apply", "fieldsV1": owns});
        let version = |a: u32, entries: Value| json!({"a": a, "metadata": {"managedFields": entries}});
        let before = object(version(1, json!([entry("ci", "old"), entry("other", "old")])), "1");
        let mut steps = [step(json!({"a": 1}), json!({"a": 2}))];
        (steps[0].manager, steps[0].fields) = ("ci".to_owned(), Some(fields(&before, "ci", false)));
        let live = object(version(2, json!([entry("ci", "new"), entry("other", "new")])), "1");
        assert_eq!(undo(&steps, Some(&live)), written(version(1, json!([entry("other", "new"), entry("ci", "old")]))));
    }
}
