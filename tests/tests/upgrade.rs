//! Rolling upgrades under load: masters and agents are replaced one after the
//! other by those of a newer version, and some by older ones again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_tests::load::Load;
use barque_tests::{Client, Cluster, Member, Options, eventually, process, unique, wait};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::Instant;

const WRITERS: usize = 6;
/// Writes between two steps.
const STEADY: u64 = 100;
const PODS: usize = 6;
/// One attempt of a client that repeats.
const ATTEMPT: Duration = Duration::from_secs(10);
/// Configuration of a master that behaves like one of the first version.
const FIRST_LEVEL: &str = "storage:\n  maxFeatureLevel: 1\n";

/// A version of the program, and what makes it one.
struct Version {
    program: PathBuf,
    arguments: &'static [&'static str],
}

/// A member that the test started, not `barque dev`.
struct Replaced(Child);

impl Drop for Replaced {
    fn drop(&mut self) {
        // Usually `barque dev` has ended it already.
        let _ = process::signal(self.0.id(), Signal::SIGKILL);
        let _ = self.0.wait();
    }
}

impl Version {
    fn start(&self, member: &Member) -> Replaced {
        let kind = if member.is_agent() { "agent" } else { "server" };
        let log = std::fs::File::options().append(true).open(member.data_dir.join("output.log")).unwrap();
        let mut command = std::process::Command::new(&self.program);
        command.arg(kind).arg("--config").arg(member.data_dir.join(format!("{kind}.yaml")));
        if member.is_agent() {
            command.args(["--set", "certificateCheckSeconds=1"]);
        } else {
            command.args(self.arguments);
        }
        Replaced(command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }
}

/// Replaces a member as an operator would: stop, start the other version, wait
/// until it is ready.
async fn replace(cluster: &Cluster, name: &str, version: &Version, replaced: &mut BTreeMap<String, Replaced>) {
    let before = cluster.member(name);
    assert!(process::signal(before.pid(), Signal::SIGTERM), "{name} does not run");
    eventually("the old process is gone", || async {
        if before.alive() { Err(format!("{name} still runs")) } else { Ok(()) }
    })
    .await;
    replaced.insert(name.to_owned(), version.start(&before));
    let now = eventually("the new process is known", || async {
        let now = cluster.member(name);
        if now.alive() && now.pid != before.pid { Ok(now) } else { Err(format!("{now:?}")) }
    })
    .await;
    if !now.is_agent() {
        cluster.await_ready(&now).await;
    }
}

async fn cluster_status(cluster: &Cluster) -> Result<Value, String> {
    let answer = cluster.client().get("/barque/v1/cluster").await.map_err(|error| error.to_string())?;
    if answer.status == 200 { Ok(answer.json()) } else { Err(answer.text()) }
}

/// Lets a master lead. On a busy machine it may not keep up at first.
async fn lead(cluster: &Cluster, name: &str) {
    eventually("leadership is handed over", || async {
        let answer = cluster.client().post("/barque/v1/cluster/leader", &json!({"to": name})).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.json()["leader"] == name { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

async fn level(cluster: &Cluster) -> u64 {
    eventually("the cluster says how it is", || cluster_status(cluster)).await["featureLevel"].as_u64().unwrap()
}

/// Writes until it is told to stop, and repeats under the same key what was not
/// answered well, on any master: everything succeeds in the end. Gives the
/// number of objects created.
async fn persist(clients: Vec<Client>, path: String, stop: Arc<AtomicBool>) -> usize {
    let mut created = 0;
    while !stop.load(Ordering::Relaxed) {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("kept-{created}")}});
        let (key, end) = (unique("key"), Instant::now() + wait::DEADLINE);
        loop {
            let client = &clients[rand::random::<u32>() as usize % clients.len()];
            let request = client.request(Method::POST, &path).header("idempotency-key", &key).json(&object);
            match request.timeout(ATTEMPT).send().await {
                Ok(answer) if answer.status == 201 => break,
                other => assert!(Instant::now() < end, "kept-{created} was never written: {other:?}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        created += 1;
    }
    created
}

/// Pods with their containers.
async fn running(cluster: &Cluster, namespace: &str) -> BTreeSet<String> {
    eventually("all Pods run", || async {
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        let list = cluster.client().get(&path).await.map_err(|error| error.to_string())?.json();
        let pods = list["items"].as_array().ok_or_else(|| list.to_string())?;
        let running = pods.iter().filter(|pod| pod["status"]["phase"] == "Running");
        let running: BTreeSet<_> = running
            .map(|pod| {
                let container = &pod["status"]["containerStatuses"][0];
                format!("{} {} {}", pod["metadata"]["uid"], container["containerID"], container["restartCount"])
            })
            .collect();
        if running.len() == PODS { Ok(running) } else { Err(format!("{} run", running.len())) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_and_agents_are_upgraded_one_by_one_under_load() {
    let previous = process::previous_barque();
    barque_tests::skip_unless!(previous.is_some(), "the last release (make test-mixed)");
    roll(previous).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_under_load_raises_the_feature_level() {
    roll(None).await;
}

/// From an earlier program, or else from this one held at the first feature level.
/// Keeps out: writes and Pods that an upgrade costs, formats that an older member
/// cannot read, an upgrade that cannot be taken back half way.
async fn roll(previous: Option<PathBuf>) {
    let old = Version { program: previous.clone().unwrap_or_else(process::barque), arguments: &[] };
    let new = Version { program: process::barque(), arguments: &["--set", "storage.maxFeatureLevel=null"] };
    println!("from {} to {}", old.program.display(), new.program.display());
    let options = Options { program: previous.clone(), ..Options::simulated(3) };
    let options = if previous.is_none() { options.config(FIRST_LEVEL) } else { options };
    let cluster = Cluster::start(options).await;
    let namespace = cluster.namespace("upgrade").await;
    let pod = json!({"containers": [{"name": "c", "image": "busybox"}]});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"replicas": PODS, "selector": {"matchLabels": {"app": "web"}},
                 "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod}},
    });
    let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
    let _ = cluster.client().post(&path, &deployment).await.unwrap().expect(201);
    let pods = running(&cluster, &namespace).await;
    // A new cluster starts at the first level, and rises by itself.
    let first = eventually("the feature level is that of the old version", || async {
        let status = cluster_status(&cluster).await?;
        let level = status["featureLevel"].as_u64().filter(|level| status["members"][0]["featureLevel"] == *level);
        level.ok_or_else(|| format!("{status:#}"))
    })
    .await;
    let load = Load::start(&cluster.clients(), &namespace, WRITERS);
    let stop = Arc::<AtomicBool>::default();
    let configmaps = format!("/api/v1/namespaces/{namespace}/configmaps");
    let persistent = tokio::spawn(persist(cluster.clients(), configmaps.clone(), Arc::clone(&stop)));
    load.progress(STEADY).await;

    // Followers first, the leader last. The second one goes back once, after one of
    // the new version has led: it reads what that wrote, and follows it.
    let mut replaced = BTreeMap::new();
    let leader = cluster.leader().await.name;
    let mut order: Vec<_> = cluster.masters().into_iter().map(|master| master.name).collect();
    order.sort_by_key(|name| *name == leader);
    replace(&cluster, &order[0], &new, &mut replaced).await;
    load.progress(STEADY).await;
    replace(&cluster, &order[1], &new, &mut replaced).await;
    lead(&cluster, &order[0]).await;
    load.progress(STEADY).await;
    assert_eq!(level(&cluster).await, first, "{leader} is still old");
    replace(&cluster, &order[1], &old, &mut replaced).await;
    load.progress(STEADY).await;
    for name in &order[1..] {
        replace(&cluster, name, &new, &mut replaced).await;
        load.progress(STEADY).await;
    }
    let status = eventually("the feature level is that of the new version", || async {
        let status = cluster_status(&cluster).await?;
        let reads = &status["members"][0]["featureLevel"];
        let wanted = status["featureLevel"] == *reads && status["problems"] == json!([]);
        if wanted { Ok(status) } else { Err(format!("{status:#}")) }
    })
    .await;
    assert!(status["featureLevel"].as_u64().unwrap() >= first, "{status:#}");
    load.progress(STEADY).await;
    let agent = cluster.agents().remove(0).name;
    replace(&cluster, &agent, &new, &mut replaced).await;
    cluster.await_nodes(3).await;
    load.progress(STEADY).await;

    stop.store(true, Ordering::Relaxed);
    let kept = persistent.await.unwrap();
    assert!(kept > 0, "nothing was written");
    let ledger = load.stop().await;
    // These clients name one master, which may be down just then.
    let (unknown, refused) = (ledger.unknown.load(Ordering::Relaxed), ledger.refused.load(Ordering::Relaxed));
    println!("{} writes acknowledged, {unknown} without an answer, {refused} not taken", ledger.total());
    assert_eq!(*ledger.violations.lock().unwrap(), [""; 0]);
    assert_eq!(running(&cluster, &namespace).await, pods, "Pods were disturbed");
    for client in cluster.clients() {
        let list = client.get(&configmaps).await.unwrap().expect(200).json();
        let items = list["items"].as_array().unwrap();
        let present: BTreeSet<_> = items.iter().filter_map(|item| item["metadata"]["name"].as_str()).collect();
        let acknowledged = ledger.acknowledged.lock().unwrap();
        let lost: Vec<_> = acknowledged.values().filter(|name| !present.contains(name.as_str())).collect();
        assert!(lost.is_empty(), "{} lost: {lost:?}", client.address());
        assert_eq!(present.iter().filter(|name| name.starts_with("kept-")).count(), kept, "{}", client.address());
    }
    if let Some(previous) = &previous {
        crate::certificates::await_strict_verification(&cluster, previous).await;
        for member in cluster.members() {
            let log = std::fs::read_to_string(member.data_dir.join("output.log")).unwrap();
            // A master also has the front proxy's.
            let certificates = if member.is_agent() { 1 } else { 2 };
            assert!(log.matches("certificate renewed").count() <= certificates, "{} renews in a loop", member.name);
        }
    }
    // Without a new level, the way back stays open after the upgrade.
    if previous.is_some() && status["featureLevel"] == first {
        replace(&cluster, &order[0], &old, &mut replaced).await;
        lead(&cluster, &order[0]).await;
        assert_eq!(running(&cluster, &namespace).await, pods, "Pods were disturbed");
        return;
    }

    // The data is too new for the old version, which says so.
    let follower = cluster.follower().await;
    assert!(process::signal(follower.pid(), Signal::SIGTERM));
    let arguments =
        ["server", "--config", &follower.data_dir.join("server.yaml").display().to_string()].map(str::to_owned);
    let said = eventually("the old version refuses", || async {
        let mut command = tokio::process::Command::new(&old.program);
        command.args(&arguments);
        let output = process::run(command, b"", wait::DEADLINE).await?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        if said.contains("is in use by process") { Err(said) } else { Ok(said) }
    })
    .await;
    let level = &status["featureLevel"];
    let refusal = match previous {
        // A release has its own wording, and another one if it meets a delta first.
        Some(_) => format!("feature level {level}"),
        None => format!("the data has feature level {level}, and this master supports at most {first}"),
    };
    assert!(said.contains(&refusal), "{said}");
    replaced.insert(follower.name.clone(), new.start(&follower));
    cluster.await_ready(&follower).await;
}
