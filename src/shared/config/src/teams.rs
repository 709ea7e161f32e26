//! A master's section `teams`.

use serde::{Deserialize, Serialize};

/// How isolated namespaces share the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TeamsConfig {
    /// Whether a wildcard that a namespace uses without listing it owns the free names below it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wildcards_own_names: Option<bool>,
}
