//! The way to one peer, kept up all the time: it is re-established as
//! soon as it breaks, and whoever cares hears at once when a peer's process
//! is gone (its connection is reset and a new one refused), long before a
//! time-out.
//!
//! A link has two connections. Log entries and forwarded writes take the data connection, and everything
//! else the control connection. TCP delivers in order, so on a single one a heartbeat would wait for every
//! byte before it, whatever its HTTP/2 stream. The link is up only while both are.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use barque_model::backoff::Backoff;
use barque_proto::v1::answer::Body as Told;
use barque_proto::v1::peers_client::PeersClient;
use barque_proto::v1::question::Body as Asked;
use barque_proto::v1::{Envelope, FollowsReply, FollowsRequest, ReadIndexReply, ReadIndexRequest};
use barque_raft_model::tls::IdentityError;
use barque_store::{MasterId, trace};
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Status};
use tracing::{debug, info, warn};

use crate::election::timeouts::Timeouts;
use crate::options::{Options, Timings};
use crate::peers::connect::{KeepAlive, connect, has_timed_out};
use crate::peers::deadlines::hedged;
use crate::peers::introduction::{Instance, Introduction};
use crate::peers::latency::PeerLatency;
use crate::peers::line::Line;
use crate::peers::wire::{Connected, Wire, WireError, Wiring};

/// Largest message in either direction, in bytes.
pub(crate) const MAX_MESSAGE_BYTES: usize = 96 << 20;
/// Interval and timeout of pings on the data connection, where they queue behind entries. The peer's own
/// are 5 s, and this end must notice a stall first: a connection that the peer closes is simply opened again.
const DATA_PING: Duration = Duration::from_secs(4);
/// For a ping on a connection for a snapshot, whose loss is costly.
const BULK_PING_TIMEOUT: Duration = Duration::from_secs(30);
/// Delays between attempts to connect.
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(50));

/// Metadata of a forwarded request whose sender needs no objects in the reply:
/// it takes them from its own state. Others get them.
pub(crate) const LEAN: &str = "barque-lean-reply";
/// Metadata of an automatic leadership transfer.
pub(crate) const TRANSFER_REASON: &str = "barque-transfer-reason";

/// Metadata that only makes a request large. Encoded, it exceeds a jumbo frame, and not HTTP/2's limit on headers.
const PADDING: &str = "barque-padding-bin";
const PADDING_BYTES: usize = 10 << 10;

/// A gRPC client over a link.
pub type Client = PeersClient<Transport>;

