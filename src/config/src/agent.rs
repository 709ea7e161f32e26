//! An agent's configuration file.

use crate::telemetry::LogConfig;

/// An agent's configuration (`barque agent --config FILE`).
#[derive(Debug, Clone, PartialEq)]
pub struct AgentConfig {
    /// Everything but the log; its fields stand at the top of the file.
    pub options: barque_agent::Options,
    /// Log output, `log` in the file.
    pub log: LogConfig,
}

impl AgentConfig {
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
