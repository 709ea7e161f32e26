//! The settings that live in the cluster (docs/operate/cluster-settings.md): one document in the
//! shape of `server.yaml`, which each master merges under its own file when it starts.

mod change;
mod compare;
mod document;
mod local;

use std::path::{Path, PathBuf};

use serde_json::Value;

pub use self::compare::compared_sections;
pub use self::document::{ClusterSettings, OWN_FILES, SECTIONS, file_options, keep_machine_options};
pub use self::local::{LocalCopy, Trial, inherit, local, propose, write_files};
use crate::server::ServerConfig;
use crate::{ConfigError, Source};

/// Merges settings, by default the master's local copy, under the document of its file.
/// `data_dir` overrides the document's. Returns the options in which the file wins.
pub fn merge(document: &mut Value, data_dir: Option<&Path>, settings: Option<&ClusterSettings>) -> Vec<String> {
    let named = document.get("dataDir").and_then(Value::as_str).map(PathBuf::from);
    let Some(data_dir) = data_dir.or(named.as_deref()) else { return Vec::new() };
    let settings = settings.cloned().unwrap_or_else(|| local(data_dir));
    let overridden = settings.overridden_by(document);
    settings.underlay(document, data_dir);
    overridden
}

/// Reads a master's file together with its copy of the cluster's settings, without checking the result.
pub fn read_effective(path: &Path) -> Result<ServerConfig, ConfigError> {
    Source::read(path, &[])?.parse_with(|mut document| {
        merge(&mut document, None, None);
        ServerConfig::parse(document)
    })
}

#[cfg(test)]
mod tests;
