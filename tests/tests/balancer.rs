//! Load balancers in front of the masters, with the configurations of
//! `cluster-configs/`: masters are killed, drained, paused and restarted, and
//! clients that know only the balancer's address lose nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_tests::client::revision;
use barque_tests::history::{self, History};
use barque_tests::kubectl::{self, Kubectl};
use barque_tests::ports::PortRange;
use barque_tests::{
    Client, Cluster, Member, Options, Response, docker, eventually, process, tools, unique, wait, workspace_root,
};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Longer than a balancer needs to notice, on a loaded machine.
const DRAIN_DELAY_MS: u64 = 8_000;
const READERS: usize = 4;
const WRITERS: usize = 3;
/// One attempt of a client.
const ATTEMPT: Duration = Duration::from_secs(10);
/// A client that has got no answer for this long gives up: a failure.
const PATIENCE: Duration = Duration::from_mins(1);

/// A sample configuration with this machine's addresses in it.
fn adapted(sample: &str, cluster: &Cluster, port: u16, backups: &[Member]) -> String {
    let mut text = std::fs::read_to_string(workspace_root().join("cluster-configs").join(sample)).unwrap();
    let mut replace = |from: &str, to: &str| {
        assert!(text.contains(from), "{sample} no longer contains {from:?}");
        text = text.replace(from, to);
    };
    for (master, number) in cluster.masters().iter().zip(1..) {
        let address = master.url.clone().unwrap().trim_start_matches("https://").to_owned();
        let role = if backups.iter().any(|backup| backup.name == master.name) { " backup" } else { "" };
        replace(&format!("10.0.0.{number}:6443"), &format!("{address}{role}"));
    }
    if sample == "haproxy.cfg" {
        replace("bind :6443", &format!("bind 127.0.0.1:{port}"));
        replace("/etc/barque/pki/ca.crt", &cluster.dir().join("pki/ca.crt").display().to_string());
    } else {
        replace("listen 6443", &format!("listen 127.0.0.1:{port}"));
        replace("/run/nginx.pid", &cluster.scratch().join("nginx.pid").display().to_string());
        // Other modules that are enabled here are nobody's business.
        let module = tools::NGINX.path().join("usr/lib/nginx/modules/ngx_stream_module.so");
        replace("include /etc/nginx/modules-enabled/*.conf;", &format!("load_module {};", module.display()));
        text = format!("daemon off;\n{text}");
    }
    text
}

/// A running balancer; dropping it ends it.
pub(super) struct Balancer {
    process: Child,
    pub(super) url: String,
    _port: PortRange,
}

impl Balancer {
    /// The masters in `backups` get connections only while all others are down.
    pub(super) async fn start(program: &Path, sample: &str, cluster: &Cluster, backups: &[Member]) -> Self {
        let range = PortRange::reserve();
        let port = range.base();
        let path = cluster.scratch().join(sample);
        std::fs::write(&path, adapted(sample, cluster, port, backups)).unwrap();
        let log = std::fs::File::create(cluster.scratch().join("balancer.log")).unwrap();
        let mut command = Command::new(program);
        if sample == "haproxy.cfg" {
            command.arg("-db").arg("-f").arg(&path);
        } else {
            command.args(["-e", "stderr", "-p"]).arg(cluster.scratch()).arg("-c").arg(&path);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let url = format!("https://127.0.0.1:{port}");
        let mut balancer = Self { process: command.spawn().unwrap(), url, _port: range };
        let client = Client::at(cluster.access(), &balancer.url);
        eventually("the balancer has found a ready master", || {
            let ended = balancer.process.try_wait().unwrap();
            let client = client.clone();
            async move {
                assert!(ended.is_none(), "the balancer ended: {ended:?}");
                let answer = client.get("/readyz").await.map_err(|error| error.to_string())?;
                if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
            }
        })
        .await;
        balancer
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = process::signal(self.process.id(), Signal::SIGTERM);
        let _ = self.process.wait();
    }
}

/// What clients went through.
#[derive(Default)]
struct Ledger {
    /// Requests answered.
    answered: AtomicU64,
    /// Attempts that broke or were answered 429 or 5xx, and were repeated.
    repeated: Mutex<Vec<String>>,
    /// Requests that were never answered well.
    failed: Mutex<Vec<String>>,
    /// Names that the server gave to created objects, by revision.
    created: Mutex<BTreeMap<u64, String>>,
}

impl Ledger {
    async fn progress(&self, more: u64) {
        let goal = self.answered.load(Ordering::SeqCst) + more;
        eventually("requests are answered", || async {
            let now = self.answered.load(Ordering::SeqCst);
            if now >= goal { Ok(()) } else { Err(format!("{now} of {goal}")) }
        })
        .await;
    }

