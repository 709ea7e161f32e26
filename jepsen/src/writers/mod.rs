//! The cluster of a run on test hosts: three hosts, each with a master, an agent, Docker and an
//! emulated watchdog, and a directory that all of them share. Writers append to files there.

mod freeze;
pub mod nemesis;
pub mod run;
pub mod scenario;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::appends::Acknowledgements;
use barque_chaos::hosts::WATCHDOG_TIMEOUT;
use barque_faults::{BUGS, Bug};
use barque_tests::cluster::is_ready;
use barque_tests::hosts::{self, Hosts, Role};
use barque_tests::wait::DEADLINE;
use barque_tests::{Client, wait_for};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::failure::Harness;

/// The hosts, whose masters and nodes have the same names.
pub const HOSTS: [&str; 3] = ["h1", "h2", "h3"];
/// Between two looks at the cluster.
pub const POLL: Duration = Duration::from_millis(500);
/// Where writers mount the shared directory.
pub const MOUNT: &str = "/data";
/// The time that an agent gets to stop its Pods; see RFD 0017.
const STOP_TIME: Duration = Duration::from_secs(5);
/// Between two looks at the writers' acknowledgements.
const LISTEN: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Installed hosts, and what their writers have acknowledged.
pub struct WriterCluster {
    pub hosts: Hosts,
    /// The agents' `fencing.leaseSeconds`.
    pub lease: Duration,
    clients: BTreeMap<&'static str, Client>,
    start: Instant,
    /// By the writers' names.
    acknowledgements: Arc<BTreeMap<&'static str, Mutex<Acknowledgements>>>,
    _listener: JoinSet<()>,
}

fn nanoseconds_since(start: Instant) -> u64 {
    start.elapsed().as_nanos() as u64
}

/// The name of the file to which a writer appends.
pub fn log_file(writer: &str) -> String {
    format!("{writer}.log")
}

fn ack_file(writer: &str) -> String {
    format!("{writer}.ack")
}

