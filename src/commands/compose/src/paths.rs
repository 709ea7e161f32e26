//! Makes the paths of an included or extended file start at the project's directory.
//! This is lexical, as in Compose: links are not followed.

use serde_json::Value;

use crate::Error;

/// The project's directory.
pub const ROOT: &str = ".";

/// Whether this names a Git repository or another URL.
pub fn is_remote(path: &str) -> bool {
    path.contains("://") || path.starts_with("git@") || path.starts_with("github.com/")
}

/// `path` as seen from the project's directory, if it is written in `directory`.
/// A relative result starts with a dot, which tells a bind mount from a named volume.
pub fn join(directory: &str, path: &str) -> String {
    if path.starts_with(['/', '~']) || is_remote(path) {
        return path.to_owned();
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in directory.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| !matches!(*last, ".." | "~")) => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    match parts.first().copied() {
        _ if directory.starts_with('/') => format!("/{}", parts.join("/")),
        None => ROOT.to_owned(),
        Some(".." | "~") => parts.join("/"),
        Some(_) => format!("./{}", parts.join("/")),
    }
}

/// The directory of a file.
pub fn parent(file: &str) -> String {
    join(file, "..")
}

/// Rewrites the paths of a normalized document that are relative to `directory`.
pub fn rebase(document: &mut Value, directory: &str) -> Result<(), Error> {
    // The names of claims derive from the paths as they are written.
    if directory == ROOT {
        return Ok(());
    }
    let rebase_text = |value: Option<&mut Value>| {
        if let Some(Value::String(path)) = value {
            *path = join(directory, path);
        }
    };
    for section in ["secrets", "configs"] {
        for (_, definition) in entries(document, section) {
            rebase_text(definition.get_mut("file"));
        }
    }
    for (name, service) in entries(document, "services") {
        rebase_text(service.pointer_mut("/build/context"));
        rebase_text(service.pointer_mut("/extends/file"));
        for key in ["additional_contexts", "ssh"] {
            for (_, value) in service.get_mut("build").map(|build| entries(build, key)).unwrap_or_default() {
                if value.as_str().is_some_and(|path| !path.is_empty() && !path.starts_with("service:")) {
                    rebase_text(Some(value));
                }
            }
        }
        for item in items(service, "env_file") {
            rebase_text(if item.is_string() { Some(item) } else { item.get_mut("path") });
        }
        for item in items(service, "volumes") {
            let Some((source, rest)) = relative_bind(item) else { continue };
            if directory.starts_with('/') {
                let why = format!("{source} would become a path on the nodes; name {directory} by a relative path");
                return Err(Error::new(format!("services.{name}.volumes"), why));
            }
            let source = join(directory, source);
            match rest.map(|rest| format!("{source}:{rest}")) {
                Some(text) => *item = Value::String(text),
                None => item["source"] = Value::String(source),
            }
        }
    }
    Ok(())
}

/// The source of a bind mount if it is relative, and in the short syntax what follows it.
fn relative_bind(item: &Value) -> Option<(&str, Option<&str>)> {
    if let Some(text) = item.as_str() {
        let (source, rest) = text.split_once(':')?;
        return source.starts_with('.').then_some((source, Some(rest)));
    }
    let source = item["source"].as_str()?;
    (item["type"] == "bind" && !source.is_empty() && !source.starts_with(['/', '~'])).then_some((source, None))
}

/// The entries of the mapping at `key`, if there is one.
pub fn entries<'v>(value: &'v mut Value, key: &str) -> Vec<(&'v String, &'v mut Value)> {
    value.get_mut(key).and_then(Value::as_object_mut).into_iter().flatten().collect()
}

/// The items of the list at `key`. A single value counts as a list of one.
fn items<'v>(value: &'v mut Value, key: &str) -> &'v mut [Value] {
    match value.get_mut(key) {
        Some(Value::Array(items)) => items.as_mut_slice(),
        Some(item) => std::slice::from_mut(item),
        None => &mut [],
    }
}
