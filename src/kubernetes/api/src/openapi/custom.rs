//! The schemas of custom resources as the documents show them: as they are
//! written, with what every object has; for OpenAPI v2 without what it cannot
//! say, so that kubectl does not refuse what the server accepts.
//!
//! Source: `k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder`.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::descriptions;
use super::schemas::{LIST_META, OBJECT_META, Style};
use crate::resource::Resource;

/// Deepest level that is shown.
const MAX_DEPTH: usize = 100;
/// Keywords that OpenAPI v2 does not show.
const NOT_IN_V2: &[&str] = &["allOf", "anyOf", "oneOf", "not", "nullable", "default"];
/// Keywords that no document shows.
const NOT_SHOWN: &[&str] = &["example", "externalDocs"];

/// Where descriptions send their readers.
const CONVENTIONS: &str = "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md";

/// The schema of a custom resource's kind.
pub(super) fn schema(row: &Resource, source: &Value, style: Style, needs: &mut BTreeSet<String>) -> Value {
    let open = source.get("x-kubernetes-preserve-unknown-fields") == Some(&json!(true));
    let mut schema = match node(source, style, needs, MAX_DEPTH) {
        // Whatever were said of such an object, clients would refuse the rest.
        Value::Object(_) if open && style == Style::V2 => json!({"type": "object"}),
        Value::Object(mut map) => {
            map.entry("type").or_insert_with(|| json!("object"));
            add_meta(&mut map, about, style, needs);
            Value::Object(map)
        }
        _ => json!({"type": "object"}),
    };
    schema["x-kubernetes-group-version-kind"] = json!([{"group": row.group, "version": row.version, "kind": row.kind}]);
    add_selectable(row, &mut schema);
    schema
}

/// The schema of the lists of a kind whose definition is named `item`.
pub(super) fn list(row: &Resource, item: &str, style: Style, needs: &mut BTreeSet<String>) -> Value {
    needs.extend([item.to_owned(), LIST_META.to_owned()]);
    let kind = row.list_kind();
    let items = format!("List of {}. More info: {CONVENTIONS}", row.plural);
    let metadata = format!("Standard list metadata. More info: {CONVENTIONS}#types-kinds");
    let mut schema = json!({
        "type": "object",
        "description": format!("{kind} is a list of {}", row.kind),
        "required": ["items"],
        "properties": {
            "apiVersion": {"type": "string", "description": about("apiVersion")},
            "kind": {"type": "string", "description": about("kind")},
            "metadata": described(LIST_META, &metadata, style),
            "items": {"type": "array", "items": style.reference(item), "description": items},
        },
        "x-kubernetes-group-version-kind": [{"group": row.group, "version": row.version, "kind": kind}],
    });
    add_selectable(row, &mut schema);
    schema
}

/// A reference with a description, which OpenAPI 3.0 would ignore beside it.
fn described(name: &str, about: &str, style: Style) -> Value {
    let reference = style.reference(name);
    let mut schema = if style == Style::V3 { json!({"allOf": [reference]}) } else { reference };
    schema["description"] = json!(about);
    schema
}

/// Says of a custom kind, or of its lists, which fields selectors may name.
fn add_selectable(row: &Resource, schema: &mut Value) {
    let fields = row.custom().map(|custom| custom.version().selectable.as_slice()).unwrap_or_default();
    if !fields.is_empty() {
        schema["x-kubernetes-selectable-fields"] = fields.iter().map(|(path, _)| json!({"fieldPath": path})).collect();
    }
}

/// What is said of a field that every object has: the same as of a built-in
/// kind's.
fn about(field: &str) -> String {
    let texts = descriptions::of("io.k8s.api.core.v1.ConfigMap");
    let own = match field {
        "apiVersion" => "API group and version of the object.",
        "kind" => "Kind of the object.",
        _ => "Standard object metadata.",
    };
    texts.and_then(|texts| texts.fields.get(field)).map_or_else(|| own.to_owned(), Clone::clone)
}

/// As [`about`], of an object within another one.
fn about_embedded(field: &str) -> String {
    let (text, section) = match field {
        "apiVersion" => ("defines the versioned schema of this representation of an object", "resources"),
        "kind" => ("is a string value representing the type of this object. In CamelCase", "types-kinds"),
        _ => return about(field),
    };
    format!("{field} {text}. More info: {CONVENTIONS}#{section}")
}

