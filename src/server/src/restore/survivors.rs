//! Finds the nodes of a backup that still run.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_store::Snapshot;
use futures::StreamExt;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::nodes::{agent_verifier, stream_address};

/// Allows for two lost SYNs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Probes at once; well below the usual limit of open files.
const CONCURRENCY: usize = 256;

/// The Nodes whose agents respond at their last address. `ca` is the cluster's CA bundle: a new
/// machine at an old address does not count.
pub async fn responding_nodes(snapshot: &Snapshot, ca: &str) -> BTreeSet<String> {
    let nodes: Vec<Arc<Object>> = snapshot.list("nodes", None).map(|record| Arc::clone(record.object())).collect();
    let probes = futures::stream::iter(nodes)
        .map(|node| async move { handshake(&node, ca).await.map(|()| node.name().to_owned()) });
    probes.buffer_unordered(CONCURRENCY).filter_map(std::future::ready).collect().await
}

/// Without a client certificate: an agent does not know the new master yet.
async fn handshake(node: &Object, ca: &str) -> Option<()> {
    let (host, port) = stream_address(node)?;
    let address: IpAddr = host.parse().ok()?;
    let config = agent_verifier(ca, node.name()).ok()?.client().ok()?.with_no_client_auth();
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await.ok()?.ok()?;
    let connecting = TlsConnector::from(Arc::new(config)).connect(ServerName::from(address), stream);
    timeout(HANDSHAKE_TIMEOUT, connecting).await.ok()?.ok().map(drop)
}
