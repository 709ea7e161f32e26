//! Sessions against masters of our own making, over real mutual TLS.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_volumes::FINALIZER;
use barque_node_client::masters::MAX_OPENING;
use barque_proto::v1::sessions_server::{Sessions, SessionsServer};
use barque_proto::v1::{
    AssignedObject, Assignment, HeartbeatReply, LeaseRequest, LeaseResponse, LogsRequest, NodeUsage, ObjectRef,
    PodStatusUpdate, PodToken, PodTokenRequest, Redirect, Refusal, RenewReply, RenewRequest, StatusReceipt,
    UsageRequest, Welcome,
};
use futures::{FutureExt, Stream};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status, Streaming};

use super::*;
use crate::assignments::{Assignments, PodChange};
use crate::node;
use crate::options::Options;
use crate::outbox::Outbox;
use crate::runtime::{LogStream, PodRuntime, Update};
use crate::state::StateFile;
use crate::test_certificates::{Certificates, certificates};

#[path = "relay_tests.rs"]
mod relay;

/// Longest wait for anything; a slow disk under load takes its time.
const PATIENCE: Duration = Duration::from_mins(1);

struct Conversation {
    heard: Streaming<AgentMessage>,
    say: mpsc::Sender<Result<MasterMessage, Status>>,
}

struct FakeMaster {
    conversations: mpsc::Sender<Conversation>,
}

#[tonic::async_trait]
impl Sessions for FakeMaster {
    type OpenStream = Pin<Box<dyn Stream<Item = Result<MasterMessage, Status>> + Send>>;

    async fn token(&self, _: Request<PodTokenRequest>) -> Result<Response<PodToken>, Status> {
        Err(Status::unavailable("this master makes no tokens"))
    }

    type UsageStream = Pin<Box<dyn Stream<Item = Result<NodeUsage, Status>> + Send>>;

    async fn usage(&self, _: Request<UsageRequest>) -> Result<Response<Self::UsageStream>, Status> {
        Err(Status::permission_denied("agents do not ask for this"))
    }

    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        Err(Status::unavailable("this master makes no certificates"))
    }

    async fn renew_lease(&self, _: Request<LeaseRequest>) -> Result<Response<LeaseResponse>, Status> {
        Err(Status::unimplemented("this master grants no leases"))
    }

    async fn open(&self, request: Request<Streaming<AgentMessage>>) -> Result<Response<Self::OpenStream>, Status> {
        assert!(request.peer_certs().is_some(), "an agent shows its certificate");
        let (say, said) = mpsc::channel(16);
        let conversation = Conversation { heard: request.into_inner(), say };
        self.conversations.send(conversation).await.map_err(|_| Status::unavailable("the test is over"))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(said))))
    }
}

impl Conversation {
    async fn next(&mut self) -> Option<Say> {
        let message = timeout(PATIENCE, self.heard.message()).await.expect("in time");
        message.ok().flatten().and_then(|message| message.body)
    }

    async fn hello(&mut self) -> Hello {
        match self.next().await {
            Some(Say::Hello(hello)) => hello,
            other => panic!("expected a hello, got {other:?}"),
        }
    }

    async fn say(&self, body: Heard) {
        self.say.send(Ok(MasterMessage { body: Some(body) })).await.expect("the agent listens");
    }

    async fn welcome(&self, term: u64) {
        let welcome = Welcome { term, cluster_id: "c".into(), heartbeat_period_ms: 50, ..Welcome::default() };
        self.say(Heard::Welcome(welcome)).await;
    }
}

impl Certificates {
    /// A master: its address, its conversations, and what ends it when dropped.
    async fn master(&self) -> (SocketAddr, mpsc::Receiver<Conversation>, AbortOnDropHandle<()>) {
        let (conversations, heard) = mpsc::channel(16);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let tls = ServerTlsConfig::new()
            .identity(Identity::from_pem(&self.server.0, &self.server.1))
            .client_ca_root(Certificate::from_pem(&self.ca));
        let server = Server::builder()
            .tls_config(tls)
            .expect("good certificates")
            .add_service(SessionsServer::new(FakeMaster { conversations }));
        let incoming = tonic::transport::server::TcpIncoming::from(listener);
        let task = tokio::spawn(async move {
            server.serve_with_incoming(incoming).await.expect("serves");
        });
        (address, heard, AbortOnDropHandle::new(task))
    }
}

