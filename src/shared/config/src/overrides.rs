//! Options given by flag or environment, laid over a configuration file.

use std::collections::BTreeMap;
use std::path::Path;

use barque_settings::{ConfigError, Source};
use serde_json::Value;

pub use crate::compat::{in_force, in_force_extended};
use crate::master::MasterConfig;

/// What a master runs with, by the names that `--set` takes. Secrets are not
/// among it: a configuration only names their files.
#[must_use]
pub fn flags(config: &MasterConfig) -> BTreeMap<String, String> {
    fn add(path: &str, value: &Value, into: &mut BTreeMap<String, String>) {
        match value {
            Value::Null => {}
            Value::Object(options) => {
                for (name, value) in options {
                    let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                    add(&path, value, into);
                }
            }
            Value::String(text) => {
                into.insert(path.to_owned(), text.clone());
            }
            other => {
                into.insert(path.to_owned(), other.to_string());
            }
        }
    }
    let mut all = BTreeMap::new();
    add("", &config.document(), &mut all);
    all
}

/// The error for a file with unknown options or values of the wrong type.
pub fn shape(path: &Path, source: serde_json::Error) -> ConfigError {
    ConfigError::Shape { path: path.into(), source }
}

/// Reads a file and applies `OPTION=VALUE` overrides to it.
pub fn read_with(path: &Path, sets: &[String]) -> Result<Value, ConfigError> {
    Source::read(path, sets)?.parse()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn sample(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs").join(name)
    }

    #[test]
    fn the_sample_overlay_leaves_a_master_valid() {
        let mut master = MasterConfig::parse(crate::document(&sample("single-node.yaml")).unwrap()).unwrap();
        master.settle();
        crate::MasterOverlay::read(&sample("dev-overlay.yaml")).unwrap().apply(&mut master);
        master.check().unwrap();
        assert_eq!(master.log.level, "info,openraft=error,h2=warn");
    }

    #[test]
    fn what_is_in_force_has_the_names_of_options() {
        let yaml = "{id: 2, name: m2, dataDir: /d, api: {listen: '0.0.0.0:1'}, cluster: {listen: '0.0.0.0:2'}, \
                    tls: {ca: a, certificate: b, key: c}}";
        let all = in_force(&serde_yaml::from_str(yaml).unwrap());
        for (option, value) in [("id", "2"), ("api.listen", "0.0.0.0:1"), ("auth.anonymous", "false")] {
            assert_eq!(all.get(option).map(String::as_str), Some(value), "{option}");
        }
        assert!(!all.contains_key("audit"), "nothing is said of what is not set");
    }
}
