//! What a fencing run puts on the cluster: one fenced writer, and a bystander Pod on each host.

use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::appends::{self, Acknowledgements};
use barque_tests::docker::IMAGE;
use barque_tests::wait::DEADLINE;
use barque_tests::wait_for;
use serde_json::{Value, json};

use super::ceph::{CLAIM, Ceph};
use super::check::{HostState, State};
use crate::failure::Harness;
use crate::writers::{HOSTS, WriterCluster, log_file, writer_container};

/// The name of the writer's files.
pub const WRITER: &str = "appends";
/// A writer that has acknowledged nothing for this long counts as stopped.
const SILENCE: Duration = Duration::from_secs(2);
const PODS: &str = "/api/v1/namespaces/default/pods";
const BYSTANDER: &str = "docker ps --quiet --filter label=barque.io/container=bystander \
    | xargs --no-run-if-empty docker inspect --format '{{.Id}} {{.State.StartedAt}}'";

pub struct Workload<'a> {
    pub cluster: &'a WriterCluster,
    /// An agent with a planted bug may never start its watchdog.
    pub needs_watchdog: bool,
    /// Holds the writer's file. Its acknowledgements are in the shared directory in any case.
    pub ceph: Option<Ceph<'a>>,
}

impl Workload<'_> {
    /// Creates the Pods, without waiting for them.
    pub async fn create(&self) -> Harness<()> {
        if let Some(ceph) = self.ceph {
            ceph.install().await?;
        }
        self.cluster.create_claim("default", "data", "ReadWriteOnce").await?;
        self.cluster
            .create("/apis/apps/v1/namespaces/default/statefulsets", &stateful_set(self.ceph.is_some()))
            .await?;
        for host in HOSTS {
            self.cluster.create(PODS, &bystander(host)).await?;
        }
        Ok(())
    }

    /// Gives a host a new bystander. Each reboot doubles the old one's restart back-off, up to minutes.
    pub async fn replace_bystander(&self, host: &str) -> Harness<()> {
        let (path, pod) = (format!("{PODS}/on-{host}"), bystander(host));
        wait_for(DEADLINE, || async {
            let response = self.cluster.client(HOSTS[0]).delete(&path).await.map_err(|error| error.to_string())?;
            if response.status.as_u16() == 404 { Ok(()) } else { Err(format!("the bystander on {host} still exists")) }
        })
        .await?;
        self.cluster.create(PODS, &pod).await
    }

    /// Checks the file against all acknowledgements so far. A file on Ceph is left to [`Self::check_image`].
    pub fn check_appends(&self) -> Vec<Violation> {
        if self.ceph.is_some() {
            return self.cluster.acknowledgements(WRITER).check_order();
        }
        self.cluster.check_appends(WRITER, Acknowledgements::check)
    }

    /// With Ceph, stops the writer and checks its image.
    pub async fn check_image(&self) -> Harness<Vec<Violation>> {
        let Some(ceph) = self.ceph else { return Ok(Vec::new()) };
        let corrupt = ceph.finish(&log_file(WRITER)).await?;
        Ok(corrupt.into_iter().chain(self.cluster.check_appends(WRITER, Acknowledgements::check)).collect())
    }

    /// Starts whatever is down and waits for a healthy cluster. The inner error says why there was none in time.
    pub async fn settle(&self, timeout: Duration) -> Harness<Result<State, String>> {
        self.cluster.settle(timeout, || self.state()).await
    }

    async fn state(&self) -> Result<State, String> {
        let watchdog = |host: &str| self.cluster.hosts.bed().watchdog(host).map_err(|error| error.to_string());
        let mut hosts = Vec::new();
        for name in HOSTS {
            self.cluster.check_ready(name).await?;
            if let Some(ceph) = self.ceph {
                ceph.start(name).await;
            }
            let bystander = self.cluster.hosts.sh(name, BYSTANDER).await.stdout;
            if bystander.is_empty() {
                return Err(format!("the bystander on {name} does not run"));
            }
            hosts.push(HostState { name, bystander, resets: watchdog(name)?.resets });
        }
        if let Some(ceph) = self.ceph {
            ceph.check_clean().await?;
        }
        let pod = self.cluster.get(HOSTS[0], "/api/v1/namespaces/default/pods/writer-0").await?;
        let newest = self.cluster.acknowledgements(WRITER).newest();
        let writing = newest.filter(|(writer, progress)| {
            pod["metadata"]["uid"] == writer.pod.as_str()
                && Duration::from_nanos(self.cluster.now().saturating_sub(progress.last)) < SILENCE
        });
        let (writer, _) = writing.ok_or_else(|| format!("the writer acknowledges nothing: {}", pod["status"]))?;
        if self.needs_watchdog && !watchdog(&writer.node)?.running {
            return Err(format!("the watchdog of {} does not run", writer.node));
        }
        Ok(State { writer, hosts })
    }
}

fn stateful_set(on_ceph: bool) -> Value {
    let volume = |name: &str| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    let (mut container, mut volumes) = (writer_container(WRITER, appends::SCRIPT), vec![volume("data")]);
    if on_ceph {
        container = writer_container(WRITER, &format!("LOG=/disk/{}\n{}", log_file(WRITER), appends::SCRIPT));
        container["volumeMounts"] = json!([container["volumeMounts"][0], {"name": CLAIM, "mountPath": "/disk"}]);
        volumes.push(volume(CLAIM));
    }
    let labels = json!({"app": "writer"});
    let template = json!({
        "metadata": {"labels": labels, "annotations": {"barque.dev/failover": "fence", "barque.dev/shared-paths": "/"}},
        "spec": {"containers": [container], "volumes": volumes},
    });
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "writer"}, "spec": {
        "replicas": 1, "serviceName": "writer", "selector": {"matchLabels": labels}, "template": template,
    }})
}

fn bystander(host: &str) -> Value {
    let container = json!({"name": "bystander", "image": IMAGE, "command": ["sleep", "31536000"]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("on-{host}")}, "spec": {
        "nodeName": host, "tolerations": [{"operator": "Exists"}], "terminationGracePeriodSeconds": 1,
        "containers": [container],
    }})
}
