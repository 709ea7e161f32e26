//! Many Pods at once on one node: whether Docker stays responsive, and whether anything is left behind.

use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{HOST, Node, PODS, await_pods, pod};
use crate::report::Report;

const SAMPLE_PERIOD: Duration = Duration::from_millis(500);
/// What must be as before. The agent's memory and Docker's database may have grown.
const COUNTED: [&str; 6] = ["mounts", "links", "containers", "volumes", "logFiles", "agentFiles"];

impl Node {
    pub(super) async fn burst(&self, count: usize, report: &mut Report) -> Result<(), String> {
        self.start("bystander").await;
        self.delete("bystander").await;
        let before = self.footprint().await;
        self.start("bystander").await;

        let start = async {
            let create = |number| async move { self.client.post(PODS, &pod(&format!("burst-{number}"))).await };
            for response in join_all((0..count).map(create)).await {
                let _ = response.map_err(|error| error.to_string())?.expect(201);
            }
            await_pods(&self.hosts, "status.phase=Running", (count / 4).max(1).., SAMPLE_PERIOD).await?;
            let deleted = Instant::now();
            self.delete("bystander").await;
            let stop = deleted.elapsed();
            await_pods(&self.hosts, "status.phase=Running", count..=count, SAMPLE_PERIOD).await.map(|()| stop)
        };
        let (stop, start_seconds, start_runtimes) = self.observed(start).await;
        let stop_seconds = stop?.as_secs_f64();
        let remove = async {
            let _ = self.client.delete(PODS).await.map_err(|error| error.to_string())?.expect(200);
            await_pods(&self.hosts, "", 0..=0, SAMPLE_PERIOD).await
        };
        let (removed, removal_seconds, removal_runtimes) = self.observed(remove).await;
        removed?;

        let events = self.hosts.get("/api/v1/namespaces/default/events?fieldSelector=type=Warning").await?;
        let warnings = events["items"].as_array().ok_or("no list of Events")?.len();
        let after = self.footprint().await;
        let left: Vec<_> = COUNTED.into_iter().filter(|name| after[name] > before[name]).collect();
        report.line(&format!(
            "{count} Pods at once: started in {start_seconds:.1} s with at most {start_runtimes} runc, removed in \
             {removal_seconds:.1} s with {removal_runtimes}; a Pod's deletion meanwhile took {stop_seconds:.1} s; \
             {warnings} warnings"
        ));
        let figures = json!({
            "pods": count, "startSeconds": start_seconds, "startRuntimes": start_runtimes, "stopSeconds": stop_seconds,
            "removalSeconds": removal_seconds, "removalRuntimes": removal_runtimes, "warnings": warnings,
            "before": before, "after": after,
        });
        report.add("node-burst", figures);
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("the burst left {left:?} behind: {before:?}, then {after:?}"))
        }
    }

    /// The work's result, its seconds, and the most `runc` processes that were seen together.
    async fn observed<T>(&self, work: impl Future<Output = T>) -> (T, f64, usize) {
        let (start, mut most) = (Instant::now(), 0);
        let sample = async {
            loop {
                let names = self.hosts.sh(HOST, "cat /proc/[0-9]*/comm 2>/dev/null || true").await.ok();
                most = most.max(names.lines().filter(|name| *name == "runc").count());
                sleep(SAMPLE_PERIOD).await;
            }
        };
        let result = tokio::select! {
            result = work => result,
            never = sample => never,
        };
        (result, start.elapsed().as_secs_f64(), most)
    }
}
