//! The sending end of Raft's messages.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use barque_faults::Bug;
use barque_proto::v1::snapshot_chunk::Body as ChunkBody;
use barque_proto::v1::{Envelope, SnapshotChunk};
use barque_store::{MasterId, codec};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryFutureExt};
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::error::chain;
use crate::format::{self, AppendResponse, Decoded, Format};
use crate::log::cache::size_of;
use crate::peers::backlog::Backlog;
use crate::peers::common::CommonEnds;
use crate::peers::deadlines::stalled;
use crate::peers::link::{Client, Link, TRANSFER_REASON};
use crate::peers::links::Links;
use crate::peers::together;
use crate::retention::Retention;
use crate::state::snapshot::{self, SnapshotDir};
use crate::types::{LogId, PeerNode, TypeConfig, Vote};

type C = TypeConfig;
type Snapshot = openraft::type_config::alias::SnapshotOf<C, SnapshotDir>;

/// How long a message waits for a connection.
const CONNECT_PATIENCE: Duration = Duration::from_millis(200);
/// A vote waits less: others can answer.
const VOTE_PATIENCE: Duration = Duration::from_millis(50);
/// How long a leader waits that takes silence for consent.
const CONSENT: Duration = Duration::from_millis(100);
/// Pause after a stream or a vote request that the peer did not want at all.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);
/// What a message with entries takes besides these, at most.
const APPEND_OVERHEAD: usize = 128;
/// Pieces of a snapshot that wait to be sent.
const SNAPSHOT_PIECES_AHEAD: usize = 8;

/// Makes the clients that openraft asks for.
pub struct Network {
    links: Arc<Links>,
    ends: Arc<CommonEnds>,
    retention: Arc<Retention>,
    witness: bool,
}

impl Network {
    pub(crate) fn new(links: Arc<Links>, retention: Arc<Retention>, witness: bool) -> Self {
        Self { links, ends: Arc::default(), retention, witness }
    }

    fn to(&self, target: u64, node: &PeerNode, streaming: bool) -> PeerNetwork {
        PeerNetwork {
            link: self.links.to_member(MasterId(target), node),
            ends: Arc::clone(&self.ends),
            retention: Arc::clone(&self.retention),
            streaming,
            witness: self.witness,
        }
    }
}

impl RaftNetworkFactory<C> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> PeerNetwork {
        self.to(target, node, true)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerNode) -> PeerNetwork {
        // One message at a time: no stream is opened for it.
        self.to(target, node, false)
    }
}

/// The way to one peer.
pub struct PeerNetwork {
    link: Arc<Link>,
    ends: Arc<CommonEnds>,
    retention: Arc<Retention>,
    streaming: bool,
    /// This master has no objects to send.
    witness: bool,
}

pub(crate) fn envelope<T: Serialize>(value: &T) -> Envelope {
    Envelope { payload: codec::encode(value).into() }
}

/// As [`envelope`], for a message of openraft.
pub(crate) fn raft_envelope<T: Format>(value: &T) -> Envelope {
    envelope(&value.to_repr())
}

/// As [`raft_envelope`], with room for all entries from the start.
fn append_envelope(request: &AppendEntriesRequest<C>) -> Envelope {
    let bytes = request.entries.iter().map(size_of).sum::<usize>() + APPEND_OVERHEAD;
    Envelope { payload: codec::encode_sized(&request.to_repr(), bytes).into() }
}

pub(crate) fn content<T: DeserializeOwned>(envelope: &Envelope) -> Result<T, Status> {
    codec::decode(&envelope.payload).map_err(|error| Status::invalid_argument(chain(&error)))
}

/// As [`content`], for a message of openraft.
pub(crate) fn raft_content<T: Format>(envelope: &Envelope) -> Result<T, Status> {
    content(envelope).map(|Decoded(value)| value)
}

fn rpc_error(status: &Status) -> RPCError<C> {
    let text = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::DeadlineExceeded | Code::ResourceExhausted => RPCError::Network(NetworkError::from_string(text)),
        _ => RPCError::Unreachable(Unreachable::from_string(text)),
    }
}

fn unreachable(text: &str) -> RPCError<C> {
    RPCError::Unreachable(Unreachable::from_string(text))
}

