//! An agent's configuration file.

use std::path::Path;

use barque_input::{Problem, from_value};
use barque_settings::extensions::{self, AgentExtensions};
use barque_settings::{ConfigError, LogConfig, Source};

/// The option whose default depends on the generation, as a JSON pointer.
const LEASE: &str = "/fencing/leaseSeconds";

/// An agent's configuration (`barque agent --config FILE`).
#[derive(Debug, Clone, PartialEq)]
pub struct AgentConfig {
    /// Everything but the log; its fields stand at the top of the file.
    pub options: barque_node::Options,
    /// Log output, `log` in the file.
    pub log: LogConfig,
}

impl AgentConfig {
    /// Reads a file with `OPTION=VALUE` overrides, without validating the result.
    pub fn read(path: &Path, sets: &[String]) -> Result<Self, ConfigError> {
        Self::parse_with(Source::read(path, sets)?, |_| Ok(()))
    }

    /// Deserializes a file and lets `finish` adjust and validate it.
    pub fn parse_with(
        source: Source,
        finish: impl Fn(&mut Self) -> Result<(), ConfigError>,
    ) -> Result<Self, ConfigError> {
        Ok(Self::parse_extended(source, finish)?.0)
    }

    /// As [`Self::parse_with`], with the later options in the file.
    pub fn parse_extended(
        source: Source,
        finish: impl Fn(&mut Self) -> Result<(), ConfigError>,
    ) -> Result<(Self, AgentExtensions), ConfigError> {
        let parse_released = |document: serde_json::Value| {
            let mut config = parse_document(document)?;
            for master in &mut config.options.masters {
                if let Some(address) = master.strip_prefix("https://") {
                    *master = address.trim_end_matches('/').into();
                }
            }
            finish(&mut config)?;
            Ok(config)
        };
        let source = source.abbreviating("runtime", &["docker", "simulated"]);
        source.parse_with(|document| extensions::parse(document, parse_released))
    }

    /// Reads what stands in a file.
    ///
    /// # Errors
    /// When a field is unknown or has the wrong type.
    pub fn from_document(mut document: serde_json::Value) -> Result<Self, serde_json::Error> {
        let log = document.as_object_mut().and_then(|map| map.remove("log"));
        let has_lease = document.pointer(LEASE).is_some();
        Ok(Self {
            options: with_lease(serde_json::from_value(document)?, has_lease),
            log: log.map(serde_json::from_value).transpose()?.unwrap_or_default(),
        })
    }

    /// As [`Self::from_document`], with the later options.
    pub fn from_extended_document(document: serde_json::Value) -> Result<(Self, AgentExtensions), Problem> {
        extensions::parse(document, parse_document)
    }

    /// As [`Self::to_document`], with the later options.
    pub fn to_extended_document(&self, later: &AgentExtensions) -> serde_json::Value {
        extensions::document(&self.to_document(), later)
    }

    /// The document of a file with this configuration.
    #[must_use]
    pub fn to_document(&self) -> serde_json::Value {
        let mut document = serde_json::to_value(&self.options).expect("options are plain data");
        document["log"] = serde_json::to_value(&self.log).expect("options are plain data");
        // Whether the section can be left out depends on the generation.
        if self.options.fencing != self.options.default_fencing() {
            document["fencing"] = serde_json::to_value(&self.options.fencing).expect("options are plain data");
        } else if let Some(map) = document.as_object_mut() {
            map.retain(|key, _| key != "fencing");
        }
        document
    }
}

fn parse_document(mut document: serde_json::Value) -> Result<AgentConfig, Problem> {
    let log = document.as_object_mut().and_then(|map| map.remove("log"));
    let log = log.map(from_value::<LogConfig>).transpose().map_err(|problem| problem.within("log"))?;
    let has_lease = document.pointer(LEASE).is_some();
    Ok(AgentConfig { options: with_lease(from_value(document)?, has_lease), log: log.unwrap_or_default() })
}

fn with_lease(mut options: barque_node::Options, has_lease: bool) -> barque_node::Options {
    if !has_lease {
        options.fencing.lease_seconds = options.default_fencing().lease_seconds;
    }
    options
}

#[cfg(test)]
mod tests {
    use barque_settings::Defaults;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_lease_follows_the_generation_unless_it_is_set() {
        for (document, seconds) in [
            (json!({}), 20),
            (json!({"defaults": 4}), 10),
            (json!({"defaults": 4, "fencing": {"watchdog": "off"}}), 10),
            (json!({"defaults": 4, "fencing": {"leaseSeconds": 20}}), 20),
        ] {
            let config = AgentConfig::from_document(document).unwrap();
            assert_eq!(config.options.fencing.lease_seconds, seconds);
            assert_eq!(AgentConfig::from_document(config.to_document()).unwrap(), config);
        }
    }

    /// Keeps out a duplicate key in the files of operators who append a `fencing` section.
    #[test]
    fn a_new_node_has_no_fencing_section() {
        for (cluster, recorded) in [(Defaults::V3, None), (Defaults::V4, Some(json!(4)))] {
            let options = barque_node::Options::default().with_defaults(cluster);
            let document = AgentConfig { options, log: LogConfig::default() }.to_document();
            assert_eq!((document.get("fencing"), document.get("defaults")), (None, recorded.as_ref()));
        }
    }
}
