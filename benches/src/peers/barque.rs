//! Barque: a workload is a Deployment, and `web` has a Service.

use barque_tests::docker::IMAGE;
use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::{Client, ClientError, Response, eventually};
use http::Method;
use serde_json::{Value, json};

use super::system::{HOSTS, PORT, Program, Settings, System, Workload};
use super::{Arguments, markers};

const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const TUNED_MASTER: &str = "timings: {nodeGraceMs: 4000}";
const TUNED_CLUSTER: [&str; 2] = ["failover.replaceAfterSeconds=5", "failover.terminationDelayMs=500"];

pub struct Barque {
    hosts: Hosts,
    clients: [Client; 3],
    settings: Settings,
}

impl Barque {
    async fn apply(&self, path: &str, object: Value) -> Result<(), String> {
        let request = self.clients[0].request(Method::PATCH, &format!("{path}?fieldManager=bench"));
        succeeded(request.body("application/apply-patch+yaml", object.to_string()).send().await)
    }
}

impl System for Barque {
    async fn launch(settings: Settings, _: &Arguments) -> Result<Self, String> {
        let is_tuned = settings == Settings::Tuned;
        let plan = Plan {
            master_config: is_tuned.then(|| TUNED_MASTER.to_owned()),
            agent_config: Some(crate::agent::CONFIG.to_owned()),
            ..Plan::new(&[Role::MasterAndNode; 3])
        };
        let hosts = Hosts::launch(plan).await.ok_or("test hosts cannot run here")?;
        if is_tuned {
            hosts.barque("h1", &[&["cluster", "config", "set"][..], &TUNED_CLUSTER].concat()).await.ok();
        }
        let account = format!("{CORE}/serviceaccounts/default");
        eventually("the namespace takes Pods", || hosts.get(&account)).await;
        Ok(Self { clients: HOSTS.map(|host| hosts.client(host)), hosts, settings })
    }

    fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    async fn deploy(&self, workload: &Workload) -> Result<(), String> {
        let (name, labels) = (&workload.name, json!({"app": workload.name}));
        let mut container = json!({
            "name": "main", "image": IMAGE, "command": workload.command(&format!("web:{PORT}")),
            "volumeMounts": [{"name": "markers", "mountPath": "/markers"}],
        });
        if workload.program == Program::Web {
            container["readinessProbe"] = json!({"httpGet": {"port": PORT}, "periodSeconds": 1});
            let spec = json!({"selector": labels, "ports": [{"port": PORT}]});
            let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
            self.apply(&format!("{CORE}/services/{name}"), service).await?;
        }
        let volume = json!({"name": "markers", "hostPath": {"path": markers::DIRECTORY}});
        let pod = json!({"containers": [container], "volumes": [volume]});
        let mut spec = json!({
            "replicas": workload.replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        });
        if self.settings == Settings::Tuned {
            spec["strategy"] = json!({"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}});
        }
        let deployment =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec});
        self.apply(&format!("{DEPLOYMENTS}/{name}"), deployment).await
    }

    async fn remove(&self, workload: &Workload) -> Result<(), String> {
        succeeded(self.clients[0].delete(&format!("{DEPLOYMENTS}/{}", workload.name)).await)
    }

    async fn leader(&self) -> Result<String, String> {
        Ok(self.hosts.leader().await)
    }

    async fn write(&self, host: &str, name: &str) -> Result<(), String> {
        let (_, client) = HOSTS.iter().zip(&self.clients).find(|(known, _)| **known == host).ok_or("no such host")?;
        let object = json!({"metadata": {"name": name}, "data": {"key": "value"}});
        succeeded(client.post(&format!("{CORE}/configmaps"), &object).await)
    }
}

fn succeeded(response: Result<Response, ClientError>) -> Result<(), String> {
    let response = response.map_err(|error| error.to_string())?;
    if response.status.is_success() { Ok(()) } else { Err(response.text()) }
}
