//! Masters and nodes on hosts of their own, and a web server with two replicas.

use std::time::Duration;

use barque_chaos::observer::Observer;
use barque_tests::cluster::is_ready;
use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::wait::{DEADLINE, poll};
use barque_tests::{Client, docker};
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::failure::Harness;
use crate::observed::{self, NODE_PORT, STATUS_TIMEOUT, get, list};

pub const PAUSE: Duration = Duration::from_secs(1);
pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const REPLICAS: usize = 2;
const NODES: usize = 3;
static HOSTS: [&str; 8] = ["h1", "h2", "h3", "h4", "h5", "h6", "h7", "h8"];

pub struct Cluster {
    pub hosts: Hosts,
    pub masters: &'static [&'static str],
    nodes: &'static [&'static str],
}

impl Cluster {
    pub async fn launch(
        masters: usize,
        data_disks: bool,
        environment: Vec<(&'static str, &'static str)>,
    ) -> Harness<Self> {
        let roles = [vec![Role::Master; masters], vec![Role::Node; NODES]].concat();
        let hosts = Hosts::launch(Plan { environment, data_disks, ..Plan::new(&roles) }).await;
        let hosts = hosts.ok_or("needs root, Docker, loop devices, busybox-static and kubectl (make clients)")?;
        let (masters, nodes) = HOSTS[..roles.len()].split_at(masters);
        Ok(Self { hosts, masters, nodes })
    }

    pub async fn deploy(&self) -> Harness<()> {
        let (metadata, labels) = (json!({"name": "web"}), json!({"app": "web"}));
        let command = ["sh", "-c", "trap exit TERM; httpd -f -p 8080 -h /etc & wait"];
        let pod = json!({"containers": [{"name": "web", "image": docker::IMAGE, "command": command}]});
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {
            "replicas": REPLICAS, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        }});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {
            "type": "NodePort", "selector": labels, "ports": [{"port": 8080, "nodePort": NODE_PORT}],
        }});
        let client = self.hosts.client(self.masters[0]);
        for (path, object) in [
            ("/apis/apps/v1/namespaces/default/deployments", deployment),
            ("/api/v1/namespaces/default/services", service),
        ] {
            poll(DEADLINE, PAUSE, || async {
                let response = client.post(path, &object).await.map_err(|error| error.to_string())?;
                if matches!(response.status.as_u16(), 201 | 409) { Ok(()) } else { Err(response.text()) }
            })
            .await?;
        }
        Ok(())
    }

    pub fn observe(&self) -> Harness<Observer> {
        let access = Kubeconfig::read(&self.hosts.kubeconfig())?.access(None)?;
        let urls: Vec<(&'static str, String)> = self.masters.iter().map(|host| (*host, self.hosts.url(host))).collect();
        let client =
            move |host: &str| urls.iter().find(|(name, _)| *name == host).map(|(_, url)| Client::at(&access, url));
        Ok(observed::start(&self.hosts, self.masters, self.nodes, "/hosts", client))
    }

    /// Starts whatever has ended, as systemd would. Returns the status if all machines and replicas serve.
    pub async fn check_whole(&self) -> Harness<Value> {
        block_in_place(|| self.masters.iter().chain(self.nodes).try_for_each(|host| self.hosts.revive(host)))?;
        let status = self.hosts.get("/barque/v1/cluster?full=true").await?;
        let nodes = self.hosts.get("/api/v1/nodes").await?;
        let pods = ready_pods(&self.hosts.client(self.masters[0])).await?.len();
        if status["tolerates"] == (self.masters.len() - 1) / 2
            && list(&nodes, "items").all(is_ready)
            && pods >= REPLICAS
        {
            return Ok(status);
        }
        Err(format!("{pods} Pods are ready, and the status says {}", status["problems"]).into())
    }
}

/// The nodes and names of the Pods that are ready and not being deleted.
pub async fn ready_pods(client: &Client) -> Harness<Vec<(String, String)>> {
    let pods = get(client, PODS, STATUS_TIMEOUT).await.ok_or("the Pods cannot be listed")?;
    let ready = list(&pods, "items").filter(|pod| is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null());
    let text = |value: &Value| value.as_str().map(str::to_owned);
    Ok(ready.filter_map(|pod| text(&pod["spec"]["nodeName"]).zip(text(&pod["metadata"]["name"]))).collect())
}
