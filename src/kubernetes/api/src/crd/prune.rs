//! Dropping what a schema does not know, and filling in what it knows better.
//!
//! Source: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/{pruning,defaulting}`.

use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::structural::{Additional, Schema};
use super::values::whole;
use crate::budget::{MAX_DECODED_BYTES, entry_cost, weight};

/// Most paths of dropped fields that are told.
const MAX_PATHS: usize = 100;
/// Fields of every API object, which no schema has to name.
const META: &[&str] = &["apiVersion", "kind", "metadata"];
/// What is known of a value where a schema lets any stand.
static NOTHING: LazyLock<Schema> = LazyLock::new(Schema::default);

/// Drops unknown fields of an API object; gives the paths of what it dropped.
pub fn prune(object: &mut Map<String, Value>, schema: &Schema) -> Vec<String> {
    let mut walk = Walk { path: String::new(), dropped: Vec::new() };
    walk.map(object, schema, true, schema.preserve);
    walk.dropped
}

/// The same for a value inside an object, as a default is one.
pub fn prune_value(value: &mut Value, schema: &Schema) -> Vec<String> {
    let mut walk = Walk { path: String::new(), dropped: Vec::new() };
    walk.value(value, schema, false);
    walk.dropped
}

/// Whether [`prune`] would drop nothing and [`default`] would add nothing.
#[must_use]
pub fn is_canonical(object: &Map<String, Value>, schema: &Schema) -> bool {
    is_clean_map(object, schema, true, schema.preserve)
}

struct Walk {
    path: String,
    dropped: Vec<String>,
}

impl Walk {
    fn map(&mut self, map: &mut Map<String, Value>, schema: &Schema, is_object: bool, preserve: bool) {
        map.retain(|name, value| {
            if is_object && META.contains(&name.as_str()) {
                // Metadata has a shape of its own, which is checked elsewhere.
                return true;
            }
            let length = self.path.len();
            if !self.path.is_empty() {
                self.path.push('.');
            }
            self.path.push_str(name);
            let keep = match schema.properties.get(name) {
                Some(schema) => {
                    self.value(value, schema, false);
                    true
                }
                None => match &schema.additional {
                    Additional::Schema(schema) => {
                        self.value(value, schema, false);
                        true
                    }
                    // Validation says what is forbidden.
                    Additional::Any | Additional::Forbidden => {
                        self.value(value, &NOTHING, false);
                        true
                    }
                    Additional::Unset => preserve,
                },
            };
            if !keep && self.dropped.len() < MAX_PATHS {
                self.dropped.push(self.path.clone());
            }
            self.path.truncate(length);
            keep
        });
    }

    /// `preserve` says that the list around it keeps unknown fields.
    fn value(&mut self, value: &mut Value, schema: &Schema, preserve: bool) {
        let preserve = preserve || schema.preserve;
        match value {
            Value::Object(map) => self.map(map, schema, schema.embedded, preserve),
            Value::Array(list) => {
                let items = schema.items.as_deref().unwrap_or(&NOTHING);
                for (index, item) in list.iter_mut().enumerate() {
                    let length = self.path.len();
                    self.path.push_str(&format!("[{index}]"));
                    self.value(item, items, preserve);
                    self.path.truncate(length);
                }
            }
            // Clients in Go could not read `1.0` into a whole number.
            Value::Number(number) if number.is_f64() => {
                if let Some(number) = whole(value) {
                    *value = Value::from(number);
                }
            }
            _ => {}
        }
    }
}

/// Sets absent fields that have a default; nulls count as absent where null is
/// no value, and vanish where there is no default.
///
/// A large default in a long list multiplies. Defaulting stops once the object is too
/// large for [`crate::storable::check`], which then refuses it.
pub fn default(map: &mut Map<String, Value>, schema: &Schema) {
    fill_map(map, schema, &mut 0);
}

/// A copy of a default, unless the copies so far (`added`, in bytes) exceed the limit.
fn copy(default: &Value, added: &mut usize) -> Option<Value> {
    (*added <= MAX_DECODED_BYTES).then(|| {
        *added += weight(default);
        default.clone()
    })
}

