//! An administrator's commands, which are repeated until they succeed, as after an election.

use std::path::Path;
use std::time::Duration;

use barque_tests::kubectl::Output;
use barque_tests::wait::DEADLINE;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::state::Running;
use super::writer::{Kind, NAMESPACE, compose_file};
use crate::failure::Harness;
use crate::writers::{HOSTS, POLL, WriterCluster};

/// Standard output, or all that a failed command printed.
pub fn outcome(output: Output) -> Result<String, String> {
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(format!("{}: {}{}", output.call, output.stdout, output.stderr))
    }
}

/// Works through a healthy host. While it waits, it restarts whatever a watchdog has reset.
#[derive(Clone, Copy)]
pub struct Admin<'a> {
    cluster: &'a WriterCluster,
    /// A host that it neither uses nor repairs.
    avoided: Option<&'a str>,
}

impl<'a> Admin<'a> {
    pub fn new(cluster: &'a WriterCluster) -> Self {
        Self { cluster, avoided: None }
    }

    pub fn avoiding(cluster: &'a WriterCluster, host: &'a str) -> Self {
        Self { cluster, avoided: Some(host) }
    }

    /// The host whose master gets its requests.
    pub fn host(self) -> &'static str {
        HOSTS[usize::from(self.avoided == Some(HOSTS[0]))]
    }

    fn repair(self) -> Harness<()> {
        Ok(HOSTS
            .into_iter()
            .filter(|host| self.avoided != Some(*host))
            .try_for_each(|host| self.cluster.hosts.revive(host))?)
    }

    /// Repeats an attempt until it succeeds, for up to [`DEADLINE`].
    pub async fn until<T, F>(self, attempt: impl Fn() -> F) -> Harness<T>
    where
        F: Future<Output = Result<T, String>>,
    {
        let end = Instant::now() + DEADLINE;
        loop {
            self.repair()?;
            match attempt().await {
                Err(_) if Instant::now() < end => sleep(POLL).await,
                result => return result.map_err(Into::into),
            }
        }
    }

    /// Lets time pass.
    pub async fn wait(self, time: Duration) -> Harness<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.repair()?;
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until other Pods write in the place of these.
    pub async fn await_replaced(self, pods: &[&Running]) -> Harness<()> {
        self.until(|| async move {
            let left = pods.iter().find(|pod| !pod.is_replaced(self.cluster));
            left.map_or(Ok(()), |pod| Err(format!("{} on {} was not replaced", pod.name, pod.host)))
        })
        .await
    }

    /// Runs `kubectl` in the writers' namespace. The arguments are split at blanks.
    pub async fn kubectl(self, arguments: &str) -> Harness<String> {
        self.until(|| kubectl(self.cluster, self.host(), arguments)).await
    }

    /// Runs a command of `barque` that takes a kubeconfig, once.
    pub async fn try_barque(self, command: &str, arguments: &[&str]) -> Result<String, String> {
        let (hosts, host) = (&self.cluster.hosts, self.host());
        let disk = hosts.bed().disk(host).map_err(|error| error.to_string())?;
        let kubeconfig = disk.join("kubeconfig").display().to_string();
        let mut all = vec![command, "--kubeconfig", kubeconfig.as_str()];
        all.extend_from_slice(arguments);
        outcome(hosts.barque(host, &all).await)
    }

    /// As [`Self::try_barque`], until it succeeds.
    pub async fn barque(self, command: &str, arguments: &[&str]) -> Harness<String> {
        self.until(|| self.try_barque(command, arguments)).await
    }

    /// Creates all writers, without waiting for them. Comes before any other command.
    pub async fn create_writers(self) -> Harness<()> {
        let cluster = self.cluster;
        for host in HOSTS {
            // This writes the host's own kubeconfig, which outlasts the replacement of any master.
            let _ = cluster.hosts.kubectl(host);
        }
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
        cluster.create("/api/v1/namespaces", &namespace).await?;
        for kind in Kind::ALL {
            if let Some(mode) = kind.access_mode() {
                cluster.create_claim(NAMESPACE, kind.name(), mode).await?;
            }
            if let Some(workload) = kind.workload(&cluster.host_path()) {
                cluster.create(&format!("/apis/apps/v1/namespaces/{NAMESPACE}/{}", kind.resource()), &workload).await?;
            }
        }
        self.apply_compose().await
    }

    /// Applies a new version of the Compose project.
    pub async fn apply_compose(self) -> Harness<()> {
        let file = self.cluster.hosts.bed().dir().join("compose.yaml");
        std::fs::write(&file, format!("{:#}", compose_file(self.cluster.now())))?;
        self.barque("apply", &["-f", &file.display().to_string()]).await?;
        Ok(())
    }

    /// Deletes Pods gracefully, and waits until others write in their place.
    pub async fn replace_pods(self, pods: &[&Running]) -> Harness<()> {
        if !pods.is_empty() {
            let names: Vec<&str> = pods.iter().map(|pod| pod.name.as_str()).collect();
            self.kubectl(&format!("delete pod --wait=false --ignore-not-found {}", names.join(" "))).await?;
        }
        self.await_replaced(pods).await
    }
}

async fn kubectl(cluster: &WriterCluster, host: &str, arguments: &str) -> Result<String, String> {
    let kubectl = cluster.hosts.kubectl(host).namespace(NAMESPACE);
    outcome(kubectl.run(&format!("--request-timeout=10s {arguments}")).await)
}

/// Prints the Pods and Nodes, and keeps them with their events in a directory.
pub async fn describe(cluster: &WriterCluster, store: &Path) -> Harness<()> {
    for host in HOSTS {
        if cluster.get(host, "/api/v1/nodes").await.is_ok() {
            println!("\n{}", kubectl(cluster, host, "get pods,nodes -o wide").await?);
            std::fs::write(store.join("objects.yaml"), kubectl(cluster, host, "get pods,nodes,events -o yaml").await?)?;
            return Ok(());
        }
    }
    Err("no master serves".into())
}