/// What happened to a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkEvent {
    /// The peer is reachable.
    Up(MasterId),
    /// An established connection broke.
    Lost(MasterId),
    /// Nobody listens at the peer's address.
    Refused(MasterId),
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// It took too long.
    #[error("connecting timed out")]
    Timeout,
    /// TCP or TLS failed.
    #[error("connecting failed")]
    Io(#[from] io::Error),
    /// The other end is not who it should be.
    #[error("the peer was not accepted")]
    Identity(#[from] IdentityError),
    /// HTTP/2 failed.
    #[error("the HTTP/2 handshake failed")]
    Http(#[from] hyper::Error),
}

impl ConnectError {
    /// The peer runs, but one side does not accept the other's certificate.
    fn is_handshake(&self) -> bool {
        matches!(self, Self::Identity(_)) || matches!(self, Self::Io(it) if it.kind() == io::ErrorKind::InvalidData)
    }

    fn is_refused(&self) -> bool {
        matches!(self, Self::Io(error) if matches!(
            error.kind(),
            io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset
        ))
    }
}

/// How far a link is.
#[derive(Clone, Default)]
enum State {
    #[default]
    Connecting,
    Up {
        control: Arc<dyn Wire>,
        data: Arc<dyn Wire>,
    },
    /// Not connected, and all attempts since then were refused.
    Refused(Instant),
}

impl State {
    fn is_up(&self) -> bool {
        matches!(self, Self::Up { control, data } if !control.is_closed() && !data.is_closed())
    }
}

/// See the module's documentation.
pub struct Link {
    peer: MasterId,
    address: RwLock<String>,
    state: watch::Sender<State>,
    /// The instance id of the process on this connection; 0 until it has told it.
    instance: AtomicU64,
    /// For heartbeats and reads, on the control connection.
    short: Line,
    /// For forwarded writes, on the data connection.
    writes: Line,
    pub(crate) latency: PeerLatency,
    /// Set during an automatic leadership transfer, whose messages openraft sends.
    pub(crate) transfer_reason: RwLock<Option<MetadataValue<Ascii>>>,
    heartbeats_paused: AtomicBool,
    kick: Notify,
    stop: CancellationToken,
    wiring: Wiring,
    introduction: Arc<Introduction>,
    timings: Timings,
}

impl Link {
    /// Starts keeping a connection.
    #[must_use]
    pub fn start(
        peer: MasterId,
        address: String,
        wiring: impl Into<Wiring>,
        timings: Timings,
        events: mpsc::UnboundedSender<LinkEvent>,
    ) -> Arc<Self> {
        Self::start_with(peer, address, wiring, timings, events, Arc::default())
    }

    /// As [`Link::start`], with headers for every request.
    pub(crate) fn start_with(
        peer: MasterId,
        address: String,
        wiring: impl Into<Wiring>,
        timings: Timings,
        events: mpsc::UnboundedSender<LinkEvent>,
        introduction: Arc<Introduction>,
    ) -> Arc<Self> {
        let link = Arc::new(Self::new(peer, address, wiring.into(), timings, introduction));
        tokio::spawn(Arc::clone(&link).keep(events));
        link
    }

    /// One attempt to connect, without headers. The connection ends with the client.
    pub(crate) async fn connect_once(peer: MasterId, address: &str, options: &Options) -> Result<Client, ConnectError> {
        let link = Self::new(peer, address.to_owned(), options.wiring.clone(), options.timings.clone(), Arc::default());
        link.extra_client().await
    }

    fn new(peer: MasterId, address: String, wiring: Wiring, timings: Timings, introduction: Arc<Introduction>) -> Self {
        Self {
            peer,
            address: RwLock::new(address),
            state: watch::Sender::default(),
            instance: AtomicU64::new(0),
            short: Line::default(),
            writes: Line::default(),
            latency: PeerLatency::default(),
            transfer_reason: RwLock::default(),
            heartbeats_paused: AtomicBool::new(false),
            kick: Notify::new(),
            stop: CancellationToken::new(),
            wiring,
            introduction,
            timings,
        }
    }

    /// The process that the link is connected to, once that has described itself.
    pub(crate) fn instance(&self) -> Option<Instance> {
        Instance::from_bits(self.instance.load(Ordering::Relaxed)).filter(|_| self.is_up())
    }

    pub(crate) fn set_instance(&self, instance: Option<Instance>) {
        self.instance.store(instance.map_or(0, Instance::bits), Ordering::Relaxed);
    }

    /// Changes the address for the next attempt.
    pub fn set_address(&self, address: &str) {
        let mut current = self.address.write();
        if *current != address {
            address.clone_into(&mut current);
            self.kick.notify_one();
        }
    }

    /// Whom it leads to.
    #[must_use]
    pub fn peer(&self) -> MasterId {
        self.peer
    }

    /// The peer's address.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.read().clone()
    }

    /// A client, if the link is up.
    #[must_use]
    pub fn client(&self) -> Option<Client> {
        match &*self.state.borrow() {
            state @ State::Up { control, .. } if state.is_up() => Some(client_of(control)),
            _ => None,
        }
    }

    /// The same for requests that may be large.
    pub(crate) fn data_client(&self) -> Result<Client, Status> {
        match &*self.state.borrow() {
            state @ State::Up { data, .. } if state.is_up() => Ok(client_of(data)),
            _ => Err(not_connected()),
        }
    }

    /// A client, as soon as the link is up, but not after `patience`, or the round
    /// trips of a handshake if those take longer.
    pub async fn ready_client(&self, patience: Duration) -> Option<Client> {
        if self.comes_up(patience).await { self.client() } else { None }
    }

    /// Whether the link is up, now or within `patience`.
    pub(crate) async fn comes_up(&self, patience: Duration) -> bool {
        if self.is_up() {
            return true;
        }
        let mut state = self.state.subscribe();
        // No handshake is under way with a process that is gone.
        let wait = if self.is_refused() { patience } else { self.timeouts().request(patience) };
        matches!(timeout(wait, state.wait_for(State::is_up)).await, Ok(Ok(_)))
    }

    pub(crate) fn is_up(&self) -> bool {
        self.state.borrow().is_up()
    }

    /// The timeouts for what needs this peer alone.
    pub(crate) fn timeouts(&self) -> Timeouts {
        Timeouts::new(&self.timings, self.latency.get())
    }

    /// Stops or resumes all heartbeats, including those that reads ask for.
    pub(crate) fn pause_heartbeats(&self, paused: bool) {
        self.heartbeats_paused.store(paused, Ordering::Relaxed);
    }

    /// Whether nobody listens at the peer's address.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.refused_since().is_some()
    }

    pub(crate) fn refused_since(&self) -> Option<Instant> {
        if let State::Refused(since) = *self.state.borrow() { Some(since) } else { None }
    }

    /// Completes once nobody listens at the peer's address.
    pub async fn refused(&self) {
        let mut state = self.state.subscribe();
        if state.wait_for(|state| matches!(state, State::Refused(_))).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// A connection of its own, for bulk that must not delay heartbeats.
    ///
    /// # Errors
    /// When the peer cannot be reached, or is not who it should be.
    pub async fn extra_client(&self) -> Result<Client, ConnectError> {
        let timeout = self.timings.keep_alive_timeout.max(BULK_PING_TIMEOUT);
        let (wire, connection) =
            self.connect(KeepAlive { interval: self.timings.keep_alive_interval, timeout }).await?;
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                debug!(%error, "an additional connection to a peer failed");
            }
        });
        Ok(client_of(&wire))
    }

    /// Gives the connection up for good.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    async fn keep(self: Arc<Self>, events: mpsc::UnboundedSender<LinkEvent>) {
        let stop = self.stop.clone();
        if stop.run_until_cancelled(self.run(&events)).await.is_none() {
            self.state.send_replace(State::Connecting);
        }
    }

    async fn run(&self, events: &mpsc::UnboundedSender<LinkEvent>) {
        let (mut delay, mut has_warned, mut has_stalled) = (Duration::ZERO, false, false);
        loop {
            if !delay.is_zero() {
                let _ = timeout(delay, self.kick.notified()).await;
            }
            match self.connect_both(has_stalled).await {
                Ok(((control, control_end), (data, data_end))) => {
                    (delay, has_warned, has_stalled) = (Duration::ZERO, false, false);
                    let (short, writes) = (client_of(&control), client_of(&data));
                    self.set_instance(None);
                    self.state.send_replace(State::Up { control, data });
                    let _ = events.send(LinkEvent::Up(self.peer));
                    info!(peer = %self.peer, "connected to peer");
                    let end = tokio::select! {
                        biased;
                        never = self.short.keep(short) => match never {},
                        never = self.writes.keep(writes) => match never {},
                        end = control_end => end,
                        end = data_end => end.inspect_err(|error| has_stalled = has_timed_out(error)),
                    };
                    if has_stalled {
                        warn!(peer = %self.peer, "only small messages reach a peer; check the MTU and the bandwidth");
                    }
                    self.state.send_replace(State::Connecting);
                    let _ = events.send(LinkEvent::Lost(self.peer));
                    info!(peer = %self.peer, end = ?end.err(), "connection to peer lost");
                }
                Err(error) => {
                    delay = RECONNECT.next(delay);
                    let refused = error.is_refused();
                    let cause = crate::error::chain(&error);
                    if !error.is_handshake() {
                        debug!(peer = %self.peer, error = %cause, "peer unreachable");
                    } else if !std::mem::replace(&mut has_warned, true) {
                        warn!(peer = %self.peer, error = %cause, "the TLS handshake with a peer failed; check both clocks");
                    }
                    let since = self.refused_since();
                    let state =
                        if refused { State::Refused(since.unwrap_or_else(Instant::now)) } else { State::Connecting };
                    self.state.send_replace(state);
                    if refused && since.is_none() {
                        let _ = events.send(LinkEvent::Refused(self.peer));
                    }
                }
            }
        }
    }

    /// The control connection, and the data connection. One that `has_stalled` must first carry a large request:
    /// a path that passes only heartbeats is no link, and must not keep a leader in place.
    async fn connect_both(&self, has_stalled: bool) -> Result<(Connected, Connected), ConnectError> {
        let timeout = self.timeouts().request(self.timings.keep_alive_timeout);
        let control = KeepAlive { interval: self.timings.keep_alive_interval, timeout };
        let data = KeepAlive { interval: control.interval.max(DATA_PING), timeout: timeout.max(DATA_PING) };
        let (control, mut data) = tokio::try_join!(biased; self.connect(control), self.connect(data))?;
        if has_stalled && tokio::time::timeout(timeout, probe(&mut data)).await != Ok(true) {
            return Err(ConnectError::Timeout);
        }
        Ok((control, data))
    }

    async fn connect(&self, keep_alive: KeepAlive) -> Result<Connected, ConnectError> {
        let address = self.address();
        let attempt = async {
            match &self.wiring {
                Wiring::Tls(tls) => connect(tls, self.peer, &address, keep_alive).await,
                Wiring::Other(wires) => Ok(wires.connect(self.peer, &address).await?),
            }
        };
        let (wire, connection) = timeout(self.timeouts().request(self.timings.connect), attempt)
            .await
            .map_err(|_| ConnectError::Timeout)??;
        Ok((self.introduction.attach(wire), connection))
    }
}