#[derive(Default)]
struct Recorder {
    updates: Mutex<Vec<String>>,
    changed: tokio::sync::Notify,
}

#[async_trait]
impl PodRuntime for Recorder {
    fn cluster(&self, _cluster_id: &str) {}

    fn empty_volumes(self: Arc<Self>, node: &str, volumes: Vec<Arc<PersistentVolume>>) {
        let names = volumes.iter().map(|volume| volume.metadata.name.as_deref().unwrap_or_default());
        self.updates.lock().extend(names.map(|name| format!("empty {name} on {node}")));
    }

    fn update(self: Arc<Self>, _node: &str, update: Update) {
        let mut updates = self.updates.lock();
        for change in update.changes {
            updates.push(match change {
                PodChange::Upsert(desired) if desired.fenced => format!("fenced {}", desired.uid()),
                PodChange::Upsert(desired) if desired.unconfirmed => format!("unconfirmed {}", desired.uid()),
                PodChange::Upsert(desired) => format!("upsert {}", desired.uid()),
                PodChange::Remove(uid) => format!("remove {uid}"),
            });
        }
        if let Some(assigned) = update.assigned {
            updates.push(format!("complete {}", assigned.len()));
        }
        drop(updates);
        self.changed.notify_one();
    }

    async fn logs(self: Arc<Self>, _request: LogsRequest) -> Result<LogStream, Status> {
        Err(Status::unimplemented("not needed"))
    }
}

impl Recorder {
    async fn until(&self, wanted: &str) {
        let wait = async {
            while !self.updates.lock().iter().any(|update| update == wanted) {
                self.changed.notified().await;
            }
        };
        timeout(PATIENCE, wait).await.unwrap_or_else(|_| panic!("no {wanted:?} in {:?}", self.updates.lock()));
    }
}

struct Node {
    member: Arc<Member>,
    outbox: Arc<Outbox>,
    recorder: Arc<Recorder>,
    _end: tokio_util::sync::DropGuard,
}

fn member(dir: &Path, recorder: &Arc<Recorder>, outbox: &Arc<Outbox>) -> Arc<Member> {
    let state = StateFile::new(dir, "n").expect("made");
    let held: Assignments = state.load().expect("loads");
    let object = node::node(&Options::default(), "n", None, &node::Machine::default(), 1, Timestamp::UNIX_EPOCH);
    Member::new("n".into(), object, Arc::clone(recorder) as Arc<dyn PodRuntime>, Arc::clone(outbox), Some(state), held)
}

fn start(certificates: &Certificates, dir: PathBuf, masters: &[SocketAddr], fence: Option<Duration>) -> Node {
    let (recorder, outbox) = (Arc::new(Recorder::default()), Arc::new(Outbox::default()));
    let member = member(&dir, &recorder, &outbox);
    let addresses = masters.iter().map(ToString::to_string).collect();
    let masters = Arc::new(Masters::new(certificates.tls(), addresses, 10));
    let shutdown = CancellationToken::new();
    tokio::spawn(Session::new(Arc::clone(&member), masters, fence, false).run(shutdown.clone()));
    tokio::spawn(Arc::clone(&member).keep(shutdown.clone()));
    Node { member, outbox, recorder, _end: shutdown.drop_guard() }
}

async fn conversation(heard: &mut mpsc::Receiver<Conversation>) -> (Conversation, Hello) {
    let mut conversation = timeout(PATIENCE, heard.recv()).await.expect("in time").expect("a conversation");
    let hello = conversation.hello().await;
    (conversation, hello)
}

fn pod(uid: &str, owner: &str) -> AssignedObject {
    let json = serde_json::json!({
        "metadata": {"name": uid, "namespace": "ns", "uid": uid,
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "o", "controller": true}]},
        "spec": {"containers": [{"name": "a", "image": "i"}]}});
    let reference = ObjectRef { resource: "pods".into(), namespace: "ns".into(), name: uid.into(), uid: uid.into() };
    AssignedObject { r#ref: Some(reference), revision: 1, json: json.to_string().into() }
}

fn complete(term: u64, results_in: u64, upserts: Vec<AssignedObject>) -> Heard {
    Heard::Assignment(Assignment { term, complete: true, results_in, upserts, ..Default::default() })
}

