//! Load on a Kubernetes-compatible server.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_tests::client::Stream;
use barque_tests::kubeconfig::{Access, Kubeconfig};
use barque_tests::{Client, Cluster, Member};
use serde_json::{Value, json};

use crate::measure::{Caller, Sample, costly_loop};
use crate::wire::Wire;
use crate::{account, values};

/// ConfigMaps that reads and patches work on.
const PREPARED: usize = 500;
/// Stands in bodies for what differs from request to request.
const NAME: &str = "NAME";
/// The text of a [`configmap`] before its value, and behind it.
const CONFIGMAP: (&str, &str) =
    (r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"NAME"},"data":{"value":""#, r#""}}"#);
/// Clients used for preparations.
const PREPARERS: usize = 16;
/// The same for Pods, of which there are more.
const POD_PREPARERS: usize = 64;
/// How long a namespace may take to get its ServiceAccount.
const ACCOUNT_DEADLINE: Duration = Duration::from_secs(30);

/// The servers over which clients are spread.
pub struct Targets {
    access: Vec<(Access, String)>,
    /// Instead of the certificate.
    token: Option<String>,
    /// Process ids of the servers, if they are ours.
    pids: Vec<u32>,
}

impl Targets {
    /// From a kubeconfig; all contexts with different servers unless some are
    /// named.
    pub fn read(path: &Path, contexts: &[String]) -> Result<Self, String> {
        let config = Kubeconfig::read(path)?;
        let names = if contexts.is_empty() { config.contexts() } else { contexts.to_vec() };
        let mut access = Vec::new();
        let mut seen = BTreeSet::new();
        for name in names {
            let found = config.access(Some(&name))?;
            if seen.insert(found.server.clone()) {
                let server = found.server.clone();
                access.push((found, server));
            }
        }
        if access.is_empty() {
            return Err(format!("{} has no context", path.display()));
        }
        Ok(Self { access, token: None, pids: Vec::new() })
    }

    /// The masters of a local cluster.
    pub fn of(cluster: &Cluster) -> Self {
        Self::among(cluster, &cluster.masters())
    }

    /// Some of them.
    pub fn among(cluster: &Cluster, masters: &[Member]) -> Self {
        let access =
            masters.iter().filter_map(|master| Some((cluster.access().clone(), master.url.clone()?))).collect();
        Self { access, token: None, pids: masters.iter().filter_map(|master| master.pid).collect() }
    }

    /// The same with a bearer token instead of a certificate.
    pub fn with_token(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// The same as an ordinary user, whom this one makes: see [`account`].
    pub async fn ordinary(self) -> Result<Self, String> {
        let token = account::token(&self.client(0)).await?;
        let targets = self.with_token(&token);
        for server in 0..targets.len() {
            account::admitted(&targets.client(server)).await?;
        }
        Ok(targets)
    }

    /// As [`Targets::client`], for load.
    pub fn wire(&self, worker: usize, accept: &str) -> Wire {
        let token = self.token.as_ref().map(|token| format!("authorization: Bearer {token}\r\n"));
        let headers = format!("accept: application/{accept}\r\n{}", token.unwrap_or_default());
        Wire::new(&self.client(worker), &headers)
    }

    /// Process ids of the servers, if they are ours.
    pub fn pids(&self) -> &[u32] {
        &self.pids
    }

    /// The server and credentials of [`Targets::client`].
    pub fn access(&self, worker: usize) -> Access {
        let (access, server) = self.access[worker % self.access.len()].clone();
        match &self.token {
            Some(token) => Access { server, tls: access.anonymous_tls.clone(), token: Some(token.clone()), ..access },
            None => Access { server, ..access },
        }
    }

    /// Number of servers.
    pub fn len(&self) -> usize {
        self.access.len()
    }

    /// A client of its own connection for a worker.
    pub fn client(&self, worker: usize) -> Client {
        let (access, server) = &self.access[worker % self.access.len()];
        match &self.token {
            Some(token) => Client::anonymous(access, server, Some(token)),
            None => Client::at(access, server),
        }
    }
}

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// POST of a new ConfigMap.
    Create,
    /// POST of a new Pod that nobody schedules.
    CreatePod,
    /// GET of one.
    Get,
    /// GET of all.
    List,
    /// GET of all in Kubernetes' protobuf.
    ListProtobuf,
    /// PATCH of one.
    Patch,
}

impl Operation {
    /// For reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::CreatePod => "create pod",
            Self::Get => "get",
            Self::List => "list",
            Self::ListProtobuf => "list protobuf",
            Self::Patch => "patch",
        }
    }
}

