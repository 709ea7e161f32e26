//! Structs that nobody has given, but that Kubernetes always has: in Go, what
//! is not held by pointer is there, with zero values. So its defaults and rules
//! reach into a `spec` that a client left out.

use serde_json::{Map, Value};

use super::check::{is_zero, whole_zero};
use super::{Field, Type, TypeDef, Zero};
use crate::object::Object;

/// Puts in the structs by value that are missing at the top of an object and in
/// each other. Elements of lists and what is held by pointer stay as given.
pub fn complete(object: &mut Object, typedef: &TypeDef) {
    structs(&mut object.0, typedef);
}

/// Whether the object has every struct and every zero that [`complete`] and
/// [`normalize_whole`](super::normalize_whole) put in, and no zero that they
/// leave out.
#[must_use]
pub fn is_whole(object: &Object, typedef: &TypeDef) -> bool {
    has_form(&object.0, typedef)
}

fn has_form(map: &Map<String, Value>, def: &TypeDef) -> bool {
    // By what is there: most of the fields that a shape has are not.
    let is_always_there = |field: &Field| field.by_value || field.zero == Zero::Written;
    let mut missing = def.fields.iter().filter(|field| is_always_there(field)).count();
    for (key, value) in map {
        let Some(field) = def.field(key).filter(|_| !value.is_null()) else { continue };
        if (field.zero == Zero::Omitted && is_zero(value)) || !all_have_form(value, &field.ty) {
            return false;
        }
        missing -= usize::from(is_always_there(field));
    }
    missing == 0
}

fn all_have_form(value: &Value, ty: &Type) -> bool {
    match (ty, value) {
        (Type::Struct { def, .. }, Value::Object(map)) => has_form(map, def.get()),
        (Type::List { items, .. }, Value::Array(list)) => list.iter().all(|item| all_have_form(item, items)),
        (Type::Map { values, .. }, Value::Object(map)) => map.values().all(|item| all_have_form(item, values)),
        _ => true,
    }
}

fn structs(map: &mut Map<String, Value>, def: &TypeDef) {
    for field in def.fields.iter().filter(|field| field.by_value) {
        let Some(inner) = field.ty.as_struct() else { continue };
        match map.get_mut(&field.name) {
            Some(Value::Object(given)) => structs(given, inner),
            None | Some(Value::Null) => {
                map.insert(field.name.clone(), whole_zero(&field.ty));
            }
            Some(_) => {}
        }
    }
}
