//! What a Pod costs the masters of a fresh cluster, for comparing two builds or settings.

use std::time::Duration;

use barque_tests::{Client, Cluster, Options, process};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{GIVE_UP, Mark, namespace, pod_bytes, roll_out};
use crate::kube::Targets;
use crate::work::Usage;

/// A cluster has settled after this long with no more than [`BACKGROUND_WRITES`].
const QUIET: Duration = Duration::from_millis(1_500);
const BACKGROUND_WRITES: u64 = 10;
const POLL: Duration = Duration::from_millis(200);
const DEFAULT_MAX_PODS: u32 = 110;

/// Waits until writes cease; returns when they did, and the revision.
async fn settle(client: &Client, pids: &[u32]) -> Result<(Mark, u64), String> {
    let start = Instant::now();
    let (mut last, mut last_revision) = (Mark::now(pids)?, 0_u64);
    while start.elapsed() < GIVE_UP {
        let response = client.get("/api/v1/namespaces?limit=1").await.map_err(|error| error.to_string())?;
        if response.status != 200 {
            return Err(response.text());
        }
        let revision = response.revision();
        if revision > last_revision + BACKGROUND_WRITES {
            (last, last_revision) = (Mark::now(pids)?, revision);
        } else if last.at.elapsed() >= QUIET {
            return Ok((last, revision));
        }
        tokio::time::sleep(POLL).await;
    }
    Err("the cluster does not stop writing".to_owned())
}

fn memory_mib(pids: &[u32], leader: u32, bytes: fn(u32) -> Option<u64>) -> Value {
    let mib = |pid: u32| bytes(pid).map(|bytes| bytes >> 20);
    let followers: Vec<_> = pids.iter().copied().filter(|pid| *pid != leader).map(mib).collect();
    json!({"leader": mib(leader), "followers": followers})
}

/// Starts a cluster, runs one Deployment, and stops the cluster.
pub async fn run(pods: u32, nodes: u32, size: u32) -> Result<Value, String> {
    if pods == 0 || nodes == 0 {
        return Err("--pods and --nodes must be at least 1".to_owned());
    }
    let room = format!("--simulated-max-pods={}", pods.div_ceil(nodes).max(DEFAULT_MAX_PODS));
    let cluster = Cluster::start(Options::simulated(nodes).arguments(&[room.as_str()])).await;
    cluster.await_nodes(nodes as usize).await;
    let targets = Targets::of(&cluster);
    let pids = targets.pids();
    let first_leader = cluster.leader().await.pid();
    let client = cluster.client_of(&cluster.follower().await);
    let namespace = namespace(&client).await?;
    let (_, first_revision) = settle(&client, pids).await?;
    let before = memory_mib(pids, first_leader, process::resident_bytes);
    let usage = Usage::of(pids);

    let [start, bound, running] = roll_out(&client, &namespace, pods, size, pids).await?;
    let (settled, last_revision) = settle(&client, pids).await?;
    let threads = Usage::of(pids).since(&usage, u64::from(pods)).threads_us;
    let leader = cluster.leader().await.pid();
    let bytes = pod_bytes(&client, &namespace).await?;
    let until = |mark: Mark| {
        let cpu_us = (mark.cpu_seconds - start.cpu_seconds) * 1e6 / f64::from(pods);
        json!({"seconds": mark.seconds_since(start), "cpu_us_per_pod": cpu_us.round()})
    };
    Ok(json!({
        "pods": pods,
        "nodes": nodes,
        "pod_size": size,
        "pod_bytes": bytes,
        "bound": until(bound),
        "running": until(running),
        "settled": until(settled),
        "writes_per_pod": last_revision.saturating_sub(first_revision) as f64 / f64::from(pods),
        "threads_us_per_pod": threads,
        "rss_before_mib": before,
        "rss_mib": memory_mib(pids, leader, process::resident_bytes),
        "peak_rss_mib": memory_mib(pids, leader, process::peak_bytes),
        "leader_changed": leader != first_leader,
    }))
}