    fn repeated(&self) -> usize {
        self.repeated.lock().unwrap().len()
    }
}

/// Repeats a request as every client may whose requests are idempotent, until
/// it is answered.
async fn persist(
    client: &Client,
    ledger: &Ledger,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Option<Response> {
    persist_as("application/json", client, ledger, method, path, body.map(Value::to_string)).await
}

/// As [`persist`], in another format.
async fn persist_as(
    format: &str,
    client: &Client,
    ledger: &Ledger,
    method: Method,
    path: &str,
    body: Option<String>,
) -> Option<Response> {
    let key = unique("key");
    let end = Instant::now() + PATIENCE;
    loop {
        let mut request = client.request(method.clone(), path).header("accept", format).timeout(ATTEMPT);
        if let Some(body) = &body {
            request = request.header("idempotency-key", &key).body(format, body.clone());
        }
        let why = match request.send().await {
            Ok(answer) if answer.status.is_success() => {
                ledger.answered.fetch_add(1, Ordering::SeqCst);
                return Some(answer);
            }
            Ok(answer) if answer.status == 429 || answer.status.is_server_error() => {
                format!("{}: {}", answer.status, answer.text())
            }
            Ok(answer) => {
                ledger.failed.lock().unwrap().push(format!("{path}: {}: {}", answer.status, answer.text()));
                return None;
            }
            Err(error) => error.to_string(),
        };
        if Instant::now() >= end {
            ledger.failed.lock().unwrap().push(format!("{path}: no good answer, at last: {why}"));
            return None;
        }
        ledger.repeated.lock().unwrap().push(format!("{method} {path}: {why}"));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Everything that goes on while masters come and go.
struct Traffic {
    ledger: Arc<Ledger>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<History>>,
    give_up: Arc<AtomicBool>,
    path: String,
}

impl Traffic {
    async fn start(cluster: &Cluster, url: &str, namespace: &str) -> Self {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        let new_client = || Client::at(cluster.access(), url);
        let fixed = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "fixed"}});
        let from = revision(&new_client().get(&path).await.unwrap().expect(200).json());
        let _ = new_client().post(&path, &fixed).await.unwrap().expect(201);
        let (ledger, stop, give_up) = (Arc::new(Ledger::default()), Arc::<AtomicBool>::default(), Arc::default());
        let mut tasks = Vec::new();
        for _ in 0..READERS {
            let (client, ledger, stop, path) = (new_client(), ledger.clone(), stop.clone(), format!("{path}/fixed"));
            tasks.push(tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    persist(&client, &ledger, Method::GET, &path, None).await;
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }));
        }
        for writer in 0..WRITERS {
            let (client, ledger, stop, path) = (new_client(), ledger.clone(), stop.clone(), path.clone());
            tasks.push(tokio::spawn(async move {
                // Each repetition that were applied again would make one more.
                let object = json!({"apiVersion": "v1", "kind": "ConfigMap",
                                    "metadata": {"generateName": format!("w{writer}-")}});
                // One of them speaks YAML.
                let (format, body) = match writer {
                    0 => ("application/yaml", serde_yaml::to_string(&object).unwrap()),
                    _ => ("application/json", object.to_string()),
                };
                while !stop.load(Ordering::Relaxed) {
                    let answer = persist_as(format, &client, &ledger, Method::POST, &path, Some(body.clone())).await;
                    if let Some(answer) = answer {
                        // JSON is YAML, too.
                        let made: Value = serde_yaml::from_str(&answer.text()).unwrap();
                        let name = made["metadata"]["name"].as_str().unwrap().to_owned();
                        ledger.created.lock().unwrap().insert(revision(&made), name);
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }));
        }
        let watchers = (0..2)
            .map(|_| {
                let clients = vec![new_client()];
                tokio::spawn(history::follow(
                    clients,
                    0,
                    path.clone(),
                    from,
                    "zz-sentinel".into(),
                    Arc::clone(&give_up),
                ))
            })
            .collect();
        Self { ledger, stop, tasks, watchers, give_up, path }
    }

    /// Ends everything and checks what was promised.
    async fn verify(self, client: &Client) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        let sentinel = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "zz-sentinel"}});
        let _ = persist(client, &self.ledger, Method::POST, &self.path, Some(&sentinel)).await.unwrap();
        let ledger = &self.ledger;
        let failed = ledger.failed.lock().unwrap().clone();
        assert!(failed.is_empty(), "requests failed: {failed:#?}");
        let created = ledger.created.lock().unwrap().clone();
        println!(
            "{} requests answered, {} of them creations; {} attempts had to be repeated",
            ledger.answered.load(Ordering::SeqCst),
            created.len(),
            ledger.repeated()
        );
        let list = client.get(&self.path).await.unwrap().expect(200).json();
        let present: BTreeSet<String> = list["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|object| object["metadata"]["name"].as_str().unwrap().to_owned())
            .filter(|name| name.starts_with('w'))
            .collect();
        let expected: BTreeSet<String> = created.values().cloned().collect();
        assert_eq!(expected.len(), created.len(), "a name was given twice");
        assert_eq!(present, expected, "each creation was applied exactly once");
        let mut resumed = 0;
        for (index, watcher) in self.watchers.into_iter().enumerate() {
            let history = tokio::time::timeout(wait::DEADLINE, watcher).await.unwrap_or_else(|_| {
                self.give_up.store(true, Ordering::Relaxed);
                panic!("watcher {index} never saw the last event")
            });
            let history = history.unwrap();
            let violations = history.violations();
            assert!(violations.is_empty(), "watcher {index}: {violations:#?}");
            let missing = history.missing(&created);
            assert!(missing.is_empty(), "watcher {index} missed {missing:?}");
            resumed += history.resumed;
        }
        // Every master has been away, whichever the balancer led the watchers to.
        assert!(resumed > 0, "no watcher was ever cut: nothing was tested");
    }
}

