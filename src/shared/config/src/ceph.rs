//! The section `volumes.ceph`.

use std::path::PathBuf;

use serde::{Deserialize, Deserializer, Serialize};

/// The Ceph behind the StorageClass `ceph`; see docs/applications/ceph.md.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CephConfig {
    /// Host names or addresses, each with an optional port.
    #[serde(deserialize_with = "monitors")]
    pub monitors: Vec<String>,
    /// The pool of classes that name none.
    pub pool: String,
    /// Without `client.`.
    #[serde(default = "default_user")]
    pub user: String,
    /// The user's key, or a keyring that has it.
    pub key_file: PathBuf,
}

fn default_user() -> String {
    "barque".to_owned()
}

/// Also takes one text with commas or spaces, as `mon_host` in `ceph.conf`.
fn monitors<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected the monitors' addresses, such as 192.0.2.1,192.0.2.2")]
    enum Monitors {
        List(Vec<String>),
        Text(String),
    }
    Ok(match Monitors::deserialize(deserializer)? {
        Monitors::List(list) => list,
        Monitors::Text(text) => text.split([',', ' ']).filter(|it| !it.is_empty()).map(str::to_owned).collect(),
    })
}
