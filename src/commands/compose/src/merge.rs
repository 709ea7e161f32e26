//! How a later file overrides an earlier one, and a service the one that it extends.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

use crate::Error;
use crate::private::{MARK, unmark};

/// Mappings of a service that may be written as lists of `key=value`.
const LISTED_MAPPINGS: [&str; 11] = [
    "/environment",
    "/labels",
    "/annotations",
    "/sysctls",
    "/depends_on",
    "/networks",
    "/deploy/labels",
    "/build/args",
    "/build/labels",
    "/build/additional_contexts",
    "/build/ssh",
];
/// Lists that an override replaces. It appends to all others.
const REPLACED_LISTS: [&str; 3] = ["command", "entrypoint", "test"];
/// Lists of a service that may be written as a single value.
const SHORT_LISTS: [&str; 4] = ["env_file", "tmpfs", "dns", "dns_search"];

/// Gives keys with two spellings the one in which they can be merged.
pub fn normalize(name: &str, service: &mut Value) -> Result<(), Error> {
    if let Some(build) = service.get_mut("build").filter(|build| build.is_string()) {
        let context = build.take();
        *build = json!({"context": context});
    }
    for pointer in LISTED_MAPPINGS {
        let Some(value) = service.pointer_mut(pointer) else { continue };
        let Some(items) = value.as_array() else { continue };
        let mut map = Map::new();
        for (index, item) in items.iter().enumerate() {
            let text = item.as_str().ok_or_else(|| {
                let location = format!("services.{name}{}[{index}]", pointer.replace('/', "."));
                Error::new(location, "expected NAME or NAME=value; quote it if it contains \": \"")
            })?;
            let (key, value) = match text.split_once('=') {
                // One variable may hold the whole entry.
                Some((key, value)) if key.contains(MARK) => (key, json!(format!("{MARK}{value}"))),
                Some((key, value)) => (key, json!(value)),
                None => (text, Value::Null),
            };
            map.insert(unmark(key), value);
        }
        *value = Value::Object(map);
    }
    for key in SHORT_LISTS {
        if let Some(value) = service.get_mut(key).filter(|value| value.is_string()) {
            *value = Value::Array(vec![value.take()]);
        }
    }
    Ok(())
}

/// Merges `over` into `base`. Both are normalized.
pub fn merge(base: &mut Value, over: Value) {
    merge_key(base, over, "");
}

fn merge_key(base: &mut Value, over: Value, key: &str) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                merge_key(base.entry(key.as_str()).or_insert(Value::Null), value, &key);
            }
        }
        (Value::Array(base), Value::Array(over)) if !REPLACED_LISTS.contains(&key) => {
            let targets: Vec<PathBuf> = over.iter().filter_map(|item| target(key, item)).collect();
            base.retain(|item| !over.contains(item) && target(key, item).is_none_or(|path| !targets.contains(&path)));
            base.extend(over);
        }
        (Value::Object(_) | Value::Array(_), Value::Null) => {}
        (base, over) => *base = over,
    }
}

/// Where an item of a list of mounts appears in the container. That is its identity.
fn target(list: &str, item: &Value) -> Option<PathBuf> {
    let (directory, default) = match (list, item.as_str()) {
        ("volumes", Some(text)) => ("/", text.split(':').take(2).last()),
        ("volumes", None) => ("/", None),
        ("secrets", text) => ("/run/secrets", text.or(item["source"].as_str())),
        ("configs", text) => ("/", text.or(item["source"].as_str())),
        _ => return None,
    };
    Some(Path::new(directory).join(item["target"].as_str().or(default)?))
}
