//! A network in memory, on which requests travel between masters. They take
//! time, overtake each other, come twice, and wait while the way is cut;
//! connections break as those of TCP do. A firewall may block calls in one
//! direction, and a machine's [`Uplink`] may have limited bandwidth.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use barque_raft::{Caller, Connected, Wire, WireError, Wires};
use barque_store::MasterId;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::body::Body;

use crate::bugs::Bug;
use crate::uplink::Uplink;

/// A connection over a way that is cut for that long is given up.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// Parts of a message on their way.
const FRAMES_ON_THE_WAY: usize = 64;
/// Requests with a longer content do not come twice.
const REPEATED_BYTES: u64 = 1 << 20;
/// What one stream puts into its connection's queue at a time, like a socket's send buffer.
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// A longer message arrives in pieces.
const PIECE_BYTES: usize = 64 << 10;
/// Queued bytes may leave sooner than was computed: a limit is lifted, or another connection closes.
const UPLINK_POLL: Duration = Duration::from_millis(50);

/// Answers the requests of peers.
pub type Service = Arc<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

/// A part of a message, and when it arrives.
type Part = (Instant, Result<Frame<Bytes>, WireError>);
type Parts = mpsc::Receiver<Part>;

/// One direction of a connection.
#[derive(Clone, Copy)]
struct Route {
    from: MasterId,
    to: MasterId,
    /// Who opened the connection, and who accepted it.
    call: (MasterId, MasterId),
}

impl Route {
    /// The direction of the requests.
    fn of_call(from: MasterId, to: MasterId) -> Self {
        Self { from, to, call: (from, to) }
    }

    fn back(self) -> Self {
        Self { from: self.to, to: self.from, call: self.call }
    }
}

/// A master that can be reached.
#[derive(Clone)]
struct Port {
    service: Service,
    runtime: Handle,
}

/// How the ways are now.
struct Ways {
    ports: BTreeMap<MasterId, Port>,
    /// Machines without power: nobody even refuses.
    silent: BTreeSet<MasterId>,
    /// Cuts of a direction; they may overlap.
    cuts: BTreeMap<(MasterId, MasterId), u32>,
    /// Blocked calls, by caller and callee; they may overlap.
    blocks: BTreeMap<(MasterId, MasterId), u32>,
    /// Of the machines whose bandwidth has ever been limited.
    uplinks: BTreeMap<MasterId, Uplink>,
    /// What distance adds to every delay.
    latency: Duration,
    /// Longest usual delay.
    delay: Duration,
    /// Of a thousand requests, so many come twice.
    repeated: u32,
    /// Of a thousand requests, so many break their connection.
    broken: u32,
    connections: Vec<Arc<Connection>>,
    last_connection_id: u64,
    random: StdRng,
    /// The last answer to a question for a read index, if old ones are given.
    old_index: Option<Bytes>,
    bug: Option<Bug>,
}

/// See the module's documentation.
pub struct Network {
    ways: Mutex<Ways>,
    changed: watch::Sender<()>,
}

/// What the ways are like without faults.
pub const USUAL_DELAY: Duration = Duration::from_millis(2);

impl Network {
    /// A network on which nobody listens yet.
    pub fn new(seed: u64, bug: Option<Bug>) -> Arc<Self> {
        let ways = Ways {
            ports: BTreeMap::new(),
            silent: BTreeSet::new(),
            cuts: BTreeMap::new(),
            blocks: BTreeMap::new(),
            uplinks: BTreeMap::new(),
            latency: Duration::ZERO,
            delay: USUAL_DELAY,
            repeated: 0,
            broken: 0,
            connections: Vec::new(),
            last_connection_id: 0,
            random: StdRng::seed_from_u64(seed),
            old_index: None,
            bug,
        };
        Arc::new(Self { ways: Mutex::new(ways), changed: watch::Sender::new(()) })
    }

