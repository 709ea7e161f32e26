//! What very many quiet nodes cost, and how soon a new leader works for them.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_tests::{Client, Cluster, Options, process, wait_for};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::kube::{Targets, namespace, prepare_pods};
use crate::report::Report;
use crate::work::Usage;

/// Nodes on one connection, as `barque dev` has them.
pub const SHARING: u16 = 100;
/// How long the quiet cluster is watched.
const WATCHED: Duration = Duration::from_secs(20);
/// For anything to come true that must.
const GIVE_UP: Duration = Duration::from_mins(10);
/// A cluster is quiet when in this time...
const LULL: Duration = Duration::from_secs(10);
/// ...no more is written than this. Nodes' Leases are, 50 every ten seconds.
const WRITES_IN_LULL: u64 = 120;
/// Nodes up to which the grace stays as it is shipped, a millisecond for each.
/// More get longer, and so beat more slowly.
const NODES_AT_FULL_RATE: u32 = 10_000;
/// Resources whose writes are told apart, each with its group's path.
const TOLD_APART: [(&str, &str); 6] = [
    ("/api/v1", "nodes"),
    ("/api/v1", "pods"),
    ("/api/v1", "events"),
    ("/api/v1", "endpoints"),
    ("/apis/discovery.k8s.io/v1", "endpointslices"),
    ("/apis/coordination.k8s.io/v1", "leases"),
];

async fn revision(client: &Client) -> Result<u64, String> {
    let answer = client.get("/api/v1/namespaces?limit=1").await.map_err(|error| error.to_string())?;
    Ok(answer.revision())
}

/// Waits until what joining and starting have set off has come to rest.
async fn await_quiet(client: &Client) -> Result<(), String> {
    wait_for(GIVE_UP, || async {
        let before = revision(client).await?;
        tokio::time::sleep(LULL).await;
        let writes = revision(client).await? - before;
        if writes <= WRITES_IN_LULL { Ok(()) } else { Err(format!("not quiet: {writes} writes in {LULL:?}")) }
    })
    .await
}

/// The writes after a revision and up to another, by resource. Those that the
/// history has lost are among the others.
async fn written(client: &Client, after: u64, until: u64) -> Result<BTreeMap<&'static str, u64>, String> {
    let mut counts = BTreeMap::new();
    for (group, resource) in TOLD_APART {
        let path = format!("{group}/{resource}?watch=true&resourceVersion={after}&timeoutSeconds=1");
        let text = client.get(&path).await.map_err(|error| error.to_string())?.text();
        let revisions = text.lines().filter_map(|line| {
            let event: Value = serde_json::from_str(line).ok()?;
            event["object"]["metadata"]["resourceVersion"].as_str()?.parse::<u64>().ok()
        });
        counts.insert(resource, revisions.filter(|revision| *revision <= until).count() as u64);
    }
    let others = (until - after).saturating_sub(counts.values().sum());
    counts.insert("others", others);
    counts.retain(|_, count| *count > 0);
    Ok(counts)
}

