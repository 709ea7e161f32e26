//! The host with its workloads, and how it is observed.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_tests::cluster::is_ready;
use barque_tests::engine::{self, HOST};
use barque_tests::hosts::Hosts;
use barque_tests::wait::{DEADLINE, poll};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::check::{Container, Process, Seen, check, check_log, name_of, tolerance};
use super::workload::{Kind, LOG, MARK, PORT, WORK, Workload};
use crate::failure::Harness;
use crate::observed::list;

const PODS: &str = "/api/v1/namespaces/default/pods";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const PAUSE: Duration = Duration::from_millis(500);
/// How long nothing may be wrong: the agent may not have reacted yet.
const QUIET: Duration = Duration::from_secs(2);
const CONTAINERS: &str = r#"docker ps --all --no-trunc --filter label=barque.io/namespace=default \
    --format '{{.ID}} {{.State}} {{.Label "barque.io/pod"}} {{.Label "barque.io/container"}}'"#;

pub struct Node {
    pub hosts: Hosts,
    pub workloads: Vec<Workload>,
    /// The setting of the running dockerd.
    pub live_restore: bool,
    /// The ids of containers that had exited, and were then started by hand.
    pub ended: Vec<String>,
    /// The last observation.
    pub seen: Seen,
    /// The claims' logs when they were last read, by workload.
    logs: BTreeMap<String, String>,
    started: Instant,
}

/// The process with that directory in `/proc` and its PID namespace, if it is a workload's.
fn read_process(directory: &Path) -> Option<(PathBuf, Process)> {
    let pid = directory.file_name()?.to_str()?.parse().ok()?;
    let arguments = fs::read_to_string(directory.join("cmdline")).ok()?;
    let workload = arguments.split('\0').find_map(|argument| argument.strip_prefix(MARK))?.to_owned();
    let cgroups = fs::read_to_string(directory.join("cgroup")).ok()?;
    let container = cgroups.split(|it: char| !it.is_ascii_hexdigit()).find(|word| word.len() == 64)?.to_owned();
    Some((fs::read_link(directory.join("ns/pid")).ok()?, Process { workload, container, pid }))
}

fn parse_container(line: &str) -> Option<Container> {
    let mut words = line.split(' ').map(str::to_owned);
    Some(Container { id: words.next()?, state: words.next()?, pod: words.next()?, name: words.next()? })
}

