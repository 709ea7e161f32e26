//! `cluster` and `members`: how masters reach each other.

use std::net::SocketAddr;

use barque_model::member::MemberRole;
use serde::{Deserialize, Serialize};

/// Towards other masters and agents.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterConfig {
    /// Address to listen on, as in `0.0.0.0:6444`.
    pub listen: SocketAddr,
    /// `host:port` at which others reach it; by default what `members` says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

/// One master of a new cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MemberConfig {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` of its cluster listener, as others reach it.
    pub address: String,
    /// Failure zone it stands in, "" for none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// `voter`, `learner` or `witness`.
    #[serde(default)]
    pub role: MemberRole,
}

/// An address that others cannot reach anything at.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a host name or address: give it without a port, as in 10.0.0.1 or m1.example.com")]
pub struct AdvertisedError(String);

/// `host:port` of a host name or address.
///
/// # Errors
/// When it is neither.
pub fn advertised(host: &str, port: u16) -> Result<String, AdvertisedError> {
    if host.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok(format!("[{host}]:{port}"));
    }
    let valid = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.');
    if valid { Ok(format!("{host}:{port}")) } else { Err(AdvertisedError(host.to_owned())) }
}