/// Adds what every API object has.
fn add_meta(schema: &mut Map<String, Value>, about: fn(&str) -> String, style: Style, needs: &mut BTreeSet<String>) {
    if schema.get("properties").is_none_or(|properties| !properties.is_object()) {
        schema.insert("properties".to_owned(), json!({}));
    }
    let Some(Value::Object(properties)) = schema.get_mut("properties") else { return };
    needs.insert(OBJECT_META.to_owned());
    for field in ["apiVersion", "kind"] {
        properties.insert(field.to_owned(), json!({"type": "string", "description": about(field)}));
    }
    properties.insert("metadata".to_owned(), described(OBJECT_META, &about("metadata"), style));
}

fn node(source: &Value, style: Style, needs: &mut BTreeSet<String>, depth: usize) -> Value {
    let Value::Object(source) = source else { return source.clone() };
    let Some(depth) = depth.checked_sub(1) else { return json!({"x-kubernetes-preserve-unknown-fields": true}) };
    let is_true = |name: &str| source.get(name) == Some(&json!(true));
    let v2 = style == Style::V2;
    let mut out = Map::new();
    for (name, value) in source {
        if NOT_SHOWN.contains(&name.as_str()) || (v2 && NOT_IN_V2.contains(&name.as_str())) {
            continue;
        }
        let shown = match (name.as_str(), value) {
            ("properties" | "definitions", Value::Object(fields)) => fields
                .iter()
                .map(|(name, child)| (name.clone(), node(child, style, needs, depth)))
                .collect::<Map<_, _>>()
                .into(),
            ("items" | "additionalProperties" | "not", child @ Value::Object(_)) => node(child, style, needs, depth),
            ("allOf" | "anyOf" | "oneOf", Value::Array(list)) => {
                list.iter().map(|child| node(child, style, needs, depth)).collect()
            }
            _ => value.clone(),
        };
        out.insert(name.clone(), shown);
    }
    if v2 {
        loosen(&mut out, source);
    } else if is_true("x-kubernetes-int-or-string") && !source.contains_key("anyOf") && !source.contains_key("allOf") {
        out.insert("anyOf".to_owned(), json!([{"type": "integer"}, {"type": "string"}]));
    }
    if is_true("x-kubernetes-embedded-resource") && !(v2 && is_true("x-kubernetes-preserve-unknown-fields")) {
        add_meta(&mut out, about_embedded, style, needs);
        let required = out.entry("required").or_insert_with(|| json!([]));
        if let Value::Array(required) = required {
            for field in ["kind", "apiVersion"] {
                if !required.contains(&json!(field)) {
                    required.push(json!(field));
                }
            }
        }
    }
    Value::Object(out)
}

