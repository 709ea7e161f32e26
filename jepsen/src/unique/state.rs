//! Whether the cluster is healthy with every writer at work, and where the writers are.

use std::time::Duration;

use barque_chaos::history::appends::Writer;
use serde_json::Value;

use super::writer::{Kind, LABEL, NAMESPACE};
use crate::failure::Harness;
use crate::writers::{HOSTS, WriterCluster};

/// A writer that has acknowledged nothing for this long counts as stopped.
const SILENCE: Duration = Duration::from_secs(2);

/// A Pod whose container acknowledges appends.
#[derive(Debug, Clone)]
pub struct Running {
    pub kind: Kind,
    /// The Pod's name.
    pub name: String,
    pub host: &'static str,
    pub restarts: u64,
    writer: Writer,
    /// When it was seen, on the clock of the acknowledgements.
    seen: u64,
}

impl Running {
    /// The container that has begun to write since this one was seen.
    pub fn successor(&self, cluster: &WriterCluster) -> Option<Writer> {
        let (writer, progress) = cluster.acknowledgements(self.kind.name()).newest()?;
        (progress.first > self.seen).then_some(writer)
    }

    /// Whether another Pod has begun to write.
    pub fn is_replaced(&self, cluster: &WriterCluster) -> bool {
        self.successor(cluster).is_some_and(|successor| successor.pod != self.writer.pod)
    }
}

/// Starts whatever is down, and waits until all writers write. The inner error says why they did not in time.
pub async fn settle(cluster: &WriterCluster, timeout: Duration) -> Harness<Result<Vec<Running>, String>> {
    cluster.settle(timeout, || observe(cluster)).await
}

async fn observe(cluster: &WriterCluster) -> Result<Vec<Running>, String> {
    for host in HOSTS {
        cluster.check_ready(host).await?;
    }
    let status = cluster.get(HOSTS[0], "/barque/v1/cluster").await?;
    let voters = status["members"].as_array().into_iter().flatten().filter(|member| member["voter"] == true).count();
    if voters != HOSTS.len() {
        return Err(format!("{voters} masters vote"));
    }
    let pods = cluster.get(HOSTS[0], &format!("/api/v1/namespaces/{NAMESPACE}/pods")).await?;
    let mut all = Vec::new();
    for kind in Kind::ALL {
        let latest = cluster.acknowledgements(kind.name()).latest();
        let now = cluster.now();
        let recent = latest.filter(|(_, progress)| Duration::from_nanos(now.saturating_sub(progress.last)) < SILENCE);
        let running = find(kind, &pods, recent.map(|(writer, _)| writer), now)?;
        if kind.is_fenced() && !cluster.hosts.bed().watchdog(running.host).is_ok_and(|watchdog| watchdog.running) {
            return Err(format!("the watchdog of {} does not run", running.host));
        }
        all.push(running);
    }
    Ok(all)
}

/// A kind's only Pod in a list, if that is the one that writes.
fn find(kind: Kind, pods: &Value, writing: Option<Writer>, seen: u64) -> Result<Running, String> {
    let all = pods["items"].as_array().into_iter().flatten();
    let live: Vec<&Value> = all
        .filter(|pod| pod["metadata"]["labels"][LABEL] == kind.name())
        .filter(|pod| !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")))
        .collect();
    let [pod] = live[..] else { return Err(format!("{} has {} Pods", kind.name(), live.len())) };
    let (metadata, status) = (&pod["metadata"], &pod["status"]);
    let name = metadata["name"].as_str().ok_or("a Pod has no name")?;
    if !metadata["deletionTimestamp"].is_null() {
        return Err(format!("{name} is terminating"));
    }
    let host = HOSTS.into_iter().find(|host| pod["spec"]["nodeName"] == *host);
    let writer = writing.filter(|writer| metadata["uid"] == writer.pod.as_str());
    let (Some(host), Some(writer), Some("Running")) = (host, writer, status["phase"].as_str()) else {
        return Err(format!("{name} does not write: {status}"));
    };
    let restarts = status["containerStatuses"][0]["restartCount"].as_u64().unwrap_or(0);
    Ok(Running { kind, name: name.to_owned(), host, restarts, writer, seen })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, phase: &str) -> Value {
        let metadata = json!({"name": name, "uid": format!("uid-{name}"), "labels": {LABEL: "compose"}});
        json!({"metadata": metadata, "spec": {"nodeName": "h2"}, "status": {"phase": phase}})
    }

    fn host(pods: &[Value], writing: &str) -> Option<&'static str> {
        let writer = Writer { pod: writing.to_owned(), node: String::new(), incarnation: String::new() };
        find(Kind::Compose, &json!({"items": pods}), Some(writer), 0).ok().map(|running| running.host)
    }

    #[test]
    fn a_writer_runs_if_its_only_pod_acknowledges() {
        assert_eq!(host(&[pod("a", "Running")], "uid-a"), Some("h2"));
        assert_eq!(host(&[pod("a", "Running"), pod("b", "Failed")], "uid-a"), Some("h2"));
        assert_eq!(host(&[pod("a", "Running")], "uid-b"), None, "a Pod that a restore has dropped still writes");
        assert_eq!(host(&[pod("a", "Running"), pod("b", "Pending")], "uid-a"), None);
        let mut terminating = pod("a", "Running");
        terminating["metadata"]["deletionTimestamp"] = json!("2027-01-01T00:00:00Z");
        assert_eq!(host(&[terminating], "uid-a"), None);
    }
}
