//! The observer of the promise that a clean status is true. Like real clients, and unlike those of
//! [`Load`](super::Load), its writers and watches do not leave a master just because it is of no use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http::Method;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::endpoint::{Attempt, Endpoint, revision};
use super::history::{API_TIMEOUT, Call, Clients, History, Loss};
use super::problem::Problem;

const NAMESPACE: &str = "/api/v1/namespaces/default";
const CONFIGMAPS: &str = "/api/v1/namespaces/default/configmaps";
const SELECTOR: &str = "labelSelector=app%3Dobserver";
/// Between requests to the application, attempts to watch, and looks at the history.
const PAUSE: Duration = Duration::from_millis(250);
/// After a read or write that has succeeded.
const CALL_PAUSE: Duration = Duration::from_secs(1);
/// Between two statuses, of all masters together.
const STATUS_PAUSE: Duration = Duration::from_secs(1);
/// A full status waits for members that hang.
const STATUS_TIMEOUT: Duration = Duration::from_secs(12);
const APPLICATION_TIMEOUT: Duration = Duration::from_secs(1);
/// After this silence a watch checks that its master responds at all, as HTTP/2 clients do with a ping.
const PING_AFTER: Duration = Duration::from_secs(2);

struct Shared {
    start: Instant,
    masters: Vec<String>,
    connect: Box<dyn Fn(&str) -> Option<Arc<dyn Endpoint>> + Send + Sync>,
    history: Mutex<History>,
}

/// A writer, a reader, a watch and a poller of the status for each master, and a client of an application.
/// Its history grows until it is dropped, so take one for each round.
pub struct Observer {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

impl Observer {
    /// `connect` gives a new connection to one of `masters`, unless there is none at present. When that master closes
    /// the connection with an error, the attempt must be [`Attempt::Unanswered`].
    /// The application must serve `path` over HTTP at all `addresses`.
    pub fn start(
        masters: &[&str],
        connect: impl Fn(&str) -> Option<Arc<dyn Endpoint>> + Send + Sync + 'static,
        addresses: Vec<SocketAddr>,
        path: &'static str,
    ) -> Self {
        let masters: Vec<String> = masters.iter().map(|name| (*name).to_owned()).collect();
        let clients = masters.iter().map(|name| Clients { master: name.clone(), ..Clients::default() }).collect();
        let history = Mutex::new(History { clients, ..History::default() });
        let shared = Arc::new(Shared { start: Instant::now(), masters, connect: Box::new(connect), history });
        let mut tasks = JoinSet::new();
        for own in 0..shared.masters.len() {
            tasks.spawn(Arc::clone(&shared).write(own));
            tasks.spawn(Arc::clone(&shared).read(own));
            tasks.spawn(Arc::clone(&shared).watch(own));
            tasks.spawn(Arc::clone(&shared).read_status(own));
        }
        tasks.spawn(Arc::clone(&shared).call_application(addresses, path));
        Self { shared, _tasks: tasks }
    }

    /// What it has seen so far.
    pub fn history(&self) -> History {
        History { now: self.shared.now(), ..self.shared.lock().clone() }
    }

    /// Waits for a condition, and returns whether it came in time.
    pub async fn until(&self, limit: Duration, condition: impl Fn(&History) -> bool) -> bool {
        let met = async {
            while !condition(&self.history()) {
                sleep(2 * PAUSE).await;
            }
        };
        timeout(limit, met).await.is_ok()
    }

    /// Tests a `claim` that the cluster survives what it has just lost: waits until the clients are well, or the claim
    /// is refuted. It covers the application if there is an `outage_limit`. If neither happens within `limit`, the
    /// prediction counts as untested, and the result is false.
    pub async fn test_prediction(&self, claim: &str, outage_limit: Option<Duration>, limit: Duration) -> bool {
        let since = self.shared.now();
        let loss = |end: Duration| Loss { claim: claim.to_owned(), span: since..end, outage_limit };
        let is_decided = self.until(limit, |history| history.decides(&loss(history.now))).await;
        if is_decided {
            self.shared.lock().losses.push(loss(self.shared.now()));
        }
        is_decided
    }
}

impl Shared {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Connects to the first master from `turn` on that exists, and moves `turn` past it.
    fn next_master(&self, turn: &mut usize) -> Option<Arc<dyn Endpoint>> {
        (0..self.masters.len()).find_map(|_| {
            let name = &self.masters[*turn % self.masters.len()];
            *turn += 1;
            (self.connect)(name)
        })
    }

    async fn write(self: Arc<Self>, own: usize) {
        let (mut turn, mut master) = (own, None::<Arc<dyn Endpoint>>);
        loop {
            let sent = self.now();
            master = master.or_else(|| self.next_master(&mut turn));
            let attempt = match &master {
                Some(master) => put(master.as_ref(), own).await,
                None => Attempt::Unsent("there is no master".to_owned()),
            };
            let written = match attempt {
                Attempt::Answered(200 | 201, object) => Some(revision(&object)),
                // A 401 calls for new credentials.
                Attempt::Answered(401, _) | Attempt::Unsent(_) | Attempt::Unanswered(_) => {
                    master = None;
                    None
                }
                Attempt::Answered(..) => None,
            };
            let back = self.now();
            self.lock().acknowledged.extend(written.map(|revision| (back, revision)));
            self.lock().clients[own].writes.push(Call { span: sent..back, is_ok: written.is_some() });
            sleep(if written.is_some() { CALL_PAUSE } else { PAUSE }).await;
        }
    }