/// Enforces a request's deadline. openraft only logs that it has passed, and sends a
/// peer no further heartbeat while one is in flight.
async fn within<T>(option: &RPCOption, call: impl Future<Output = Result<T, RPCError<C>>>) -> Result<T, RPCError<C>> {
    let result = tokio::time::timeout(option.hard_ttl(), call).await;
    result.unwrap_or_else(|_| Err(RPCError::Network(NetworkError::from_string("the request timed out"))))
}

impl PeerNetwork {
    async fn client(&self, patience: Duration) -> Result<Client, RPCError<C>> {
        self.link.ready_client(patience).await.ok_or_else(|| unreachable("not connected"))
    }

    async fn request_vote(&self, rpc: &VoteRequest<C>) -> Result<VoteResponse<C>, RPCError<C>> {
        let mut client = self.client(VOTE_PATIENCE).await?;
        let reply = client.vote(raft_envelope(rpc)).await.map_err(|status| rpc_error(&status))?;
        raft_content(reply.get_ref()).map_err(|status| rpc_error(&status))
    }

    async fn open_stream<S>(
        &mut self,
        input: S,
    ) -> Result<BoxStream<'_, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    {
        // HTTP/2 would go on sending when nobody reads the answers any more: requests
        // that Raft means for the next stream, and does not keep the log for.
        let ended = CancellationToken::new();
        let input = input.take_until(ended.clone().cancelled_owned());
        let open = ended.drop_guard();
        self.link.comes_up(CONNECT_PATIENCE).await;
        let mut client = self.link.data_client().map_err(|status| rpc_error(&status))?;
        let backlog = Arc::<Backlog>::default();
        let last_sent = Arc::<Mutex<Option<LogId>>>::default();
        let (counted, noted) = (Arc::clone(&backlog), Arc::clone(&last_sent));
        let requests = together::requests(input).map(move |request| {
            if barque_faults::bug(Bug::WithoutQuorum) {
                *noted.lock() = request.entries.last().map(RaftEntry::log_id).or(request.prev_log_id);
            }
            let request = append_envelope(&request);
            counted.sent(request.payload.len());
            request
        });
        let replies = match client.stream_append(requests).await {
            Ok(replies) => replies.into_inner(),
            Err(status) => {
                tokio::time::sleep(REFUSED_PAUSE).await;
                return Err(rpc_error(&status));
            }
        };
        let stream = futures::stream::unfold(Some(replies), move |replies| {
            let (backlog, last_sent) = (Arc::clone(&backlog), Arc::clone(&last_sent));
            async move {
                let mut replies = replies?;
                let reply = loop {
                    let due = backlog.timeout();
                    let wait =
                        if barque_faults::bug(Bug::WithoutQuorum) { CONSENT } else { due.unwrap_or(Backlog::IDLE) };
                    match tokio::time::timeout(wait, replies.message()).await {
                        Ok(reply) => break reply,
                        // Only silence in spite of a question is suspicious.
                        Err(_) if due.is_none() => {}
                        Err(_) if barque_faults::bug(Bug::WithoutQuorum) => {
                            let stored = *last_sent.lock();
                            return Some((Ok(Ok(stored)), Some(replies)));
                        }
                        Err(_) => break Err(Status::deadline_exceeded("no entry was acknowledged")),
                    }
                };
                let result = match reply {
                    Ok(None) => return None,
                    Ok(Some(reply)) => raft_content::<AppendResult<C>>(&reply),
                    Err(status) => Err(status),
                };
                match result {
                    Ok(result) => {
                        backlog.acknowledged();
                        let next = result.is_ok().then_some(replies);
                        Some((Ok(result), next))
                    }
                    Err(status) => Some((Err(rpc_error(&status)), None)),
                }
            }
        });
        let retention = Arc::clone(&self.retention);
        let (ends, peer) = (Arc::clone(&self.ends), self.link.peer());
        let stream = stream.enumerate().map(move |(before, answer)| {
            let _open = &open;
            match answer {
                // As long as the stream lasts, Raft purges nothing that the peer lacks. The
                // first answer always counts: the peer gets on, whatever becomes of the log.
                Ok(Ok(stored)) if before > 0 && !retention.waits_for(stored) => {
                    Err(unreachable("the peer is too far behind, and the log must be compacted"))
                }
                Ok(Err(AppendError::Conflict { log_id, .. })) => {
                    Ok(Err(AppendError::Conflict { log_id, hint: ends.take_hint(peer, log_id) }))
                }
                answer => answer,
            }
        });
        Ok(stream.boxed())
    }
}

