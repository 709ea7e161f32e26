//! The receiving end: what a master does for its peers. Each request comes
//! over mTLS from a certificate that names a master, and speaks for no other.

use std::sync::Arc;
use std::time::Duration;

use barque_faults::Place;
use barque_proto::v1::answer::Body as Told;
use barque_proto::v1::peers_server::{Peers, PeersServer};
use barque_proto::v1::question::Body as Asked;
use barque_proto::v1::snapshot_chunk::Body;
use barque_proto::v1::{
    Answer, DescribeReply, DescribeRequest, Envelope, FollowsReply, FollowsRequest, GossipReply, GossipRequest,
    Question, ReadIndexReply, ReadIndexRequest, SnapshotChunk, StateDigest, SuspectReply, SuspectRequest,
};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::tls::Recognized;
use barque_store::tables::is_removed;
use barque_store::trace::{self, SpanKind};
use barque_store::{MasterId, Term, codec};
use futures::stream::BoxStream;
use futures::{StreamExt, TryFutureExt};
use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteRequest};
use openraft::vote::RaftLeaderId;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Response, Status, Streaming};
use tracing::{info, warn};

use crate::error::chain;
use crate::format::{self, AppendResponse};
use crate::peers::introduction::{BootstrapId, Instance, address_of_sender};
use crate::peers::link::{LEAN, MAX_MESSAGE_BYTES};
use crate::peers::network::{content, envelope, raft_content, raft_envelope};
use crate::peers::wire::Caller;
use crate::peers::{candidacy, line, suspicion, together};
use crate::state::snapshot::Receiver;
use crate::store::administer::Order;
use crate::store::bootstrap::BOOTSTRAPPED;
use crate::store::propose::{self, Attempt, ForwardReply, ForwardRequest};
use crate::store::register::REMOVED;
use crate::store::{Core, Gossip};
use crate::types::{SnapshotMeta, TypeConfig, Vote};

type C = TypeConfig;

/// A heartbeat that was seen is answered after this long, though the disk may
/// not have finished what came before it: it says nothing about entries.
const HEARTBEAT_PATIENCE: Duration = Duration::from_millis(1);
/// Longest that a forwarded transaction may wait here.
const MAX_FORWARD_WAIT: Duration = Duration::from_mins(1);
/// Longest that a read index may be waited for.
const READ_INDEX_WAIT: Duration = Duration::from_secs(2);
/// Snapshots received at once: a new one may overlap a transfer that died.
const SNAPSHOTS_AT_ONCE: usize = 2;
/// Pieces of a snapshot that wait to be written.
const PIECES_AHEAD: usize = 8;
/// Silence after which the receipt of a snapshot is given up.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(30);
/// Transactions in one forwarded request.
const MAX_FORWARDED: usize = 4096;

/// The `Peers` service of this master.
#[derive(Clone)]
pub struct PeerService {
    core: Arc<Core>,
    snapshots: Arc<tokio::sync::Semaphore>,
    masters: Arc<Recognized>,
}

impl PeerService {
    pub(crate) fn server(core: Arc<Core>) -> PeersServer<Self> {
        let snapshots = Arc::new(tokio::sync::Semaphore::new(SNAPSHOTS_AT_ONCE));
        PeersServer::new(Self { core, snapshots, masters: Arc::default() })
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }
}

/// Refuses to let one master speak for another, and what belongs to another
/// epoch.
fn speaks_for(core: &Arc<Core>, sender: MasterId, vote: &Vote) -> Result<(), Status> {
    if vote.leader_id.node_id() != &sender.0 {
        let text = format!("master {sender} sent a message as master {}", vote.leader_id.node_id());
        return Err(Status::permission_denied(text));
    }
    let epoch = Epoch::of(vote.leader_id.term);
    if core.heard(epoch, sender) {
        Ok(())
    } else {
        Err(Status::failed_precondition(format!("master {sender} is in epoch {epoch}, this one in {}", core.epoch)))
    }
}

/// Refuses what a leader sends if this master must not follow it.
fn may_follow(core: &Arc<Core>, sender: MasterId, rpc: &AppendEntriesRequest<C>) -> Result<(), Status> {
    speaks_for(core, sender, &rpc.vote)?;
    if has_hole(rpc) {
        return Err(Status::invalid_argument(format!("the entries from master {sender} are not consecutive")));
    }
    core.compare_committed(&rpc.vote, rpc.prev_log_id.into_iter().chain(rpc.entries.iter().map(RaftEntry::log_id)));
    core.takes_part()?;
    core.is_complete();
    core.heard.now();
    if core.log.vote() == Some(rpc.vote) {
        let now = Instant::now();
        *core.followed.lock() = Some(now);
        core.contact.lock().hear(now);
        core.election.lock().regularity.note_message(now, rpc.vote, core.timings.heartbeat);
        core.write_gaps.lock().contact(rpc.vote.leader_id.term, now);
    }
    Ok(())
}

