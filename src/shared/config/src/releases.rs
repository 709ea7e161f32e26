//! A master's section `releases`.

use serde::{Deserialize, Serialize};

/// What `barque apply` does and checks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ReleasesConfig {
    /// Whether an apply restarts workloads whose configuration it changes, refuses taken ports, fails if its
    /// Services, Ingresses or claims do not work, and runs the hooks of 0.3.0 in Helm's phases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strict: Option<bool>,
}
