//! Reads configuration files.

use std::path::Path;

use crate::error::ConfigError;
use crate::source::Source;

/// Reads a YAML file as a JSON document: the shapes of configurations are
/// described in JSON's terms.
pub fn document(path: &Path) -> Result<serde_json::Value, ConfigError> {
    Source::read(path, &[])?.parse()
}