/// The calls that go over a line if they can. Those that belong to traces cannot:
/// a question has no metadata.
impl Link {
    /// Raft sends no heartbeat before the last is answered. This one is repeated
    /// meanwhile, so that the peer hears its leader as often at any distance.
    pub(crate) async fn heartbeat(&self, request: &Envelope) -> Result<Envelope, Status> {
        let send = || async {
            if self.heartbeats_paused.load(Ordering::Relaxed) {
                // The response to an earlier one may still end the pause.
                std::future::pending::<()>().await;
            }
            let began = Instant::now();
            self.append(request.clone()).await.inspect(|_| self.latency.note_round_trip(began, Instant::now()))
        };
        hedged(self.timings.heartbeat, send).await
    }

    async fn append(&self, request: Envelope) -> Result<Envelope, Status> {
        match self.short.ask(Asked::Append(request.clone())).await.transpose()? {
            Some(Told::Append(reply)) => Ok(reply),
            Some(_) => Err(mismatched()),
            None => Ok(Box::pin(self.connected()?.append(request)).await?.into_inner()),
        }
    }

    /// With `lean`, the reply has no objects.
    pub(crate) async fn propose(
        &self,
        request: Envelope,
        lean: bool,
        traces: Option<MetadataValue<Ascii>>,
    ) -> Result<Envelope, Status> {
        let told = if lean && traces.is_none() { self.writes.ask(Asked::Propose(request.clone())).await } else { None };
        match told.transpose()? {
            Some(Told::Propose(reply)) => Ok(reply),
            Some(_) => Err(mismatched()),
            None => {
                let mut request = traced(request, traces);
                if lean {
                    request.metadata_mut().insert(LEAN, MetadataValue::from_static("1"));
                }
                Ok(Box::pin(self.data_client()?.propose(request)).await?.into_inner())
            }
        }
    }

