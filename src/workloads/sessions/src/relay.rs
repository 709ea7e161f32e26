//! Relays the connection of an agent that reaches this master but not the leader.
//!
//! The tunnel carries bytes. The agent's TLS connection ends at the leader, which
//! checks its identity and revocation as on a direct connection. A deleted node gets
//! a brief tunnel too: only the leader's refusal makes its agent remove its Pods.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_pki::revocation::Revoked;
use barque_pki::revocation::records::RevokedNode;
use barque_proto::v1::relay_server::{Relay, RelayServer};
use barque_proto::v1::tunnel_input::Kind;
use barque_proto::v1::{TunnelInput, TunnelOutput};
use barque_store::View;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::identity::Identity;
use crate::revocation::{Peer, denied};

/// Nodes with a tunnel through one master.
const MAX_RELAYED_NODES: usize = 4_096;
/// An agent needs one, but this master may not have noticed the end of earlier ones.
const MAX_TUNNELS_PER_NODE: usize = 4;
/// For the first message, and again for the connection to the leader.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a deleted node's tunnel lasts: enough for a handshake and the leader's refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The most that is read from a socket at once.
pub(crate) const CHUNK_BYTES: usize = 16 << 10;
/// Chunks that wait for a slow agent.
pub(crate) const QUEUED_CHUNKS: usize = 2;
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// The number of tunnels of each node that has any.
type Tunnels = Arc<Mutex<BTreeMap<String, usize>>>;
pub(crate) type Output = Result<TunnelOutput, Status>;

/// Relays agents' connections to the leader. Clones share their tunnels.
#[derive(Clone)]
pub struct RelayService {
    view: Arc<View>,
    leader: watch::Receiver<Option<String>>,
    tunnels: Tunnels,
    /// Those of deleted nodes, which must not crowd out a machine that has taken the name.
    refusals: Tunnels,
}

/// Counts a tunnel until it is dropped.
struct Slot {
    tunnels: Tunnels,
    node: String,
    is_deleted: bool,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut tunnels = self.tunnels.lock();
        match tunnels.get_mut(&self.node) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                tunnels.remove(&self.node);
            }
        }
    }
}

impl RelayService {
    /// `leader` is the address of the leader's cluster port while this master is
    /// connected to it. Tunnels lead nowhere else.
    pub fn new(view: Arc<View>, leader: watch::Receiver<Option<String>>) -> Self {
        Self { view, leader, tunnels: Arc::default(), refusals: Arc::default() }
    }

    /// The gRPC service.
    pub fn server(&self) -> RelayServer<Self> {
        RelayServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// The nodes that have a tunnel and are not deleted, sorted.
    pub fn nodes(&self) -> Vec<String> {
        self.tunnels.lock().keys().cloned().collect()
    }

    fn admit<T>(&self, request: &Request<T>) -> Result<Slot, Status> {
        let Identity::Node(node) = Identity::of(request)? else {
            return Err(Status::permission_denied("simulated nodes are not relayed"));
        };
        let revoked = Peer::of(request).check(&self.view.snapshot(), &node).err();
        self.reserve(node, revoked)
    }

    fn reserve(&self, node: String, revoked: Option<Revoked>) -> Result<Slot, Status> {
        // A join that takes the name may overwrite `deleted`.
        let may_be_deleted = |record: RevokedNode| record.deleted || !record.admitted_keys.is_empty();
        let is_deleted = match revoked {
            None => false,
            Some(Revoked::Node(_)) if RevokedNode::find(&self.view.snapshot(), &node).is_some_and(may_be_deleted) => {
                true
            }
            Some(revoked) => return Err(denied(revoked)),
        };
        let counted = if is_deleted { &self.refusals } else { &self.tunnels };
        let mut tunnels = counted.lock();
        let count = tunnels.get(&node).copied().unwrap_or_default();
        if count >= MAX_TUNNELS_PER_NODE || (count == 0 && tunnels.len() >= MAX_RELAYED_NODES) {
            return Err(Status::resource_exhausted("too many tunnels are open on this master"));
        }
        tunnels.insert(node.clone(), count + 1);
        Ok(Slot { tunnels: Arc::clone(counted), node, is_deleted })
    }
}

#[tonic::async_trait]
impl Relay for RelayService {
    type TunnelStream = ReceiverStream<Output>;

    async fn tunnel(&self, request: Request<Streaming<TunnelInput>>) -> Result<Response<Self::TunnelStream>, Status> {
        let slot = self.admit(&request)?;
        let mut input = request.into_inner();
        let Ok(Ok(Some(TunnelInput { kind: Some(Kind::Leader(address)) }))) =
            timeout(OPEN_TIMEOUT, input.message()).await
        else {
            return Err(Status::invalid_argument("the first message must name the leader"));
        };
        if self.leader.borrow().as_ref() != Some(&address) {
            return Err(Status::failed_precondition("this master is connected to no leader at that address"));
        }
        let Ok(Ok(socket)) = timeout(OPEN_TIMEOUT, TcpStream::connect(address.as_str())).await else {
            return Err(Status::unavailable("this master cannot connect to the leader"));
        };
        let _ = socket.set_nodelay(true);
        let (output, chunks) = mpsc::channel(QUEUED_CHUNKS);
        let replaced = replaced(self.leader.clone(), address);
        tokio::spawn(async move {
            tokio::select! {
                () = forward(input, data_of, socket, &output) => {}
                () = output.closed() => {}
                () = replaced => {}
                () = sleep(REFUSAL_TIMEOUT), if slot.is_deleted => {}
            }
            drop(slot);
        });
        Ok(Response::new(ReceiverStream::new(chunks)))
    }
}

/// Completes when another master leads. The one at `address` may have died without closing its connections.
async fn replaced(mut leader: watch::Receiver<Option<String>>, address: String) {
    // An error means that this master is stopping.
    let _ = leader.wait_for(|now| now.as_ref().is_some_and(|now| *now != address)).await;
}

fn data_of(message: TunnelInput) -> Option<Bytes> {
    match message.kind? {
        Kind::Data(data) => Some(data),
        Kind::Leader(_) => None,
    }
}

/// Copies bytes between an agent's stream and a socket, until either closes or a message has no `payload`.
pub(crate) async fn forward<T>(
    mut input: Streaming<T>,
    payload: fn(T) -> Option<Bytes>,
    socket: impl AsyncRead + AsyncWrite,
    output: &mpsc::Sender<Output>,
) {
    let (mut reader, mut writer) = tokio::io::split(socket);
    let to_socket = async {
        while let Some(data) = input.message().await.ok().flatten().and_then(payload) {
            if writer.write_all(&data).await.is_err() {
                return;
            }
        }
    };
    let to_agent = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            let chunk = TunnelOutput { data: Bytes::copy_from_slice(&buffer[..length]) };
            if output.send(Ok(chunk)).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = to_socket => {}
        () = to_agent => {}
    }
}

#[cfg(test)]
#[path = "relay_tests.rs"]
mod tests;
