//! Options given by flag or environment, laid over a configuration file.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use crate::server::ServerConfig;
use crate::{ConfigError, Source, migrate};

/// What a master runs with, by the names that `--set` takes. Secrets are not
/// among it: a configuration only names their files.
#[must_use]
pub fn flags(config: &ServerConfig) -> BTreeMap<String, String> {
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
    let mut effective = config.with_effective_values();
    effective.ingress.enabled = Some(config.ingress.is_enabled());
    effective.load_balancers.enabled = Some(config.serves_load_balancers());
    add("", &effective.document(), &mut all);
    migrate::add_flags(&mut all);
    all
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
        let mut master = ServerConfig::parse(crate::document(&sample("single-node.yaml")).unwrap()).unwrap();
        master.settle();
        crate::MasterOverlay::read(&sample("dev-overlay.yaml")).unwrap().apply(&mut master).unwrap();
        master.check().unwrap();
        assert_eq!(master.log.level, "info,openraft=error,h2=warn");
    }

    #[test]
    fn what_is_in_force_has_the_names_of_options() {
        let yaml = "{id: 2, name: m2, dataDir: /d, api: {listen: '0.0.0.0:1'}, cluster: {listen: '0.0.0.0:2'}, \
                    tls: {ca: a, certificate: b, key: c}}";
        let all = flags(&serde_yaml::from_str(yaml).unwrap());
        for (option, value) in [
            ("id", "2"),
            ("api.listen", "0.0.0.0:1"),
            ("auth.anonymous", "false"),
            ("failover.rebalance", "true"),
            ("backup.volumes.verifyEveryMinutes", "1440"),
            ("ingress.enabled", "false"),
            ("ports.allAddresses", "false"),
            ("defaults", "4"),
            ("traefik.strict", "true"),
        ] {
            assert_eq!(all.get(option).map(String::as_str), Some(value), "{option}");
        }
        assert!(!all.contains_key("audit"), "nothing is said of what is not set");
    }
}