/// `kubectl exec` again and again, as somebody does who knows the balancer only.
struct Execs {
    task: JoinHandle<()>,
    stop: Arc<AtomicBool>,
    succeeded: Arc<AtomicU64>,
    failed: Arc<Mutex<Vec<String>>>,
}

impl Execs {
    async fn start(cluster: &Cluster, url: &str, namespace: &str) -> Self {
        let k = Kubectl::new(cluster).namespace(namespace);
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "tool"},
            "spec": {"containers": [{"name": "main", "image": docker::IMAGE, "command": ["sleep", "3600"]}]},
        });
        k.apply(&pod.to_string()).await;
        k.ok("wait --for=condition=Ready pod/tool --timeout=100s").await;
        let (stop, succeeded) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let failed = Arc::<Mutex<Vec<String>>>::default();
        let task = tokio::spawn({
            let (stop, succeeded, failed) = (stop.clone(), succeeded.clone(), Arc::clone(&failed));
            let server = format!("--server={url}");
            async move {
                while !stop.load(Ordering::Relaxed) {
                    let output = k.args(&[&server, "exec", "tool", "--", "echo", "here"]).await;
                    if output.status.success() && output.stdout.trim() == "here" {
                        succeeded.fetch_add(1, Ordering::SeqCst);
                    } else {
                        failed.lock().unwrap().push(format!("{}: {}", output.status, output.stderr));
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        });
        Self { task, stop, succeeded, failed }
    }

    /// So many further ones succeed.
    async fn progress(&self, more: u64) {
        let goal = self.succeeded.load(Ordering::SeqCst) + more;
        eventually("kubectl exec succeeds", || async {
            let now = self.succeeded.load(Ordering::SeqCst);
            if now >= goal { Ok(()) } else { Err(format!("{now} of {goal}; {:?}", self.failed.lock().unwrap())) }
        })
        .await;
    }
}

/// SIGTERM, and wait for the end.
async fn drain(member: &Member) {
    let began = Instant::now();
    assert!(process::signal(member.pid(), Signal::SIGTERM));
    eventually("a drained master ends", || async {
        if member.alive() { Err(format!("{} still runs", member.name)) } else { Ok(()) }
    })
    .await;
    assert!(
        began.elapsed() >= Duration::from_millis(DRAIN_DELAY_MS),
        "{} did not wait for balancers to notice: {:?}",
        member.name,
        began.elapsed()
    );
}

async fn bring_back(cluster: &Cluster, name: &str, ledger: &Ledger) {
    let restarted = cluster.restart(name).await;
    cluster.await_ready(&restarted).await;
    // Clients come back to it although they had connections elsewhere.
    let own = cluster.client_of(&restarted);
    eventually(&format!("clients are spread over {name} again"), || async {
        let page = own.get("/metrics").await.map_err(|error| error.to_string())?.text();
        let asked: f64 = page
            .lines()
            .filter(|line| line.starts_with("apiserver_request_total{") && line.contains("resource=\"configmaps\""))
            .filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok())
            .sum();
        if asked >= 20.0 { Ok(()) } else { Err(format!("it was asked {asked} times")) }
    })
    .await;
    ledger.progress(50).await;
}

async fn kill_and_bring_back(cluster: &Cluster, member: &Member, ledger: &Ledger) {
    cluster.kill(member).await;
    ledger.progress(50).await;
    println!("{} ({:?}) killed", member.name, member.role);
    bring_back(cluster, &member.name, ledger).await;
}

