//! Options in a JSON object, addressed by dotted names such as `auth.oidc.clientId`.

use serde_json::{Map, Value};

pub type Tree = Map<String, Value>;

/// An option's value. The last key may contain dots.
pub fn get<'a>(tree: &'a Tree, option: &str) -> Option<&'a Value> {
    tree.get(option).or_else(|| {
        let (key, rest) = option.split_once('.')?;
        get(tree.get(key)?.as_object()?, rest)
    })
}

/// Sets an option, creating the sections above it.
pub fn set(tree: &mut Tree, option: &str, value: Value) {
    let Some((key, rest)) = option.split_once('.').filter(|_| !tree.contains_key(option)) else {
        tree.insert(option.to_owned(), value);
        return;
    };
    let mut section = if let Some(Value::Object(section)) = tree.remove(key) { section } else { Tree::new() };
    set(&mut section, rest, value);
    tree.insert(key.to_owned(), Value::Object(section));
}

/// Removes an option, and the sections that this leaves empty.
pub fn remove(tree: &mut Tree, option: &str) -> Option<Value> {
    if let Some(value) = tree.remove(option) {
        return Some(value);
    }
    let (key, rest) = option.split_once('.')?;
    let section = tree.get_mut(key)?.as_object_mut()?;
    let removed = remove(section, rest)?;
    if section.is_empty() {
        tree.remove(key);
    }
    Some(removed)
}

/// Adds what `own` does not say. A section without a value says nothing; any other `null` does.
pub fn fill(own: &mut Tree, from: &Tree) {
    for (key, value) in from {
        let slot = own.entry(key.clone()).or_insert_with(|| value.clone());
        let Value::Object(more) = value else { continue };
        if let Some(section) = slot.as_object_mut() {
            fill(section, more);
        } else if slot.is_null() {
            slot.clone_from(value);
        }
    }
}

/// The options that are set, and differ from `defaults`.
pub fn without_defaults(own: &Tree, defaults: &Tree) -> Tree {
    let chosen = own.iter().filter_map(|(key, value)| {
        let kept = match (value, defaults.get(key)) {
            (Value::Object(section), Some(Value::Object(defaults))) => {
                Some(without_defaults(section, defaults)).filter(|rest| !rest.is_empty()).map(Value::Object)
            }
            (_, default) => (!value.is_null() && default != Some(value)).then(|| value.clone()),
        };
        Some((key.clone(), kept?))
    });
    chosen.collect()
}

/// Every option with its value. Lists, empty sections and what `is_leaf` names are not entered.
pub fn leaves(tree: &Tree, is_leaf: fn(&str) -> bool) -> Vec<(String, &Value)> {
    let mut open: Vec<(String, &Value)> = tree.iter().map(|(key, value)| (key.clone(), value)).collect();
    let mut found = Vec::new();
    while let Some((option, value)) = open.pop() {
        match value.as_object().filter(|section| !section.is_empty() && !is_leaf(&option)) {
            Some(section) => open.extend(section.iter().map(|(key, value)| (format!("{option}.{key}"), value))),
            None => found.push((option, value)),
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}
