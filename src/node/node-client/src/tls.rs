//! Certificates from files, for sessions.

use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_config::AgentError;
use barque_pki::handshake::Verifier;
use serde::{Deserialize, Serialize};
use tonic::transport::{ClientTlsConfig, Endpoint, Identity};

/// Time to reach a master that is alive.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 window of one stream, in bytes: an assignment must not stall.
const STREAM_WINDOW: u32 = 1 << 20;

/// Certificates as PEM files; read again for every new connection.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Tls {
    /// The cluster's certificate authority.
    pub ca: PathBuf,
    /// The agent's certificate, with client and server use.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// Name that every master's certificate carries.
    pub server_name: String,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            ca: PathBuf::from("/etc/barque/ca.crt"),
            cert: PathBuf::from("/etc/barque/agent.crt"),
            key: PathBuf::from("/etc/barque/agent.key"),
            server_name: "barque-master".to_owned(),
        }
    }
}

/// As [`pem`], with the file named in the error.
pub fn read(path: &Path) -> Result<Vec<u8>, AgentError> {
    pem(path).map_err(AgentError::file("read", path))
}

/// A PEM file as UTF-8. Text around its blocks may be in any encoding.
pub fn pem(path: &Path) -> std::io::Result<Vec<u8>> {
    let bytes = std::fs::read(path)?;
    Ok(barque_input::text::decode(&bytes).map_or(bytes, String::into_bytes))
}

/// An endpoint of a master, ready to connect with the agent's certificate. It sends
/// no pings, which thousands of nodes would make dear: every call has a deadline, and
/// a session misses the answers to its heartbeats.
pub(crate) fn endpoint(tls: &Tls, address: &str) -> Result<Endpoint, AgentError> {
    let roots = barque_pki::handshake::roots(&read(&tls.ca)?)
        .map_err(|error| AgentError::Certificates { what: "CA bundle", problem: error.to_string() })?;
    let config = ClientTlsConfig::new()
        .domain_name(tls.server_name.clone())
        .timeout(CONNECT_TIMEOUT)
        .identity(Identity::from_pem(read(&tls.cert)?, read(&tls.key)?));
    let endpoint = Endpoint::from_shared(format!("https://{address}")).map_err(AgentError::Tls)?;
    Ok(endpoint
        .tls_config_with_verifier(config, Verifier::control_plane(roots))
        .map_err(AgentError::Tls)?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(STREAM_WINDOW * 8))
}