fn fill_map(map: &mut Map<String, Value>, schema: &Schema, added: &mut usize) {
    if schema.has_defaults {
        for (name, schema) in &schema.properties {
            if let Some(default) = &schema.default {
                let absent = map.get(name).is_none_or(|value| value.is_null() && !schema.nullable);
                if absent && let Some(default) = copy(default, added) {
                    let cost = entry_cost(map.len(), name);
                    if map.insert(name.clone(), default).is_none() {
                        *added += cost;
                    }
                }
            }
        }
    }
    map.retain(|name, value| {
        let Some(schema) = schema.field(name) else { return true };
        if value.is_null() && !schema.nullable {
            let Some(default) = &schema.default else { return false };
            *value = copy(default, added).unwrap_or_default();
        }
        fill(value, schema, added);
        true
    });
}

/// The same for a value of any kind.
pub fn default_value(value: &mut Value, schema: &Schema) {
    fill(value, schema, &mut 0);
}

fn fill(value: &mut Value, schema: &Schema, added: &mut usize) {
    match value {
        Value::Object(map) => fill_map(map, schema, added),
        Value::Array(list) => {
            let Some(items) = schema.items.as_deref() else { return };
            for item in list {
                if item.is_null()
                    && !items.nullable
                    && let Some(default) = &items.default
                {
                    *item = copy(default, added).unwrap_or_default();
                }
                fill(item, items, added);
            }
        }
        _ => {}
    }
}

fn is_clean_map(map: &Map<String, Value>, schema: &Schema, is_object: bool, preserve: bool) -> bool {
    if schema.has_defaults {
        let lacks = |(name, schema): (&String, &Schema)| schema.default.is_some() && !map.contains_key(name);
        if schema.properties.iter().any(lacks) {
            return false;
        }
    }
    map.iter().all(|(name, value)| {
        if is_object && META.contains(&name.as_str()) && !schema.properties.contains_key(name) {
            return true;
        }
        match schema.field(name) {
            Some(schema) if value.is_null() => schema.nullable,
            Some(schema) => is_clean(value, schema, false),
            None if is_object && META.contains(&name.as_str()) => true,
            None if schema.additional == Additional::Unset => preserve,
            None => is_clean(value, &NOTHING, false),
        }
    })
}

