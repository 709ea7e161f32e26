//! The cluster of a fencing run: three hosts, each with a master, an agent and a bystander Pod,
//! and one writer on a volume that all hosts share.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use barque_faults::{BUGS, Bug};
use barque_history::Violation;
use barque_history::appends::{self, Acknowledgements};
use barque_tests::cluster::is_ready;
use barque_tests::docker::IMAGE;
use barque_tests::hosts::{self, Daemon, Hosts, Role};
use barque_tests::wait::DEADLINE;
use barque_tests::{Client, process, wait_for};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::check::{HostState, State};
use crate::cluster::Harness;

/// The hosts, whose masters and nodes have the same names.
pub const HOSTS: [&str; 3] = ["h1", "h2", "h3"];
/// Between two looks at the cluster.
pub const POLL: Duration = Duration::from_millis(500);
/// Between two looks at the writer's acknowledgement.
const LISTEN: Duration = Duration::from_millis(20);
/// A writer that has acknowledged nothing for this long counts as stopped.
const SILENCE: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
/// Files on the volume.
const LOG: &str = "appends.log";
const ACK: &str = "acknowledged";
const PODS: &str = "/api/v1/namespaces/default/pods";
const BYSTANDER: &str = "docker ps --quiet --filter label=barque.io/container=bystander \
    | xargs --no-run-if-empty docker inspect --format '{{.Id}} {{.State.StartedAt}}'";

/// A program on a host.
#[derive(Debug, Clone, Copy)]
pub enum Program {
    Agent,
    Docker,
    /// `barque watchdog`
    Holder,
}

pub struct Site {
    pub hosts: Hosts,
    clients: [Client; 3],
    start: Instant,
    acknowledgements: Arc<Mutex<Acknowledgements>>,
    /// An agent with a planted bug may never start its watchdog.
    needs_watchdog: bool,
    _listener: JoinSet<()>,
}

fn nanoseconds_since(start: Instant) -> u64 {
    start.elapsed().as_nanos() as u64
}

impl Site {
    /// Installs the cluster and creates its workloads, without waiting for them.
    pub async fn launch(lease: Duration, bug: Option<Bug>) -> Harness<Self> {
        let plan = hosts::Plan {
            agent_config: Some(hosts::fencing_config(lease)),
            environment: bug.iter().map(|bug| (BUGS, bug.name())).collect(),
            ..hosts::Plan::new(&[Role::MasterAndNode; 3])
        };
        let hosts = Hosts::launch(plan).await.ok_or("needs root, Docker, busybox-static and kubectl (make clients)")?;
        let (start, acknowledgements) = (Instant::now(), Arc::new(Mutex::new(Acknowledgements::default())));
        let (path, seen) = (hosts.bed().shared_dir().join(ACK), Arc::clone(&acknowledgements));
        let mut listener = JoinSet::new();
        listener.spawn(async move {
            loop {
                let content = std::fs::read_to_string(&path).unwrap_or_default();
                seen.lock().expect("no panic while it is held").observe(nanoseconds_since(start), &content);
                sleep(LISTEN).await;
            }
        });
        let clients = HOSTS.map(|host| hosts.client(host));
        let site = Self { hosts, clients, start, acknowledgements, needs_watchdog: bug.is_none(), _listener: listener };
        for (path, object) in manifests(&site.hosts.bed().shared_dir()) {
            wait_for(DEADLINE, || site.create(path, &object)).await?;
        }
        Ok(site)
    }

    async fn create(&self, path: &str, object: &Value) -> Result<(), String> {
        let response = self.clients[0].post(path, object).await.map_err(|error| error.to_string())?;
        if matches!(response.status.as_u16(), 201 | 409) { Ok(()) } else { Err(response.text()) }
    }

    /// Gives a host a new bystander. Each reboot doubles the old one's restart back-off, up to minutes.
    pub async fn replace_bystander(&self, host: &str) -> Harness<()> {
        let (path, pod) = (format!("{PODS}/on-{host}"), bystander(host));
        wait_for(DEADLINE, || async {
            let response = self.clients[0].delete(&path).await.map_err(|error| error.to_string())?;
            if response.status.as_u16() == 404 { Ok(()) } else { Err(format!("the bystander on {host} still exists")) }
        })
        .await?;
        wait_for(DEADLINE, || self.create(PODS, &pod)).await?;
        Ok(())
    }

    /// Nanoseconds on the clock of the acknowledgements.
    pub fn now(&self) -> u64 {
        nanoseconds_since(self.start)
    }

