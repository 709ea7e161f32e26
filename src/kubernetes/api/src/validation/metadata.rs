//! Rules for `metadata`, the same for every kind.
//!
//! Source: `k8s.io/apimachinery/pkg/api/validation/objectmeta.go`.

use serde_json::Value;

use super::report::{Fields, Path, Report};
use super::rules;
use crate::names;
use crate::object::{FOREGROUND, ORPHAN, Object};
use crate::resource::Resource;
use crate::status::FieldError;

/// Most bytes of all keys and values of annotations together.
pub const TOTAL_ANNOTATION_BYTES: usize = 256 * 1024;
/// Most characters of a field manager's name.
const MANAGER_MAX: usize = 128;
/// Most bytes of a subresource's name in `managedFields`.
const SUBRESOURCE_MAX: usize = 256;

/// Groups whose kinds take finalizers of any form, as custom resources do.
const FREE_FINALIZERS: &[&str] = &[
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "coordination.k8s.io",
    "node.k8s.io",
    "policy",
];
/// So do Events, which are in two groups.
const EVENTS: &str = "events";

/// Checks the metadata of an object that is to be created; names have been
/// generated.
#[must_use]
pub fn validate(resource: &Resource, object: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("metadata");
    let name = object.name();
    let generate_name = object.text(&["metadata", "generateName"]);
    if !generate_name.is_empty() {
        let base = as_name(generate_name);
        if let Some(text) = (resource.strategy.validate_name)(&base) {
            report.invalid(&path.child("generateName"), generate_name, &text);
        }
    }
    if name.is_empty() {
        report.required(&path.child("name"), "name or generateName is required");
    } else if let Some(text) = (resource.strategy.validate_name)(name) {
        report.invalid(&path.child("name"), name, &text);
    }
    let namespace = object.namespace();
    if resource.namespaced {
        if namespace.is_empty() {
            report.required(&path.child("namespace"), "");
        } else {
            report.all_invalid(&path.child("namespace"), namespace, names::dns_label(namespace));
        }
    } else if !namespace.is_empty() {
        report.forbidden(&path.child("namespace"), "not allowed on this type");
    }
    common(&mut report, object, &path);
    own_finalizers(&mut report, resource, object, None, &path);
    report.errors
}

/// A prefix may end in a hyphen; what follows is a letter.
pub(super) fn as_name(prefix: &str) -> String {
    prefix.strip_suffix('-').map_or(prefix.to_owned(), |base| format!("{base}a"))
}

/// Checks the metadata of an update of an existing object.
#[must_use]
pub fn validate_update(resource: &Resource, new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("metadata");
    let (new_meta, old_meta) = (new.at("metadata"), old.at("metadata"));
    if old.is_terminating() {
        let before = old.finalizers();
        let mut added: Vec<&str> = new.finalizers().into_iter().filter(|f| !before.contains(f)).collect();
        added.sort_unstable();
        added.dedup();
        if !added.is_empty() {
            let list = added.iter().map(|f| format!("{f:?}")).collect::<Vec<_>>().join(", ");
            report.forbidden(
                &path.child("finalizers"),
                &format!(
                    "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{list}}}"
                ),
            );
        }
    }
    if new.generation() < old.generation() {
        report.invalid(&path.child("generation"), new.generation(), "must not be decremented");
    }
    for field in ["name", "namespace", "uid"] {
        if new_meta.text(field) != old_meta.text(field) {
            report.invalid(&path.child(field), new_meta.text(field), super::report::IMMUTABLE);
        }
    }
    for field in ["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        report.immutable(&path.child(field), new_meta.at(field), old_meta.at(field));
    }
    common(&mut report, new, &path);
    own_finalizers(&mut report, resource, new, Some(old), &path);
    report.errors
}

/// Whether a finalizer is one that Kubernetes itself knows, or says whose it
/// is.
pub(crate) fn is_standard_finalizer(name: &str) -> bool {
    name.contains('/') || matches!(name, "kubernetes" | ORPHAN | FOREGROUND)
}

/// Most built-in kinds want to know whose their finalizers are. What an object
/// has already stays: its status and the rest of it must go on.
fn own_finalizers(report: &mut Report, resource: &Resource, object: &Object, old: Option<&Object>, path: &Path) {
    let is_free = FREE_FINALIZERS.contains(&&*resource.group) || &*resource.storage == EVENTS;
    if resource.custom().is_some() || is_free {
        return;
    }
    let kept: Vec<&str> = old.map(|old| old.at("metadata").texts("finalizers").collect()).unwrap_or_default();
    standard_finalizers(report, object, &kept, path);
}