    /// One master's access, for as long as it lives.
    pub fn access(self: &Arc<Self>, own: MasterId, dead: CancellationToken) -> Arc<dyn Wires> {
        Arc::new(Access { network: Arc::clone(self), own, dead })
    }

    /// A master answers from now on.
    pub fn listen(&self, id: MasterId, service: Service, runtime: Handle) {
        let mut ways = self.ways.lock();
        ways.silent.remove(&id);
        // A machine that is back knows nothing of its earlier connections.
        for connection in ways.connections.iter().filter(|connection| connection.dead.is_cancelled()) {
            connection.closed.cancel();
        }
        ways.ports.insert(id, Port { service, runtime });
    }

    /// A master is gone. The peers of a process hear at once that its
    /// connections are closed; those of a machine hear nothing.
    pub fn vanish(&self, id: MasterId, silent: bool) {
        let mut ways = self.ways.lock();
        ways.ports.remove(&id);
        if silent {
            ways.silent.insert(id);
        }
        for connection in ways.connections.iter().filter(|other| other.route.from == id || other.route.to == id) {
            if silent {
                connection.dead.cancel();
            } else {
                connection.closed.cancel();
            }
        }
    }

    /// Cuts directions, or joins them again.
    pub fn cut(&self, directions: &[(MasterId, MasterId)], cut: bool) {
        count(&mut self.ways.lock().cuts, directions, cut);
        self.changed.send_replace(());
    }

    /// Blocks calls, or allows them again, as a firewall's rule on the callee's port does. The caller cannot
    /// connect, and its connections go silent. Those that the callee opens work in both directions.
    pub fn block(&self, calls: &[(MasterId, MasterId)], blocked: bool) {
        count(&mut self.ways.lock().blocks, calls, blocked);
        self.changed.send_replace(());
    }

    /// Limits the bandwidth of a machine's uplink, or lifts the limit.
    pub fn limit(&self, id: MasterId, kbit_per_second: Option<u64>) {
        let now = Instant::now();
        self.ways.lock().uplinks.entry(id).or_insert_with(|| Uplink::new(now)).limit(kbit_per_second, now);
    }