/// Keeps out thousands of handshakes at once, and open sessions that keep others from opening.
#[tokio::test]
async fn a_session_counts_against_the_limit_of_openings_until_it_is_answered() {
    let certificates = certificates();
    let (address, mut heard, _master) = certificates.master().await;
    let masters = Arc::new(Masters::new(certificates.tls(), vec![address.to_string()], 10));
    let mut others = Vec::new();
    for _ in 1..MAX_OPENING {
        others.push(timeout(PATIENCE, masters.leave_to_open()).await.expect("below the limit"));
    }
    let dir = tempfile::tempdir().expect("a directory");
    let member = member(dir.path(), &Arc::default(), &Arc::default());
    let session = Session::new(member, Arc::clone(&masters), None, false);
    let _session = AbortOnDropHandle::new(tokio::spawn(session.run(CancellationToken::new())));
    let (mut talk, _) = conversation(&mut heard).await;
    assert!(masters.leave_to_open().now_or_never().is_none(), "one too many may open");
    talk.welcome(1).await;
    assert!(matches!(talk.next().await, Some(Say::Heartbeat(_))));
    assert!(masters.leave_to_open().now_or_never().is_some(), "an open session still counts");
    drop(others);
}

/// Keeps out nodes that are lost with the only master that there was when their
/// session began.
#[tokio::test]
async fn an_agent_finds_a_master_that_joined_during_its_session() {
    let certificates = certificates();
    let (first, mut first_heard, _first) = certificates.master().await;
    let (later, mut later_heard, _later) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let _node = start(&certificates, dir.path().into(), &[first], None);
    let (talk, _) = conversation(&mut first_heard).await;
    talk.welcome(1).await;
    let masters = vec![first.to_string(), later.to_string()];
    talk.say(Heard::Heartbeat(HeartbeatReply {
        sequence: 1,
        term: 1,
        heartbeat_period_ms: 50,
        masters,
        master_ids: vec![],
    }))
    .await;
    // It falls silent, and takes no other session.
    drop(first_heard);
    let (_, hello) = conversation(&mut later_heard).await;
    assert_eq!(hello.node_name, "n");
}

/// Keeps out nodes that are taken for dead because two leaders fell silent, one after
/// the other, with their connections open.
#[tokio::test]
async fn masters_that_answer_neither_heartbeat_nor_hello_are_given_up() {
    let certificates = certificates();
    let (leader, mut heard, _leader) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[leader], None);
    let (welcomed, _) = conversation(&mut heard).await;
    welcomed.welcome(1).await;
    let (_ignored, _) = conversation(&mut heard).await;
    let (talk, _) = conversation(&mut heard).await;
    talk.welcome(2).await;
    talk.say(complete(2, 1, vec![pod("p1", "ReplicaSet")])).await;
    node.recorder.until("upsert p1").await;
}

#[tokio::test]
async fn an_agent_finds_the_leader_obeys_reports_and_beats() {
    let certificates = certificates();
    let (follower, mut follower_heard, _follower) = certificates.master().await;
    let (leader, mut leader_heard, _leader) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[follower], None);
    let (at_follower, hello) = conversation(&mut follower_heard).await;
    assert_eq!((hello.node_name.as_str(), hello.assignment_version, hello.highest_term), ("n", 0, 0));
    let redirect = Redirect { leader: leader.to_string(), masters: vec![follower.to_string(), leader.to_string()] };
    at_follower.say(Heard::Redirect(redirect)).await;
    let (mut at_leader, _) = conversation(&mut leader_heard).await;
    at_leader.welcome(5).await;
    at_leader.say(complete(5, 7, vec![pod("p1", "ReplicaSet")])).await;
    node.recorder.until("upsert p1").await;
    node.recorder.until("complete 1").await;
    node.outbox.report(PodStatusUpdate { uid: "p1".into(), status: "{}".into(), ..Default::default() });
    let (mut beats, mut batch) = (0, None);
    while beats < 3 || batch.is_none() {
        match at_leader.next().await.expect("a message") {
            Say::Heartbeat(beat) => {
                beats += 1;
                let reply = HeartbeatReply {
                    sequence: beat.sequence,
                    term: 5,
                    heartbeat_period_ms: 50,
                    masters: vec![],
                    master_ids: vec![],
                };
                at_leader.say(Heard::Heartbeat(reply)).await;
            }
            Say::Statuses(statuses) => batch = Some(statuses),
            Say::Hello(_) => panic!("one hello is enough"),
        }
    }
    let batch = batch.expect("came");
    assert_eq!(batch.pods[0].uid, "p1");
    at_leader.say(Heard::Receipt(StatusReceipt { sequence: batch.sequence, term: 5, refused: vec![] })).await;
    let confirmed = async {
        while node.outbox.in_flight() {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, confirmed).await.expect("confirmed");
    assert_eq!(node.member.assignment_version(), 7);
}

