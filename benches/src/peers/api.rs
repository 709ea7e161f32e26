//! Workloads in the Kubernetes API, which Barque and Kubernetes get alike: each is a Deployment, and `web` has a
//! Service.

use barque_tests::docker::IMAGE;
use barque_tests::{Client, ClientError, Response};
use http::Method;
use serde_json::{Value, json};

use super::markers;
use super::system::{HOSTS, PORT, Program, Settings, Workload};

pub const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// The API servers of the three hosts.
pub struct Api {
    /// In the order of [`HOSTS`].
    pub clients: [Client; 3],
    pub settings: Settings,
    /// A shell word that gives a client the host of the Service `web`.
    pub web_host: &'static str,
    /// The command that the containers of `web` run before their stop signal.
    pub pre_stop: Option<&'static [&'static str]>,
}

impl Api {
    async fn apply(&self, path: &str, object: Value) -> Result<(), String> {
        let request = self.clients[0].request(Method::PATCH, &format!("{path}?fieldManager=bench"));
        succeeded(request.body("application/apply-patch+yaml", object.to_string()).send().await)
    }

    pub async fn deploy(&self, workload: &Workload) -> Result<(), String> {
        let (name, labels) = (&workload.name, json!({"app": workload.name}));
        let mut container = json!({
            "name": "main", "image": IMAGE, "command": workload.command(&format!("{}:{PORT}", self.web_host)),
            "volumeMounts": [{"name": "markers", "mountPath": "/markers"}],
        });
        if workload.program == Program::Web {
            container["readinessProbe"] = json!({"httpGet": {"port": PORT}, "periodSeconds": 1});
            if let Some(command) = self.pre_stop {
                container["lifecycle"] = json!({"preStop": {"exec": {"command": command}}});
            }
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

    pub async fn remove(&self, workload: &Workload) -> Result<(), String> {
        succeeded(self.clients[0].delete(&format!("{DEPLOYMENTS}/{}", workload.name)).await)
    }

    pub async fn write(&self, host: &str, name: &str) -> Result<(), String> {
        let (_, client) = HOSTS.iter().zip(&self.clients).find(|(known, _)| **known == host).ok_or("no such host")?;
        let object = json!({"metadata": {"name": name}, "data": {"key": "value"}});
        succeeded(client.post(&format!("{CORE}/configmaps"), &object).await)
    }
}

fn succeeded(response: Result<Response, ClientError>) -> Result<(), String> {
    let response = response.map_err(|error| error.to_string())?;
    if response.status.is_success() { Ok(()) } else { Err(response.text()) }
}
