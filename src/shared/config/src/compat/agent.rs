//! The released form of [`NodeConfig`].

use std::path::Path;

use barque_input::Problem;
use barque_node_client::NodeConfig;
use barque_settings::extensions::AgentExtensions;
use barque_settings::{ConfigError, LogConfig, Source};

/// An agent's configuration (`barque agent --config FILE`).
#[derive(Debug, Clone, PartialEq)]
pub struct AgentConfig {
    /// Everything but the log; its fields stand at the top of the file.
    pub options: barque_node_client::Options,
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
        let loaded = NodeConfig::load(source, |whole| {
            let (mut config, _) = split(whole.clone());
            finish(&mut config)?;
            (whole.options, whole.log) = (config.options, config.log);
            Ok(())
        });
        loaded.map(split)
    }

    /// Reads what stands in a file.
    ///
    /// # Errors
    /// When a field is unknown or has the wrong type.
    pub fn from_document(mut document: serde_json::Value) -> Result<Self, serde_json::Error> {
        let log = document.as_object_mut().and_then(|map| map.remove("log"));
        let has_lease = document.pointer("/fencing/leaseSeconds").is_some();
        Ok(Self {
            options: with_lease(serde_json::from_value(document)?, has_lease),
            log: log.map(serde_json::from_value).transpose()?.unwrap_or_default(),
        })
    }

    /// As [`Self::from_document`], with the later options.
    pub fn from_extended_document(document: serde_json::Value) -> Result<(Self, AgentExtensions), Problem> {
        NodeConfig::parse(document).map(split)
    }

    /// As [`Self::to_document`], with the later options.
    pub fn to_extended_document(&self, later: &AgentExtensions) -> serde_json::Value {
        let mut whole = NodeConfig::from(self.options.clone());
        whole.log.clone_from(&self.log);
        whole.mount_namespaces = later.mount_namespaces;
        whole.provider_id.clone_from(&later.provider_id);
        whole.document()
    }

    /// The document of a file with this configuration.
    #[must_use]
    pub fn to_document(&self) -> serde_json::Value {
        self.to_extended_document(&AgentExtensions::default())
    }
}

fn split(whole: NodeConfig) -> (AgentConfig, AgentExtensions) {
    let mut later = AgentExtensions::default();
    (later.mount_namespaces, later.provider_id) = (whole.mount_namespaces, whole.provider_id);
    (AgentConfig { options: whole.options, log: whole.log }, later)
}

fn with_lease(mut options: barque_node_client::Options, has_lease: bool) -> barque_node_client::Options {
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
            let options = barque_node_client::Options::default().with_defaults(cluster);
            let document = AgentConfig { options, log: LogConfig::default() }.to_document();
            assert_eq!((document.get("fencing"), document.get("defaults")), (None, recorded.as_ref()));
        }
    }
}
