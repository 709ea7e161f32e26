//! One agent on a test host: a Pod's start beside the bare Docker calls, the cost of
//! quiet Pods, and what remains after many Pods have come and gone.

mod burst;

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::time::Duration;

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::{DEADLINE, eventually, poll};
use barque_tests::{Client, docker, process};
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::engine::Engine;
use crate::measure::median;
use crate::plain_http::Server;
use crate::report::Report;
use crate::work::Stat;

const HOST: &str = "h1";
const PODS: &str = "/api/v1/namespaces/default/pods";
const COMMAND: [&str; 3] = ["sh", "-c", "trap exit TERM; sleep 86400 & wait"];
/// All signals are measured as on a real node, but the machine's disk evicts nothing.
pub const CONFIG: &str = "eviction: {hard: {nodefs.available: 1, imagefs.available: 1}}";
/// Rest before a start is timed.
const REST: Duration = Duration::from_millis(500);
/// Time for periodic clean-ups to run, and for idle threads and connections to end.
const SETTLE: Duration = Duration::from_secs(15);
/// Time for many Pods to start or stop.
const PODS_TIMEOUT: Duration = Duration::from_mins(10);
/// What Pods may leave behind, and commands on the host that count it.
const COUNTS: [(&str, &str); 8] = [
    ("mounts", "wc -l < /proc/self/mountinfo"),
    ("links", "ip -o link | wc -l"),
    ("containers", "docker ps -aq | wc -l"),
    ("volumes", "docker volume ls -q | wc -l"),
    ("logFiles", "find /var/log/pods /var/log/containers | wc -l"),
    // The records of containers outlive their Pods on purpose, by up to 20 minutes.
    ("agentFiles", "find /var/lib/barque-agent /var/lib/kubelet ! -path '*/agent/containers/*' | wc -l"),
    ("agentDiskKib", "du -skx /var/lib/barque-agent | cut -f1"),
    ("dockerDiskKib", "du -skx /var/lib/docker | cut -f1"),
];

/// What to measure; 0 leaves a part out.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Pod starts to time, in turns with the bare Docker calls; medians are reported.
    #[arg(long, default_value_t = 21)]
    starts: usize,
    /// Quiet Pods.
    #[arg(long, default_value_t = 110)]
    pods: usize,
    /// How long they are measured.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Pods that come and go.
    #[arg(long, default_value_t = 2_000)]
    churn: usize,
    /// Pods that are created all at once, and then deleted all at once.
    #[arg(long, default_value_t = 100)]
    burst: usize,
    /// Pods that start or stop at the same time, except in the burst.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..))]
    parallel: u8,
}

pub async fn run(arguments: &Arguments, report: &mut Report) -> Result<(), String> {
    let parallel = usize::from(arguments.parallel);
    let agent_config = Some(format!("{CONFIG}\nmaxPods: {}", arguments.pods.max(parallel).max(arguments.burst + 1)));
    let plan = Plan { agent_config, ..Plan::new(&[Role::MasterAndNode]) };
    let hosts = Hosts::launch(plan).await.ok_or("test hosts cannot run here")?;
    eventually("the namespace takes Pods", || hosts.get("/api/v1/namespaces/default/serviceaccounts/default")).await;
    let node = Node {
        client: hosts.client(HOST),
        pid: hosts.pid(HOST, Daemon::Agent).ok_or("the agent has exited")?,
        engine: Server::Unix(hosts.bed().host(HOST).map_err(|error| error.to_string())?.docker_socket()),
        parallel,
        hosts,
    };
    // Creates the sandbox image and the directories that stay.
    node.cycle("warm-up", 2 * parallel).await;
    let engine = Engine::of(&node.hosts, HOST).await;
    engine.add_to(report);
    if arguments.starts > 0 {
        node.starts(arguments.starts, &engine, report).await;
    }
    // Before the quiet Pods, whose freed memory would hide a leak.
    if arguments.churn > 0 {
        node.churn(arguments.churn, report).await;
    }
    if arguments.burst > 0 {
        node.burst(arguments.burst, report).await?;
    }
    if arguments.pods > 0 {
        node.quiet(arguments.pods, arguments.seconds, report).await;
    }
    Ok(())
}