impl RaftNetworkV2<C> for PeerNetwork {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        if !self.link.comes_up(CONNECT_PATIENCE).await {
            return Err(unreachable("not connected"));
        }
        let request = append_envelope(&rpc);
        let reply = within(&option, self.link.heartbeat(&request).map_err(|status| rpc_error(&status))).await?;
        let response: AppendResponse = raft_content(&reply).map_err(|status| rpc_error(&status))?;
        response.into_result(&rpc).ok_or_else(|| unreachable("the peer reports a conflict before the first entry"))
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        if self.streaming {
            Box::pin(self.open_stream(input))
        } else {
            openraft::network::stream_append_sequential(self, input, option)
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        // Raft asks once. Asking again is harmless, and cheaper than another term.
        let until = Instant::now() + self.link.timeouts().election(0, 0.0);
        let reply = loop {
            match within(&option, self.request_vote(&rpc)).await {
                Err(_) if Instant::now() < until => tokio::time::sleep(REFUSED_PAUSE).await,
                result => break result?,
            }
        };
        self.ends.voted(self.link.peer(), &rpc, &reply);
        Ok(reply)
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let mut client = self.client(VOTE_PATIENCE).await?;
        let reply = within(&option, client.pre_vote(raft_envelope(&rpc)).map_err(|status| rpc_error(&status))).await?;
        raft_content(reply.get_ref()).map_err(|status| rpc_error(&status))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        if self.witness {
            let text = "a witness has no objects to send";
            return Err(StreamingError::Unreachable(Unreachable::from_string(text)));
        }
        let progress = Arc::new(Notify::new());
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot, Arc::clone(&progress)) => sent,
            () = stalled(&progress, option.hard_ttl()) => {
                Err(StreamingError::Network(NetworkError::from_string("the snapshot transfer has stalled")))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let mut client = self.client(VOTE_PATIENCE).await?;
        let mut request = tonic::Request::new(raft_envelope(&req));
        if let Some(reason) = self.link.transfer_reason.read().clone() {
            request.metadata_mut().insert(TRANSFER_REASON, reason);
        }
        let reply = within(&option, client.transfer_leader(request).map_err(|status| rpc_error(&status))).await?;
        raft_content(reply.get_ref()).map_err(|status| rpc_error(&status))
    }

    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl PeerNetwork {
    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        progress: Arc<Notify>,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        // Nothing is held back by attempts to reach a peer that is gone.
        let early = self.link.client().map(|_| self.retention.transfer());
        let mut client = self
            .link
            .extra_client()
            .await
            .map_err(|error| StreamingError::Unreachable(Unreachable::from_string(chain(&error))))?;
        let _transfer = early.unwrap_or_else(|| self.retention.transfer());
        let (pieces, stream) = mpsc::channel(SNAPSHOT_PIECES_AHEAD);
        let header = format::encode(&(vote, snapshot.meta.clone()));
        let dir = snapshot.snapshot;
        let reading = tokio::task::spawn_blocking(move || {
            let header = SnapshotChunk { body: Some(ChunkBody::Header(header.into())) };
            let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the peer closed the connection");
            pieces.blocking_send(header).map_err(gone)?;
            snapshot::read_pieces(&dir, |chunk| pieces.blocking_send(chunk).map_err(gone))
        });
        // Flow control takes a piece only when the peer has made room for it.
        let stream = ReceiverStream::new(stream).map(move |piece| {
            progress.notify_one();
            piece
        });
        let reply = client.install_snapshot(stream).await;
        let read = reading.await.map_err(|error| io::Error::other(error.to_string())).flatten();
        let reply = reply.map_err(|status| {
            let cause = read.as_ref().err().map(|error| format!("; reading: {error}")).unwrap_or_default();
            StreamingError::from(match rpc_error(&status) {
                RPCError::Network(_) => RPCError::Network(NetworkError::from_string(format!("{status}{cause}"))),
                _ => RPCError::Unreachable(Unreachable::from_string(format!("{status}{cause}"))),
            })
        })?;
        raft_content(reply.get_ref()).map_err(|status| StreamingError::from(rpc_error(&status)))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use futures::FutureExt;
    use hyper::body::Body as _;
    use tonic::body::Body;

    use super::*;
    use crate::options::Timings;
    use crate::peers::wire::{Connected, Wire, WireError, Wires, Wiring};

    /// A peer that takes connections, and refuses whatever is asked.
    struct Refusing;

    impl Wires for Refusing {
        fn connect(&self, _to: MasterId, _address: &str) -> BoxFuture<'static, io::Result<Connected>> {
            let connected: Connected = (Arc::new(Self), futures::future::pending().boxed());
            futures::future::ready(Ok(connected)).boxed()
        }
    }