    pub fn acknowledgements(&self) -> MutexGuard<'_, Acknowledgements> {
        self.acknowledgements.lock().expect("no panic while it is held")
    }

    /// Checks the file against all acknowledgements so far.
    pub fn check_appends(&self) -> Vec<Violation> {
        let acknowledged = self.acknowledgements().clone();
        let log = std::fs::read(self.hosts.bed().shared_dir().join(LOG)).unwrap_or_default();
        acknowledged.check(&String::from_utf8_lossy(&log))
    }

    /// This machine's PIDs of a program on a host; none while the host is off.
    pub fn pids(&self, host: &str, program: Program) -> Vec<u32> {
        let (Ok(running), Ok(entries)) = (self.hosts.bed().host(host), std::fs::read_dir("/proc")) else {
            return Vec::new();
        };
        // The programs' names depend on the environment; their first arguments do not.
        let argument = match program {
            Program::Agent => "agent",
            Program::Docker => "--config-file",
            Program::Holder => "watchdog",
        };
        let is_it = |pid: u32| process::command_line(pid).is_some_and(|line| line.split(' ').nth(1) == Some(argument));
        let all = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        all.filter(|pid| running.runs(*pid) && is_it(*pid)).collect()
    }

    /// Boots a host if it is off, and starts whatever does not run there. Blocks.
    pub fn start_host(&self, host: &str) -> Harness<()> {
        let bed = self.hosts.bed();
        if bed.host(host).is_err() {
            bed.boot(host)?;
        } else if self.pids(host, Program::Docker).is_empty() {
            bed.start_docker(host)?;
        }
        for daemon in [Daemon::Master, Daemon::Agent] {
            if self.hosts.pid(host, daemon).is_none() {
                self.hosts.start(host, daemon);
            }
        }
        Ok(())
    }

    /// Tries to make a host's master the leader, and returns who leads.
    pub async fn lead_from(&self, host: &str) -> String {
        let (end, body) = (Instant::now() + TRANSFER_TIMEOUT, json!({"to": host}));
        loop {
            let leader = self.hosts.leader().await;
            if leader == host || Instant::now() > end {
                return leader;
            }
            // A transfer may be refused; the round then runs under another leader.
            let _ = self.clients[0].post("/barque/v1/cluster/leader", &body).await;
            sleep(POLL).await;
        }
    }

    /// Starts whatever is down and waits for a healthy cluster. The inner error says why there was none in time.
    pub async fn settle(&self, timeout: Duration) -> Harness<Result<State, String>> {
        let end = Instant::now() + timeout;
        loop {
            HOSTS.into_iter().try_for_each(|host| self.start_host(host))?;
            match self.state().await {
                Err(_) if Instant::now() < end => sleep(POLL).await,
                state => return Ok(state),
            }
        }
    }

    async fn state(&self) -> Result<State, String> {
        let watchdog = |host: &str| self.hosts.bed().watchdog(host).map_err(|error| error.to_string());
        let mut hosts = Vec::new();
        for (name, client) in HOSTS.into_iter().zip(&self.clients) {
            if !is_ready(&get(client, &format!("/api/v1/nodes/{name}")).await?) {
                return Err(format!("node {name} is not ready"));
            }
            let bystander = self.hosts.sh(name, BYSTANDER).await.stdout;
            if bystander.is_empty() {
                return Err(format!("the bystander on {name} does not run"));
            }
            hosts.push(HostState { name, bystander, resets: watchdog(name)?.resets });
        }
        let pod = get(&self.clients[0], "/api/v1/namespaces/default/pods/writer-0").await?;
        let newest = self.acknowledgements().newest();
        let writing = newest.filter(|(writer, progress)| {
            pod["metadata"]["uid"] == writer.pod.as_str()
                && Duration::from_nanos(self.now().saturating_sub(progress.last)) < SILENCE
        });
        let (writer, _) = writing.ok_or_else(|| format!("the writer acknowledges nothing: {}", pod["status"]))?;
        if self.needs_watchdog && !watchdog(&writer.node)?.running {
            return Err(format!("the watchdog of {} does not run", writer.node));
        }
        Ok(State { writer, hosts })
    }

    /// Copies the writer's file and the hosts' logs into a directory.
    pub fn keep_logs(&self, store: &Path) -> Harness<()> {
        let bed = self.hosts.bed();
        crate::report::keep_logs(&bed.shared_dir(), store)?;
        for host in HOSTS {
            for log in ["server.log", "agent.log", "dockerd.log"] {
                std::fs::copy(bed.disk(host)?.join(log), store.join(format!("{host}-{log}")))?;
            }
        }
        Ok(())
    }
}

/// A linearizable read, which also shows that this master serves.
async fn get(client: &Client, path: &str) -> Result<Value, String> {
    let sent = client.request(Method::GET, path).timeout(REQUEST_TIMEOUT).send().await;
    let response = sent.map_err(|error| format!("{}: {error}", client.address()))?;
    if response.status.is_success() { Ok(response.json()) } else { Err(response.text()) }
}

/// Each object with its collection's path.
fn manifests(shared: &Path) -> Vec<(&'static str, Value)> {
    let (size, labels) = (json!({"storage": "1Gi"}), json!({"app": "writer"}));
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "shared"}, "spec": {
        "storageClassName": "", "accessModes": ["ReadWriteOnce"], "capacity": size,
        "hostPath": {"path": shared.display().to_string(), "type": "Directory"},
    }});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": {
        "storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": {"requests": size},
        "volumeName": "shared",
    }});
    let field = |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let file = |name: &str, file: &str| json!({"name": name, "value": format!("/data/{file}")});
    let container = json!({
        "name": "writer", "image": IMAGE, "command": ["sh", "-c", appends::SCRIPT],
        "env": [field("POD_UID", "metadata.uid"), field("NODE", "spec.nodeName"), file("LOG", LOG), file("ACK", ACK)],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    let template = json!({
        "metadata": {"labels": labels, "annotations": {"barque.dev/failover": "fence"}},
        "spec": {
            "containers": [container],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        },
    });
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "writer"}, "spec": {
        "replicas": 1, "serviceName": "writer", "selector": {"matchLabels": labels}, "template": template,
    }});
    let mut all = vec![
        ("/api/v1/persistentvolumes", volume),
        ("/api/v1/namespaces/default/persistentvolumeclaims", claim),
        ("/apis/apps/v1/namespaces/default/statefulsets", set),
    ];
    all.extend(HOSTS.map(|host| (PODS, bystander(host))));
    all
}

fn bystander(host: &str) -> Value {
    let container = json!({"name": "bystander", "image": IMAGE, "command": ["sleep", "31536000"]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("on-{host}")}, "spec": {
        "nodeName": host, "tolerations": [{"operator": "Exists"}], "terminationGracePeriodSeconds": 1,
        "containers": [container],
    }})
}
