//! A session through a follower, with mutual TLS to the leader inside the tunnel.

use barque_proto::v1::relay_server::{Relay, RelayServer};
use barque_proto::v1::tunnel_input::Kind;
use barque_proto::v1::{TunnelInput, TunnelOutput};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio_util::io::ReaderStream;

use super::*;

/// Leads to where the leader really listens.
struct FakeRelay(SocketAddr);

#[tonic::async_trait]
impl Relay for FakeRelay {
    type TunnelStream = Pin<Box<dyn Stream<Item = Result<TunnelOutput, Status>> + Send>>;

    async fn tunnel(&self, request: Request<Streaming<TunnelInput>>) -> Result<Response<Self::TunnelStream>, Status> {
        let (reader, mut writer) = TcpStream::connect(self.0).await?.into_split();
        let mut input = request.into_inner();
        tokio::spawn(async move {
            while let Ok(Some(message)) = input.message().await {
                if let Some(Kind::Data(data)) = message.kind {
                    let _ = writer.write_all(&data).await;
                }
            }
        });
        let output = ReaderStream::new(reader).map(|read| read.map(|data| TunnelOutput { data }).map_err(Status::from));
        Ok(Response::new(Box::pin(output)))
    }
}

/// Serves sessions, and tunnels to `leader`.
fn serve(
    certificates: &Certificates,
    listener: TcpListener,
    leader: SocketAddr,
) -> (mpsc::Receiver<Conversation>, AbortOnDropHandle<()>) {
    let (conversations, heard) = mpsc::channel(16);
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(&certificates.server.0, &certificates.server.1))
        .client_ca_root(Certificate::from_pem(&certificates.ca));
    let server = Server::builder()
        .tls_config(tls)
        .expect("good certificates")
        .add_service(SessionsServer::new(FakeMaster { conversations }))
        .add_service(RelayServer::new(FakeRelay(leader)));
    let incoming = tonic::transport::server::TcpIncoming::from(listener);
    let task = tokio::spawn(async move { server.serve_with_incoming(incoming).await.expect("serves") });
    (heard, AbortOnDropHandle::new(task))
}

/// Answers heartbeats until the agent ends the session.
async fn answer_heartbeats(mut talk: Conversation) {
    while talk.next().await.is_some() {
        let reply = HeartbeatReply { heartbeat_period_ms: 50, ..HeartbeatReply::default() };
        let _ = talk.say.send(Ok(MasterMessage { body: Some(Heard::Heartbeat(reply)) })).await;
    }
}

#[tokio::test]
async fn a_session_is_relayed_until_the_link_to_the_leader_works() {
    let certificates = certificates();
    let (behind_relay, mut relayed, _leader) = certificates.master().await;
    // The leader's advertised address refuses connections until this socket listens.
    let link = TcpSocket::new_v4().expect("a socket");
    link.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let advertised = link.local_addr().expect("bound").to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let follower = listener.local_addr().expect("bound");
    let (mut at_follower, _follower) = serve(&certificates, listener, behind_relay);
    let _redirects = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(talk) = at_follower.recv().await {
            let redirect = Redirect { leader: advertised.clone(), masters: vec![] };
            let _ = talk.say.send(Ok(MasterMessage { body: Some(Heard::Redirect(redirect)) })).await;
        }
    }));
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[follower], None);

    let (talk, hello) = conversation(&mut relayed).await;
    assert_eq!(hello.node_name, "n");
    talk.welcome(1).await;
    talk.say(complete(1, 7, vec![pod("p1", "ReplicaSet")])).await;
    let _heartbeats = AbortOnDropHandle::new(tokio::spawn(answer_heartbeats(talk)));
    node.recorder.until("upsert p1").await;

    let (mut direct, _direct) = serve(&certificates, link.listen(16).expect("listens"), behind_relay);
    let (_, hello) = conversation(&mut direct).await;
    assert_eq!(hello.assignment_version, 7);
}

/// Keeps out a node that waits for more timeouts after a firewall has begun to drop its calls to the leader.
#[tokio::test]
async fn the_first_master_that_still_follows_a_silent_leader_relays() {
    let certificates = certificates();
    let (behind_relay, mut relayed, _leader) = certificates.master().await;
    let (advertised, mut direct, accepting) = certificates.master().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let follower = listener.local_addr().expect("bound");
    let (mut at_follower, _follower) = serve(&certificates, listener, behind_relay);
    let dir = tempfile::tempdir().expect("a directory");
    let _node = start(&certificates, dir.path().into(), &[advertised], None);

    let (silent, _) = conversation(&mut direct).await;
    let masters = vec![advertised.to_string(), follower.to_string()];
    let welcome = Welcome { term: 1, cluster_id: "c".into(), heartbeat_period_ms: 50, masters, ..Welcome::default() };
    silent.say(Heard::Welcome(welcome)).await;
    // The session's connection stays open, and new ones fail.
    drop(accepting);

    // The follower redirects only once.
    let (asked, _) = conversation(&mut at_follower).await;
    asked.say(Heard::Redirect(Redirect { leader: advertised.to_string(), masters: vec![] })).await;
    let (_, hello) = conversation(&mut relayed).await;
    assert_eq!(hello.highest_term, 1);
}
