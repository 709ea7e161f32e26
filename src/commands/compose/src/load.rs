//! From the text of Compose files to one document: interpolated, with `include`
//! and `extends` resolved, and merged.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::document::{Document, Reader};
use crate::dotenv::EnvFile;
use crate::include::Include;
use crate::interpolate::Interpolator;
use crate::merge::merge;
use crate::node::Log;
use crate::{Error, Files, Input, Variables, extends, keys, paths};

/// The variable that holds the project's name.
pub const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
/// Nesting of `include`.
const MAX_INCLUDES: usize = 32;

/// Whether a YAML document is a Compose file rather than a Kubernetes object.
pub fn is_compose(document: &Value) -> bool {
    let has = |key: &str| document.get(key).is_some();
    !has("kind") && !has("apiVersion") && ["services", "include", "volumes", "secrets", "configs"].into_iter().any(has)
}

/// The documents as they are written, and the variables with the project's name.
pub fn open(input: &Input, reader: &Reader<'_>) -> Result<(Vec<Document>, Variables), Error> {
    let mut variables = read_variables(&input.env_files, Path::new(".env"), &input.environment, reader)?;
    let mut documents = Vec::new();
    for (name, text) in &input.sources {
        documents.extend(Document::parse(name, text)?);
    }
    if variables.get(PROJECT_NAME).is_none_or(String::is_empty) {
        let name = match documents.iter().rev().find_map(|document| document.value["name"].as_str()) {
            Some(name) => Interpolator { scopes: &[&variables], log: reader.log }.text(name, "name")?,
            None => input.directory_name.to_lowercase(),
        };
        variables.insert(PROJECT_NAME.to_owned(), name);
    }
    Ok((documents, variables))
}

pub fn load(input: &Input, files: &dyn Files, log: &Log) -> Result<(Value, Variables), Error> {
    let reader = Reader::new(files, log);
    let (documents, variables) = open(input, &reader)?;
    let merged = project(documents, paths::ROOT, &variables, &reader, 0)?;
    if merged["services"].as_object().is_none_or(Map::is_empty) {
        return Err(Error::new("services", "expected a mapping with at least one service"));
    }
    keys::find_unknown(&merged, log);
    Ok((merged, variables))
}

/// The variables of `env_files`, or without any those of `default`. The `outer` ones win.
pub fn read_variables(
    env_files: &[PathBuf],
    default: &Path,
    outer: &Variables,
    reader: &Reader<'_>,
) -> Result<Variables, Error> {
    let mut variables = Variables::new();
    let required = !env_files.is_empty();
    for path in env_files.iter().map(PathBuf::as_path).chain((!required).then_some(default)) {
        EnvFile { path, required, raw: false }.read(reader.files, outer, &mut variables, reader.log)?;
    }
    reader.log.charge(default.display(), outer.iter().map(|(name, value)| name.len() + value.len()).sum())?;
    variables.extend(outer.clone());
    Ok(variables)
}

/// Merges the documents of the main project or an included one. Each overrides what it includes.
fn project(
    documents: Vec<Document>,
    directory: &str,
    variables: &Variables,
    reader: &Reader<'_>,
    depth: usize,
) -> Result<Value, Error> {
    let mut merged = Value::Null;
    for mut document in documents {
        document.prepare(directory, variables, reader.log)?;
        let mut imported = Value::Null;
        for include in Include::take_all(&mut document.value, directory, reader.log)? {
            if depth == MAX_INCLUDES {
                let why = format!("files include each other in a cycle, through {}", include.files.join(", "));
                return Err(Error::new("include", why));
            }
            let mut documents = Vec::new();
            for path in &include.files {
                documents.extend(reader.read("include", path)?);
            }
            let default = paths::join(&include.directory, ".env");
            let variables = read_variables(&include.env_files, Path::new(&default), variables, reader)?;
            let included = project(documents, &include.directory, &variables, reader, depth + 1)?;
            include.import(included, &variables, &mut imported, reader.log)?;
        }
        document.tags.clear(&mut imported, &[]);
        merge(&mut imported, document.value.take());
        document.value = imported;
        document.tags.clear(&mut merged, &[]);
        merge(&mut merged, extends::resolve(&document, variables, reader)?);
    }
    Ok(merged)
}
