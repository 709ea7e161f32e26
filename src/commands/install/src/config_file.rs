//! Writes configuration files, with or without the options that have their default.

use std::path::Path;

use barque_process::files::{self, FileError};
use serde_json::Value;

/// Written even at its default: objects depend on it, so a later default must not change it.
const PINNED: &str = "/services/clusterIpRange";

/// Which options a file gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// All, for scripts that edit them in place.
    Full,
    /// Those that differ from the default, so that an upgrade can improve the rest.
    Chosen,
}

/// Writes a configuration; `parse` gives a document its meaning.
pub(crate) fn write<T: PartialEq>(
    path: &Path,
    config: &impl serde::Serialize,
    detail: Detail,
    parse: impl Fn(Value) -> Option<T>,
) -> Result<(), FileError> {
    let text = if detail == Detail::Chosen
        && let Ok(mut document) = serde_json::to_value(config)
        && let Some(meant) = parse(document.clone())
    {
        prune(&mut document, "", &|shorter: &Value| parse(shorter.clone()).as_ref() == Some(&meant));
        serde_yaml::to_string(&document)
    } else {
        serde_yaml::to_string(config)
    };
    let text =
        text.map_err(|error| FileError { action: "encode", path: path.into(), source: std::io::Error::other(error) })?;
    files::write(path, format!("# Every option is explained in docs/reference/configuration.md.\n{text}").as_bytes())
}

/// Removes each key below the JSON pointer `at` without which the document means the same.
fn prune(document: &mut Value, at: &str, means_the_same: &dyn Fn(&Value) -> bool) {
    let Some(section) = document.pointer(at).and_then(Value::as_object).cloned() else { return };
    for key in section.keys() {
        let pointer = format!("{at}/{key}");
        let mut shorter = document.clone();
        if let Some(section) = shorter.pointer_mut(at).and_then(Value::as_object_mut) {
            section.retain(|name, _| name != key);
        }
        if !Path::new(PINNED).starts_with(&pointer) && means_the_same(&shorter) {
            *document = shorter;
        } else {
            prune(document, &pointer, means_the_same);
        }
    }
}
