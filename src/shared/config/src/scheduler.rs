//! A master's section `scheduler`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// `scheduler` in a master's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SchedulerConfig {
    /// A file with a `KubeSchedulerConfiguration`: profiles, plugins, weights.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_file: Option<PathBuf>,
}