/// Refuses finalizers that do not say whose they are, but for those in `kept`.
pub(super) fn standard_finalizers(report: &mut Report, object: &Object, kept: &[&str], path: &Path) {
    let path = path.child("finalizers");
    for (at, name) in object.at("metadata").texts("finalizers").enumerate() {
        if !is_standard_finalizer(name) && !kept.contains(&name) {
            report.invalid(
                &path.index(at),
                name,
                "name is neither a standard finalizer name nor is it fully qualified",
            );
        }
    }
}

pub(crate) fn common(report: &mut Report, object: &Object, path: &Path) {
    let metadata = object.at("metadata");
    report.non_negative(&path.child("generation"), metadata.int("generation"));
    rules::labels(report, metadata.at("labels"), &path.child("labels"));
    annotations(report, metadata.at("annotations"), &path.child("annotations"));
    owners(report, metadata, &path.child("ownerReferences"));
    finalizers(report, metadata, &path.child("finalizers"));
    managed_fields(report, metadata, &path.child("managedFields"));
}

/// Keys are label keys in which case does not matter; the total is limited.
pub(crate) fn annotations(report: &mut Report, annotations: &Value, path: &Path) {
    let Some(map) = annotations.as_object() else { return };
    let mut total = 0;
    for (key, value) in map {
        if key.bytes().any(|b| b.is_ascii_uppercase()) {
            report.all_invalid(path, key.as_str(), names::qualified_name(&key.to_lowercase()));
        } else {
            report.all_invalid(path, key.as_str(), names::qualified_name(key));
        }
        total += key.len() + value.as_str().map_or(0, str::len);
    }
    if total > TOTAL_ANNOTATION_BYTES {
        report.too_long(path, TOTAL_ANNOTATION_BYTES);
    }
}

fn owners(report: &mut Report, metadata: &Value, path: &Path) {
    let mut controller: Option<String> = None;
    for owner in metadata.list("ownerReferences") {
        let (api_version, kind) = (owner.text("apiVersion"), owner.text("kind"));
        let version = api_version.rsplit('/').next().unwrap_or_default();
        if version.is_empty() || api_version.matches('/').count() > 1 {
            report.invalid(&path.child("apiVersion"), api_version, "version must not be empty");
        }
        for field in ["kind", "name", "uid"] {
            if owner.text(field).is_empty() {
                report.invalid(&path.child(field), "", "must not be empty");
            }
        }
        if api_version == "v1" && kind == "Event" {
            report.invalid(path, owner.clone(), "/v1, Kind=Event is disallowed from being an owner");
        }
        if owner.flag("controller") {
            let this = format!("{kind}/{}", owner.text("name"));
            match &controller {
                Some(first) => {
                    let text = format!(
                        "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {this}"
                    );
                    report.invalid(path, metadata.at("ownerReferences").clone(), &text);
                }
                None => controller = Some(this),
            }
        }
    }
}

fn finalizers(report: &mut Report, metadata: &Value, path: &Path) {
    let (mut orphan, mut foreground) = (false, false);
    for name in metadata.texts("finalizers") {
        report.all_invalid(path, name, names::qualified_name(name));
        orphan |= name == ORPHAN;
        foreground |= name == FOREGROUND;
    }
    if orphan && foreground {
        report.invalid(
            path,
            metadata.at("finalizers").clone(),
            "finalizer orphan and foregroundDeletion cannot be both set",
        );
    }
}

fn managed_fields(report: &mut Report, metadata: &Value, path: &Path) {
    for (at, entry) in metadata.list("managedFields").iter().enumerate() {
        let path = path.index(at);
        let operation = entry.text("operation");
        if !matches!(operation, "Apply" | "Update") {
            report.invalid(&path.child("operation"), operation, "must be `Apply` or `Update`");
        }
        if !matches!(entry.text("fieldsType"), "" | "FieldsV1") {
            report.invalid(&path.child("fieldsType"), entry.text("fieldsType"), "must be `FieldsV1`");
        }
        field_manager(report, entry.text("manager"), &path.child("manager"));
        if entry.text("subresource").len() > SUBRESOURCE_MAX {
            report.too_long(&path.child("subresource"), SUBRESOURCE_MAX);
        }
    }
}