async fn masters_come_and_go(program: &Path, sample: &str, finds_hung_masters: bool) {
    let config = format!("connections: {{drainDelayMs: {DRAIN_DELAY_MS}, goawayChance: 0.02}}");
    let runs_pods = kubectl::available() && docker::available().await;
    barque_prerequisites::check(runs_pods, "kubectl and Docker, for exec through the load balancer");
    let options = Options { agents: u16::from(runs_pods), ..Options::default() };
    let cluster = Cluster::start(options.config(&config)).await;
    let balancer = Balancer::start(program, sample, &cluster, &[]).await;
    let client = Client::at(cluster.access(), &balancer.url);
    let namespace = cluster.namespace("balanced").await;
    let traffic = Traffic::start(&cluster, &balancer.url, &namespace).await;
    let ledger = Arc::clone(&traffic.ledger);
    ledger.progress(100).await;

    let execs = if runs_pods { Some(Execs::start(&cluster, &balancer.url, &namespace).await) } else { None };

    // kubectl knows the balancer only. One call waits through everything, the
    // others come again and again.
    let stop = Arc::new(AtomicBool::new(false));
    let kubectl = kubectl::available().then(|| {
        let k = Kubectl::new(&cluster);
        let server = format!("--server={}", balancer.url);
        let (namespace, stop) = (namespace.clone(), stop.clone());
        tokio::spawn(async move {
            let wait = [
                server.as_str(),
                "-n",
                &namespace,
                "wait",
                "--for=jsonpath={.data.phase}=done",
                "configmap/fixed",
                "--timeout=9m",
            ];
            let waiting = k.args(&wait);
            let getting = async {
                let mut calls = 0;
                while !stop.load(Ordering::Relaxed) {
                    k.args(&[&server, "-n", &namespace, "get", "configmap", "fixed", "-o", "name"]).await.ok();
                    calls += 1;
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                calls
            };
            let (waited, calls) = tokio::join!(waiting, getting);
            waited.ok();
            println!("{calls} calls of kubectl succeeded");
            assert!(calls > 3, "kubectl was called {calls} times only");
        })
    });

    let mut spared: BTreeSet<String> = cluster.masters().into_iter().map(|master| master.name).collect();
    // Planned: nobody notices, not even clients that would repeat.
    for leads in [false, true] {
        let member = if leads { cluster.leader().await } else { cluster.follower().await };
        let before = ledger.repeated();
        drain(&member).await;
        ledger.progress(50).await;
        let repeated = ledger.repeated.lock().unwrap()[before..].to_vec();
        println!("{} ({:?}) drained, {} attempts repeated", member.name, member.role, repeated.len());
        if finds_hung_masters {
            assert!(repeated.is_empty(), "attempts failed while {} drained: {repeated:#?}", member.name);
        }
        bring_back(&cluster, &member.name, &ledger).await;
        spared.remove(&member.name);
    }
    if let Some(execs) = &execs {
        execs.progress(3).await;
        if finds_hung_masters {
            assert_eq!(*execs.failed.lock().unwrap(), [""; 0], "while masters drained");
        }
    }
    // Unplanned.
    for leads in [false, true] {
        let member = if leads { cluster.leader().await } else { cluster.follower().await };
        kill_and_bring_back(&cluster, &member, &ledger).await;
        spared.remove(&member.name);
    }
    // Elections may have passed one master by, and the balancer may have led all watchers to it.
    for member in cluster.masters().iter().filter(|master| spared.contains(&master.name)) {
        kill_and_bring_back(&cluster, member, &ledger).await;
    }
    if finds_hung_masters {
        let member = cluster.follower().await;
        let hung = member.hang();
        // More than those that have no connection to it could do alone.
        ledger.progress(500).await;
        hung.heal(&member).unwrap();
        println!("{} paused and continued", member.name);
    }
    // What `kubectl wait` has waited for. The master that was paused may be the one that is asked.
    let (fixed, patch) = (format!("{}/fixed", traffic.path), json!({"data": {"phase": "done"}}));
    eventually("the awaited change is made", || async {
        let answer = client.patch(&fixed, "merge", &patch).await.map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;

    if let Some(execs) = execs {
        // Those that a dead master cut off are lost; new ones are not.
        execs.progress(3).await;
        execs.stop.store(true, Ordering::Relaxed);
        execs.task.await.unwrap();
        println!("{} calls of kubectl exec succeeded", execs.succeeded.load(Ordering::SeqCst));
    }
    stop.store(true, Ordering::Relaxed);
    if let Some(kubectl) = kubectl {
        kubectl.await.unwrap();
    }
    traffic.verify(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_come_and_go_behind_haproxy() {
    if !tools::HAPROXY.available() {
        return;
    }
    masters_come_and_go(&tools::HAPROXY.path(), "haproxy.cfg", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_come_and_go_behind_nginx() {
    if !tools::NGINX.available() {
        return;
    }
    masters_come_and_go(&tools::NGINX.path().join("usr/sbin/nginx"), "nginx.conf", false).await;
}
