//! From the text of Compose files to one document: interpolated, with `extends`
//! resolved, and merged.

use std::path::Path;

use barque_api::schema::Limits;
use barque_api::yaml::decode_yaml_verbatim;
use barque_input::yaml::{STANDARD_TAGS, events};
use granit_parser::{Event, Options};
use serde_json::{Map, Value};

use crate::dotenv::EnvFile;
use crate::interpolate::Interpolator;
use crate::node::Log;
use crate::{Error, Files, Input, Variables};

/// The variable that holds the project's name.
pub const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
/// Mappings of a service that may be written as lists of `key=value`.
const LISTED_MAPPINGS: [&str; 7] =
    ["/environment", "/labels", "/annotations", "/sysctls", "/depends_on", "/networks", "/deploy/labels"];
/// Lists that an override replaces. It appends to all others.
const REPLACED_LISTS: [&str; 3] = ["command", "entrypoint", "test"];
/// Lists of a service that may be written as a single value.
const SHORT_LISTS: [&str; 4] = ["env_file", "tmpfs", "dns", "dns_search"];
/// Length of a chain of `extends`.
const MAX_EXTENDS: usize = 32;
const FLATTEN: &str = "not supported; run `docker compose config` and apply its output";

/// Whether a YAML document is a Compose file rather than a Kubernetes object.
pub fn is_compose(document: &Value) -> bool {
    let has = |key: &str| document.get(key).is_some();
    !has("kind") && !has("apiVersion") && ["services", "include", "volumes", "secrets", "configs"].into_iter().any(has)
}

pub fn load(input: &Input, files: &dyn Files, log: &Log) -> Result<(Value, Variables), Error> {
    let mut variables = Variables::new();
    let default = input.env_files.is_empty().then_some(Path::new(".env"));
    for path in input.env_files.iter().map(|path| path.as_path()).chain(default) {
        EnvFile { path, required: default.is_none(), raw: false }.read(
            files,
            &input.environment,
            &mut variables,
            log,
        )?;
    }
    variables.extend(input.environment.clone());

    let mut documents = Vec::new();
    for (name, text) in &input.sources {
        documents.extend(parse(name, text)?);
    }
    if variables.get(PROJECT_NAME).is_none_or(String::is_empty) {
        let name = match documents.iter().rev().find_map(|document| document["name"].as_str()) {
            Some(name) => Interpolator { scopes: &[&variables], log }.text(name, "name")?,
            None => input.directory_name.to_lowercase(),
        };
        variables.insert(PROJECT_NAME.to_owned(), name);
    }
    let mut merged = Value::Null;
    for mut document in documents {
        Interpolator { scopes: &[&variables], log }.document(&mut document, "")?;
        if let Some(Value::Object(services)) = document.get_mut("services") {
            for (name, service) in &mut *services {
                normalize(name, service)?;
            }
            let written = services.clone();
            for (name, service) in services {
                *service = extended(name, &written, 0)?;
            }
        }
        merge(&mut merged, document, "");
    }
    if !merged["include"].is_null() {
        return Err(Error::new("include", FLATTEN));
    }
    if merged["services"].as_object().is_none_or(Map::is_empty) {
        return Err(Error::new("services", "expected a mapping with at least one service"));
    }
    Ok((merged, variables))
}

fn parse(name: &str, text: &str) -> Result<Vec<Value>, Error> {
    let documents =
        decode_yaml_verbatim(text.as_bytes(), Limits::default()).map_err(|error| Error::new(name, error))?;
    if let Some(duplicate) = documents.iter().find_map(|document| document.duplicates.first()) {
        return Err(Error::new(name, duplicate));
    }
    for (event, span) in events(text, Options::default()).map_while(Result::ok) {
        if let Event::Scalar(.., Some(tag)) | Event::SequenceStart(.., Some(tag)) | Event::MappingStart(.., Some(tag)) =
            event
            && tag.suffix_in_namespace(STANDARD_TAGS).is_none()
        {
            let line = span.start.line();
            return Err(Error::new(name, format!("line {line}: tags such as !reset and !override are {FLATTEN}")));
        }
    }
    Ok(documents.into_iter().map(|document| document.value).collect())
}

/// Gives keys with two spellings the one in which they can be merged.
fn normalize(name: &str, service: &mut Value) -> Result<(), Error> {
    for pointer in LISTED_MAPPINGS {
        let Some(value) = service.pointer_mut(pointer) else { continue };
        let Some(items) = value.as_array() else { continue };
        let mut map = Map::new();
        for (index, item) in items.iter().enumerate() {
            let text = item.as_str().ok_or_else(|| {
                let location = format!("services.{name}{}[{index}]", pointer.replace('/', "."));
                Error::new(location, "expected NAME or NAME=value; quote it if it contains \": \"")
            })?;
            let (key, value) = text.split_once('=').map_or((text, Value::Null), |(key, value)| (key, value.into()));
            map.insert(key.to_owned(), value);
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

fn extended(name: &str, services: &Map<String, Value>, depth: usize) -> Result<Value, Error> {
    let mut service = services.get(name).cloned().unwrap_or_default();
    let Some(extends) = service.as_object_mut().and_then(|service| service.remove("extends")) else {
        return Ok(service);
    };
    let location = format!("services.{name}.extends");
    if !extends["file"].is_null() {
        return Err(Error::new(format!("{location}.file"), FLATTEN));
    }
    if depth == MAX_EXTENDS {
        return Err(Error::new(location, "services extend each other in a cycle"));
    }
    let base = extends.as_str().or(extends["service"].as_str()).filter(|base| services.contains_key(*base));
    let mut base = extended(base.ok_or_else(|| Error::new(location, "no such service"))?, services, depth + 1)?;
    merge(&mut base, service, "");
    Ok(base)
}

fn merge(base: &mut Value, over: Value, key: &str) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                merge(base.entry(key.as_str()).or_insert(Value::Null), value, &key);
            }
        }
        (Value::Array(base), Value::Array(over)) if !REPLACED_LISTS.contains(&key) => {
            base.retain(|item| !over.contains(item));
            base.extend(over);
        }
        (Value::Object(_) | Value::Array(_), Value::Null) => {}
        (base, over) => *base = over,
    }
}