#[tokio::test]
async fn old_terms_are_ignored_and_gaps_ask_for_everything() {
    let certificates = certificates();
    let (leader, mut heard, _leader) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[leader], None);
    let (talk, _) = conversation(&mut heard).await;
    talk.welcome(5).await;
    talk.say(complete(5, 7, vec![pod("p1", "ReplicaSet")])).await;
    talk.say(complete(4, 99, vec![])).await;
    talk.say(Heard::Assignment(Assignment {
        term: 5,
        applies_to: 7,
        results_in: 8,
        upserts: vec![pod("p2", "ReplicaSet")],
        ..Default::default()
    }))
    .await;
    node.recorder.until("upsert p2").await;
    assert!(!node.recorder.updates.lock().iter().any(|update| update.starts_with("remove")));
    talk.say(Heard::Assignment(Assignment { term: 5, applies_to: 11, results_in: 12, ..Default::default() })).await;
    let (_talk, hello) = conversation(&mut heard).await;
    assert_eq!((hello.assignment_version, hello.highest_term, hello.cluster_id.as_str()), (0, 5, "c"));
}

#[tokio::test]
async fn a_dead_leader_is_replaced_and_a_restarted_agent_remembers() {
    let certificates = certificates();
    let (first, mut first_heard, first_task) = certificates.master().await;
    let (second, mut second_heard, _second) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[first], None);
    let (talk, _) = conversation(&mut first_heard).await;
    let welcome = Welcome {
        term: 3,
        cluster_id: "c".into(),
        heartbeat_period_ms: 50,
        masters: vec![second.to_string()],
        ..Welcome::default()
    };
    talk.say(Heard::Welcome(welcome)).await;
    talk.say(complete(3, 1, vec![pod("p1", "ReplicaSet")])).await;
    node.recorder.until("upsert p1").await;
    drop((first_task, talk, first_heard));
    let (talk, hello) = conversation(&mut second_heard).await;
    assert_eq!((hello.assignment_version, hello.highest_term), (1, 3), "no need to send everything");
    // It leads an older term: not to be followed.
    talk.welcome(2).await;
    let (talk, _) = conversation(&mut second_heard).await;
    talk.welcome(4).await;
    talk.say(complete(4, 2, vec![pod("p1", "ReplicaSet"), pod("p2", "ReplicaSet")])).await;
    node.recorder.until("upsert p2").await;

    let state = StateFile::new(dir.path(), "n").expect("made");
    let written = async {
        while state.load().expect("loads").version != 2 {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, written).await.expect("written");
    drop((node, talk));
    let (recorder, outbox) = (Arc::new(Recorder::default()), Arc::new(Outbox::default()));
    let again = member(dir.path(), &recorder, &outbox);
    assert_eq!(*recorder.updates.lock(), ["upsert p1", "upsert p2"], "it carries on without masters");
    let hello = again.introduction();
    assert_eq!((hello.highest_term, hello.cluster_id.as_str(), hello.assignment_version), (4, "c", 0));
    assert!(hello.held.is_empty(), "what comes from the disk is not relied on");
}

#[tokio::test]
async fn a_new_leader_need_only_name_what_is_held() {
    let certificates = certificates();
    let (leader, mut heard, _leader) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[leader], None);
    let (talk, _) = conversation(&mut heard).await;
    talk.welcome(1).await;
    talk.say(complete(1, 1, vec![pod("p1", "ReplicaSet"), pod("p2", "StatefulSet")])).await;
    node.recorder.until("complete 2").await;
    node.recorder.updates.lock().clear();
    drop(talk);
    let (talk, hello) = conversation(&mut heard).await;
    let keeping = |kept: bytes::Bytes| {
        Heard::Assignment(Assignment { term: 2, complete: true, results_in: 5, kept, ..Default::default() })
    };
    talk.welcome(2).await;
    talk.say(keeping(hello.held)).await;
    let (upserts, term) = (vec![pod("p3", "ReplicaSet")], 2);
    talk.say(Heard::Assignment(Assignment { term, applies_to: 5, results_in: 6, upserts, ..Default::default() })).await;
    node.recorder.until("upsert p3").await;
    // What is not there cannot be kept.
    talk.say(keeping(vec![0_u8; 16].into())).await;
    let (_talk, hello) = conversation(&mut heard).await;
    assert_eq!((hello.assignment_version, hello.held.len()), (0, 0));
    assert_eq!(*node.recorder.updates.lock(), ["complete 2", "upsert p3"]);
}

