//! The section `notifications`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Where findings are sent; see docs/reference/receivers.md.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NotificationsConfig {
    /// The receivers, with their credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receivers_file: Option<PathBuf>,
    /// CAs to trust besides the machine's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}
