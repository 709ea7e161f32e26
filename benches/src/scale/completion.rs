//! The rest of a rollout under a new leader, and the memory of the surviving masters.

use std::time::Duration;

use barque_tests::{Client, Cluster, process, wait_for};
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{GIVE_UP, PROGRESS};

/// Time for the last old Pods to end, and for the allocator to return memory.
const REST: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize)]
pub struct Completion {
    /// From the rollout's start; up to [`PROGRESS`] too long.
    seconds: f64,
    /// After [`REST`].
    masters: Masters,
}

impl std::fmt::Display for Completion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "scale          rollout done in {:.0} s; {} s later: {}", self.seconds, REST.as_secs(), self.masters)
    }
}

#[derive(Debug, Serialize)]
struct Master {
    name: String,
    role: Option<String>,
    peak_mib: u64,
    resident_mib: u64,
}

/// The memory of the masters that run.
#[derive(Debug, Serialize)]
pub struct Masters(Vec<Master>);

impl Masters {
    pub fn of(cluster: &Cluster) -> Self {
        let running = cluster.masters().into_iter().filter_map(|member| {
            let pid = member.pid?;
            let (peak_mib, resident_mib) = (process::peak_bytes(pid)? >> 20, process::resident_bytes(pid)? >> 20);
            Some(Master { name: member.name, role: member.role, peak_mib, resident_mib })
        });
        Self(running.collect())
    }
}

impl std::fmt::Display for Masters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut separator = "";
        for Master { name, role, peak_mib, resident_mib } in &self.0 {
            let role = role.as_deref().unwrap_or("unknown");
            write!(f, "{separator}{name} ({role}) peak {peak_mib} MiB, resident {resident_mib}")?;
            separator = "; ";
        }
        Ok(())
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Progress {
    unfinished: usize,
    new_pods: u64,
}

impl Progress {
    fn of(deployments: &[Value]) -> Self {
        let mut progress = Self::default();
        for deployment in deployments {
            let (status, wanted) = (&deployment["status"], deployment["spec"]["replicas"].as_u64());
            let is_observed = status["observedGeneration"] == deployment["metadata"]["generation"];
            let count = |key: &str| status[key].as_u64().unwrap_or(0);
            let counts = [count("replicas"), count("updatedReplicas"), count("availableReplicas")];
            if is_observed {
                progress.new_pods += count("updatedReplicas");
            }
            if !is_observed || counts.map(Some) != [wanted; 3] {
                progress.unfinished += 1;
            }
        }
        progress
    }

    async fn read(client: &Client, path: &str) -> Result<Self, String> {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        if response.status != 200 {
            return Err(response.text());
        }
        let list = response.json();
        let items = list["items"].as_array().ok_or("no list of Deployments")?;
        Ok(Self::of(items))
    }
}

/// Waits for the Deployments at `path`, which have all been changed. Only a standstill makes it give up.
pub async fn run(cluster: &Cluster, path: &str, start: Instant) -> Result<Completion, String> {
    let client = cluster.client_of(&cluster.follower().await);
    let (mut last, mut moved) = (Progress::default(), Instant::now());
    loop {
        let now = wait_for(GIVE_UP, || Progress::read(&client, path)).await?;
        let (seconds, masters) = (start.elapsed().as_secs_f64(), Masters::of(cluster));
        let Progress { unfinished, new_pods } = now;
        eprintln!("{seconds:>5.0} s of the rollout: {new_pods} new Pods, {unfinished} Deployments left; {masters}");
        if unfinished == 0 {
            sleep(REST).await;
            return Ok(Completion { seconds, masters: Masters::of(cluster) });
        }
        if now != last {
            (last, moved) = (now, Instant::now());
        } else if moved.elapsed() > GIVE_UP {
            return Err(format!("the rollout has stalled with {unfinished} Deployments left"));
        }
        sleep(PROGRESS).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_stale_status_or_an_old_pod_leaves_a_deployment_unfinished() {
        for (observed, pods, unfinished, new_pods) in [(1, 3, 1, 0), (2, 4, 1, 3), (2, 3, 0, 3)] {
            let status =
                json!({"observedGeneration": observed, "replicas": pods, "updatedReplicas": 3, "availableReplicas": 3});
            let deployment = json!({"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": status});
            assert_eq!(Progress::of(&[deployment]), Progress { unfinished, new_pods });
        }
    }
}