struct Node {
    hosts: Hosts,
    client: Client,
    pid: u32,
    engine: Server,
    parallel: usize,
}

impl Node {
    async fn starts(&self, count: usize, engine: &Engine, report: &mut Report) {
        let image = self.hosts.sh(HOST, "docker images -q barque/pause").await.ok();
        let sandbox_image = (!engine.mounts_namespaces()).then_some(image.trim());
        let (mut ours, mut bare) = (Vec::new(), Vec::new());
        for number in 0..count {
            let name = format!("start-{number}");
            sleep(REST).await;
            ours.push(self.start(&name).await);
            self.delete(&name).await;
            self.emptied().await;
            sleep(REST).await;
            bare.push(self.start_bare(sandbox_image).await);
        }
        let [ours, bare] = [ours, bare].map(|times| median(times.iter().map(|time| time.as_secs_f64() * 1e3)));
        report.line(&format!("Pod start {ours:.0} ms: {:.2} x the bare Docker calls ({bare:.0} ms)", ours / bare));
        report.add("node-start", json!({"starts": count, "podMs": ours, "dockerMs": bare}));
    }

    async fn churn(&self, count: usize, report: &mut Report) {
        let before = self.footprint().await;
        self.cycle("first", count / 2).await;
        let halfway = self.footprint().await;
        self.cycle("second", count - count / 2).await;
        let after = self.footprint().await;
        report.line(&format!("{count} Pods came and went (before, halfway, after):"));
        for (name, value) in &before {
            report.line(&format!("  {name:<14} {value:>8} {:>8} {:>8}", halfway[name], after[name]));
        }
        report.add("node-churn", json!({"pods": count, "before": before, "halfway": halfway, "after": after}));
    }

    async fn quiet(&self, count: usize, seconds: u64, report: &mut Report) {
        let start = |number| async move {
            self.start(&format!("quiet-{number}")).await;
        };
        futures::stream::iter(0..count).for_each_concurrent(self.parallel, start).await;
        sleep(SETTLE).await;
        let before = self.cpu_ticks();
        sleep(Duration::from_secs(seconds)).await;
        // A tick is a hundredth of a second.
        let percent = (self.cpu_ticks() - before) as f64 / seconds as f64;
        let [resident, anonymous] = ["VmRSS:", "RssAnon:"].map(|key| self.status(key) as f64 * 1024.0 / 1e6);
        report.line(&format!(
            "{count} quiet Pods: {resident:.1} MB resident ({anonymous:.1} MB anonymous), {percent:.2} % of a core"
        ));
        let figures = json!({"pods": count, "residentMb": resident, "anonymousMb": anonymous, "cpuPercent": percent});
        report.add("node-quiet", figures);
    }

    /// Returns the time from the request until a watch shows the Pod running.
    async fn start(&self, name: &str) -> Duration {
        let mut watch = self.client.watch(&watch_path(name)).await.expect("a watch");
        let start = Instant::now();
        let _ = self.client.post(PODS, &pod(name)).await.expect("a response").expect(201);
        watch.until(DEADLINE, |event| event.object["status"]["phase"] == "Running").await;
        start.elapsed()
    }

    async fn delete(&self, name: &str) {
        let mut watch = self.client.watch(&watch_path(name)).await.expect("a watch");
        watch.expect(DEADLINE).await;
        let _ = self.client.delete(&format!("{PODS}/{name}")).await.expect("a response").expect(200);
        watch.until(DEADLINE, |event| event.kind == "DELETED").await;
    }

    async fn cycle(&self, prefix: &str, count: usize) {
        let one = |number| async move {
            let name = format!("{prefix}-{number}");
            self.start(&name).await;
            self.delete(&name).await;
        };
        futures::stream::iter(0..count).for_each_concurrent(self.parallel, one).await;
    }