/// Takes out what would make a client that reads v2 refuse more than the server.
fn loosen(out: &mut Map<String, Value>, source: &Map<String, Value>) {
    let is_true = |name: &str| source.get(name) == Some(&Value::Bool(true));
    let open = is_true("x-kubernetes-preserve-unknown-fields");
    if open || is_true("nullable") {
        out.remove("items");
        out.remove("properties");
    }
    let untyped = match source.get("type").and_then(Value::as_str) {
        Some("object") => open,
        Some("array") => !out.contains_key("items"),
        _ => false,
    };
    // Null is nothing that a typed schema of v2 allows.
    if untyped || is_true("nullable") || is_true("x-kubernetes-int-or-string") {
        out.remove("type");
    }
    // Such a client takes a field that is null for one that is missing.
    let nullable = |child: Option<&Value>| child.is_some_and(|child| child["nullable"] == true);
    if let Some(Value::Array(required)) = out.get_mut("required") {
        let field = |name: &Value| source.get("properties")?.get(name.as_str()?);
        required.retain(|name| !nullable(field(name)));
        if required.is_empty() || nullable(source.get("additionalProperties")) {
            out.remove("required");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{v2, v3_document};
    use super::*;
    use crate::crd::Definition;
    use crate::object::Object;
    use std::sync::Arc;

    #[test]
    fn documents_show_the_schema() {
        let crd = Object::from_value(json!({
            "metadata": {"name": "things.example.com", "uid": "1"},
            "spec": {
                "group": "example.com", "scope": "Namespaced",
                "names": {"plural": "things", "singular": "thing", "kind": "Thing", "listKind": "ThingList"},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "selectableFields": [{"jsonPath": ".spec.a"}], "schema": {"openAPIV3Schema": {
                    "type": "object", "description": "A thing.", "properties": {"spec": {
                        "type": "object", "required": ["a"], "properties": {
                            "a": {"type": "string", "description": "The a.", "enum": ["x"]},
                            "n": {"type": "string", "nullable": true},
                            "port": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]},
                        }}}}}}],
            },
        }))
        .expect("an object");
        let definition = Arc::new(Definition::parse(&crd).expect("a definition"));
        let registry = crate::Registry::new(definition.rows());
        let document = v3_document(&registry, "apis/example.com/v1").expect("served");
        let schemas = &document["components"]["schemas"];
        let thing = &schemas["com.example.v1.Thing"];
        assert_eq!(thing["description"], "A thing.");
        assert_eq!(thing["properties"]["spec"]["properties"]["a"]["description"], "The a.");
        assert_eq!(thing["properties"]["spec"]["properties"]["n"]["nullable"], true);
        assert_eq!(thing["x-kubernetes-group-version-kind"][0]["kind"], "Thing");
        assert!(
            thing["properties"]["metadata"]["allOf"][0]["$ref"].as_str().is_some_and(|r| r.ends_with("ObjectMeta"))
        );
        assert!(schemas["io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"].is_object());
        assert_eq!(schemas["com.example.v1.ThingList"]["properties"]["items"]["type"], "array");
        assert_eq!(schemas["com.example.v1.ThingList"]["description"], "ThingList is a list of Thing");
        assert!(schemas["com.example.v1.ThingList"]["properties"]["metadata"]["allOf"].is_array());
        assert!(v3_document(&registry, "apis/example.com").is_none());
        for kind in ["Thing", "ThingList"] {
            let fields = &schemas[format!("com.example.v1.{kind}")]["x-kubernetes-selectable-fields"];
            assert_eq!(*fields, json!([{"fieldPath": "spec.a"}]));
        }
        let document = v2(&registry);
        let thing = &document["definitions"]["com.example.v1.Thing"];
        assert!(thing["properties"]["spec"]["properties"]["n"].get("type").is_none());
        assert!(thing["properties"]["spec"]["properties"]["port"].get("anyOf").is_none());
        assert_eq!(thing["properties"]["spec"]["required"], json!(["a"]));
        assert!(thing["properties"]["kind"]["description"].is_string());
        let patch =
            &document["paths"]["/apis/example.com/v1/namespaces/{namespace}/things/{name}"]["patch"]["consumes"];
        assert!(!patch.to_string().contains("strategic"), "{patch}");
    }

    #[test]
    fn v2_refuses_no_more_than_the_server() {
        let source = json!({"type": "object", "required": ["free", "n"], "example": {}, "properties": {
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "default": {}},
            "n": {"type": "string", "nullable": true},
            "port": {"x-kubernetes-int-or-string": true}}});
        let expected = json!({"type": "object", "required": ["free"], "properties": {
            "free": {"x-kubernetes-preserve-unknown-fields": true},
            "n": {},
            "port": {"x-kubernetes-int-or-string": true}}});
        assert_eq!(node(&source, Style::V2, &mut BTreeSet::new(), MAX_DEPTH), expected);
        let shown = node(&source, Style::V3, &mut BTreeSet::new(), MAX_DEPTH);
        assert_eq!(shown["properties"]["port"]["anyOf"], json!([{"type": "integer"}, {"type": "string"}]));
    }

    /// Test suites compare these to the letter.
    #[test]
    fn open_objects_say_nothing_in_v2() {
        let row = crate::kinds::builtin().by_path("", "v1", "configmaps").cloned().expect("a row");
        let source = json!({"type": "object", "description": "Anything.", "x-kubernetes-preserve-unknown-fields": true,
            "properties": {"spec": {"type": "object"}}});
        let mut needs = BTreeSet::new();
        let mut shown = schema(&row, &source, Style::V2, &mut needs);
        shown.as_object_mut().expect("an object").remove("x-kubernetes-group-version-kind");
        assert_eq!(shown, json!({"type": "object"}));
        let shown = schema(&row, &source, Style::V3, &mut needs);
        assert_eq!(shown["properties"]["spec"], json!({"type": "object"}));
        let inner = json!({"type": "object", "properties": {"pod": {"type": "object", "x-kubernetes-embedded-resource": true}}});
        let shown = schema(&row, &inner, Style::V3, &mut needs);
        assert_eq!(shown["properties"]["pod"]["required"], json!(["kind", "apiVersion"]));
        assert_eq!(shown["properties"]["pod"]["properties"]["kind"]["description"], about_embedded("kind"));
    }
}