/// A ConfigMap with a value of its own, of that many bytes.
pub fn configmap(name: &str, bytes: usize) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": values::next(bytes)}})
}

/// A Pod that waits at a gate, so that the scheduler leaves it alone.
pub fn pod(name: &str) -> Value {
    let container = json!({
        "name": "main", "image": "example.com/image:1", "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
        "ports": [{"containerPort": 80}], "env": [{"name": "A", "value": "b"}],
    });
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "load"}},
        "spec": {"schedulingGates": [{"name": "barque.test/load"}], "containers": [container]},
    })
}

/// Creates a namespace for a measurement; returns the path of its ConfigMaps.
pub async fn namespace(targets: &Targets) -> Result<String, String> {
    let name = barque_tests::unique("bench");
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let response = targets.client(0).post("/api/v1/namespaces", &object).await.map_err(|error| error.to_string())?;
    if response.status != 201 {
        return Err(format!("cannot create a namespace: {} {}", response.status, response.text()));
    }
    Ok(format!("/api/v1/namespaces/{name}/configmaps"))
}

/// Deletes the namespace at `path`, and waits until it is gone.
pub async fn delete_namespace(client: &Client, path: &str, timeout: Duration) -> Result<(), String> {
    let response = client.delete(path).await.map_err(|error| error.to_string())?;
    if response.status != 200 {
        return Err(response.text());
    }
    barque_tests::wait_for(timeout, || async {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        if response.status == 404 { Ok(()) } else { Err(response.text()) }
    })
    .await
}

/// Creates that many ConfigMaps `c-0`... as fast as it goes.
pub async fn prepare(targets: &Targets, path: &str, count: usize, bytes: usize) -> Result<(), String> {
    create(targets, path, count, PREPARERS, move |name| configmap(name, bytes)).await
}

/// The same for Pods, in the namespace of these ConfigMaps; returns their path.
pub async fn prepare_pods(
    targets: &Targets,
    path: &str,
    count: usize,
    pod: fn(&str) -> Value,
) -> Result<String, String> {
    await_account(targets, path).await?;
    let pods = path.replace("/configmaps", "/pods");
    create(targets, &pods, count, POD_PREPARERS, pod).await?;
    Ok(pods)
}

async fn create<F>(targets: &Targets, path: &str, count: usize, clients: usize, object: F) -> Result<(), String>
where
    F: Fn(&str) -> Value + Copy + Send + Sync + 'static,
{
    let next = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let workers: Vec<_> = (0..clients)
        .map(|worker| {
            let (client, next, path) = (targets.client(worker), next.clone(), path.to_owned());
            tokio::spawn(async move {
                loop {
                    let number = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                    if number >= count {
                        return Ok(());
                    }
                    let response = client.post(&path, &object(&format!("c-{number}"))).await;
                    let response = response.map_err(|error| error.to_string())?;
                    if response.status != 201 {
                        return Err(format!("{} {}", response.status, response.text()));
                    }
                }
            })
        })
        .collect();
    for worker in workers {
        worker.await.map_err(|error| error.to_string())??;
    }
    Ok(())
}

/// Waits until Pods can be created: their ServiceAccount must exist.
async fn await_account(targets: &Targets, path: &str) -> Result<(), String> {
    let client = targets.client(0);
    let pods = path.replace("/configmaps", "/pods?dryRun=All");
    barque_tests::wait_for(ACCOUNT_DEADLINE, || async {
        let response = client.post(&pods, &pod("try")).await.map_err(|error| error.to_string())?;
        if response.status == 201 { Ok(()) } else { Err(response.text()) }
    })
    .await
}

/// Measures one operation in a namespace of its own.
pub async fn measure(
    targets: &Targets,
    operation: Operation,
    clients: usize,
    time: Duration,
    bytes: usize,
) -> Result<Sample, String> {
    let path = stage(targets, operation, bytes).await?;
    Ok(load(targets, &path, operation, clients, time, bytes).await)
}

/// Creates a namespace with what an operation needs; returns the path of its
/// ConfigMaps.
pub async fn stage(targets: &Targets, operation: Operation, bytes: usize) -> Result<String, String> {
    let path = namespace(targets).await?;
    let creates = matches!(operation, Operation::Create | Operation::CreatePod);
    if operation == Operation::CreatePod {
        await_account(targets, &path).await?;
    }
    if !creates {
        prepare(targets, &path, PREPARED, bytes).await?;
    }
    Ok(path)
}

