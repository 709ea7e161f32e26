//! Finds the nodes of a backup that still run.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_master::agent_address::AgentAddress;
use barque_master::nodes::agent_verifier;
use barque_store::Snapshot;
use futures::StreamExt;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Allows for two lost SYNs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Probes at once; well below the usual limit of open files.
const CONCURRENCY: usize = 256;

/// The Nodes whose agents respond at one of their last addresses. `ca` is the cluster's CA bundle: a new
/// machine at an old address does not count.
pub async fn responding_nodes(snapshot: &Snapshot, ca: &str) -> BTreeSet<String> {
    let mut targets: Vec<(String, String, u16)> = Vec::new();
    for (node, address) in agents(snapshot).into_iter().filter(|(_, address)| !address.dial_out) {
        let AgentAddress { internal, external, port, .. } = address;
        targets.extend(external.into_iter().chain([internal]).map(|host| (node.clone(), host, port)));
    }
    let probes = futures::stream::iter(targets)
        .map(|(node, host, port)| async move { handshake(&node, &host, port, ca).await.map(|()| node.clone()) });
    probes.buffer_unordered(CONCURRENCY).filter_map(std::future::ready).collect().await
}

/// The Nodes that accept no connections, so that their silence proves nothing.
pub fn dial_out_nodes(snapshot: &Snapshot) -> BTreeSet<String> {
    agents(snapshot).into_iter().filter(|(_, address)| address.dial_out).map(|(node, _)| node).collect()
}

fn agents(snapshot: &Snapshot) -> Vec<(String, AgentAddress)> {
    let nodes = snapshot.list("nodes", None);
    nodes.filter_map(|node| Some((node.key().object.name.to_string(), AgentAddress::of(node)?))).collect()
}

/// Without a client certificate: an agent does not know the new master yet.
async fn handshake(node: &str, host: &str, port: u16, ca: &str) -> Option<()> {
    let address: IpAddr = host.parse().ok()?;
    let config = agent_verifier(ca, node).ok()?.client().ok()?.with_no_client_auth();
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await.ok()?.ok()?;
    let connecting = TlsConnector::from(Arc::new(config)).connect(ServerName::from(address), stream);
    timeout(HANDSHAKE_TIMEOUT, connecting).await.ok()?.ok().map(drop)
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_network::addresses::DIAL_OUT;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn dial_out_nodes_are_told_from_the_others() {
        let mut snapshot = Snapshot::default();
        for (name, dial_out) in [("home", "true"), ("cloud", "false")] {
            let status = json!({
                "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            });
            let metadata = json!({"name": name, "uid": name, "annotations": {DIAL_OUT: dial_out}});
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status});
            snapshot.stage(&Op::Put(Key::new("nodes", "", name), Draft::encode(&Object::from_value(node).unwrap())));
        }
        assert_eq!(dial_out_nodes(&snapshot), BTreeSet::from(["home".to_owned()]));
    }
}
