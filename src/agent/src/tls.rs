//! Certificates from files, for sessions.

use std::path::Path;
use std::time::Duration;

use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::error::AgentError;
use crate::options::Tls;

/// Time to reach a master that is alive.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection that carries nothing is probed this often. It is longer than the
/// longest heartbeat period as shipped: a session notices a silent master by
/// itself, and thousands of probes a second would cost more than the heartbeats.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(7);
/// A probe that is not answered within this time ends the connection.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 window of one stream, in bytes: an assignment must not stall.
const STREAM_WINDOW: u32 = 1 << 20;

fn read(path: &Path) -> Result<Vec<u8>, AgentError> {
    std::fs::read(path).map_err(AgentError::file("read", path))
}

/// Has the connections of an endpoint probed as those of an agent are.
pub fn keep_alive(endpoint: Endpoint) -> Endpoint {
    endpoint
        .http2_keep_alive_interval(KEEP_ALIVE_EVERY)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
}

/// An endpoint of a master, ready to connect with the agent's certificate.
pub(crate) fn endpoint(tls: &Tls, address: &str) -> Result<Endpoint, AgentError> {
    let config = ClientTlsConfig::new()
        .domain_name(tls.server_name.clone())
        .timeout(CONNECT_TIMEOUT)
        .ca_certificate(Certificate::from_pem(read(&tls.ca)?))
        .identity(Identity::from_pem(read(&tls.cert)?, read(&tls.key)?));
    let endpoint = Endpoint::from_shared(format!("https://{address}")).map_err(AgentError::Tls)?;
    Ok(keep_alive(endpoint)
        .tls_config(config)
        .map_err(AgentError::Tls)?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(STREAM_WINDOW * 8))
}