fn pod(name: &str) -> Value {
    let spec =
        json!({"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": "example.com/app:1"}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

/// Waits until all Pods of a collection run.
async fn await_running(client: &Client, pods: &str) -> Result<(), String> {
    let others = format!("{pods}?limit=1&fieldSelector=status.phase%21%3DRunning");
    wait_for(GIVE_UP, || async {
        let answer = client.get(&others).await.map_err(|error| error.to_string())?;
        if answer.status == 200 && answer.json()["items"][0].is_null() { Ok(()) } else { Err(answer.text()) }
    })
    .await
}

/// Waits until the master that leads has a session with each node.
async fn await_sessions(cluster: &Cluster, nodes: u32) -> Result<(), String> {
    wait_for(GIVE_UP, || async {
        let client = cluster.client_of(&cluster.leader().await);
        let metrics = client.get("/metrics").await.map_err(|error| error.to_string())?.text();
        let open = metrics.lines().find_map(|line| line.strip_prefix("barque_sessions_open ")?.parse::<f64>().ok());
        if open >= Some(f64::from(nodes)) { Ok(()) } else { Err(format!("{open:?} sessions")) }
    })
    .await
}

/// Creates a Pod and waits until it has a node.
async fn place(client: &Client, name: &str) -> Result<(), String> {
    let (path, pod) = ("/api/v1/namespaces/default/pods", pod(name));
    wait_for(GIVE_UP, || async {
        let answer = client.post(path, &pod).await.map_err(|error| error.to_string())?;
        // An answer may have been lost with the leader.
        if answer.status == 201 || answer.status == 409 { Ok(()) } else { Err(answer.text()) }
    })
    .await?;
    wait_for(GIVE_UP, || async {
        let answer = client.get(&format!("{path}/{name}")).await.map_err(|error| error.to_string())?;
        if answer.json()["spec"]["nodeName"].is_string() { Ok(()) } else { Err("not bound yet".to_owned()) }
    })
    .await
}

/// On a local cluster of simulated nodes, on which so many Pods run, and of which
/// so many share a connection.
pub async fn run(nodes: u32, pods: usize, sharing: u16, report: &mut Report) -> Result<(), String> {
    let began = Instant::now();
    let grace_ms = nodes.max(NODES_AT_FULL_RATE);
    // It has started when all nodes are Ready.
    let options = Options::simulated(nodes).config(&format!("timings:\n  nodeGraceMs: {grace_ms}\n"));
    let cluster = Cluster::start(options.arguments(&[&format!("--simulated-sharing={sharing}")])).await;
    let joined = began.elapsed().as_secs_f64();
    let targets = Targets::of(&cluster);
    let path = prepare_pods(&targets, &namespace(&targets).await?, pods, pod).await?;
    await_running(&cluster.client(), &path).await?;
    let leader = cluster.leader().await;
    let client = cluster.client_of(&cluster.follower().await);
    place(&client, "first").await?;
    await_quiet(&client).await?;
    let (before, revision_before) = (Usage::of(&[leader.pid()]), revision(&client).await?);
    tokio::time::sleep(WATCHED).await;
    let writes = revision(&client).await? - revision_before;
    let cost = Usage::of(&[leader.pid()]).since(&before, WATCHED.as_secs());
    let used = cost.processor_us / 1e6;
    let resident = process::resident_bytes(leader.pid()).unwrap_or(0) >> 20;

    let before = revision(&client).await?;
    if !process::signal(leader.pid(), Signal::SIGKILL) {
        return Err("the leader could not be killed".to_owned());
    }
    let killed = Instant::now();
    place(&client, "second").await?;
    let took_over = killed.elapsed().as_secs_f64();
    await_sessions(&cluster, nodes).await?;
    let all_back = killed.elapsed().as_secs_f64();
    // Long enough for most nodes to be given up if they do not find the new leader.
    tokio::time::sleep_until(killed + Duration::from_millis(grace_ms.into()) * 9 / 10).await;
    let after = revision(&client).await?;
    let (writes_at_take_over, by_resource) = (after - before, written(&client, before, after).await?);
    report.line(&format!(
        "nodes          {nodes:>6} quiet ones ({sharing} on a connection, there after {joined:.0} s) with {pods} Pods: leader {:.1} % of a core ({:.0} switches/s, µs/s by thread {:.0?}), {resident} MiB, {:.1} writes/s; \
         after kill -9 a new Pod is bound after {took_over:.2} s, all nodes are back after {all_back:.1} s, {writes_at_take_over} writes in all: {by_resource:?}",
        used * 100.0,
        cost.switches,
        cost.threads_us,
        writes as f64 / WATCHED.as_secs_f64(),
    ));
    report.add(
        "nodes",
        json!({
            "nodes": nodes, "pods": pods, "sharing": sharing, "joined_s": joined, "leader_cores": used, "leader_mib": resident,
            "writes": writes, "take_over_s": took_over, "writes_at_take_over": writes_at_take_over,
            "written_at_take_over": by_resource, "leader_each_second": cost, "grace_ms": grace_ms,
            "all_back_s": all_back,
        }),
    );
    Ok(())
}