    async fn emptied(&self) {
        eventually("the engine has no containers", || async {
            let all = self.docker("GET /containers/json?all=1", None).await;
            if all == json!([]) { Ok(()) } else { Err(all) }
        })
        .await;
    }

    /// Creates and starts a container without network; with an image for one, in a sandbox container.
    async fn start_bare(&self, sandbox_image: Option<&str>) -> Duration {
        let run = |body: Value| async move {
            let created = self.docker("POST /containers/create", Some(body)).await;
            let id = created["Id"].as_str().expect("an id").to_owned();
            self.docker(&format!("POST /containers/{id}/start"), None).await;
            id
        };
        let start = Instant::now();
        // As a Pod's by default; loading a seccomp filter takes time.
        let mut host = json!({"NetworkMode": "none", "SecurityOpt": ["seccomp=unconfined"]});
        let mut ids = Vec::new();
        if let Some(image) = sandbox_image {
            let config = json!({"NetworkMode": "none", "IpcMode": "shareable"});
            let sandbox = run(json!({"Image": image, "Entrypoint": ["/pause"], "HostConfig": config})).await;
            for key in ["NetworkMode", "IpcMode"] {
                host[key] = Value::from(format!("container:{sandbox}"));
            }
            ids.push(sandbox);
        }
        // As for a Pod with mounted namespaces, Docker then skips its own network setup.
        let is_alone = sandbox_image.is_none();
        let body =
            json!({"Image": docker::IMAGE, "Entrypoint": COMMAND, "NetworkDisabled": is_alone, "HostConfig": host});
        ids.push(run(body).await);
        let elapsed = start.elapsed();
        for id in ids.iter().rev() {
            self.docker(&format!("DELETE /containers/{id}?force=1"), None).await;
        }
        elapsed
    }

    async fn docker(&self, call: &str, body: Option<Value>) -> Value {
        self.engine.call(call, body).await.expect("the engine responds")
    }

    async fn footprint(&self) -> BTreeMap<&'static str, u64> {
        sleep(SETTLE).await;
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", self.pid)).expect("the agent runs").count();
        let mut all = BTreeMap::from([
            ("residentKib", self.status("VmRSS:")),
            ("anonymousKib", self.status("RssAnon:")),
            ("threads", self.status("Threads:")),
            ("descriptors", descriptors as u64),
        ]);
        for (name, script) in COUNTS {
            all.insert(name, self.hosts.sh(HOST, script).await.ok().trim().parse().expect("a number"));
        }
        all
    }

    fn proc(&self, file: &str) -> String {
        assert!(process::alive(self.pid), "the agent has exited");
        std::fs::read_to_string(format!("/proc/{}/{file}", self.pid)).expect("the agent runs")
    }

    fn status(&self, key: &str) -> u64 {
        let status = self.proc("status");
        status.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next()?.parse().ok()).expect(key)
    }

    /// User and system time of the agent, and of the programs that it has run.
    fn cpu_ticks(&self) -> u64 {
        Stat::parse(&self.proc("stat")).expect("the kernel's format").ticks_with_children
    }
}

/// Waits until the number of Pods that match a field selector is in `wanted`, with a `pause` between lists.
pub async fn await_pods(
    hosts: &Hosts,
    selector: &str,
    wanted: impl RangeBounds<usize>,
    pause: Duration,
) -> Result<(), String> {
    poll(PODS_TIMEOUT, pause, || async {
        let list = hosts.get(&format!("{PODS}?fieldSelector={selector}")).await?;
        let count = list["items"].as_array().ok_or("no list of Pods")?.len();
        if wanted.contains(&count) { Ok(()) } else { Err(format!("{count} Pods match {selector:?}")) }
    })
    .await
}

fn pod(name: &str) -> Value {
    let containers = json!([{"name": "main", "image": docker::IMAGE, "command": COMMAND}]);
    json!({"metadata": {"name": name}, "spec": {"nodeName": HOST, "containers": containers}})
}

fn watch_path(name: &str) -> String {
    format!("{PODS}?watch=true&fieldSelector=metadata.name={name}")
}