/// The environment variables that name a writer's files.
pub fn file_variables(writer: &str) -> [(&'static str, String); 2] {
    [("LOG", log_file(writer)), ("ACK", ack_file(writer))].map(|(name, file)| (name, format!("{MOUNT}/{file}")))
}

/// A container that runs a script of [`barque_chaos::history::appends`] on the Pod's volume `data`.
pub fn writer_container(writer: &str, script: &str) -> Value {
    let field = |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let mut variables = vec![field("POD_UID", "metadata.uid"), field("NODE", "spec.nodeName")];
    variables.extend(file_variables(writer).map(|(name, value)| json!({"name": name, "value": value})));
    json!({
        "name": "writer", "image": barque_tests::docker::IMAGE, "command": ["sh", "-c", script], "env": variables,
        "volumeMounts": [{"name": "data", "mountPath": MOUNT}],
    })
}

impl WriterCluster {
    /// Installs the cluster, and listens for the acknowledgements of the writers with these names.
    pub async fn launch(lease: Duration, bug: Option<Bug>, writers: &[&'static str]) -> Harness<Self> {
        let plan = hosts::Plan {
            agent_config: Some(hosts::fencing_config(lease)),
            environment: bug.iter().map(|bug| (BUGS, bug.name())).collect(),
            ..hosts::Plan::new(&[Role::MasterAndNode; 3])
        };
        let hosts = Hosts::launch(plan).await.ok_or("needs root, Docker, busybox-static and kubectl (make clients)")?;
        let start = Instant::now();
        let acknowledgements: Arc<BTreeMap<&'static str, Mutex<Acknowledgements>>> =
            Arc::new(writers.iter().map(|writer| (*writer, Mutex::default())).collect());
        let (shared, all) = (hosts.bed().shared_dir(), Arc::clone(&acknowledgements));
        let mut listener = JoinSet::new();
        listener.spawn(async move {
            loop {
                for (writer, seen) in all.as_ref() {
                    let content = std::fs::read_to_string(shared.join(ack_file(writer))).unwrap_or_default();
                    seen.lock().expect("no panic while it is held").observe(nanoseconds_since(start), &content);
                }
                sleep(LISTEN).await;
            }
        });
        let clients = BTreeMap::from(HOSTS.map(|host| (host, hosts.client(host))));
        Ok(Self { hosts, lease, clients, start, acknowledgements, _listener: listener })
    }

    /// An administrator's client for a host's master.
    pub fn client(&self, host: &str) -> &Client {
        &self.clients[host]
    }

    /// A linearizable read, which also shows that the host's master serves.
    pub async fn get(&self, host: &str, path: &str) -> Result<Value, String> {
        let sent = self.client(host).request(Method::GET, path).timeout(REQUEST_TIMEOUT).send().await;
        let response = sent.map_err(|error| format!("master {host}: {error}"))?;
        if response.status.is_success() { Ok(response.json()) } else { Err(response.text()) }
    }

    /// Checks that a host's master serves, and that its node is ready.
    pub async fn check_ready(&self, host: &str) -> Result<(), String> {
        let node = self.get(host, &format!("/api/v1/nodes/{host}")).await?;
        if is_ready(&node) { Ok(()) } else { Err(format!("node {host} is not ready")) }
    }

    /// Creates an object in the collection at `path`, unless it exists.
    pub async fn create(&self, path: &str, object: &Value) -> Harness<()> {
        wait_for(DEADLINE, || async {
            let response = self.client(HOSTS[0]).post(path, object).await.map_err(|error| error.to_string())?;
            if matches!(response.status.as_u16(), 201 | 409) { Ok(()) } else { Err(response.text()) }
        })
        .await?;
        Ok(())
    }

    /// Creates a claim for the shared directory, and its volume, which all nodes reach.
    pub async fn create_claim(&self, namespace: &str, name: &str, access_mode: &str) -> Harness<()> {
        let size = json!({"storage": "1Gi"});
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
            "storageClassName": "", "accessModes": [access_mode], "capacity": size, "hostPath": self.host_path(),
        }});
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": {
            "storageClassName": "", "accessModes": [access_mode], "resources": {"requests": size}, "volumeName": name,
        }});
        self.create("/api/v1/persistentvolumes", &volume).await?;
        self.create(&format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims"), &claim).await
    }

    /// The shared directory as a `hostPath` volume source.
    pub fn host_path(&self) -> Value {
        json!({"path": self.hosts.bed().shared_dir().display().to_string(), "type": "Directory"})
    }

    /// How long the leader waits before it releases a fenced Pod.
    pub fn release_wait(&self) -> Duration {
        self.lease + STOP_TIME + 2 * WATCHDOG_TIMEOUT
    }

    /// Nanoseconds on the clock of the acknowledgements.
    pub fn now(&self) -> u64 {
        nanoseconds_since(self.start)
    }

    pub fn acknowledgements(&self, writer: &str) -> MutexGuard<'_, Acknowledgements> {
        self.acknowledgements[writer].lock().expect("no panic while it is held")
    }

    /// Checks a writer's file against all its acknowledgements so far.
    pub fn check_appends(
        &self,
        writer: &str,
        check: impl FnOnce(&Acknowledgements, &str) -> Vec<Violation>,
    ) -> Vec<Violation> {
        let acknowledged = self.acknowledgements(writer).clone();
        let log = std::fs::read(self.hosts.bed().shared_dir().join(log_file(writer))).unwrap_or_default();
        check(&acknowledged, &String::from_utf8_lossy(&log))
    }

    /// Starts whatever is down, and waits until `state` succeeds. The inner error says why it did not in time.
    pub async fn settle<T, F>(&self, timeout: Duration, state: impl Fn() -> F) -> Harness<Result<T, String>>
    where
        F: Future<Output = Result<T, String>>,
    {
        let end = Instant::now() + timeout;
        loop {
            HOSTS.into_iter().try_for_each(|host| self.hosts.revive(host))?;
            match state().await {
                Err(_) if Instant::now() < end => sleep(POLL).await,
                state => return Ok(state),
            }
        }
    }

    /// Copies the writers' files and the hosts' logs into a directory.
    pub fn keep_logs(&self, store: &Path) -> Harness<()> {
        let bed = self.hosts.bed();
        for log in self.acknowledgements.keys().map(|writer| log_file(writer)) {
            let path = bed.shared_dir().join(&log);
            if path.exists() {
                std::fs::copy(path, store.join(log))?;
            }
        }
        Ok(self.hosts.keep_logs(store)?)
    }
}
