//! JSON patch (RFC 6902) as Kubernetes reads it, and with bounds: `copy` could
//! otherwise double a document again and again.
//!
//! Clients rely on where Kubernetes is more lenient than the RFC: a member that
//! an object does not have counts as null, so it can be replaced and tested for;
//! and a negative index counts from the end of a list.

use serde_json::Value;

use super::{DECODING, MAX_JSON_PATCH_OPERATIONS, undecodable, unprocessable};
use crate::budget::weight;
use crate::json::depth;
use crate::object::Object;
use crate::status::{Reason, StatusError};

/// How deep a patch may build a document; one operation after the other could
/// otherwise nest it until the stack is used up.
const MAX_DEPTH: usize = 120;
const TOO_DEEP: &str = "the patched document is nested more than 120 levels deep";
/// How many decoded bytes may be copied, or moved further down, in sum.
const MAX_COPIED_BYTES: usize = 16 << 20;
const NOWHERE: &str = "the path does not exist in the document";

pub(super) enum Outcome {
    Patched(Value),
    /// A `test` found another value.
    TestFailed(String),
}

pub(super) fn apply(target: &Object, patch: &Value) -> Result<Outcome, StatusError> {
    let operations = match patch {
        Value::Array(list) => list.as_slice(),
        Value::Null => &[],
        other => return Err(undecodable(DECODING, other, "value of type []handlers.jsonPatchOp")),
    };
    if operations.len() > MAX_JSON_PATCH_OPERATIONS {
        let text = format!(
            "The allowed maximum operations in a JSON patch is {MAX_JSON_PATCH_OPERATIONS}, got {}",
            operations.len()
        );
        return Err(StatusError::new(Reason::RequestEntityTooLarge, text));
    }
    operations.iter().try_for_each(check_form)?;
    let mut document = Value::Object(target.0.clone());
    let mut copied = 0;
    for (index, operation) in operations.iter().enumerate() {
        let path = operation["path"].as_str().unwrap_or_default();
        if levels(path) > MAX_DEPTH {
            return Err(unprocessable(format!("operation {index}: the path has more than {MAX_DEPTH} elements")));
        }
        let located = |why: &str| format!("operation {index} at {path:?}: {why}");
        if !perform(&mut document, operation, &mut copied).map_err(|why| unprocessable(located(why)))? {
            return Ok(Outcome::TestFailed(located("value did not match")));
        }
        if copied > MAX_COPIED_BYTES {
            return Err(StatusError::new(
                Reason::RequestEntityTooLarge,
                format!("the copy operations of a JSON patch may add {MAX_COPIED_BYTES} bytes at most"),
            ));
        }
    }
    if depth(&document) > MAX_DEPTH {
        return Err(unprocessable(TOO_DEEP));
    }
    Ok(Outcome::Patched(document))
}

/// Refuses what cannot be decoded as an operation; whether it makes sense shows later.
fn check_form(operation: &Value) -> Result<(), StatusError> {
    if !operation.is_object() && !operation.is_null() {
        return Err(undecodable(DECODING, operation, "value of type handlers.jsonPatchOp"));
    }
    for name in ["op", "path", "from"] {
        let given = &operation[name];
        if !given.is_string() && !given.is_null() {
            return Err(undecodable(DECODING, given, &format!("struct field jsonPatchOp.{name} of type string")));
        }
    }
    Ok(())
}

/// False if it is a `test` that does not hold.
fn perform(document: &mut Value, operation: &Value, copied: &mut usize) -> Result<bool, &'static str> {
    let path = operation["path"].as_str().ok_or("`path` is missing")?;
    let value = &operation["value"];
    let done = match operation["op"].as_str().unwrap_or_default() {
        "add" => add(document, path, value.clone()),
        "remove" => remove(document, path).map(drop),
        "replace" => replace(document, path, value.clone()),
        "test" => {
            let found = if path.is_empty() { &*document } else { read(document, path)? };
            return Ok(found == value);
        }
        verb @ ("copy" | "move") => {
            let from = operation["from"].as_str().ok_or("`from` is missing")?;
            let taken = if verb == "copy" { read(document, from)?.clone() } else { remove(document, from)? };
            if verb == "copy" || levels(path) > levels(from) {
                *copied += weight(&taken);
                if levels(path) + depth(&taken) > MAX_DEPTH {
                    return Err(TOO_DEEP);
                }
            }
            add(document, path, taken)
        }
        _ => Err("unknown operation"),
    };
    done.map(|()| true)
}

fn add(document: &mut Value, path: &str, value: Value) -> Result<(), &'static str> {
    let (parent, name) = locate(document, path)?;
    match parent {
        Value::Object(map) => {
            map.insert(name, value);
        }
        Value::Array(list) => {
            let at = if name == "-" { list.len() } else { place(&name, list.len() + 1)? };
            list.insert(at, value);
        }
        _ => return Err(NOWHERE),
    }
    Ok(())
}

fn remove(document: &mut Value, path: &str) -> Result<Value, &'static str> {
    let (parent, name) = locate(document, path)?;
    match parent {
        Value::Object(map) => map.remove(&name).ok_or(NOWHERE),
        Value::Array(list) => {
            let at = place(&name, list.len())?;
            Ok(list.remove(at))
        }
        _ => Err(NOWHERE),
    }
}

fn replace(document: &mut Value, path: &str, value: Value) -> Result<(), &'static str> {
    if path.is_empty() {
        *document = value;
        return Ok(());
    }
    let (parent, name) = locate(document, path)?;
    match parent {
        Value::Object(map) => {
            map.insert(name, value);
        }
        other => *child(other, &name)? = value,
    }
    Ok(())
}

fn read<'a>(document: &'a mut Value, path: &str) -> Result<&'a Value, &'static str> {
    static ABSENT: Value = Value::Null;
    let (parent, name) = locate(document, path)?;
    if parent.as_object().is_some_and(|map| !map.contains_key(&name)) {
        return Ok(&ABSENT);
    }
    Ok(&*child(parent, &name)?)
}

/// What holds the place that a path names, and the name of the place in there.
fn locate<'a>(document: &'a mut Value, path: &str) -> Result<(&'a mut Value, String), &'static str> {
    let unescape = |name: &str| name.replace("~1", "/").replace("~0", "~");
    let mut names = path.strip_prefix('/').ok_or(NOWHERE)?.split('/').map(unescape);
    let last = names.next_back().unwrap_or_default();
    let mut parent = document;
    for name in names {
        parent = child(parent, &name)?;
    }
    Ok((parent, last))
}

fn child<'a>(parent: &'a mut Value, name: &str) -> Result<&'a mut Value, &'static str> {
    match parent {
        Value::Object(map) => map.get_mut(name).ok_or(NOWHERE),
        Value::Array(list) => {
            let at = place(name, list.len())?;
            list.get_mut(at).ok_or(NOWHERE)
        }
        _ => Err(NOWHERE),
    }
}

/// Which of so many places an index names.
fn place(index: &str, places: usize) -> Result<usize, &'static str> {
    let at = match index.strip_prefix('-') {
        Some(back) => back.parse::<usize>().ok().and_then(|back| places.checked_sub(back)),
        None => index.parse::<usize>().ok(),
    };
    at.filter(|at| *at < places).ok_or(NOWHERE)
}

fn levels(path: &str) -> usize {
    path.matches('/').count()
}