/// Keeps out Pods of a restored cluster that end there because they had been
/// deleted in the one before.
#[tokio::test]
async fn a_restored_cluster_is_not_told_of_deletions_before() {
    let certificates = certificates();
    let (leader, mut heard, _leader) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[leader], None);
    let (talk, _) = conversation(&mut heard).await;
    talk.welcome(5).await;
    let mut deleted = pod("p1", "ReplicaSet");
    let mut object: serde_json::Value = serde_json::from_slice(&deleted.json).expect("JSON");
    object["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    (deleted.revision, deleted.json) = (2, object.to_string().into());
    talk.say(complete(5, 7, vec![deleted, pod("p2", "ReplicaSet")])).await;
    node.recorder.until("complete 2").await;
    // Both end while there is no master.
    drop(talk);
    for uid in ["p1", "p2"] {
        let ended = PodStatusUpdate { uid: uid.into(), status: "{}".into(), terminated: true, ..Default::default() };
        node.outbox.report(ended);
    }
    let (mut talk, hello) = conversation(&mut heard).await;
    assert_eq!(hello.highest_term, 5);
    let term = 1 << 29;
    talk.welcome(term).await;
    // Before it knows what this master wants, the node says only that it lives.
    for _ in 0..3 {
        let said = talk.next().await;
        let Some(Say::Heartbeat(beat)) = said else { panic!("expected a heartbeat, got {said:?}") };
        let reply = HeartbeatReply {
            sequence: beat.sequence,
            term,
            heartbeat_period_ms: 50,
            masters: vec![],
            master_ids: vec![],
        };
        talk.say(Heard::Heartbeat(reply)).await;
    }
    talk.say(complete(term, 8, vec![pod("p1", "ReplicaSet"), pod("p2", "ReplicaSet")])).await;
    let batch = loop {
        if let Say::Statuses(batch) = talk.next().await.expect("a message") {
            break batch;
        }
    };
    let told: Vec<_> = batch.pods.iter().map(|pod| pod.uid.as_str()).collect();
    assert_eq!(told, ["p2"]);
}

#[tokio::test]
async fn a_node_cut_off_stops_only_what_must_be_unique() {
    let certificates = certificates();
    let (leader, mut heard, _leader) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[leader], Some(Duration::from_millis(200)));
    let (talk, _) = conversation(&mut heard).await;
    talk.welcome(1).await;
    talk.say(complete(1, 1, vec![pod("p1", "ReplicaSet"), pod("p2", "StatefulSet"), pod("p3", "StatefulSet")])).await;
    node.recorder.until("complete 3").await;
    node.recorder.updates.lock().clear();
    drop(talk);
    // The master refuses to talk until the node gives up.
    let silent = async {
        loop {
            let Some(talk) = heard.recv().await else { return };
            drop(talk);
        }
    };
    tokio::select! { () = node.recorder.until("fenced p2") => {}, () = silent => {} }
    let mut updates = std::mem::take(&mut *node.recorder.updates.lock());
    updates.sort();
    assert_eq!(updates, ["fenced p2", "fenced p3"]);
    // Nor does a restart start them again.
    let recorder = Arc::<Recorder>::default();
    member(dir.path(), &recorder, &Arc::default());
    assert_eq!(*recorder.updates.lock(), ["upsert p1", "fenced p2", "fenced p3"]);
    let (talk, hello) = conversation(&mut heard).await;
    assert_eq!(hello.assignment_version, 0, "a fenced node asks what still belongs to it");
    talk.welcome(1).await;
    // p2 runs elsewhere by now: it must not start here before that is known.
    talk.say(complete(1, 2, vec![pod("p1", "ReplicaSet"), pod("p3", "StatefulSet")])).await;
    node.recorder.until("upsert p3").await;
    assert_eq!(*node.recorder.updates.lock(), ["remove p2", "complete 2", "upsert p3"]);
}

