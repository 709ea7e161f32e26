//! Finds the machines of a backup that still run.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use barque_master_core::agent_address::AgentAddress;
use barque_master_core::nodes::agent_verifier;
use barque_pki::handshake::Verifier;
use barque_raft::{Options, recovery};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::Member;
use barque_store::{MasterId, Snapshot};
use futures::StreamExt;
use futures::future::join_all;
use rustls_pki_types::ServerName;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, rustls};

/// Allows for two lost SYNs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Probes at once; well below the usual limit of open files.
const CONCURRENCY: usize = 256;

/// The Nodes whose agents respond at one of their last addresses. `ca` is the cluster's CA bundle: another
/// node at an old address does not count. A certificate of an unknown CA does, because the backup may predate a rotation.
pub async fn responding_nodes(snapshot: &Snapshot, ca: &str) -> BTreeSet<String> {
    probe_nodes(agents(snapshot), ca, |outcome| outcome.as_ref().map_or_else(is_foreign, |()| true)).await
}

/// Those of the `survivors` that have a certificate of an unknown CA, and so cannot connect.
pub async fn foreign_nodes(snapshot: &Snapshot, survivors: &BTreeSet<String>, ca: &str) -> BTreeSet<String> {
    let surviving = agents(snapshot).into_iter().filter(|(node, _)| survivors.contains(node)).collect();
    probe_nodes(surviving, ca, |outcome| outcome.as_ref().is_err_and(is_foreign)).await
}

async fn probe_nodes(
    agents: Vec<(String, AgentAddress)>,
    ca: &str,
    counts: fn(&io::Result<()>) -> bool,
) -> BTreeSet<String> {
    let mut targets: Vec<(String, String, u16)> = Vec::new();
    for (node, address) in agents.into_iter().filter(|(_, address)| !address.dial_out) {
        let AgentAddress { internal, external, port, .. } = address;
        targets.extend(external.into_iter().chain([internal]).map(|host| (node.clone(), host, port)));
    }
    let probes = futures::stream::iter(targets).map(|(node, host, port)| async move {
        let outcome = handshake((host.as_str(), port), agent_verifier(ca, &node).ok()?).await?;
        counts(&outcome).then_some(node)
    });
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

/// A master that would make a restored or recovered cluster the second one: one of `options.peers`, or of the
/// members in the data directory. Its epoch is unknown if it has another CA than `ca`, as after a rotation.
pub async fn running_master(options: &Options, ca: &str) -> Option<(MasterId, Option<Epoch>)> {
    let others: Vec<Member> = options.peers.iter().filter(|peer| peer.id != options.id).cloned().collect();
    let (own, foreign) = tokio::join!(recovery::consult(options), foreign_member(&others, ca));
    own.map(|found| (found.by, Some(found.epoch))).or(foreign.map(|member| (member.id, None)))
}

/// The first of these members at whose address a server shows a certificate that `ca` does not verify.
async fn foreign_member<'a>(members: &'a [Member], ca: &str) -> Option<&'a Member> {
    // The chain is verified before the subject, so it does not matter that these are no nodes.
    let verifier = agent_verifier(ca, "").ok()?;
    let outcomes = join_all(members.iter().map(|it| handshake(it.address.as_str(), Arc::clone(&verifier)))).await;
    let mut all = members.iter().zip(outcomes);
    all.find(|(_, outcome)| matches!(outcome, Some(Err(error)) if is_foreign(error))).map(|(member, _)| member)
}

pub(crate) fn is_foreign(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(rustls::Error::InvalidCertificate(_)))
}

/// `None` without a response. There is no client certificate: an agent does not know the new master yet.
pub(crate) async fn handshake(address: impl ToSocketAddrs, verifier: Arc<Verifier>) -> Option<io::Result<()>> {
    let config = verifier.client().ok()?.with_no_client_auth();
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
    let name = ServerName::from(stream.peer_addr().ok()?.ip());
    let connecting = TlsConnector::from(Arc::new(config)).connect(name, stream);
    Some(timeout(HANDSHAKE_TIMEOUT, connecting).await.ok()?.map(drop))
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_network::addresses::DIAL_OUT;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_machine_with_a_certificate_of_another_ca_is_alive() {
        barque_pki::tls::install_provider();
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["m1".to_owned()]).unwrap());
        let key = rustls_pki_types::PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let builder =
            rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let config = builder
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = acceptor.accept(stream).await;
            }
        });
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": address.port()}},
        });
        let node =
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "uid": "n1"}, "status": status});
        let mut snapshot = Snapshot::default();
        snapshot.stage(&Op::Put(Key::new("nodes", "", "n1"), Draft::encode(&Object::from_value(node).unwrap())));
        let members = [Member { address: address.to_string(), ..Member::default() }];
        for (ca, is_alive) in [(other.cert.pem(), true), (own.cert.pem(), false)] {
            assert_eq!(responding_nodes(&snapshot, &ca).await.contains("n1"), is_alive);
            assert_eq!(foreign_member(&members, &ca).await.is_some(), is_alive);
        }
    }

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
