//! A master's section `identities`.

use serde::{Deserialize, Serialize};

/// Who the built-in controllers, the scheduler and the nodes are to admission and audit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct IdentitiesConfig {
    /// Whether they have the users and groups that they have in Kubernetes, and are audited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<bool>,
}
