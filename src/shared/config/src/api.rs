//! `api`: the listener for clients.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// Towards clients.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApiConfig {
    /// Address to listen on, as in `0.0.0.0:6443`.
    pub listen: SocketAddr,
    /// Address at which clients reach this master: its URL among the members, and
    /// an endpoint of the Service `default/kubernetes`. By default the address it
    /// listens on or, if it listens on all, the host of `cluster.advertise`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<SocketAddr>,
}
