//! Tunnels over loopback, to a listener that stands for the leader.

use barque_pki::revocation::records::REVOKED_NODES;
use barque_proto::v1::relay_client::RelayClient;
use barque_store::{MemoryStore, Store};
use futures::{FutureExt, StreamExt, stream};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;
use tonic::service::interceptor::InterceptedService;

use super::*;
use crate::SessionOptions;
use crate::fixtures::{DEADLINE, Master, eventually};

struct Follower {
    relay: RelayService,
    leader: watch::Sender<Option<String>>,
    url: String,
    _task: AbortOnDropHandle<Result<(), tonic::transport::Error>>,
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

fn request_of(identity: Identity) -> Request<()> {
    let mut request = Request::new(());
    request.extensions_mut().insert(identity);
    request
}

impl Follower {
    /// It takes every caller for node `n`.
    async fn of(leader: &str) -> Self {
        let (leader, followed) = watch::channel(Some(leader.to_owned()));
        let relay = RelayService::new(Arc::clone(MemoryStore::default().view()), followed);
        let service = InterceptedService::new(relay.server(), |mut request: Request<()>| {
            request.extensions_mut().insert(Identity::Node("n".to_owned()));
            Ok::<_, Status>(request)
        });
        let (listener, address) = listen().await;
        let router = tonic::transport::Server::builder().add_service(service);
        let task = AbortOnDropHandle::new(tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener))));
        Self { relay, leader, url: format!("http://{address}"), _task: task }
    }

    /// Opens a tunnel and sends `ping`.
    async fn tunnel(&self, to: &str) -> Result<Streaming<TunnelOutput>, Status> {
        let messages = [Kind::Leader(to.to_owned()), Kind::Data(Bytes::from_static(b"ping"))];
        let input = stream::iter(messages.map(|kind| TunnelInput { kind: Some(kind) })).chain(stream::pending());
        let mut client = RelayClient::connect(self.url.clone()).await.unwrap();
        timeout(DEADLINE, client.tunnel(input)).await.unwrap().map(Response::into_inner)
    }
}

#[tokio::test]
async fn a_tunnel_carries_bytes_until_another_master_leads() {
    let (leader, address) = listen().await;
    let follower = Follower::of(&address).await;
    let mut output = follower.tunnel(&address).await.unwrap();
    let (mut socket, _) = timeout(DEADLINE, leader.accept()).await.unwrap().unwrap();
    let mut received = [0_u8; 4];
    timeout(DEADLINE, socket.read_exact(&mut received)).await.unwrap().unwrap();
    assert_eq!(&received, b"ping");
    socket.write_all(b"!").await.unwrap();
    assert_eq!(timeout(DEADLINE, output.message()).await.unwrap().unwrap().unwrap().data, "!");
    assert_eq!(follower.relay.nodes(), ["n"]);

    let (_successor, successor_address) = listen().await;
    follower.leader.send_replace(Some(successor_address));
    assert!(!matches!(timeout(DEADLINE, output.message()).await.unwrap(), Ok(Some(_))));
    eventually("the tunnel is no longer counted", || follower.relay.nodes().is_empty()).await;
}

#[tokio::test]
async fn a_tunnel_leads_only_to_the_leader() {
    let ((_leader, address), (other, other_address)) = (listen().await, listen().await);
    let follower = Follower::of(&address).await;
    assert_eq!(follower.tunnel(&other_address).await.unwrap_err().code(), Code::FailedPrecondition);
    assert!(other.accept().now_or_never().is_none());
    follower.leader.send_replace(None);
    assert_eq!(follower.tunnel(&address).await.unwrap_err().code(), Code::FailedPrecondition);
    assert!(follower.relay.nodes().is_empty());
}

#[test]
fn tunnels_are_for_nodes_and_bounded() {
    let relay = RelayService::new(Arc::clone(MemoryStore::default().view()), watch::channel(None).1);
    let refusal = |request: Request<()>| relay.admit(&request).err().map(|status| status.code());
    let node = |number: usize| request_of(Identity::Node(format!("n{number}")));
    assert_eq!(refusal(Request::new(())), Some(Code::Unauthenticated));
    assert_eq!(refusal(request_of(Identity::NodeGroup("n".to_owned()))), Some(Code::PermissionDenied));

    let mut slots: Vec<Slot> = (0..MAX_TUNNELS_PER_NODE).map(|_| relay.admit(&node(0)).unwrap()).collect();
    assert_eq!(refusal(node(0)), Some(Code::ResourceExhausted));
    slots.extend((1..MAX_RELAYED_NODES).map(|number| relay.admit(&node(number)).unwrap()));
    assert_eq!(refusal(node(MAX_RELAYED_NODES)), Some(Code::ResourceExhausted));
    drop(slots);
    assert!(relay.nodes().is_empty());
}

/// Keeps out a deleted node that never hears the leader's refusal, and so keeps its Pods.
#[tokio::test]
async fn of_revoked_nodes_only_deleted_ones_get_a_tunnel() {
    let master = Master::new(SessionOptions::default()).await;
    let relay = RelayService::new(Arc::clone(master.client.store.view()), watch::channel(None).1);
    let reserve = |revoked: Option<Revoked>| relay.reserve("n".to_owned(), revoked);
    let by_name = || Some(Revoked::Node("n".to_owned()));
    for (deleted, keys, admitted) in [(false, json!([]), false), (false, json!(["new"]), true), (true, json!([]), true)]
    {
        let record = json!({"metadata": {"name": "n", "uid": "r"}, "deleted": deleted, "admittedKeys": keys});
        master.client.put(REVOKED_NODES, record).await;
        assert_eq!(reserve(by_name()).is_ok_and(|slot| slot.is_deleted), admitted, "{deleted}, {keys}");
        assert!(reserve(Some(Revoked::Key("n".to_owned()))).is_err());
    }

    let _slots: Vec<Slot> = (0..MAX_TUNNELS_PER_NODE).map(|_| reserve(by_name()).unwrap()).collect();
    assert!(reserve(by_name()).is_err() && relay.nodes().is_empty());
    assert!(reserve(None).is_ok_and(|slot| !slot.is_deleted), "the machine that has taken the name");
}
