//! The death of the leader in the middle of a rollout.

use std::time::Duration;

use barque_tests::{Client, Cluster, process, wait_for};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{GIVE_UP, open};

/// How long the new leader works before its memory is read.
const WORK: Duration = Duration::from_secs(30);

/// Times are from the kill.
#[derive(Debug, Serialize)]
pub struct Failover {
    leader_peak_mib: u64,
    follower_peak_mib: u64,
    new_leader_peak_mib: u64,
    write_seconds: f64,
    pod_created_seconds: f64,
    pod_bound_seconds: f64,
}

impl std::fmt::Display for Failover {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "scale          leader killed at a peak of {} MiB (follower {}): a write after {:.2} s, a new Pod after \
             {:.2} s, bound after {:.2} s; the new leader had {} MiB",
            self.leader_peak_mib,
            self.follower_peak_mib,
            self.write_seconds,
            self.pod_created_seconds,
            self.pod_bound_seconds,
            self.new_leader_peak_mib
        )
    }
}

/// Kills the leader, and follows the first Pod that its successor creates in the namespace at the path `core`.
pub async fn run(cluster: &Cluster, core: &str) -> Result<Failover, String> {
    let peak_mib = |pid| process::peak_bytes(pid).map(|bytes| bytes >> 20).ok_or("a master has exited");
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (leader_peak_mib, follower_peak_mib) = (peak_mib(leader.pid())?, peak_mib(follower.pid())?);
    let client = cluster.client_of(&follower);

    let start = Instant::now();
    cluster.kill(&leader).await;
    let revision = wait_for(GIVE_UP, || write(&client, core)).await?;
    let write_seconds = start.elapsed().as_secs_f64();
    let mut watch = open(&client, &format!("{core}/pods?resourceVersion={revision}")).await?;
    let created = watch.until(GIVE_UP, |event| event.kind == "ADDED").await.pop().ok_or("no Pod was created")?;
    let pod_created_seconds = start.elapsed().as_secs_f64();
    watch.until(GIVE_UP, |event| event.name() == created.name() && event.object["spec"]["nodeName"].is_string()).await;
    let pod_bound_seconds = start.elapsed().as_secs_f64();
    drop(watch);

    sleep(WORK).await;
    let new_leader_peak_mib = peak_mib(cluster.leader().await.pid())?;
    Ok(Failover {
        leader_peak_mib,
        follower_peak_mib,
        new_leader_peak_mib,
        write_seconds,
        pod_created_seconds,
        pod_bound_seconds,
    })
}

/// Returns the write's revision.
async fn write(client: &Client, core: &str) -> Result<u64, String> {
    let object = json!({"metadata": {"generateName": "probe-"}});
    let response = client.post(&format!("{core}/configmaps"), &object).await.map_err(|error| error.to_string())?;
    if response.status == 201 { Ok(response.revision()) } else { Err(response.text()) }
}
