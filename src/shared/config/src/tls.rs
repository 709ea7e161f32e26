//! `tls` and `frontProxy`: certificate files.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Certificate files, PEM.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TlsConfig {
    /// The cluster's authority.
    pub ca: PathBuf,
    /// The authority's key, with which this master signs certificates of
    /// masters that join; without it `ca.key` next to `ca`, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_key: Option<PathBuf>,
    /// This process's certificate.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// Certificate files of the front proxy, PEM.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FrontProxyConfig {
    /// Its authority: not the cluster's, as whoever has a certificate of it
    /// may speak for everybody.
    pub ca: PathBuf,
    /// The certificate.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}
