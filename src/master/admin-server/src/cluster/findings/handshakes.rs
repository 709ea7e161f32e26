//! Tells a silent machine that is off from one that runs, but with which no TLS handshake succeeds.

use std::io;
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::status::ClusterStatus;
use barque_master_core::agent_address::AgentAddress;
use barque_process::errors::is_tls_refusal;
use barque_raft_model::tls::PeerTls;
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use futures::future::join_all;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Each full status waits this long for a machine that is off.
const TIMEOUT: Duration = Duration::from_millis(700);
const MAX_NODES: usize = 16;

async fn probe(tls: &PeerTls, area: Area, name: String, address: String) -> Option<(String, Finding)> {
    let connect = async {
        let stream = TcpStream::connect(address).await?;
        let mut stream = TlsConnector::from(tls.client()).connect(stream.peer_addr()?.ip().into(), stream).await?;
        // In TLS 1.3, the server's verdict on our certificate comes after the handshake.
        stream.read_u8().await
    };
    let error: io::Error = timeout(TIMEOUT, connect).await.ok()?.err().filter(|error| is_tls_refusal(error))?;
    let problem = format!("{name} runs, but the TLS handshake with it fails: {error}");
    let finding = Finding::new(area, problem, format!("compare the clocks, and run `barque doctor` on {name}"));
    let finding = finding.coded("TlsHandshakeFailing", Severity::Critical).about(&name);
    Some((name, finding))
}

/// A finding for each such member and node, with its name.
pub async fn refused(tls: &PeerTls, status: &ClusterStatus, snapshot: &Snapshot) -> Vec<(String, Finding)> {
    let mut probes = Vec::new();
    for member in status.members.iter().filter(|it| !it.reachable) {
        probes.push(probe(tls, Area::Masters, member.name.clone(), member.address.clone()));
    }
    for node in snapshot.list("nodes", None).filter(|node| !is_ready(node)).take(MAX_NODES) {
        let Some(agent) = AgentAddress::of(node).filter(|it| !it.dial_out) else { continue };
        let address = format!("{}:{}", agent.external.unwrap_or(agent.internal), agent.port);
        probes.push(probe(tls, Area::Nodes, format!("node {}", node.key().object.name), address));
    }
    join_all(probes).await.into_iter().flatten().collect()
}
