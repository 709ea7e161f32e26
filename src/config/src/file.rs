//! Reads configuration files.

use std::path::Path;

use barque_process::files;

use crate::error::ConfigError;

/// Reads a YAML file as a JSON document: the shapes of configurations are
/// described in JSON's terms.
pub fn document(path: &Path) -> Result<serde_json::Value, ConfigError> {
    let text = files::read_text(path)?;
    serde_yaml::from_str(&text).map_err(|source| ConfigError::Syntax { path: path.into(), source })
}

pub(crate) fn parse<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, ConfigError> {
    serde_json::from_value(document(path)?).map_err(|source| ConfigError::Shape { path: path.into(), source })
}
