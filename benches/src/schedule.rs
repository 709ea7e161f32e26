//! From submitting a large Deployment until all its Pods are bound, and run.

pub mod costs;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use barque_tests::{Client, ClientError, Cluster, Options};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::kube::Targets;
use crate::{values, work};

/// Nothing waits longer.
const GIVE_UP: Duration = Duration::from_mins(10);
/// So many environment variables, with their managed fields, are as large as a minimal bound Pod: 2.8 kB of JSON.
const VARIABLES_PER_SIZE: u32 = 14;
const VARIABLE_BYTES: usize = 100;

/// A moment, and the servers' CPU time until then.
#[derive(Clone, Copy)]
struct Mark {
    at: Instant,
    cpu_seconds: f64,
}

impl Mark {
    fn now(pids: &[u32]) -> Result<Self, String> {
        Ok(Self { at: Instant::now(), cpu_seconds: work::cpu_seconds(pids)? })
    }

    fn seconds_since(self, earlier: Self) -> f64 {
        self.at.duration_since(earlier.at).as_secs_f64()
    }
}

/// One measurement.
#[derive(Debug, Serialize)]
pub struct Scheduled {
    pods: u32,
    /// Until the last Pod had a node.
    pub bound_s: f64,
    /// Until the last Pod was Running.
    pub running_s: f64,
}

impl std::fmt::Display for Scheduled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "schedule       {} Pods: all bound after {:.2} s, all running after {:.2} s",
            self.pods, self.bound_s, self.running_s
        )
    }
}

/// What is read of a watch's event: the benchmark may share its cores with the server.
#[derive(Deserialize)]
struct Change {
    object: Pod,
}

#[derive(Deserialize)]
struct Pod {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
}

#[derive(Default, Deserialize)]
struct Status {
    phase: Option<String>,
}

/// On a local cluster of simulated nodes.
pub async fn local(pods: u32, nodes: u32, rounds: usize, directory: Option<&Path>) -> Result<Vec<Scheduled>, String> {
    let options = Options { directory: directory.map(Path::to_path_buf), ..Options::simulated(nodes) };
    let cluster = Cluster::start(options).await;
    cluster.await_nodes(nodes as usize).await;
    on(&Targets::of(&cluster), pods, rounds).await
}

/// On any server that has nodes.
pub async fn on(targets: &Targets, pods: u32, rounds: usize) -> Result<Vec<Scheduled>, String> {
    let mut results = Vec::new();
    for _ in 0..rounds {
        results.push(once(targets, pods).await?);
    }
    Ok(results)
}

fn text(error: ClientError) -> String {
    error.to_string()
}

/// Creates a namespace, waits until it admits Pods, and returns its name.
pub async fn namespace(client: &Client) -> Result<String, String> {
    let namespace = barque_tests::unique("bench");
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    let made = client.post("/api/v1/namespaces", &object).await.map_err(text)?;
    if made.status != 201 {
        return Err(made.text());
    }
    let account = format!("/api/v1/namespaces/{namespace}/serviceaccounts/default");
    barque_tests::wait_for(GIVE_UP, || async {
        let response = client.get(&account).await.map_err(text)?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await?;
    Ok(namespace)
}

/// Creates a Deployment of Pods that have `size` times the bytes of a minimal one.
pub async fn submit(client: &Client, namespace: &str, pods: u32, size: u32) -> Result<(), String> {
    let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
    let response = client.post(&path, &deployment(pods, size)).await.map_err(text)?;
    if response.status == 201 { Ok(()) } else { Err(response.text()) }
}

/// Length of the JSON of a namespace's first Pod.
pub async fn pod_bytes(client: &Client, namespace: &str) -> Result<usize, String> {
    let response = client.get(&format!("/api/v1/namespaces/{namespace}/pods?limit=1")).await.map_err(text)?;
    let list = response.json();
    list.pointer("/items/0").map(|pod| pod.to_string().len()).ok_or_else(|| response.text())
}

/// Returns when the Deployment was submitted, when all Pods were bound, and when all ran.
async fn roll_out(client: &Client, namespace: &str, pods: u32, size: u32, pids: &[u32]) -> Result<[Mark; 3], String> {
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let mut watch = client.watch(&path).await.map_err(text)?;
    let start = Mark::now(pids)?;
    submit(client, namespace, pods, size).await?;
    let (mut bound, mut running) = (BTreeSet::new(), BTreeSet::new());
    let mut all_bound = start;
    let work = async {
        while (running.len() as u32) < pods {
            let line = watch.next_line().await.map_err(text)?.ok_or("the server ended the watch")?;
            let Change { object: pod } = serde_json::from_slice(&line)
                .map_err(|error| format!("no event of a Pod ({error}): {}", String::from_utf8_lossy(&line)))?;
            let name = pod.metadata.name;
            if pod.status.phase.as_deref() == Some("Running") {
                running.insert(name.clone());
            }
            if pod.spec.node_name.is_some() && bound.insert(name) && bound.len() as u32 == pods {
                all_bound = Mark::now(pids)?;
            }
        }
        Ok::<(), String>(())
    };
    let result = tokio::time::timeout(GIVE_UP, work).await;
    result.map_err(|_| format!("{} of {pods} Pods bound, {} running, then nothing", bound.len(), running.len()))??;
    Ok([start, all_bound, Mark::now(pids)?])
}

async fn once(targets: &Targets, pods: u32) -> Result<Scheduled, String> {
    let client = targets.client(0);
    let namespace = namespace(&client).await?;
    let [start, bound, running] = roll_out(&client, &namespace, pods, 1, &[]).await?;
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    // Make room for the next round.
    let _ = client.delete(&format!("/api/v1/namespaces/{namespace}")).await.map_err(text)?;
    barque_tests::wait_for(GIVE_UP, || async {
        let response = client.get(&path).await.map_err(text)?;
        if response.json()["items"].as_array().is_none_or(Vec::is_empty) {
            Ok(())
        } else {
            Err("Pods are left".to_owned())
        }
    })
    .await?;
    Ok(Scheduled { pods, bound_s: bound.seconds_since(start), running_s: running.seconds_since(start) })
}

fn deployment(replicas: u32, size: u32) -> Value {
    let mut deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "many"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "many"}},
            "template": {
                "metadata": {"labels": {"app": "many"}},
                "spec": {
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{
                        "name": "main",
                        "image": "registry.example/app:1",
                        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
                    }],
                },
            },
        },
    });
    if size > 1 {
        let variable =
            |number: u32| json!({"name": format!("SETTING_{number:03}"), "value": values::next(VARIABLE_BYTES)});
        let variables = (0..(size - 1) * VARIABLES_PER_SIZE).map(variable).collect();
        deployment["spec"]["template"]["spec"]["containers"][0]["env"] = Value::Array(variables);
    }
    deployment
}
