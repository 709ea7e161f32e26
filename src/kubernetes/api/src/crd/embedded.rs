//! `apiVersion`, `kind` and `metadata` of objects inside of objects
//! (`x-kubernetes-embedded-resource`), and of the object itself: decoded into
//! their own shape, checked by their own rules.
//!
//! Source: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/objectmeta`.

use serde_json::{Map, Value};

use super::structural::{Additional, Schema};
use crate::names;
use crate::object::Object;
use crate::schema::{self, Findings};
use crate::status::FieldError;
use crate::validation::{Path, Report};

const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
/// Fields that say what an object is.
const TYPE_META: [&str; 2] = ["apiVersion", "kind"];

/// Brings metadata into its form. It is decoded by itself, so messages do not
/// tell the way to it.
fn normalize_metadata(metadata: &mut Value) -> Findings {
    let Some(shape) = schema::builtin().by_name(OBJECT_META) else { return Findings::default() };
    let mut findings = schema::normalize_struct(metadata, shape);
    for field in &mut findings.unknown_fields {
        field.insert_str(0, "metadata.");
    }
    findings
}

/// Brings an object's own metadata into its form: wrong types are found, unknown
/// fields dropped.
pub fn normalize_own(object: &mut Object) -> Findings {
    let mut errors = Vec::new();
    type_meta(&mut object.0, "", &mut errors);
    if object.0.get("metadata").is_some_and(Value::is_null) {
        object.0.remove("metadata");
    }
    let mut findings = object.0.get_mut("metadata").map(normalize_metadata).unwrap_or_default();
    findings.type_errors.extend(errors.iter().map(ToString::to_string));
    findings
}

/// The same for the objects inside of it.
pub fn normalize_inner(object: &mut Object, schema: &Schema) -> Findings {
    let mut found = Found::default();
    inner_map(&mut object.0, schema, "", &mut found);
    let type_errors = found.errors.iter().map(ToString::to_string).collect();
    Findings { type_errors, unknown_fields: found.unknown_fields }
}

/// The same for a value at a path, which may be such an object itself; gives the
/// first thing that has a wrong type.
pub(super) fn normalize_value(value: &mut Value, schema: &Schema, path: &str) -> Option<FieldError> {
    let mut found = Found::default();
    inner(value, schema, path, &mut found);
    found.errors.into_iter().next()
}

/// Brings the metadata in the defaults of a node into its form: objects get
/// their defaults when they have been decoded already.
pub(super) fn normalize_defaults(schema: &mut Schema) {
    if let Some(mut default) = schema.default.take() {
        normalize_value(&mut default, schema, "");
        schema.default = Some(default);
    }
    if schema.embedded
        && let Some(default) = schema.properties.get_mut("metadata").and_then(|metadata| metadata.default.as_mut())
    {
        normalize_metadata(default);
    }
}

#[derive(Default)]
struct Found {
    errors: Vec<FieldError>,
    unknown_fields: Vec<String>,
}

fn child(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

/// The path of a field, or of an entry if the schema has no such field.
fn field_or_entry(path: &str, name: &str, schema: &Schema) -> String {
    if path.is_empty() || schema.properties.contains_key(name) { child(path, name) } else { format!("{path}[{name}]") }
}

fn type_meta(map: &mut Map<String, Value>, path: &str, errors: &mut Vec<FieldError>) {
    for field in TYPE_META {
        match map.get(field) {
            None | Some(Value::String(_)) => {}
            Some(Value::Null) => drop(map.remove(field)),
            Some(other) => errors.push(FieldError::invalid(child(path, field), other, "must be a string")),
        }
    }
}

fn inner_map(map: &mut Map<String, Value>, schema: &Schema, path: &str, found: &mut Found) {
    if schema.properties.is_empty() && !matches!(schema.additional, Additional::Schema(_)) {
        return;
    }
    for (name, value) in map.iter_mut() {
        let Some(field) = schema.field(name) else { continue };
        inner(value, field, &field_or_entry(path, name, schema), found);
    }
}

fn inner(value: &mut Value, schema: &Schema, path: &str, found: &mut Found) {
    match value {
        Value::Object(map) => {
            if schema.embedded {
                inner_object(map, schema, path, found);
            }
            inner_map(map, schema, path, found);
        }
        Value::Array(list) => {
            let Some(items) = schema.items.as_deref() else { return };
            for (index, item) in list.iter_mut().enumerate() {
                inner(item, items, &format!("{path}[{index}]"), found);
            }
        }
        _ => {}
    }
}

fn inner_object(map: &mut Map<String, Value>, schema: &Schema, path: &str, found: &mut Found) {
    type_meta(map, path, &mut found.errors);
    let Some(metadata) = map.get_mut("metadata") else { return };
    if metadata.is_null() {
        // Where the schema speaks of it, that says what becomes of a null.
        if schema.field("metadata").is_none() {
            *metadata = Value::Object(Map::new());
        }
        return;
    }
    let sent = metadata.clone();
    let findings = normalize_metadata(metadata);
    if let Some(why) = findings.type_errors.first() {
        found.errors.push(FieldError::invalid(child(path, "metadata"), &sent, why));
    }
    found.unknown_fields.extend(findings.unknown_fields.iter().map(|field| child(path, field)));
}

/// What is wrong with an object of which only some metadata is given, in one
/// text.
pub(super) fn problem_of_part(mut part: Value) -> Option<String> {
    let map = part.as_object_mut()?;
    for (field, any) in [("apiVersion", "v1"), ("kind", "Any")] {
        map.entry(field).or_insert_with(|| Value::from(any));
    }
    let schema = Schema { embedded: true, ..Schema::default() };
    if let Some(error) = normalize_value(&mut part, &schema, "") {
        return Some(error.to_string());
    }
    let mut errors = Vec::new();
    check(&part, &schema, "", &mut errors);
    let texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
    match texts.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        many => Some(format!("[{}]", many.join(", "))),
    }
}