fn is_clean(value: &Value, schema: &Schema, preserve: bool) -> bool {
    let preserve = preserve || schema.preserve;
    match value {
        Value::Object(map) => is_clean_map(map, schema, schema.embedded, preserve),
        Value::Array(list) => {
            let items = schema.items.as_deref().unwrap_or(&NOTHING);
            list.iter().all(|item| {
                if item.is_null() { items.nullable || items.default.is_none() } else { is_clean(item, items, preserve) }
            })
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn map(value: Value) -> Map<String, Value> {
        value.as_object().expect("a map").clone()
    }

    #[test]
    fn pruning_keeps_what_is_known_or_preserved() {
        let schema = Schema::parse(&json!({"type": "object", "properties": {
            "spec": {"type": "object", "properties": {
                "a": {"type": "string"},
                "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": true,
                    "properties": {"known": {"type": "object", "properties": {"x": {"type": "string"}}}}},
                "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                "list": {"type": "array", "items": {"type": "object", "properties": {"n": {"type": "integer"}}}},
                "raw": {"type": "object", "x-kubernetes-embedded-resource": true, "properties": {
                    "spec": {"type": "object", "properties": {"y": {"type": "string"}}}}},
            }},
        }}));
        let mut object = map(json!({
            "apiVersion": "a/v1", "kind": "K", "metadata": {"name": "x"}, "extra": 1,
            "spec": {
                "a": "1", "b": 2, "any": {"free": {"deep": 1}, "known": {"x": "1", "y": 2}}, "labels": {"k": "v"},
                "list": [{"n": 1.0, "m": 2}],
                "raw": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "status": {}, "spec": {"z": 1}},
            },
        }));
        assert!(!is_canonical(&object, &schema));
        let dropped = prune(&mut object, &schema);
        assert_eq!(
            dropped,
            ["extra", "spec.any.known.y", "spec.b", "spec.list[0].m", "spec.raw.spec.z", "spec.raw.status"]
        );
        assert_eq!(
            Value::Object(object.clone()),
            json!({
                "apiVersion": "a/v1", "kind": "K", "metadata": {"name": "x"},
                "spec": {
                    "a": "1", "any": {"free": {"deep": 1}, "known": {"x": "1"}}, "labels": {"k": "v"},
                    "list": [{"n": 1}],
                    "raw": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {}},
                },
            })
        );
        assert!(is_canonical(&object, &schema));
        assert!(prune(&mut object, &schema).is_empty());
    }

    #[test]
    fn of_what_may_be_anything_nothing_is_known() {
        let item = json!({"type": "object", "properties": {"n": {"type": "object"}}});
        let schema = Schema::parse(&json!({"type": "object", "properties": {
            "open": {"type": "object", "additionalProperties": true},
            "list": {"type": "array", "x-kubernetes-preserve-unknown-fields": true, "items": item},
            "any": {"x-kubernetes-preserve-unknown-fields": true},
        }}));
        let free = json!({"list": [{"m": {"x": 1}, "n": {}}], "any": [{"x": [{"y": 1}]}], "open": {"a": 1, "b": {}}});
        let mut object = map(free.clone());
        assert!(is_canonical(&object, &schema) && prune(&mut object, &schema).is_empty());
        let mut object = map(json!({"open": {"a": 1, "b": {"x": 1}}, "list": [{"m": {"x": 1}, "n": {"y": 1}}]}));
        assert!(!is_canonical(&object, &schema));
        assert_eq!(prune(&mut object, &schema), ["list[0].n.y", "open.b.x"]);
        assert_eq!(Value::Object(object), json!({"open": free["open"], "list": free["list"]}));
    }

    #[test]
    fn defaults_that_multiply_stop_where_the_object_is_refused() {
        let item = json!({"type": "object", "properties": {"p": {"type": "string", "default": "x".repeat(1 << 20)}}});
        let schema = Schema::parse(&json!({"type": "object", "properties": {"l": {"type": "array", "items": item}}}));
        let mut object = map(json!({"l": vec![json!({}); 200]}));
        default(&mut object, &schema);
        assert_eq!(object["l"][50], json!({}));
        assert_eq!(crate::storable::check(&crate::Object(object), None).unwrap_err().code(), 413);
    }

    #[test]
    fn defaults_fill_what_is_absent() {
        let schema = Schema::parse(&json!({"type": "object", "properties": {
            "a": {"type": "string", "default": "A"},
            "b": {"type": "object", "default": {}, "properties": {"c": {"type": "integer", "default": 3}}},
            "n": {"type": "string", "nullable": true, "default": "N"},
            "list": {"type": "array", "items": {"type": "object", "properties": {
                "p": {"type": "string", "default": "TCP"}}}},
            "plain": {"type": "string"},
            "any": {"x-kubernetes-preserve-unknown-fields": true},
            "map": {"type": "object", "additionalProperties": {"type": "string", "default": "M"}},
        }}));
        for (given, expected) in [
            (json!({}), json!({"a": "A", "b": {"c": 3}, "n": "N"})),
            (json!({"a": null, "b": {"c": 1}, "n": null}), json!({"a": "A", "b": {"c": 1}, "n": null})),
            (
                json!({"a": "x", "b": {}, "n": "y", "plain": null, "any": null, "list": [{}, {"p": "UDP"}]}),
                json!({"a": "x", "b": {"c": 3}, "n": "y", "list": [{"p": "TCP"}, {"p": "UDP"}]}),
            ),
            (
                json!({"a": "x", "b": {"c": 3}, "n": "y", "map": {"k": null}}),
                json!({"a": "x", "b": {"c": 3}, "n": "y", "map": {"k": "M"}}),
            ),
        ] {
            let mut object = map(given);
            assert!(!is_canonical(&object, &schema));
            default(&mut object, &schema);
            assert_eq!(Value::Object(object.clone()), expected);
            assert!(is_canonical(&object, &schema), "{object:?}");
        }
    }
}