    /// Sets what distance adds to every round trip.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.ways.lock().latency = round_trip / 2;
    }

    /// Sets the longest usual delay.
    pub fn slow(&self, delay: Duration) {
        self.ways.lock().delay = delay;
    }

    /// Sets how many of a thousand requests come twice, and how many break
    /// their connection.
    pub fn disturb(&self, repeated: u32, broken: u32) {
        let mut ways = self.ways.lock();
        (ways.repeated, ways.broken) = (repeated, broken);
    }

    fn is_cut(&self, route: Route) -> bool {
        let ways = self.ways.lock();
        ways.silent.contains(&route.to)
            || ways.cuts.get(&(route.from, route.to)).is_some_and(|cuts| *cuts > 0)
            || ways.blocks.get(&route.call).is_some_and(|blocks| *blocks > 0)
    }

    /// Half of all lines are refused, as by an earlier version: only calls of their
    /// own overtake each other, come twice, and get an old index.
    fn refuses_line(&self) -> bool {
        let mut ways = self.ways.lock();
        ways.bug == Some(Bug::ReusedReadIndex) || ways.random.random_ratio(1, 2)
    }

    /// Mostly gives the answer that was given before, long enough for a master to
    /// fall behind in another way and to be asked.
    async fn old_index(&self, content: Body) -> Result<Body, WireError> {
        let content = content.collect().await?;
        let trailers = content.trailers().cloned();
        let fresh = content.to_bytes();
        let mut ways = self.ways.lock();
        let renewed = ways.random.random_ratio(1, 100);
        let told = ways.old_index.clone().filter(|_| !renewed).unwrap_or(fresh);
        ways.old_index = Some(told.clone());
        let trailers = std::future::ready(trailers.map(Ok));
        Ok(Body::new(Full::new(told).with_trailers(trailers)))
    }

    /// When something that is sent now arrives.
    fn arrival(&self) -> Instant {
        let mut ways = self.ways.lock();
        let usual = u64::try_from(ways.delay.as_micros()).unwrap_or(u64::MAX);
        let mut micros = ways.random.random_range(usual / 10..=usual);
        if ways.random.random_ratio(1, 200) {
            micros *= 10;
        }
        Instant::now() + ways.latency + Duration::from_micros(micros)
    }

    fn draws(&self, of_a_thousand: impl Fn(&Ways) -> u32) -> bool {
        let mut ways = self.ways.lock();
        let share = of_a_thousand(&ways);
        share > 0 && ways.random.random_ratio(share.min(1000), 1000)
    }

    /// Waits until the way is open in a direction.
    async fn open(&self, route: Route) {
        let mut changed = self.changed.subscribe();
        while self.is_cut(route) {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until the way is cut in one of both directions.
    async fn interrupted(&self, route: Route) {
        let mut changed = self.changed.subscribe();
        while !self.is_cut(route) && !self.is_cut(route.back()) {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits for something that was sent: it comes not before a moment, and not
    /// through a cut.
    async fn arrive(&self, at: Instant, route: Route) {
        sleep_until(at).await;
        if self.is_cut(route) {
            self.open(route).await;
            sleep_until(self.arrival()).await;
        }
    }
}

/// Counts one fault more on each pair, or one less.
fn count(faults: &mut BTreeMap<(MasterId, MasterId), u32>, pairs: &[(MasterId, MasterId)], begins: bool) {
    for pair in pairs {
        let active = faults.entry(*pair).or_default();
        *active = if begins { *active + 1 } else { active.saturating_sub(1) };
    }
}

struct Access {
    network: Arc<Network>,
    own: MasterId,
    dead: CancellationToken,
}

impl Wires for Access {
    fn connect(&self, to: MasterId, _address: &str) -> BoxFuture<'static, io::Result<Connected>> {
        let (network, from, dead) = (Arc::clone(&self.network), self.own, self.dead.clone());
        async move {
            if dead.is_cancelled() {
                std::future::pending::<()>().await;
            }
            let route = Route::of_call(from, to);
            network.arrive(network.arrival(), route).await;
            let listens = network.ways.lock().ports.contains_key(&to);
            network.arrive(network.arrival(), route.back()).await;
            if !listens {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let mut ways = network.ways.lock();
            ways.last_connection_id += 1;
            let connection = Arc::new(Connection {
                network: Arc::clone(&network),
                id: ways.last_connection_id,
                route,
                closed: CancellationToken::new(),
                dead: CancellationToken::new(),
            });
            ways.connections.retain(|other| !other.closed.is_cancelled());
            ways.connections.push(Arc::clone(&connection));
            drop(ways);
            let end = Arc::clone(&connection).end().boxed();
            Ok((Arc::new(End(connection)) as Arc<dyn Wire>, end))
        }
        .boxed()
    }
}

struct Connection {
    network: Arc<Network>,
    id: u64,
    /// The direction of its requests.
    route: Route,
    closed: CancellationToken,
    /// One end is no more, and the other does not know it yet.
    dead: CancellationToken,
}

fn lost() -> WireError {
    "the connection was lost".into()
}

impl Connection {
    /// Waits for something that was sent over this connection.
    async fn arrive(&self, at: Instant, route: Route) {
        self.network.arrive(at, route).await;
        if self.dead.is_cancelled() {
            std::future::pending::<()>().await;
        }
    }

    /// Completes when the connection is lost.
    async fn end(self: Arc<Self>) -> Result<(), WireError> {
        let silence = async {
            loop {
                self.network.interrupted(self.route).await;
                let both = async {
                    self.network.open(self.route).await;
                    self.network.open(self.route.back()).await;
                };
                if timeout(KEEP_ALIVE, both).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = self.closed.cancelled() => {}
            () = silence => self.closed.cancel(),
            () = self.dead.cancelled() => {
                let _ = timeout(KEEP_ALIVE, self.closed.cancelled()).await;
                self.closed.cancel();
            }
        }
        Err(lost())
    }

    /// Queues bytes on the sender's uplink, and returns the offset of their end. `None` if it has never had a limit.
    fn write(&self, sender: MasterId, bytes: usize) -> Option<u64> {
        let mut ways = self.network.ways.lock();
        Some(ways.uplinks.get_mut(&sender)?.write(self.id, &self.closed, bytes, Instant::now()))
    }

    fn time_until(&self, sender: MasterId, offset: u64) -> Option<Duration> {
        self.network.ways.lock().uplinks.get_mut(&sender)?.time_until(self.id, offset, Instant::now())
    }

    /// Waits until the bytes before an offset have left the sender's uplink.
    async fn transmitted(&self, sender: MasterId, offset: u64) {
        while let Some(wait) = self.time_until(sender, offset) {
            sleep(wait.min(UPLINK_POLL)).await;
        }
    }

    /// Sends the parts of a content, in their order, until nobody takes them. Headers and trailers need no bandwidth.
    async fn send(&self, sender: MasterId, mut content: Body, parts: mpsc::Sender<Part>) {
        let mut last = Instant::now();
        while let Some(part) = content.frame().await {
            let part = part.map_err(|status| -> WireError { status.into() });
            let data: Option<Bytes> = part.as_ref().ok().and_then(|frame| frame.data_ref().cloned());
            let Some(mut data) = data else {
                last = last.max(self.network.arrival());
                if parts.send((last, part)).await.is_err() {
                    return;
                }
                continue;
            };
            while !data.is_empty() {
                let mut buffered = data.split_to(data.len().min(SEND_BUFFER_BYTES));
                let end = self.write(sender, buffered.len());
                while !buffered.is_empty() {
                    let piece = buffered.split_to(buffered.len().min(PIECE_BYTES));
                    if let Some(end) = end {
                        self.transmitted(sender, end - buffered.len() as u64).await;
                    }
                    last = last.max(self.network.arrival());
                    if parts.send((last, Ok(Frame::data(piece)))).await.is_err() {
                        return;
                    }
                }
            }
        }
    }

    /// The same content where it arrives.
    fn received(self: &Arc<Self>, parts: Parts, route: Route, guard: Option<DropGuard>) -> Body {
        let state = (Arc::clone(self), parts, guard);
        Body::new(StreamBody::new(futures::stream::unfold(Some(state), move |state| async move {
            let (connection, mut parts, guard) = state?;
            let next = async {
                let (at, part) = parts.recv().await?;
                connection.arrive(at, route).await;
                Some(part)
            };
            let part = tokio::select! {
                biased;
                () = connection.closed.cancelled() => return Some((Err(lost()), None)),
                part = next => part?,
            };
            Some((part, Some((connection, parts, guard))))
        })))
    }

    /// Brings a request to the other end and its answer back. Whoever gives up
    /// drops `done`.
    fn deliver(
        self: &Arc<Self>,
        request: http::Request<Body>,
        done: CancellationToken,
    ) -> oneshot::Receiver<(Instant, http::Response<Parts>)> {
        let (answer, answered) = oneshot::channel();
        let port = self.network.ways.lock().ports.get(&self.route.to).cloned();
        let Some(port) = port else { return answered };
        let (head, content) = request.into_parts();
        let (sender, parts) = mpsc::channel(FRAMES_ON_THE_WAY);
        let (here, sent) = (Arc::clone(self), done.clone());
        tokio::spawn(async move { sent.run_until_cancelled(here.send(here.route.from, content, sender)).await });
        let (there, at) = (Arc::clone(self), self.network.arrival());
        port.runtime.spawn(async move {
            let work = async {
                there.arrive(at, there.route).await;
                let content = there.received(parts, there.route, None);
                let mut request = http::Request::from_parts(head, content);
                request.extensions_mut().insert(Caller(there.route.from));
                let (head, content) = (port.service)(request).await.into_parts();
                let (sender, parts) = mpsc::channel(FRAMES_ON_THE_WAY);
                if answer.send((there.network.arrival(), http::Response::from_parts(head, parts))).is_ok() {
                    there.send(there.route.to, content, sender).await;
                }
            };
            let given_up = async {
                done.cancelled().await;
                there.arrive(there.network.arrival(), there.route).await;
            };
            tokio::select! {
                biased;
                () = there.closed.cancelled() => {}
                () = given_up => {}
                () = work => {}
            }
        });
        answered
    }

    /// Lets a request that is complete come a second time, later.
    async fn repeat(self: &Arc<Self>, request: http::Request<Body>) -> Result<http::Request<Body>, WireError> {
        let (head, content) = request.into_parts();
        let content = content.collect().await?.to_bytes();
        let made = |content: Bytes| http::Request::from_parts(head.clone(), Body::new(Full::new(content)));
        let (again, copy) = (Arc::clone(self), made(content.clone()));
        tokio::spawn(async move {
            sleep_until(again.network.arrival()).await;
            // Nobody waits for the second answer.
            let _ = again.deliver(copy, CancellationToken::new()).await;
        });
        Ok(made(content))
    }
}

/// Whether a request is one message, and not the beginning of a stream.
fn is_complete(request: &http::Request<Body>) -> bool {
    let path = request.uri().path();
    let streams = ["StreamAppend", "InstallSnapshot", "Line"].iter().any(|name| path.ends_with(name));
    !streams && http_body::Body::size_hint(request.body()).lower() < REPEATED_BYTES
}

impl Connection {
    fn perhaps_break(&self) {
        if self.network.draws(|ways| ways.broken) {
            self.closed.cancel();
        }
    }

    async fn ask(self: Arc<Self>, mut request: http::Request<Body>) -> Result<http::Response<Body>, WireError> {
        self.perhaps_break();
        if self.closed.is_cancelled() {
            return Err(lost());
        }
        if request.uri().path().ends_with("Line") {
            if self.network.refuses_line() {
                return Ok(tonic::Status::unimplemented("no lines").into_http());
            }
            let connection = Arc::clone(&self);
            let each = move |question| {
                connection.perhaps_break();
                question
            };
            request = request.map(|questions| Body::new(questions.map_frame(each)));
        }
        if is_complete(&request) && self.network.draws(|ways| ways.repeated) {
            request = self.repeat(request).await?;
        }
        let asks_index = request.uri().path().ends_with("ReadIndex");
        let done = CancellationToken::new();
        let guard = done.clone().drop_guard();
        let answered = self.deliver(request, done);
        let answer = async {
            let Ok((at, answer)) = answered.await else {
                // Nobody is there any more, and nobody says so.
                self.closed.cancelled().await;
                return Err(lost());
            };
            self.arrive(at, self.route.back()).await;
            Ok(answer)
        };
        let answer = tokio::select! {
            biased;
            () = self.closed.cancelled() => return Err(lost()),
            answer = answer => answer?,
        };
        let (head, parts) = answer.into_parts();
        let mut content = self.received(parts, self.route.back(), Some(guard));
        if asks_index && self.network.ways.lock().bug == Some(Bug::ReusedReadIndex) {
            content = self.network.old_index(content).await?;
        }
        Ok(http::Response::from_parts(head, content))
    }
}

/// A connection as masters hold it.
struct End(Arc<Connection>);

impl Wire for End {
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, WireError>> {
        Arc::clone(&self.0).ask(request).boxed()
    }

    fn is_closed(&self) -> bool {
        self.0.closed.is_cancelled()
    }
}
