//! Pods made from a template, and how many of them are created at once.

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_api::world::World;
use barque_runtime::{Batch, OnFailure, Planned, Record};
use serde_json::{Value, json};

/// Creations of the first batch; each batch that succeeds is followed by one
/// of twice the size, so that a template that is refused is refused cheaply.
pub const FIRST_BATCH: usize = 1;
/// Longest head of a generated name, so that with five characters more it is
/// still a label.
pub const MAX_GENERATED_HEAD: usize = 58;
/// Random characters of a generated name.
const SUFFIX: usize = 5;

/// Metadata with a generated name: `head` and random characters.
pub fn generated(head: &str, world: &World) -> Value {
    let cut = &head[..head.floor_char_boundary(MAX_GENERATED_HEAD.min(head.len()))];
    json!({"name": format!("{cut}{}", world.random_suffix(SUFFIX)), "generateName": head})
}

/// A Pod from a template (the JSON of a `PodTemplateSpec`). `metadata` names
/// it; labels, annotations and finalizers are the template's.
pub fn pod(template: &Value, mut metadata: Value, namespace: &str, owner: &OwnerReference) -> Option<Object> {
    metadata["namespace"] = json!(namespace);
    metadata["ownerReferences"] = json!([owner]);
    for field in ["labels", "annotations", "finalizers"] {
        if let Some(value) = template.get("metadata").and_then(|metadata| metadata.get(field)) {
            metadata[field] = value.clone();
        }
    }
    // Not in the literal, which would serialize copies of them.
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod"});
    pod["metadata"] = metadata;
    pod["spec"] = template.get("spec")?.clone();
    Object::from_value(pod).ok()
}

/// The template of a workload, as it is stored. It is decoded once for each version,
/// without the rest of the object, which takes several times the memory.
pub fn of(record: &Record) -> Option<Arc<Value>> {
    record.outline(|record| record.field(&["spec", "template"]).ok_or(())).ok()
}

/// Sets a member of a map under `path`, making what is missing on the way.
pub fn insert(value: &mut Value, path: &[&str], key: &str, text: impl Into<Value>) {
    let mut place = value;
    for step in path {
        if place.get(*step).is_none_or(Value::is_null) {
            place[*step] = json!({});
        }
        place = &mut place[*step];
    }
    place[key] = text.into();
}

/// Batches that grow as long as they succeed.
pub fn slow_start(planned: Vec<Planned>, on_failure: impl FnMut() -> OnFailure) -> Vec<Batch> {
    growing_from(FIRST_BATCH, planned, on_failure)
}

/// As [`slow_start`], with `first` creations, at least one, in the first batch.
pub fn growing_from(first: usize, planned: Vec<Planned>, mut on_failure: impl FnMut() -> OnFailure) -> Vec<Batch> {
    let mut rest = planned;
    let (mut size, mut batches) = (first, Vec::new());
    while !rest.is_empty() {
        let later = rest.split_off(size.min(rest.len()));
        batches.push(Batch { writes: rest, on_failure: Some(on_failure()), best_effort: false });
        (rest, size) = (later, size * 2);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_made() {
        let mut value = json!({"spec": {}, "metadata": null});
        insert(&mut value, &["metadata", "labels"], "a", "b");
        insert(&mut value, &["metadata", "labels"], "c", "d");
        assert_eq!(value, json!({"spec": {}, "metadata": {"labels": {"a": "b", "c": "d"}}}));
    }

    #[test]
    fn generated_names_are_labels() {
        let metadata = generated(&"x".repeat(100), &World::system());
        assert_eq!(metadata["name"].as_str().map(str::len), Some(63));
        assert_eq!(metadata["generateName"].as_str().map(str::len), Some(100));
    }
}
