//! The clients of the applications and of the API, and the evidence around a request that should not have failed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_tests::Client;
use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::windows::{Failure, Scope, Target, Windows};
use crate::failure::Harness;
use crate::game_day::fleet::{Fleet, NODES, PAUSE};

const HTTP_PERIOD: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Failures within this time share their evidence.
const EVIDENCE_PERIOD: Duration = Duration::from_secs(10);
const MAX_EVIDENCE: usize = 50;

#[derive(Default)]
pub struct Log {
    pub windows: Windows,
    pub served: BTreeMap<Target, usize>,
    /// Each with whether a window covers it.
    pub failures: Vec<(Failure, bool)>,
    /// The ids that PostgreSQL has acknowledged.
    pub rows: BTreeSet<u64>,
    /// Since when all requests of a client have succeeded.
    well_since: BTreeMap<(Target, Option<&'static str>), Option<Duration>>,
}

pub struct Traffic {
    fleet: Arc<Fleet>,
    start: Instant,
    pub log: Mutex<Log>,
    unexpected: Notify,
}

/// The page that an application serves through a node.
pub async fn page(fleet: &Fleet, target: Target, node: &str) -> Harness<String> {
    let port = if target == Target::Ingress { 80 } else { 8080 };
    let mut response = String::new();
    let exchange = async {
        let mut stream = TcpStream::connect((fleet.address(node), port)).await?;
        stream.write_all(b"GET / HTTP/1.0\r\nHost: site.example.test\r\n\r\n").await?;
        stream.read_to_string(&mut response).await
    };
    timeout(TIMEOUT, exchange).await??;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.trim().to_owned()),
        _ => Err(format!("the response is {:?}", response.lines().next().unwrap_or_default()).into()),
    }
}

/// Runs a statement through a node, and returns its rows.
pub async fn sql(fleet: &Fleet, node: &str, statement: &str) -> Harness<String> {
    let url = format!("postgresql://postgres:secret@{}:30432?sslmode=disable&gssencmode=disable", fleet.address(node));
    let mut psql = tokio::process::Command::new("psql");
    psql.args([&url, "-XAtqc", statement]);
    let output = barque_tests::process::run(psql, b"", TIMEOUT).await?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Tries the master that served last, and then each other one, as a load balancer would.
async fn write(fleet: &Fleet, kept: &mut Option<Client>, number: u64) -> Harness<()> {
    let patch = json!({"metadata": {"annotations": {"soak": number.to_string()}}}).to_string();
    let mut errors = Vec::new();
    let others = fleet.masters().into_iter().filter_map(|host| fleet.site.client(host));
    for client in kept.take().into_iter().chain(others) {
        let request = client.request(Method::PATCH, "/api/v1/namespaces/default/serviceaccounts/default");
        match request.body("application/merge-patch+json", patch.clone()).timeout(TIMEOUT).send().await {
            Ok(response) if response.status.is_success() => {
                *kept = Some(client);
                return Ok(());
            }
            Ok(response) => errors.push(response.text()),
            Err(error) => errors.push(error.reason),
        }
    }
    Err(errors.join("; ").into())
}

impl Traffic {
    /// The clients run in `tasks`. Evidence goes into `store`.
    pub fn start(fleet: &Arc<Fleet>, store: PathBuf, tasks: &mut JoinSet<()>) -> Arc<Self> {
        let (log, unexpected) = Default::default();
        let traffic = Arc::new(Self { fleet: Arc::clone(fleet), start: Instant::now(), log, unexpected });
        for (node, first_id) in NODES.into_iter().zip(0..) {
            tasks.spawn(Arc::clone(&traffic).browse(Target::Compose, node));
            tasks.spawn(Arc::clone(&traffic).browse(Target::Ingress, node));
            tasks.spawn(Arc::clone(&traffic).insert(node, first_id));
        }
        tasks.spawn(Arc::clone(&traffic).patch());
        tasks.spawn(Arc::clone(&traffic).keep_evidence(store));
        traffic
    }

    /// The time since the start of the run.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Lets requests fail from now on, for so long or until the event ends.
    pub fn allow(&self, scope: Scope, length: Duration) {
        self.log.lock().windows.open(scope, self.now(), length);
    }

    /// Whether no client has failed for as long as a request can take.
    pub fn is_well(&self) -> bool {
        self.log.lock().well_since.values().all(|since| since.is_some_and(|since| since + TIMEOUT < self.now()))
    }

    async fn record<T>(
        &self,
        target: Target,
        node: Option<&'static str>,
        request: impl Future<Output = Harness<T>>,
    ) -> bool {
        let (sent, result) = (self.now(), request.await);
        let mut log = self.log.lock();
        let since = log.well_since.entry((target, node)).or_default();
        let Err(error) = result else {
            since.get_or_insert(sent);
            *log.served.entry(target).or_default() += 1;
            return true;
        };
        *since = None;
        let failure = Failure { target, node, time: sent..self.now(), error: error.to_string() };
        let is_covered = log.windows.cover(&failure);
        if !is_covered {
            self.fleet.site.note(&failure.to_string());
            self.unexpected.notify_one();
        }
        log.failures.push((failure, is_covered));
        false
    }

    async fn browse(self: Arc<Self>, target: Target, node: &'static str) {
        loop {
            self.record(target, Some(node), page(&self.fleet, target, node)).await;
            sleep(HTTP_PERIOD).await;
        }
    }

    async fn insert(self: Arc<Self>, node: &'static str, first_id: u64) {
        for id in (first_id..).step_by(NODES.len()) {
            let statement = format!("INSERT INTO rows VALUES ({id})");
            if self.record(Target::Database, Some(node), sql(&self.fleet, node, &statement)).await {
                self.log.lock().rows.insert(id);
            }
            sleep(2 * PAUSE).await;
        }
    }

    async fn patch(self: Arc<Self>) {
        let mut kept = None;
        for number in 0.. {
            self.record(Target::Api, None, write(&self.fleet, &mut kept, number)).await;
            sleep(PAUSE).await;
        }
    }

    async fn keep_evidence(self: Arc<Self>, store: PathBuf) {
        for _ in 0..MAX_EVIDENCE {
            self.unexpected.notified().await;
            let second = self.now().as_secs();
            let keep = async |node: &str| -> Harness<u64> {
                let name = format!("failure-{second}s-{node}");
                self.fleet.run_quietly(node, &format!("sh soak/evidence.sh {name}")).await?;
                // A host's own /var would hide a store that lies there.
                let archive = format!("{name}.tar");
                Ok(tokio::fs::copy(self.fleet.site.dir().join(&archive), store.join(&archive)).await?)
            };
            let (one, other) = tokio::join!(keep(NODES[0]), keep(NODES[1]));
            for error in [one, other].into_iter().filter_map(Result::err) {
                self.fleet.site.note(&format!("evidence is missing: {error}"));
            }
            sleep(EVIDENCE_PERIOD).await;
        }
    }
}