    /// Linearizable reads. It leaves a master when a writer would.
    async fn read(self: Arc<Self>, own: usize) {
        let (mut turn, mut master) = (own, None::<Arc<dyn Endpoint>>);
        loop {
            let sent = self.now();
            master = master.or_else(|| self.next_master(&mut turn));
            let attempt = match &master {
                Some(master) => master.attempt(Method::GET, NAMESPACE, None, API_TIMEOUT).await,
                None => Attempt::Unsent("there is no master".to_owned()),
            };
            master = master.filter(|_| matches!(attempt, Attempt::Answered(code, _) if code != 401));
            let is_ok = matches!(attempt, Attempt::Answered(200, _));
            self.lock().clients[own].reads.push(Call { span: sent..self.now(), is_ok });
            sleep(if is_ok { CALL_PAUSE } else { PAUSE }).await;
        }
    }

    async fn watch(self: Arc<Self>, own: usize) {
        let mut turn = own;
        loop {
            if let Some(master) = self.next_master(&mut turn) {
                self.watch_on(master.as_ref(), own).await;
            }
            if let Some((_, open)) = self.lock().clients[own].watch.streams.last_mut() {
                open.end = open.end.min(self.now());
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns when the master refuses or ends the watch, or is dead.
    async fn watch_on(&self, master: &dyn Endpoint, own: usize) {
        let list = format!("{CONFIGMAPS}?{SELECTOR}");
        let last = self.lock().clients[own].watch.progress.last().copied();
        let from = match last {
            Some((_, position)) => position,
            None => {
                let attempt = master.attempt(Method::GET, &list, None, API_TIMEOUT).await;
                let Attempt::Answered(200, listed) = attempt else { return };
                self.lock().clients[own].watch.progress.push((self.now(), revision(&listed)));
                revision(&listed)
            }
        };
        let path = format!("{list}&watch=true&allowWatchBookmarks=true&resourceVersion={from}");
        let Ok(Some(mut stream)) = timeout(API_TIMEOUT, master.stream(&path)).await else { return };
        self.lock().clients[own].watch.streams.push((master.name(), self.now()..Duration::MAX));
        let mut buffer: Vec<u8> = Vec::new();
        loop {
            let received = tokio::select! {
                received = stream.next() => received,
                () = until_dead(master) => None,
            };
            let Some(bytes) = received else { return };
            buffer.extend_from_slice(&bytes);
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = buffer.drain(..=end).collect();
                if !serde_json::from_slice::<Value>(&line).is_ok_and(|event| self.record_event(own, &event)) {
                    return;
                }
            }
        }
    }

    /// False if it ends the watch.
    fn record_event(&self, own: usize, event: &Value) -> bool {
        let mut history = self.lock();
        let (watch, object) = (&mut history.clients[own].watch, &event["object"]);
        if event["type"] == "ERROR" {
            watch.is_expired |= object["code"] == 410;
            return false;
        }
        let reached = revision(object);
        if event["type"] != "BOOKMARK" {
            watch.events.insert(reached);
        }
        if watch.progress.last().is_none_or(|(_, position)| *position < reached) {
            watch.progress.push((self.now(), reached));
        }
        true
    }

    async fn read_status(self: Arc<Self>, own: usize) {
        sleep(STATUS_PAUSE * own as u32).await;
        let mut kept: Option<Arc<dyn Endpoint>> = None;
        loop {
            let mut problems: Option<Vec<Problem>> = None;
            if let Some(master) = kept.take().or_else(|| (self.connect)(&self.masters[own])) {
                let attempt = master.attempt(Method::GET, "/barque/v1/cluster?full=true", None, STATUS_TIMEOUT).await;
                if let Attempt::Answered(200, status) = attempt {
                    problems = Problem::all_of(&status);
                    kept = Some(master);
                }
            }
            self.lock().clients[own].statuses.push((self.now(), problems));
            sleep(STATUS_PAUSE * self.masters.len() as u32).await;
        }
    }

    /// Like a load balancer, it takes the next address after a failure.
    async fn call_application(self: Arc<Self>, addresses: Vec<SocketAddr>, path: &'static str) {
        for address in addresses.into_iter().cycle() {
            let mut is_ok = true;
            while is_ok {
                let sent = self.now();
                is_ok = matches!(timeout(APPLICATION_TIMEOUT, serves(address, path)).await, Ok(Ok(true)));
                self.lock().requests.push(Call { span: sent..self.now(), is_ok });
                sleep(PAUSE).await;
            }
        }
    }
}

/// Changes a writer's object, or creates it.
async fn put(master: &dyn Endpoint, own: usize) -> Attempt {
    let (name, value) = (format!("observer-{own}"), rand::random::<u64>().to_string());
    let metadata = json!({"name": name, "labels": {"app": "observer"}});
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": value}});
    let path = format!("{CONFIGMAPS}/{name}");
    match master.attempt(Method::PUT, &path, Some(&object), API_TIMEOUT).await {
        Attempt::Answered(404, _) => master.attempt(Method::POST, CONFIGMAPS, Some(&object), API_TIMEOUT).await,
        attempt => attempt,
    }
}

async fn until_dead(master: &dyn Endpoint) {
    loop {
        sleep(PING_AFTER).await;
        if !matches!(master.attempt(Method::GET, "/version", None, API_TIMEOUT).await, Attempt::Answered(..)) {
            return;
        }
    }
}

async fn serves(address: SocketAddr, path: &str) -> std::io::Result<bool> {
    let (request, mut head) = (format!("GET {path} HTTP/1.0\r\n\r\n"), [0_u8; 12]);
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    stream.read_exact(&mut head).await?;
    Ok(head.ends_with(b" 200"))
}