    pub(crate) async fn read_index(
        &self,
        request: ReadIndexRequest,
        traces: Option<MetadataValue<Ascii>>,
    ) -> Result<ReadIndexReply, Status> {
        let told = if traces.is_none() { self.short.ask(Asked::ReadIndex(request)).await } else { None };
        match told.transpose()? {
            Some(Told::ReadIndex(reply)) => Ok(reply),
            Some(_) => Err(mismatched()),
            None => Ok(Box::pin(self.connected()?.read_index(traced(request, traces))).await?.into_inner()),
        }
    }

    pub(crate) async fn follows(&self) -> Result<FollowsReply, Status> {
        match self.short.ask(Asked::Follows(FollowsRequest {})).await.transpose()? {
            Some(Told::Follows(reply)) => Ok(reply),
            Some(_) => Err(mismatched()),
            None => Ok(Box::pin(self.connected()?.follows(FollowsRequest {})).await?.into_inner()),
        }
    }

    fn connected(&self) -> Result<Client, Status> {
        self.client().ok_or_else(not_connected)
    }
}

/// Sends a request of several full packets, and returns whether the connection lasts until any response.
async fn probe((wire, end): &mut Connected) -> bool {
    let (mut client, mut request) = (client_of(wire), Request::new(FollowsRequest {}));
    request.metadata_mut().insert_bin(PADDING, MetadataValue::from_bytes(&[u8::MAX; PADDING_BYTES]));
    tokio::select! {
        biased;
        _ = end => false,
        _ = client.follows(request) => true,
    }
}

fn not_connected() -> Status {
    Status::unavailable("not connected")
}

fn mismatched() -> Status {
    Status::internal("the response type does not match the request")
}

fn traced<T>(message: T, traces: Option<MetadataValue<Ascii>>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(traces) = traces {
        request.metadata_mut().insert(trace::HEADER, traces);
    }
    request
}

fn client_of(wire: &Arc<dyn Wire>) -> Client {
    let origin = http::Uri::from_static("https://barque-master");
    PeersClient::with_origin(Transport { wire: Arc::clone(wire) }, origin)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// A connection as tonic wants it.
#[derive(Clone)]
pub struct Transport {
    wire: Arc<dyn Wire>,
}

impl tower_service::Service<http::Request<Body>> for Transport {
    type Response = http::Response<Body>;
    type Error = WireError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(if self.wire.is_closed() { Err("the connection is closed".into()) } else { Ok(()) })
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.wire.call(request)
    }
}