/// Keeps out two Pods of one identity when a machine comes back that was declared
/// dead, and data that are deleted although a cluster that was restored meanwhile
/// wants them.
#[tokio::test]
async fn what_cannot_be_taken_back_waits_for_a_leader_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let object = serde_json::json!({"metadata": {"name": "v", "uid": "v", "deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": [FINALIZER]}});
    let (resource, name, uid) = ("persistentvolumes".into(), "v".into(), "v".into());
    let reference = ObjectRef { resource, name, uid, ..ObjectRef::default() };
    let volume = AssignedObject { r#ref: Some(reference), revision: 1, json: object.to_string().into() };
    let order = |version| {
        let all = vec![pod("p1", "ReplicaSet"), pod("p2", "StatefulSet"), volume.clone()];
        Assignment { term: 1, complete: true, results_in: version, upserts: all, ..Default::default() }
    };
    member(dir.path(), &Arc::default(), &Arc::default()).assign(order(1)).expect("taken");
    let recorder = Arc::<Recorder>::default();
    let again = member(dir.path(), &recorder, &Arc::default());
    assert_eq!(std::mem::take(&mut *recorder.updates.lock()), ["upsert p1", "unconfirmed p2"]);
    again.assign(order(2)).expect("taken");
    assert_eq!(*recorder.updates.lock(), ["complete 2", "empty v on n", "upsert p2"]);
}

/// Keeps out a Pod that runs beside its replacement for ever, and Pods that a revocation or a restore stops.
#[tokio::test]
async fn a_deleted_node_removes_its_pods_for_good() {
    let certificates = certificates();
    let (leader, mut heard, _leader) = certificates.master().await;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&certificates, dir.path().into(), &[leader], None);
    let (talk, _) = conversation(&mut heard).await;
    talk.welcome(1).await;
    talk.say(complete(1, 1, vec![AssignedObject { revision: 5, ..pod("p1", "StatefulSet") }])).await;
    node.recorder.until("complete 1").await;
    node.recorder.updates.lock().clear();
    drop(talk);
    // A deletion from before the Pod, as a restore brings it back.
    node.member.node_deleted(4);
    let refusal =
        |node_deleted_by| Heard::Refusal(Refusal { code: "Forbidden".into(), node_deleted_by, ..Refusal::default() });
    let (talk, _) = conversation(&mut heard).await;
    talk.say(refusal(0)).await;
    let (talk, _) = conversation(&mut heard).await;
    assert!(node.recorder.updates.lock().is_empty());
    // As when the Node is deleted while its machine shuts down.
    node.member.freeze(&std::collections::BTreeSet::from(["p1"]));
    talk.say(refusal(6)).await;
    node.recorder.until("complete 0").await;
    assert_eq!(*node.recorder.updates.lock(), ["remove p1", "complete 0"]);

    let recorder = Arc::<Recorder>::default();
    let restarted = member(dir.path(), &recorder, &Arc::default());
    assert!(recorder.updates.lock().is_empty());
    // The agent may have stopped before its containers did.
    restarted.node_deleted(6);
    restarted.node_deleted(6);
    assert_eq!(*recorder.updates.lock(), ["complete 0"]);
}

#[tokio::test]
async fn a_pod_that_cannot_be_read_still_belongs_to_the_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let (recorder, outbox) = (Arc::<Recorder>::default(), Arc::<Outbox>::default());
    let member = member(dir.path(), &recorder, &outbox);
    let mut broken = pod("p2", "ReplicaSet");
    broken.json = r#"{"spec": {"containers": 5}}"#.into();
    let Heard::Assignment(assignment) = complete(1, 1, vec![pod("p1", "ReplicaSet"), broken]) else { unreachable!() };
    member.assign(assignment).expect("taken");
    assert_eq!(*recorder.updates.lock(), ["upsert p1", "complete 2"]);
}

#[test]
fn pauses_end_at_a_tick_and_never_later() {
    for (pause, now_ms, expected) in [(4_000, 7_000, 4_000), (4_070, 7_000, 4_000), (4_070, 7_045, 4_055)] {
        assert_eq!(until_tick(Duration::from_millis(pause), now_ms), Duration::from_millis(expected));
    }
}

#[test]
fn only_nodes_of_large_clusters_stay_away_and_each_for_its_own_time() {
    assert_eq!(absence_after(CROWDED / 2), Duration::ZERO);
    let period = CROWDED * 2;
    let absences: Vec<_> = (0..100).map(|_| absence_after(period)).collect();
    assert!(absences.iter().all(|absence| (period / 8..=period / 2).contains(absence)));
    assert!(absences.iter().any(|absence| *absence != absences[0]));
}
