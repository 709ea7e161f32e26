//! An agent's configuration file.

use std::path::Path;

use barque_input::from_value;
use barque_settings::{ConfigError, LogConfig, Source};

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
        source.abbreviating("runtime", &["docker", "simulated"]).parse_with(|mut document| {
            let log = document.as_object_mut().and_then(|map| map.remove("log"));
            let log = log.map(from_value::<LogConfig>).transpose().map_err(|problem| problem.within("log"))?;
            let mut config = Self { options: from_value(document)?, log: log.unwrap_or_default() };
            for master in &mut config.options.masters {
                if let Some(address) = master.strip_prefix("https://") {
                    *master = address.trim_end_matches('/').into();
                }
            }
            finish(&mut config)?;
            Ok(config)
        })
    }

    /// Reads what stands in a file.
    ///
    /// # Errors
    /// When a field is unknown or has the wrong type.
    pub fn from_document(mut document: serde_json::Value) -> Result<Self, serde_json::Error> {
        let log = document.as_object_mut().and_then(|map| map.remove("log"));
        Ok(Self {
            options: serde_json::from_value(document)?,
            log: log.map(serde_json::from_value).transpose()?.unwrap_or_default(),
        })
    }

    /// The document of a file with this configuration.
    #[must_use]
    pub fn to_document(&self) -> serde_json::Value {
        let mut document = serde_json::to_value(&self.options).expect("options are plain data");
        document["log"] = serde_json::to_value(&self.log).expect("options are plain data");
        document
    }
}
