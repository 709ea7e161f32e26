//! Clients that work on a cluster all the time and write down what they saw.

pub mod append;
pub mod apply;
pub mod backup;
pub mod bank;
pub mod count;
pub mod endpoints;
pub mod identity;
pub mod large;
pub mod lock;
pub mod once;
pub mod pair;
pub mod placement;
pub mod quota;
pub mod register;
pub mod rollout;
pub mod watcher;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use barque_tests::client::Request;
pub use barque_tests::wait_for as until;
use barque_tests::{Client, ClientError, Response};
use clap::ValueEnum;
use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::readiness::serves;

/// The namespace of all workloads.
pub const NAMESPACE: &str = "jepsen";
/// The collection of ConfigMaps in it.
pub const CONFIGMAPS: &str = "/api/v1/namespaces/jepsen/configmaps";
/// How long a call may take before its outcome counts as unknown.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A master that owes so many answers, and has given none for so long (ns), is
/// left alone, as a load balancer would do: the others are to have work.
const OWED: usize = 3;
const SILENCE: u64 = 400_000_000;

/// What clients do. Watchers follow the registers in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Objects are created, read, changed and deleted.
    Registers,
    /// They are listed.
    Lists,
    /// Lists are appended to.
    Append,
    /// Creations are repeated until they are answered.
    Once,
    /// Services are counted.
    Count,
    /// Services come and go with their addresses.
    Pairs,
    /// A Lease is taken in turns.
    Lock,
    /// Several managers apply an object.
    Apply,
    /// A quota is filled.
    Quota,
    /// Backups are taken.
    Backup,
    /// Pods come and go on simulated nodes.
    Placement,
    /// A Deployment is changed and rolled back.
    Rollout,
    /// Containers hold identities.
    Identity,
    /// Objects of up to 1 MiB are written and read.
    Large,
    /// Money moves between objects by atomic apply.
    Bank,
}

impl Workload {
    /// So many clients at most: more would only be in each other's way.
    pub fn clients(self) -> usize {
        match self {
            Self::Registers | Self::Append | Self::Once | Self::Placement => usize::MAX,
            Self::Pairs | Self::Large => 2,
            Self::Lock | Self::Apply | Self::Quota | Self::Bank => 3,
            Self::Lists | Self::Count | Self::Backup | Self::Rollout | Self::Identity => 1,
        }
    }
}

/// What one master does for the clients.
#[derive(Default)]
struct Service {
    owed: usize,
    answered: u64,
}

/// What all clients of a run share.
pub struct Run {
    clients: RwLock<Vec<Client>>,
    balancer: RwLock<Option<Client>>,
    services: Mutex<BTreeMap<String, Service>>,
    start: Instant,
    stop: AtomicBool,
    values: AtomicU64,
    processes: AtomicU64,
    answered: AtomicU64,
    unknown: AtomicU64,
    written: AtomicU64,
    newest: AtomicU64,
}

impl Run {
    /// A run that begins now.
    pub fn new(clients: Vec<Client>) -> Arc<Self> {
        Arc::new(Self {
            clients: RwLock::new(clients),
            balancer: RwLock::default(),
            services: Mutex::default(),
            start: Instant::now(),
            stop: AtomicBool::new(false),
            values: AtomicU64::new(0),
            processes: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
            written: AtomicU64::new(0),
            newest: AtomicU64::new(0),
        })
    }

    /// Nanoseconds since it began.
    pub fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    /// A number that no other write of the run has.
    pub fn value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A number for a process. A call with unknown outcome ends a process.
    pub fn process(&self) -> u32 {
        self.processes.fetch_add(1, Ordering::Relaxed) as u32
    }