/// Checks the objects inside of an object.
#[must_use]
pub fn validate(object: &Map<String, Value>, schema: &Schema) -> Vec<FieldError> {
    let mut errors = Vec::new();
    check_map(object, schema, "", &mut errors);
    errors
}

fn check_map(map: &Map<String, Value>, schema: &Schema, path: &str, errors: &mut Vec<FieldError>) {
    for (name, value) in map {
        let Some(inner) = schema.field(name) else { continue };
        check(value, inner, &field_or_entry(path, name, schema), errors);
    }
}

/// The same for a value at a path, which may be such an object itself.
pub(super) fn check(value: &Value, schema: &Schema, path: &str, errors: &mut Vec<FieldError>) {
    match value {
        Value::Object(map) => {
            if schema.embedded {
                check_object(map, path, errors);
            }
            check_map(map, schema, path, errors);
        }
        Value::Array(list) => {
            let Some(items) = schema.items.as_deref() else { return };
            for (index, item) in list.iter().enumerate() {
                check(item, items, &format!("{path}[{index}]"), errors);
            }
        }
        _ => {}
    }
}

fn check_object(map: &Map<String, Value>, path: &str, errors: &mut Vec<FieldError>) {
    let text = |field: &str| map.get(field).and_then(Value::as_str).unwrap_or_default();
    let (api_version, kind) = (text("apiVersion"), text("kind"));
    let at = |field: &str| child(path, field);
    for field in TYPE_META {
        match map.get(field) {
            None => errors.push(FieldError::required(at(field), "")),
            Some(value) if text(field).is_empty() => {
                errors.push(FieldError::invalid(at(field), value, "must not be empty"));
            }
            Some(_) => {}
        }
    }
    if api_version.matches('/').count() > 1 {
        let text = format!("unexpected GroupVersion string: {api_version}");
        errors.push(FieldError::invalid(at("apiVersion"), &Value::from(api_version), &text));
    }
    if !kind.is_empty() {
        for problem in names::dns_1035_label(&kind.to_lowercase()) {
            let text = format!("may have mixed case, but should otherwise match: {problem}");
            errors.push(FieldError::invalid(at("kind"), &Value::from(kind), &text));
        }
    }
    let metadata_path = at("metadata");
    let metadata_path = Path::root(&metadata_path);
    let object = Object(map.clone());
    let mut report = Report::default();
    for field in ["name", "generateName", "namespace"] {
        let name = object.text(&["metadata", field]);
        if !name.is_empty() {
            let problems = if field == "namespace" { names::dns_label(name) } else { names::path_segment(name) };
            report.all_invalid(&metadata_path.child(field), name, problems);
        }
    }
    crate::validation::metadata::common(&mut report, &object, &metadata_path);
    errors.append(&mut report.errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_inside_have_metadata_of_their_own() {
        let schema = Schema::parse(&json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
            "raw": {"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true},
        }}}}));
        let mut object = Object::from_value(json!({
            "apiVersion": "a/v1", "kind": "K", "metadata": {"name": "x", "odd": 1},
            "spec": {"raw": {"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"a": "b"}, "odd": 2}, "spec": {"x": 1}}},
        }))
        .expect("an object");
        assert_eq!(normalize_own(&mut object).unknown_fields, ["metadata.odd"]);
        assert_eq!(normalize_inner(&mut object, &schema).unknown_fields, ["spec.raw.metadata.odd"]);
        assert_eq!(object.0["spec"]["raw"]["spec"], json!({"x": 1}));
        assert!(validate(&object.0, &schema).is_empty());
        let bad = json!({"spec": {"raw": {"kind": "P_d", "metadata": {"labels": {"a b": "c"}}}}});
        let errors = validate(bad.as_object().expect("a map"), &schema);
        let fields: Vec<&str> = errors.iter().map(|error| error.field.as_str()).collect();
        assert_eq!(fields, ["spec.raw.apiVersion", "spec.raw.kind", "spec.raw.metadata.labels"]);
        let mut wrong = Object::from_value(json!({"metadata": {"labels": 5}})).expect("an object");
        assert_eq!(
            normalize_own(&mut wrong).type_errors,
            ["json: cannot unmarshal number into Go struct field ObjectMeta.labels of type map[string]string"]
        );
    }

    #[test]
    fn metadata_is_decoded_by_itself() {
        let schema = Schema::parse(&json!({"type": "object", "x-kubernetes-embedded-resource": true,
            "default": {"metadata": {"odd": 1}}, "properties": {"spec": {"type": "object"}}}));
        assert_eq!(schema.default, Some(json!({"metadata": {}})));
        let problem = |mut value: Value| normalize_value(&mut value, &schema, "a").expect("a problem").to_string();
        assert_eq!(problem(json!({"kind": 1})), "a.kind: Invalid value: 1: must be a string");
        assert_eq!(
            problem(json!({"metadata": 1})),
            "a.metadata: Invalid value: 1: json: cannot unmarshal number into Go value of type v1.ObjectMeta"
        );
        let mut value = json!({"metadata": null});
        assert_eq!(normalize_value(&mut value, &schema, "a"), None);
        assert_eq!(value, json!({"metadata": {}}));
    }
}
