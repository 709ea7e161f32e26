//! The Docker and the kind of sandbox of a test host, on which every figure about containers depends.

use barque_tests::hosts::Hosts;
use serde::Serialize;
use serde_json::json;

use crate::report::Report;

/// The driver `overlayfs` is that of the containerd image store.
const DOCKER: &str = "docker info --format '{{.ServerVersion}} with {{.Driver}}'";
const VERDICT: &str = "cat /var/lib/barque-agent/namespaces/verdict";

#[derive(Debug, Serialize)]
pub struct Engine {
    docker: String,
    /// As the agent words it. `None` without an agent, or with one older than 0.4.0.
    sandboxes: Option<String>,
}

impl Engine {
    /// Call it once a Pod has run on the host: only then has the agent surely chosen.
    pub async fn of(hosts: &Hosts, host: &str) -> Self {
        let docker = hosts.sh(host, DOCKER).await.ok().trim().to_owned();
        let verdict = hosts.sh(host, VERDICT).await;
        Self { docker, sandboxes: verdict.status.success().then(|| verdict.stdout.trim().to_owned()) }
    }

    pub fn mounts_namespaces(&self) -> bool {
        self.sandboxes.as_deref() == Some("mounted namespaces")
    }

    pub fn add_to(&self, report: &mut Report) {
        let sandboxes = self.sandboxes.as_deref().unwrap_or("not reported");
        report.line(&format!("Docker {}; sandboxes are {sandboxes}", self.docker));
        report.add("engine", json!(self));
    }
}