    impl Wire for Refusing {
        fn call(&self, _request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, WireError>> {
            let refused = Status::permission_denied("this master was removed").into_http();
            futures::future::ready(Ok(refused)).boxed()
        }

        fn is_closed(&self) -> bool {
            false
        }
    }

    /// A peer that answers nothing, and leaves it to the test to read the entries.
    #[derive(Clone)]
    struct Listening(mpsc::UnboundedSender<Body>);

    impl Wires for Listening {
        fn connect(&self, _to: MasterId, _address: &str) -> BoxFuture<'static, io::Result<Connected>> {
            let connected: Connected = (Arc::new(self.clone()), futures::future::pending().boxed());
            futures::future::ready(Ok(connected)).boxed()
        }
    }

    impl Wire for Listening {
        fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, WireError>> {
            if request.uri().path().ends_with("StreamAppend") {
                let _ = self.0.send(request.into_body());
            }
            futures::future::ready(Ok(http::Response::new(Body::empty()))).boxed()
        }

        fn is_closed(&self) -> bool {
            false
        }
    }

    async fn peer_behind(wires: impl Wires + 'static) -> PeerNetwork {
        let (events, _unheard) = mpsc::unbounded_channel();
        let wiring = Wiring::Other(Arc::new(wires));
        let link = Link::start(MasterId(2), "elsewhere:1".to_owned(), wiring, Timings::default(), events);
        assert!(link.ready_client(Duration::from_secs(10)).await.is_some());
        PeerNetwork { link, ends: Arc::default(), retention: Arc::default(), streaming: true, witness: false }
    }

    /// Keeps out entries that go on being sent after Raft has given a stream up.
    #[tokio::test]
    async fn requests_end_when_nobody_reads_the_answers() {
        let (bodies, mut sent) = mpsc::unbounded_channel();
        let mut peer = peer_behind(Listening(bodies)).await;
        let entries = futures::stream::pending::<AppendEntriesRequest<C>>();
        let answers = peer.stream_append(entries, RPCOption::new(Duration::from_secs(1))).await.expect("it is open");
        let mut body = sent.recv().await.expect("it was called");
        let mut next = futures::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context));
        assert!((&mut next).now_or_never().is_none(), "more may come");
        drop(answers);
        assert!(matches!(next.now_or_never(), Some(None)));
    }

    /// Keeps out a heartbeat that never ends, after which the peer would get no other.
    #[tokio::test]
    async fn a_heartbeat_without_a_response_ends_at_its_deadline() {
        let mut peer = peer_behind(Refusing).await;
        peer.link.pause_heartbeats(true);
        let vote = Vote::new_committed(1, 1);
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let sending = peer.append_entries(heartbeat, RPCOption::new(Duration::from_millis(20)));
        let result = tokio::time::timeout(Duration::from_mins(1), sending).await.expect("it ends");
        assert!(matches!(result, Err(RPCError::Network(_))));
    }

    /// Keeps out: a peer that wants no entries being asked for ever without a pause.
    #[tokio::test]
    async fn who_refuses_entries_is_left_alone_for_a_moment() {
        const TIMES: u32 = 4;
        let mut peer = peer_behind(Refusing).await;
        let begun = Instant::now();
        for _ in 0..TIMES {
            let entries = futures::stream::pending::<AppendEntriesRequest<C>>();
            let answer = peer.stream_append(entries, RPCOption::new(Duration::from_secs(1))).await;
            assert!(matches!(answer, Err(RPCError::Unreachable(_))));
        }
        assert!(begun.elapsed() >= REFUSED_PAUSE * TIMES);
    }
}
