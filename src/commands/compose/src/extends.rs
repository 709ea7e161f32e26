//! `extends`: a service that starts from another, of its own file or of a second one.

use serde_json::{Value, json};

use crate::document::{Document, Reader};
use crate::merge::merge;
use crate::node::weight;
use crate::{Error, Variables, keys, paths};

/// Length of a chain of `extends`.
const MAX_EXTENDS: usize = 32;

/// The value of a prepared document, with each service merged over the one that it extends.
pub fn resolve(document: &Document, variables: &Variables, reader: &Reader<'_>) -> Result<Value, Error> {
    let mut value = document.value.clone();
    for (name, service) in paths::entries(&mut value, "services") {
        *service = extended(name, document, variables, reader, 0)?;
    }
    Ok(value)
}

fn extended(
    name: &str,
    document: &Document,
    variables: &Variables,
    reader: &Reader<'_>,
    depth: usize,
) -> Result<Value, Error> {
    if depth > 0 {
        reader.log.charge(format_args!("services.{name}"), weight(&document.value["services"][name]))?;
    }
    let mut service = document.value["services"][name].clone();
    let extends = service.as_object_mut().and_then(|service| service.remove("extends"));
    let Some(extends) = extends.filter(|extends| !extends.is_null()) else { return Ok(service) };
    let location = format!("services.{name}.extends");
    if depth == MAX_EXTENDS {
        return Err(Error::new(location, "services extend each other in a cycle"));
    }
    keys::find_unknown(&json!({"services": {name: {"extends": extends}}}), reader.log);
    for (key, _) in extends.as_object().into_iter().flatten() {
        if key != "service" && key != "file" {
            reader.log.warn(&format!("{location}.{key}"), "not carried over");
        }
    }
    let other = match &extends["file"] {
        Value::Null => None,
        Value::String(path) => Some(read(&format!("{location}.file"), path, variables, reader)?),
        _ => return Err(Error::new(format!("{location}.file"), "expected a path")),
    };
    let source = other.as_ref().unwrap_or(document);
    let base = extends.as_str().or(extends["service"].as_str());
    let base = base.filter(|base| source.value["services"].get(*base).is_some());
    let base = base.ok_or_else(|| Error::new(location, "no such service"))?;
    let mut base = extended(base, source, variables, reader, depth + 1)?;
    document.tags.clear(&mut base, &["services", name]);
    merge(&mut base, service);
    Ok(base)
}

fn read(location: &str, path: &str, variables: &Variables, reader: &Reader<'_>) -> Result<Document, Error> {
    let Ok([mut document]) = <[Document; 1]>::try_from(reader.read(location, path)?) else {
        return Err(Error::new(location, format!("{path} must hold exactly one YAML document")));
    };
    document.prepare(&paths::parent(path), variables, reader.log)?;
    Ok(document)
}