fn field_manager(report: &mut Report, manager: &str, path: &Path) {
    if manager.len() > MANAGER_MAX {
        report.too_long(path, MANAGER_MAX);
    }
    for (at, c) in manager.char_indices().filter(|(_, c)| c.is_control()) {
        report.invalid(path, manager, &format!("invalid character U+{:04X} (at position {at})", c as u32));
    }
}

/// Rules for labels and annotations alone.
#[must_use]
pub fn validate_labels_and_annotations(metadata: &Value) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("metadata");
    rules::labels(&mut report, metadata.at("labels"), &path.child("labels"));
    annotations(&mut report, metadata.at("annotations"), &path.child("annotations"));
    report.errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds;

    fn problems(kind: &str, metadata: Value) -> Vec<String> {
        let registry = kinds::builtin();
        let row = registry.by_kind("", "v1", kind).expect("a built-in kind");
        let object = Object::from_value(json!({"metadata": metadata})).expect("an object");
        validate(row, &object).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn good_metadata() {
        assert_eq!(
            problems(
                "Pod",
                json!({"name": "a.b", "namespace": "n", "labels": {"a/b": "c"}, "annotations": {"A.b/C": "x"}})
            ),
            Vec::<String>::new()
        );
        assert_eq!(
            problems("Pod", json!({"name": "web-x", "generateName": "web-", "namespace": "n"})),
            Vec::<String>::new()
        );
    }

    #[test]
    fn bad_metadata_is_named() {
        let all = problems(
            "Pod",
            json!({
                "name": "A", "generateName": "B-",
                "labels": {"a": "-"}, "annotations": {"/": ""},
                "finalizers": ["orphan", "foregroundDeletion"],
                "ownerReferences": [
                    {"apiVersion": "", "kind": "", "name": "x", "uid": "1", "controller": true},
                    {"apiVersion": "v1", "kind": "Pod", "name": "y", "uid": "2", "controller": true}
                ],
                "managedFields": [{"manager": "a\u{7}", "operation": "Create"}]
            }),
        );
        let fields: Vec<&str> = all.iter().map(|e| e.split(':').next().expect("a field")).collect();
        assert_eq!(
            fields,
            [
                "metadata.generateName",
                "metadata.name",
                "metadata.namespace",
                "metadata.labels",
                "metadata.annotations",
                "metadata.annotations",
                "metadata.annotations",
                "metadata.ownerReferences.apiVersion",
                "metadata.ownerReferences.kind",
                "metadata.ownerReferences",
                "metadata.finalizers",
                "metadata.managedFields[0].operation",
                "metadata.managedFields[0].manager",
            ]
        );
        assert!(all[9].ends_with("Found \"true\" in references for /x and Pod/y"), "{}", all[9]);
        assert_eq!(
            problems("Node", json!({"name": "a", "namespace": "x"})),
            ["metadata.namespace: Forbidden: not allowed on this type"]
        );
        assert_eq!(
            problems("Pod", json!({"namespace": "n"})),
            ["metadata.name: Required value: name or generateName is required"]
        );
        assert_eq!(
            problems("ConfigMap", json!({"name": "a", "namespace": "n", "finalizers": ["orphan", "a/b", "mine"]})),
            ["metadata.finalizers[2]: Invalid value: \"mine\": name is neither a standard finalizer name nor is it \
                 fully qualified"]
        );
        let large =
            problems("Pod", json!({"name": "a", "namespace": "n", "annotations": {"a": "x".repeat(256 * 1024)}}));
        assert_eq!(large, ["metadata.annotations: Too long: may not be more than 262144 bytes"]);
    }

    #[test]
    fn updates_keep_what_identifies() {
        let old = Object::from_value(
            json!({"metadata": {"name": "a", "uid": "1", "deletionTimestamp": "t", "finalizers": ["x/y"]}}),
        );
        let new = Object::from_value(json!({"metadata": {"name": "b", "uid": "2", "finalizers": ["x/y", "x/z"]}}));
        let registry = kinds::builtin();
        let row = registry.by_kind("", "v1", "Pod").expect("a built-in kind");
        let errors = validate_update(row, &new.expect("an object"), &old.expect("an object"));
        let texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(
            texts,
            [
                "metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers []string{\"x/z\"}",
                "metadata.name: Invalid value: \"b\": field is immutable",
                "metadata.uid: Invalid value: \"2\": field is immutable",
                "metadata.deletionTimestamp: Invalid value: null: field is immutable",
            ]
        );
    }
}