/// Whether entries are missing after the one that a request goes on from. Raft would
/// append and apply the rest all the same.
fn has_hole(rpc: &AppendEntriesRequest<C>) -> bool {
    let mut before = rpc.prev_log_id.map(|id| id.index);
    rpc.entries.iter().any(|entry| before.replace(entry.index()) != entry.index().checked_sub(1))
}

/// Whether some bytes are the content of a request that peers send.
#[must_use]
pub fn is_request(bytes: &[u8]) -> bool {
    [
        format::decode::<AppendEntriesRequest<C>>(bytes).is_ok(),
        format::decode::<VoteRequest<C>>(bytes).is_ok(),
        format::decode::<TransferLeaderRequest<C>>(bytes).is_ok(),
        format::decode::<(Vote, SnapshotMeta)>(bytes).is_ok(),
        codec::decode::<ForwardRequest>(bytes).is_ok(),
        codec::decode::<(u64, Order)>(bytes).is_ok(),
    ]
    .contains(&true)
}

/// One more than the index of a candidate's last entry.
fn end_of_log(request: &VoteRequest<C>) -> u64 {
    request.last_log_id.as_ref().map_or(0, |last| last.index + 1)
}

fn fatal(error: &(dyn std::error::Error + 'static)) -> Status {
    Status::unavailable(chain(error))
}

impl PeerService {
    /// Who asks, by its certificate or by what the network says.
    fn named<T>(&self, request: &Request<T>) -> Result<MasterId, Status> {
        if let Some(Caller(id)) = request.extensions().get() {
            return Ok(*id);
        }
        let certificates = request.peer_certs();
        let chain = certificates.as_ref().map(|chain| chain.as_slice());
        self.masters.master_of(chain).map_err(|error| Status::permission_denied(error.to_string()))
    }

    /// Who asks; as [`Self::member`], and a copy of a member is refused too.
    fn sender<T>(&self, request: &Request<T>) -> Result<MasterId, Status> {
        let sender = self.member(request)?;
        self.core.deny_duplicate(sender, Instance::of_sender(request.metadata()))?;
        Ok(sender)
    }

    /// Who asks; a former member is refused, and so is a member of another cluster.
    fn member<T>(&self, request: &Request<T>) -> Result<MasterId, Status> {
        let sender = self.unless_removed(self.named(request)?)?;
        if let Some(id) = BootstrapId::of_sender(request.metadata()) {
            self.core.check_bootstrap_id(sender, id)?;
        }
        Ok(sender)
    }

    fn unless_removed(&self, id: MasterId) -> Result<MasterId, Status> {
        if is_removed(&self.core.view.snapshot(), id) {
            return Err(Status::permission_denied(format!("master {id} {REMOVED}")));
        }
        Ok(id)
    }

    /// Answers a question of a line, whose sender may have been removed, or found to be
    /// a copy, since it opened that.
    async fn answer(self, sender: MasterId, instance: Option<Instance>, asked: Asked) -> Result<Told, Status> {
        self.unless_removed(sender)?;
        self.core.deny_duplicate(sender, instance)?;
        match asked {
            Asked::Append(request) => self.take_append(sender, &request).await.map(Told::Append),
            Asked::Propose(request) => self.take_forwarded(sender, &request, true, None).await.map(Told::Propose),
            Asked::ReadIndex(request) => self.confirm_read(sender, request).await.map(Told::ReadIndex),
            Asked::Follows(_) => Ok(Told::Follows(FollowsReply { term: self.core.follows(sender) })),
        }
    }

    async fn take_append(&self, sender: MasterId, request: &Envelope) -> Result<Envelope, Status> {
        barque_faults::reach(Place::PeerAppend);
        let rpc: AppendEntriesRequest<C> = raft_content(request)?;
        may_follow(&self.core, sender, &rpc)?;
        self.core.heartbeat.notify_one();
        Ok(raft_envelope(&self.append_answer(rpc).await?))
    }

    async fn take_forwarded(
        &self,
        sender: MasterId,
        request: &Envelope,
        lean: bool,
        traces: Option<&MetadataValue<Ascii>>,
    ) -> Result<Envelope, Status> {
        barque_faults::reach(Place::PeerForward);
        self.core.authorize_write(sender)?;
        let forwarded: ForwardRequest = content(request)?;
        if !(1..=MAX_FORWARDED).contains(&forwarded.txns.len()) {
            return Err(Status::invalid_argument("too many transactions in one request, or none"));
        }
        let wait = Duration::from_millis(forwarded.wait_ms).min(MAX_FORWARD_WAIT);
        let deadline = Instant::now() + wait;
        let traces = propose::traces(traces, forwarded.txns.len()).into_iter().flatten();
        let begin = |context| trace::begin(SpanKind::Server, "commit", Some(context));
        let spans: Vec<_> = traces.filter_map(begin).collect();
        let mut results = self.core.attempt_here(forwarded.txns, deadline).await;
        drop(spans);
        if lean {
            results = results.into_iter().map(Attempt::lean).collect();
        }
        barque_faults::reach(Place::PeerForwarded);
        Ok(envelope(&ForwardReply { results }))
    }

    async fn confirm_read(&self, asker: MasterId, request: ReadIndexRequest) -> Result<ReadIndexReply, Status> {
        barque_faults::reach(Place::PeerReadIndex);
        let leadership = *self.core.leadership.borrow();
        if leadership.leader != Some(self.core.id) {
            return Err(Status::failed_precondition("this master is not the leader"));
        }
        let acknowledged = request.follows_term.map(|term| (asker, term));
        let index = timeout(READ_INDEX_WAIT, self.core.read_index(acknowledged)).await;
        let index = index.ok().flatten().ok_or_else(|| Status::unavailable("a quorum did not confirm the read"))?;
        Ok(ReadIndexReply { index, term: leadership.term.0 })
    }

    async fn append_answer(&self, rpc: AppendEntriesRequest<C>) -> Result<AppendResponse, Status> {
        let is_heartbeat = rpc.entries.is_empty();
        let vote = rpc.vote;
        let raft = &self.core.raft;
        let pending = raft.append_entries(rpc).map_ok(AppendResponse::of);
        if !is_heartbeat {
            return pending.await.map_err(|error| fatal(&error));
        }
        // Raft answers when everything it accepted before is on disk. A
        // leader must not lose its lease because our disk is slow, so answer
        // after a while if Raft has seen the heartbeat and follows its sender.
        // Requests are handled in order: when the second is done, so is the
        // first. Rejections are never delayed and win.
        let follows = || async move {
            let (sender, receiver) = tokio::sync::oneshot::channel();
            let sent = raft.external_request(move |state| {
                // The heartbeat may have its response already.
                let _ = sender.send(*state.vote_ref() == vote);
            });
            sent.await.is_ok() && receiver.await == Ok(true)
        };
        let seen = async {
            // Nearly every heartbeat has its response by then, and needs no timer, which costs two system calls.
            follows().await;
            tokio::time::sleep(HEARTBEAT_PATIENCE).await;
            follows().await
        };
        let mut pending = std::pin::pin!(pending);
        let follows = tokio::select! {
            biased;
            answer = &mut pending => return answer.map_err(|error| fatal(&error)),
            follows = seen => follows,
        };
        if follows { Ok(AppendResponse::Success) } else { pending.await.map_err(|error| fatal(&error)) }
    }

    async fn receive_snapshot(
        &self,
        mut chunks: Streaming<SnapshotChunk>,
        sender: MasterId,
    ) -> Result<SnapshotResponse<C>, Status> {
        let _slot = self
            .snapshots
            .try_acquire()
            .map_err(|_| Status::resource_exhausted("another snapshot is being received"))?;
        let invalid = |text: &str| Status::invalid_argument(text.to_owned());
        let first = chunks.message().await?.and_then(|chunk| chunk.body);
        let Some(Body::Header(header)) = first else {
            return Err(invalid("a snapshot must start with its header"));
        };
        let (vote, meta): (Vote, SnapshotMeta) = format::decode(&header).map_err(|error| invalid(&chain(&error)))?;
        speaks_for(&self.core, sender, &vote)?;
        self.core.compare_committed(&vote, meta.last_log_id);
        self.core.takes_part()?;
        info!(from = %sender, last = ?meta.last_log_id, "receiving a snapshot");

        let path = self.core.state.new_snapshot_path("received");
        let (pieces, mut queue) = mpsc::channel::<Body>(PIECES_AHEAD);
        let writing = tokio::task::spawn_blocking(move || {
            let mut receiver = Receiver::new(path)?;
            while let Some(body) = queue.blocking_recv() {
                match body {
                    Body::Piece(piece) => receiver.piece(&piece)?,
                    Body::End(end) => return receiver.finish(&end),
                    Body::Header(_) => {}
                }
            }
            Err(std::io::Error::new(std::io::ErrorKind::UnexpectedEof, "the snapshot ended early"))
        });
        loop {
            let chunk = timeout(SNAPSHOT_SILENCE, chunks.message()).await;
            let chunk = chunk.map_err(|_| Status::deadline_exceeded("timed out receiving the snapshot"))??;
            let Some(body) = chunk.and_then(|chunk| chunk.body) else { break };
            let is_end = matches!(body, Body::End(_));
            // A failed writer has hung up; its error follows below.
            if pieces.send(body).await.is_err() || is_end {
                break;
            }
        }
        drop(pieces);
        let written = writing.await.map_err(|error| Status::internal(error.to_string()))?;
        let snapshot = written.map_err(|error| Status::internal(format!("cannot store the snapshot: {error}")))?;
        let snapshot = openraft::type_config::alias::SnapshotOf::<C, _> { meta, snapshot };
        self.core.raft.install_full_snapshot(vote, snapshot).await.map_err(|error| fatal(&error))
    }
}

#[tonic::async_trait]
impl Peers for PeerService {
    type LineStream = BoxStream<'static, Result<Answer, Status>>;
    type StreamAppendStream = BoxStream<'static, Result<Envelope, Status>>;

    async fn append(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        self.take_append(self.sender(&request)?, request.get_ref()).await.map(Response::new)
    }

    async fn stream_append(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::StreamAppendStream>, Status> {
        let sender = self.sender(&request)?;
        let (core, instance) = (Arc::clone(&self.core), Instance::of_sender(request.metadata()));
        let incoming = request.into_inner().map(move |message| {
            let rpc: AppendEntriesRequest<C> = raft_content(&message?)?;
            core.deny_duplicate(sender, instance)?;
            may_follow(&core, sender, &rpc)?;
            barque_faults::reach(Place::PeerAppend);
            Ok::<_, Status>(rpc)
        });
        // Whatever is wrong with a message ends the stream before it; the
        // answers to those in front are still given.
        let accepted = incoming.scan((), move |(), message| {
            let accepted = match message {
                Ok(rpc) => Some(rpc),
                Err(status) => {
                    if status.code() != tonic::Code::Unknown && status.code() != tonic::Code::Cancelled {
                        warn!(from = %sender, %status, "a replication stream ended");
                    }
                    None
                }
            };
            futures::future::ready(accepted)
        });
        let answers = together::answers(self.core.raft.stream_append(accepted)).map(|answer| match answer {
            Ok(result) => Ok(raft_envelope(&result)),
            Err(error) => Err(fatal(&error)),
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn vote(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        barque_faults::reach(Place::PeerVote);
        let sender = self.sender(&request)?;
        let rpc: VoteRequest<C> = raft_content(request.get_ref())?;
        speaks_for(&self.core, sender, &rpc.vote)?;
        self.core.elects_whom(sender, end_of_log(&rpc)).await?;
        let answer = self.core.handle_vote(rpc).await.map_err(|error| fatal(&error))?;
        Ok(Response::new(raft_envelope(&answer)))
    }

    async fn pre_vote(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        barque_faults::reach(Place::PeerPreVote);
        let sender = self.sender(&request)?;
        let rpc: VoteRequest<C> = raft_content(request.get_ref())?;
        speaks_for(&self.core, sender, &rpc.vote)?;
        self.core.elects_whom(sender, end_of_log(&rpc)).await?;
        let answer = self.core.handle_pre_vote(rpc).await.map_err(|error| fatal(&error))?;
        Ok(Response::new(raft_envelope(&answer)))
    }

    async fn install_snapshot(&self, request: Request<Streaming<SnapshotChunk>>) -> Result<Response<Envelope>, Status> {
        let sender = self.sender(&request)?;
        self.core.deny_witness(sender)?;
        let answer = self.receive_snapshot(request.into_inner(), sender).await?;
        Ok(Response::new(raft_envelope(&answer)))
    }

    async fn transfer_leader(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        barque_faults::reach(Place::PeerTransfer);
        let sender = self.sender(&request)?;
        let rpc: TransferLeaderRequest<C> = raft_content(request.get_ref())?;
        speaks_for(&self.core, sender, rpc.from_leader())?;
        self.core.elects()?;
        self.core.note_transfer(Term(rpc.from_leader().leader_id.term), request.metadata());
        let answer = candidacy::stand(&self.core, rpc).await.map_err(|error| fatal(&error))?;
        Ok(Response::new(raft_envelope(&answer)))
    }

    async fn propose(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let sender = self.sender(&request)?;
        let (lean, traces) = (request.metadata().contains_key(LEAN), request.metadata().get(trace::HEADER));
        self.take_forwarded(sender, request.get_ref(), lean, traces).await.map(Response::new)
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexReply>, Status> {
        let asker = self.sender(&request)?;
        let trace = propose::traces(request.metadata().get(trace::HEADER), 1).into_iter().flatten().next();
        let _span = trace.and_then(|context| trace::begin(SpanKind::Server, "read index", Some(context)));
        self.confirm_read(asker, request.into_inner()).await.map(Response::new)
    }

    async fn line(&self, request: Request<Streaming<Question>>) -> Result<Response<Self::LineStream>, Status> {
        let (sender, service) = (self.sender(&request)?, self.clone());
        let instance = Instance::of_sender(request.metadata());
        // A server that stops waits for its streams to end.
        let questions = request.into_inner().take_until(self.core.stop.clone().cancelled_owned());
        Ok(Response::new(line::serve(questions, move |asked| service.clone().answer(sender, instance, asked)).boxed()))
    }

    async fn follows(&self, request: Request<FollowsRequest>) -> Result<Response<FollowsReply>, Status> {
        let leader = self.sender(&request)?;
        Ok(Response::new(FollowsReply { term: self.core.follows(leader) }))
    }

    async fn suspect(&self, request: Request<SuspectRequest>) -> Result<Response<SuspectReply>, Status> {
        self.sender(&request)?;
        let agrees = suspicion::agrees(&self.core, request.get_ref()).await;
        Ok(Response::new(SuspectReply { agrees }))
    }

    async fn gossip(&self, request: Request<GossipRequest>) -> Result<Response<GossipReply>, Status> {
        let from = self.sender(&request)?;
        self.core.deny_witness(from)?;
        let request = request.into_inner();
        let ages = request.ages.into_iter().map(|age| (age.node, Duration::from_millis(age.age_ms))).collect();
        // Nobody listening is fine.
        let _ = self.core.gossip.send(Gossip { from, term: Term(request.term), ages });
        Ok(Response::new(GossipReply {}))
    }

    async fn describe(&self, request: Request<DescribeRequest>) -> Result<Response<DescribeReply>, Status> {
        barque_faults::reach(Place::PeerDescribe);
        let sender = self.member(&request)?;
        self.core.screen_describe(sender, request.metadata()).await?;
        if let Some(node) = self.core.membership_node(sender) {
            self.core.links.note_address(sender, &node, address_of_sender(request.metadata()));
        }
        let digests = self.core.digests().into_iter();
        let digests = digests.map(|(log_index, digest)| StateDigest { log_index, digest }).collect();
        let mut response = Response::new(self.core.describe().reply(&self.core.cluster_id, digests));
        self.core.sign_description(response.metadata_mut());
        self.core.send_verdict(response.metadata_mut());
        self.core.respond_relayed(sender, request.metadata(), response.metadata_mut());
        if self.core.beginning.is_rebuilt() || self.core.epoch > Epoch::default() {
            response.metadata_mut().insert(BOOTSTRAPPED, MetadataValue::from_static("1"));
        }
        Ok(response)
    }

    async fn administer(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let sender = self.sender(&request)?;
        self.core.order_of_peer(sender, &request).await.map(Response::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Entry, LogId};

    #[test]
    fn entries_must_follow_the_one_before_them_and_each_other() {
        let check = |before: Option<u64>, indexes: &[u64], expected: bool| {
            let id = |index| LogId::new_term_index(1, index);
            let entries = indexes.iter().map(|index| Entry::new_blank(id(*index))).collect();
            let (vote, prev_log_id) = (Vote::new_committed(1, 1), before.map(id));
            let rpc = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: None };
            assert_eq!(has_hole(&rpc), expected, "{indexes:?} after {before:?}");
        };
        check(None, &[0, 1], false);
        check(Some(4), &[], false);
        check(Some(4), &[5, 6], false);
        check(None, &[1], true);
        check(Some(4), &[7, 8], true);
        check(Some(4), &[5, 7], true);
    }

    /// Keeps the fuzz target of these messages from trying something else.
    #[test]
    fn requests_are_known_by_their_content() {
        let wish = format::encode(&VoteRequest::<C>::new(Vote::new(3, 1), None));
        assert!(is_request(&wish));
        assert!(!is_request(&wish[..2]));
    }
}
