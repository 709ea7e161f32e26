//! Pods of the drill's own, so that there are some to be disturbed.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::DrillError;

/// Until all of them run.
const DEADLINE: Duration = Duration::from_mins(2);

/// Starts Pods and waits until they run.
///
/// # Errors
/// When they cannot be created, or do not run in time.
pub async fn start(entry: &Remote, namespace: &str, count: u32, image: &str) -> Result<(), DrillError> {
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "drill"},
        "spec": {
            "replicas": count,
            "selector": {"matchLabels": {"app": "drill"}},
            "template": {
                "metadata": {"labels": {"app": "drill"}},
                "spec": {"containers": [{"name": "pause", "image": image}]},
            },
        },
    });
    entry.json(Method::POST, &format!("/apis/apps/v1/namespaces/{namespace}/deployments"), Some(&deployment)).await?;
    let end = Instant::now() + DEADLINE;
    let mut pace = Pace::quick();
    loop {
        let list = entry.json(Method::GET, &format!("/api/v1/namespaces/{namespace}/pods"), None).await?;
        let running = |pod: &&Value| pod["status"]["phase"] == "Running";
        let running = list["items"].as_array().into_iter().flatten().filter(running).count();
        if running == count as usize {
            return Ok(());
        }
        if Instant::now() > end {
            return Err(DrillError::Unfit(format!("only {running} of the drill's {count} Pods run")));
        }
        pace.pause().await;
    }
}