    /// Whether the clients should end.
    pub fn over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Tells the clients to end after their current call.
    pub fn end(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Lets new clients work.
    pub fn go_on(&self) {
        // Those who were sent away before their answer came are not waited for.
        self.services.lock().expect("no panic while it is held").clear();
        self.stop.store(false, Ordering::Relaxed);
    }

    /// Waits so long, or until the clients should end.
    pub async fn rest(&self, pause: Duration) {
        let end = Instant::now() + pause;
        while !self.over() && Instant::now() < end {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// From now on these clients are used: one of each master, and one of the load
    /// balancer before them, if there is one.
    pub fn take(&self, clients: Vec<Client>, balancer: Option<Client>) {
        *self.clients.write().expect("no panic while it is held") = clients;
        *self.balancer.write().expect("no panic while it is held") = balancer;
    }

    /// A client of each master.
    pub fn clients(&self) -> Vec<Client> {
        self.clients.read().expect("no panic while it is held").clone()
    }

    /// A client of a master chosen at random among those that answer.
    pub fn any(&self) -> Client {
        let mut clients = self.clients();
        let first = rand::random::<u32>() as usize % clients.len();
        clients.rotate_left(first);
        let (now, services) = (self.now(), self.services.lock().expect("no panic while it is held"));
        let is_silent = |client: &Client| {
            let service = services.get(&client.address());
            service.is_some_and(|service| service.owed >= OWED && now > service.answered + SILENCE)
        };
        let chosen = clients.iter().position(|client| !is_silent(client)).unwrap_or(0);
        clients.swap_remove(chosen)
    }

    /// A master for the client of that number: every other one stays with one of
    /// them, whatever happens to it. Of the rest some hop, and some know the load
    /// balancer only.
    pub fn of(&self, number: usize) -> Client {
        let balancer = || self.balancer.read().expect("no panic while it is held").clone();
        match number % 4 {
            0 => self.any(),
            2 => balancer().unwrap_or_else(|| self.any()),
            _ => self.turn(number / 2),
        }
    }

    /// Notes that a master was asked, or that it answered or will not any more.
    fn note(&self, master: &str, asked: bool, answered: bool) {
        let mut services = self.services.lock().expect("no panic while it is held");
        let service = services.entry(master.to_owned()).or_default();
        service.owed = if asked { service.owed + 1 } else { service.owed.saturating_sub(1) };
        if answered {
            service.answered = self.now();
        }
    }

    /// A client of the master whose turn it is.
    pub fn turn(&self, turn: usize) -> Client {
        let clients = self.clients.read().expect("no panic while it is held");
        clients[turn % clients.len()].clone()
    }

    /// The newest revision that any client saw.
    pub fn newest(&self) -> u64 {
        self.newest.load(Ordering::Relaxed)
    }

    /// Calls that were answered, and calls whose outcome stayed unknown.
    pub fn counts(&self) -> (u64, u64) {
        (self.answered.load(Ordering::Relaxed), self.unknown.load(Ordering::Relaxed))
    }

    /// Writes that were acknowledged.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// One call.
    pub async fn call(&self, client: &Client, method: Method, path: &str, body: Option<&Value>) -> Answer {
        self.call_with(client, method, path, body, &[]).await
    }

    /// One call with headers.
    pub async fn call_with(
        &self,
        client: &Client,
        method: Method,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Answer {
        let mut request = client.request(method.clone(), path);
        if let Some(body) = body {
            let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
            request = request.body(kind, body.to_string());
        }
        for (name, value) in headers {
            request = request.header(name, value);
        }
        self.send(request, &client.address(), method != Method::GET).await
    }

    /// One server-side apply.
    pub async fn apply(&self, client: &Client, path: &str, object: &Value) -> Answer {
        let request = client.request(Method::PATCH, path);
        let request = request.body("application/apply-patch+yaml", object.to_string());
        self.send(request, &client.address(), true).await
    }

    async fn send(&self, request: Request, master: &str, writes: bool) -> Answer {
        self.note(master, true, false);
        let sent = request.timeout(TIMEOUT).send().await;
        self.note(master, false, sent.is_ok());
        let answer = Answer::of(sent);
        match answer {
            Answer::Unknown => {
                self.unknown.fetch_add(1, Ordering::Relaxed);
            }
            // Nobody there: not a reason to spin.
            Answer::Refused => tokio::time::sleep(Duration::from_millis(5)).await,
            _ => {
                self.answered.fetch_add(1, Ordering::Relaxed);
            }
        }
        if let Answer::Done(object) = &answer {
            self.newest.fetch_max(revision(object), Ordering::Relaxed);
            self.written.fetch_add(u64::from(writes), Ordering::Relaxed);
        }
        answer
    }
}

/// An answer as far as workloads care.
#[derive(Debug, Clone)]
pub enum Answer {
    /// 2xx with the object.
    Done(Value),
    /// 404.
    Absent,
    /// 409 because it exists.
    Present,
    /// 409 because it changed.
    Conflict,
    /// Certainly without effect.
    Refused,
    /// Perhaps.
    Unknown,
    /// Anything else, which no workload asks for.
    Odd(String),
}

impl Answer {
    fn of(sent: Result<Response, ClientError>) -> Self {
        let response = match sent {
            Ok(response) => response,
            Err(error) if error.sent => return Self::Unknown,
            Err(_) => return Self::Refused,
        };
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match response.status.as_u16() {
            200..=299 => Self::Done(body),
            404 => Self::Absent,
            409 if body["reason"] == "AlreadyExists" => Self::Present,
            409 if body["reason"] == "Conflict" => Self::Conflict,
            403 if body["message"].as_str().is_some_and(|text| text.contains("exceeded quota")) => Self::Refused,
            // Taken on by nobody: the client may send it again at once.
            429 => Self::Refused,
            _ if is_over_storage_quota(&response) => Self::Refused,
            500..=599 => Self::Unknown,
            status => Self::Odd(format!("{} answered {status}: {body}", response.asked)),
        }
    }
}

/// Whether the storage quota refused a write.
pub fn is_over_storage_quota(response: &Response) -> bool {
    response.status == 507 && response.text().contains("storage quota")
}

/// Revision of an object or a list; 0 without one.
pub fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// A ConfigMap of a workload that holds one value.
pub fn configmap(name: &str, workload: &str, value: u64) -> Value {
    let parity = if value.is_multiple_of(2) { "even" } else { "odd" };
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "labels": {"workload": workload, "parity": parity}},
        "data": {"value": value.to_string()},
    })
}

/// The value in a ConfigMap.
pub fn value_of(object: &Value) -> Option<u64> {
    object["data"]["value"].as_str()?.parse().ok()
}

/// Whether all masters are ready.
///
/// # Errors
/// Says who is not.
pub async fn every_master_serves(run: &Run) -> Result<(), String> {
    for client in &run.clients() {
        serves(client).await?;
    }
    Ok(())
}
