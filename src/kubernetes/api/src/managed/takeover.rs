//! What client-side apply has left, and what it accepts, for a server-side apply that takes its place.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::compare::{Atom, atom, element};
use super::entries::{Entry, Operation, decode, encode};
use super::{LAST_APPLIED, set};
use crate::object::Object;
use crate::schema::{Type, TypeDef};

const CLIENT_SIDE: &str = "kubectl-client-side-apply";
const ENTRIES: &[&str] = &["metadata", "managedFields"];

/// The object with the fields of client-side apply given to `manager`, as `kubectl apply --server-side` does it,
/// so that they are removed once its files lack them. `None` if there are none.
#[must_use]
pub fn take_over_client_side(live: &Object, manager: &str) -> Option<Object> {
    let path = ["f:metadata".to_owned(), "f:annotations".to_owned(), format!("f:{LAST_APPLIED}")];
    let annotation = |members: Value| json!({&path[0]: {&path[1]: members}}).as_object().cloned().unwrap_or_default();
    live.annotation(LAST_APPLIED)?;
    let mut entries = decode(live.get(ENTRIES)?.clone()).ok()?;
    let mut taken = Map::new();
    for entry in entries.iter_mut().filter(|it| it.operation == Operation::Update && it.subresource.is_empty()) {
        let has_annotation = set::has(&entry.fields, &path);
        if (entry.manager == CLIENT_SIDE || has_annotation) && entry.api_version == live.api_version() {
            // The annotation stays, so that client-side apply keeps working.
            let staying = set::intersection(&entry.fields, &annotation(json!({".": {}, &path[2]: {}})));
            let mut fields = std::mem::replace(&mut entry.fields, staying);
            set::subtract(&mut fields, &entry.fields);
            set::unite(&mut taken, fields);
        }
    }
    if taken.is_empty() {
        return None;
    }
    let own = Entry {
        manager: manager.to_owned(),
        operation: Operation::Apply,
        api_version: live.api_version().to_owned(),
        subresource: String::new(),
        time: None,
        fields: Map::new(),
    };
    let index = entries.iter().position(|entry| entry.same_manager(&own)).unwrap_or(entries.len());
    entries.extend((index == entries.len()).then_some(own));
    set::unite(&mut entries[index].fields, taken);
    entries.retain(|entry| !entry.fields.is_empty());
    let mut object = live.clone();
    object.set(ENTRIES, encode(entries));
    Some(object)
}

/// Keeps the last of the elements of a list that have the same key, such as two variables of one name. Only then
/// can a configuration be merged. Returns whether there were any.
pub fn drop_duplicates(config: &mut Object, typedef: &TypeDef) -> bool {
    fn in_fields(map: &mut Map<String, Value>, def: &TypeDef) -> bool {
        map.iter_mut().filter_map(|(name, value)| Some(walk(value, &def.field(name)?.ty))).fold(false, |a, b| a | b)
    }
    fn walk(value: &mut Value, ty: &Type) -> bool {
        match (atom(Some(ty), None, None), value) {
            (Atom::Struct(def), Value::Object(map)) => in_fields(map, def),
            (kind @ (Atom::Set | Atom::Keyed(..)), Value::Array(list)) => {
                let keys: Vec<Option<String>> = list.iter().map(|item| element(&kind, item)).collect();
                let last: BTreeMap<&String, usize> =
                    keys.iter().zip(0..).filter_map(|(key, at)| Some((key.as_ref()?, at))).collect();
                let mut stays = keys.iter().zip(0..).map(|(key, at)| key.as_ref().is_none_or(|key| last[key] == at));
                list.retain(|_| stays.next().unwrap_or(true));
                let is_shorter = list.len() < keys.len();
                let Atom::Keyed(_, items) = kind else { return is_shorter };
                list.iter_mut().fold(is_shorter, |found, item| walk(item, items) | found)
            }
            _ => false,
        }
    }
    in_fields(&mut config.0, typedef)
}

/// Puts the duplicates of a configuration back into the result of its apply, in their order.
pub fn restore_duplicates(merged: &mut Object, config: &Object, typedef: &TypeDef) {
    fn in_fields(merged: &mut Map<String, Value>, config: &Map<String, Value>, def: &TypeDef) {
        for (name, value) in merged {
            if let Some((given, field)) = config.get(name).zip(def.field(name)) {
                walk(value, given, &field.ty);
            }
        }
    }
    fn walk(merged: &mut Value, config: &Value, ty: &Type) {
        match (atom(Some(ty), None, None), merged, config) {
            (Atom::Struct(def), Value::Object(merged), Value::Object(config)) => in_fields(merged, config, def),
            (kind @ Atom::Keyed(_, items), Value::Array(merged), Value::Array(config)) => {
                let mut given: BTreeMap<Option<String>, Vec<&Value>> = BTreeMap::new();
                for item in config {
                    given.entry(element(&kind, item)).or_default().push(item);
                }
                for item in merged.iter_mut() {
                    if let Some([only]) = given.get(&element(&kind, item)).map(Vec::as_slice) {
                        walk(item, only, items);
                    }
                }
                if given.len() < config.len() {
                    let (own, others): (Vec<Value>, Vec<Value>) =
                        merged.drain(..).partition(|item| given.contains_key(&element(&kind, item)));
                    let own: BTreeMap<_, _> = own.iter().map(|item| (element(&kind, item), item)).collect();
                    for item in config {
                        let key = element(&kind, item);
                        merged.push(own.get(&key).filter(|_| given[&key].len() == 1).map_or(item, |it| *it).clone());
                    }
                    merged.extend(others);
                }
            }
            _ => {}
        }
    }
    in_fields(&mut merged.0, &config.0, typedef);
}