impl Node {
    pub async fn launch() -> Harness<Self> {
        let hosts = engine::launch().await.ok_or("needs root, Docker, busybox-static and kubectl (make clients)")?;
        let workloads = Workload::all();
        let items: Vec<Value> = workloads.iter().map(Workload::manifest).collect();
        hosts.kubectl(HOST).apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()).await;
        let (seen, logs) = (Seen::default(), BTreeMap::new());
        Ok(Self { hosts, workloads, live_restore: false, ended: Vec::new(), seen, logs, started: Instant::now() })
    }

    /// Prints an event, with the time since the start.
    pub fn note(&self, text: &str) {
        println!("[{:5.1}s] {text}", self.started.elapsed().as_secs_f64());
    }

    /// One for each PID namespace, since a shell's forks have its arguments.
    fn processes(&self) -> Harness<Vec<Process>> {
        let entries = fs::read_dir(self.hosts.bed().host(HOST)?.path("/proc"))?;
        let mut by_namespace = BTreeMap::new();
        // `/proc` lists by PID, so the shell comes before its forks.
        for (namespace, process) in entries.flatten().filter_map(|entry| read_process(&entry.path())) {
            by_namespace.entry(namespace).or_insert(process);
        }
        Ok(by_namespace.into_values().collect())
    }

    async fn items(&self, path: &str) -> Harness<Vec<Value>> {
        let response = self.hosts.get(path).await?;
        Ok(list(&response, "items").cloned().collect())
    }

    /// The Pods of the workloads that have probes.
    pub async fn web_pods(&self) -> Harness<Vec<Value>> {
        let is_web = |pod: &Value| self.workloads.iter().any(|it| it.kind == Kind::Web && it.owns(name_of(pod)));
        Ok(self.items(PODS).await?.into_iter().filter(is_web).collect())
    }

    async fn observe(&self) -> Harness<Seen> {
        let listed = self.hosts.sh(HOST, CONTAINERS).await.ok();
        let mut containers: Vec<Container> = listed.lines().filter_map(parse_container).collect();
        // The order in which a seed chooses victims.
        containers.sort_by_key(|container| (container.pod.clone(), container.name.clone()));
        let mut unreachable = Vec::new();
        for pod in self.web_pods().await?.into_iter().filter(is_ready) {
            let address = pod["status"]["podIP"].as_str().unwrap_or_default();
            let request = format!("timeout 2 busybox wget -Y off -qO- http://{address}:{PORT}/hostname");
            if address.is_empty() || self.hosts.sh(HOST, &request).await.stdout.trim() != name_of(&pod) {
                unreachable.push(name_of(&pod).to_owned());
            }
        }
        Ok(Seen {
            processes: self.processes()?,
            containers,
            pods: self.items(PODS).await?,
            jobs: self.items(JOBS).await?,
            node: self.hosts.get(&format!("/api/v1/nodes/{HOST}")).await?,
            unreachable,
        })
    }

    /// Waits until nothing is wrong, or returns the violations that have outlasted their tolerance.
    pub async fn settle(&mut self, spared: &[Process]) -> Harness<Vec<Violation>> {
        let start = Instant::now();
        let mut last_wrong = start;
        loop {
            let waited = start.elapsed();
            self.seen = self.observe().await?;
            let mut found = check(&self.workloads, spared, &self.ended, &self.seen);
            if !found.is_empty() {
                last_wrong = Instant::now();
            } else if last_wrong.elapsed() >= QUIET {
                self.note(&format!("  all is well after {:.1} s", last_wrong.duration_since(start).as_secs_f64()));
                return self.check_logs();
            }
            found.retain(|violation| waited >= tolerance(violation.kind));
            if !found.is_empty() {
                return Ok(found);
            }
            sleep(PAUSE).await;
        }
    }

    fn check_logs(&mut self) -> Harness<Vec<Violation>> {
        let (host, mut found) = (self.hosts.bed().host(HOST)?, Vec::new());
        for workload in self.workloads.iter().filter(|workload| workload.kind == Kind::Database) {
            let name = workload.name();
            let writer = self.seen.processes.iter().find(|it| it.workload == name).ok_or("a writer is missing")?;
            let log = fs::read_to_string(host.path(&format!("/proc/{}/root{LOG}", writer.pid)))?;
            found.extend(check_log(workload, self.logs.get(&name).map_or("", String::as_str), &log));
            self.logs.insert(name, log);
        }
        Ok(found)
    }

    /// Lets a running Job do its work, waits until its process is gone, and creates its successor.
    pub async fn finish(&mut self, job: &Workload) -> Harness<()> {
        let name = job.name();
        self.note(&format!("  {name} finishes its work"));
        self.hosts.sh(HOST, &format!("touch {WORK}/{name}")).await.ok();
        poll(DEADLINE, PAUSE, || async {
            let runs = self.processes().map_err(|error| error.to_string())?.iter().any(|it| it.workload == name);
            if runs { Err(format!("{name} does not end")) } else { Ok(()) }
        })
        .await?;
        // Only the last finished Job of a kind stays, so that a long run does not slow down.
        let client = self.hosts.client(HOST);
        let is_alike = |it: &Workload| it.kind == job.kind && it.has_sandbox_container == job.has_sandbox_container;
        for older in self.workloads.iter().filter(|it| it.is_finished && is_alike(it)) {
            let _ = client.delete(&format!("{JOBS}/{}?propagationPolicy=Background", older.name())).await?.expect(200);
        }
        let successor = Workload { generation: job.generation + 1, ..job.clone() };
        let _ = client.post(JOBS, &successor.manifest()).await?.expect(201);
        self.workloads.retain(|it| !is_alike(it));
        self.workloads.extend([Workload { is_finished: true, ..job.clone() }, successor]);
        Ok(())
    }
}