/// Measures an operation on its [`stage`]. It begins at once, so that two can
/// be measured side by side.
pub async fn load(
    targets: &Targets,
    path: &str,
    operation: Operation,
    clients: usize,
    time: Duration,
    bytes: usize,
) -> Sample {
    costly_loop(&targets.pids, clients, time, |worker| Requests::new(targets, path, operation, worker, bytes)).await
}

/// One worker's requests, with everything put together that they have in common.
pub struct Requests {
    wire: Wire,
    operation: Operation,
    worker: usize,
    bytes: usize,
    path: Template,
    body: Template,
}

impl Requests {
    /// On a [`stage`].
    pub fn new(targets: &Targets, path: &str, operation: Operation, worker: usize, bytes: usize) -> Self {
        let accept = if operation == Operation::ListProtobuf { "vnd.kubernetes.protobuf" } else { "json" };
        let path = match operation {
            Operation::CreatePod => path.replace("/configmaps", "/pods"),
            Operation::Get | Operation::Patch => format!("{path}/c-"),
            Operation::Create | Operation::List | Operation::ListProtobuf => path.to_owned(),
        };
        let (path, body) = (Template::new(path, ""), Template::body(operation, worker));
        Self { wire: targets.wire(worker, accept), operation, worker, bytes, path, body }
    }

    /// Opens the connection with a first request, which may be turned away, and
    /// gives it to somebody who sends the others.
    pub async fn open(&mut self) -> Result<Box<dyn Stream>, String> {
        match self.call(0).await {
            Err(reason) if !reason.starts_with("429 ") => Err(reason),
            _ => self.wire.take_stream().ok_or_else(|| "the server has closed the connection".to_owned()),
        }
    }

    /// The bytes of the request of this number.
    pub fn encoded(&mut self, number: u64) -> &[u8] {
        self.compose(number);
        self.wire.composed()
    }

    /// Puts a request together; gives the status that it should be answered with.
    fn compose(&mut self, number: u64) -> u16 {
        let one = ((self.worker * 7_919 + number as usize) % PREPARED) as u64;
        let (wanted, method, path, kind, body) = match self.operation {
            Operation::Create => {
                let rest = [values::next(self.bytes), CONFIGMAP.1];
                (201, "POST", self.path.start(), "application/json", self.body.followed(number, &rest))
            }
            Operation::CreatePod => (201, "POST", self.path.start(), "application/json", self.body.with(number)),
            Operation::Get => (200, "GET", self.path.with(one), "", ""),
            Operation::List | Operation::ListProtobuf => (200, "GET", self.path.start(), "", ""),
            Operation::Patch => {
                (200, "PATCH", self.path.with(one), "application/merge-patch+json", self.body.with(number))
            }
        };
        self.wire.compose(method, path, kind, body.as_bytes());
        wanted
    }
}

impl Caller for Requests {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        let wanted = self.compose(number);
        let answer = self.wire.send_composed().await?;
        if answer.status == wanted { Ok(()) } else { Err(format!("{} {}", answer.status, answer.text)) }
    }
}

/// A text in which only a number changes.
struct Template {
    text: String,
    /// Where the number goes.
    at: usize,
    end: String,
}

impl Template {
    fn new(start: String, end: &str) -> Self {
        Self { at: start.len(), text: start, end: end.to_owned() }
    }

    /// For the bodies of a worker; that of a ConfigMap ends before its value.
    fn body(operation: Operation, worker: usize) -> Self {
        let body = match operation {
            Operation::Create => CONFIGMAP.0.to_owned(),
            Operation::CreatePod => pod(NAME).to_string(),
            _ => json!({"metadata": {"annotations": {"n": NAME}}}).to_string(),
        };
        let (before, after) = body.split_once(NAME).expect("every body has a name");
        Self::new(format!("{before}w{worker}-"), after)
    }

    /// What comes before the number.
    fn start(&self) -> &str {
        &self.text[..self.at]
    }

    fn with(&mut self, number: u64) -> &str {
        self.followed(number, &[])
    }

    /// With more behind its end.
    fn followed(&mut self, number: u64, rest: &[&str]) -> &str {
        self.text.truncate(self.at);
        write!(self.text, "{number}").expect("a string takes everything");
        self.text.push_str(&self.end);
        self.text.extend(rest.iter().copied());
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_configmap_is_a_configmap() {
        let mut body = Template::body(Operation::Create, 3);
        for number in [10, 7] {
            let wanted = configmap(&format!("w3-{number}"), 20);
            let text = body.followed(number, &[wanted["data"]["value"].as_str().unwrap(), CONFIGMAP.1]);
            assert_eq!(serde_json::from_str::<Value>(text).unwrap(), wanted);
        }
    }
}
