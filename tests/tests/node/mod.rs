//! The agent on a host of its own, compared with what a kubelet does.

mod cgroups;
mod checkpoint;
mod csi;
mod devices;
mod duplicate;
mod failover;
mod hugepages;
mod images;
mod lifecycle;
mod maintenance;
mod monitoring;
mod namespaces;
mod node_local;
mod pressure;
mod surroundings;
mod verdicts;
mod volumes;

use barque_tests::cluster::is_ready;
use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::kubectl::{Kubectl, Output};
use barque_tests::{Client, docker, eventually};
use serde_json::{Value, json};

/// The host, its master and its node.
const HOST: &str = "h1";
const NAMESPACE: &str = "/api/v1/namespaces/default";

/// A Pod whose container `main` runs a shell script. `spec` and `container` are merge patches.
fn pod(name: &str, script: &str, spec: Value, container: Value) -> Value {
    let mut main = self::container("main", script);
    json_patch::merge(&mut main, &container);
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "labels": {"name": name}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [main]}});
    json_patch::merge(&mut pod["spec"], &spec);
    pod
}

/// A container that runs a shell script.
fn container(name: &str, script: &str) -> Value {
    json!({"name": name, "image": docker::IMAGE, "command": ["sh", "-c", script]})
}

/// A shell command that ends the mounted namespaces of Pods, if they have any. `uid` may be a pattern.
fn end_namespaces(uid: &str) -> String {
    format!("for file in /var/lib/barque-agent/pods/{uid}/sandboxes/*/net; do umount $file || ! mountpoint $file; done")
}

/// A condition of a Pod or Node, or null.
fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// A cluster, seen from [`HOST`] and the default namespace.
struct Node {
    hosts: Hosts,
}

impl Node {
    /// One host, with YAML merged into its agent's configuration. `None` where hosts cannot run.
    async fn launch(agent_config: &str) -> Option<Self> {
        let agent_config = (!agent_config.is_empty()).then(|| agent_config.to_owned());
        Some(Self { hosts: Hosts::launch(Plan { agent_config, ..Plan::new(&[Role::MasterAndNode]) }).await? })
    }

    fn client(&self) -> Client {
        self.hosts.client(HOST)
    }

    fn kubectl(&self) -> Kubectl {
        self.hosts.kubectl(HOST)
    }

    /// Creates a namespaced object of the core group, and returns it as stored.
    async fn create(&self, object: &Value) -> Value {
        let path = format!("{NAMESPACE}/{}s", object["kind"].as_str().unwrap().to_lowercase());
        // A namespace takes Pods once it has its ServiceAccount.
        eventually("an object is created", || async {
            let response = self.client().post(&path, object).await.unwrap();
            if response.status == 403 { Err(response.text()) } else { Ok(response.expect(201).json()) }
        })
        .await
    }

    /// Creates a Pod, and returns it once it is ready.
    async fn run(&self, pod: &Value) -> Value {
        self.create(pod).await;
        self.wait(pod["metadata"]["name"].as_str().unwrap(), "is ready", is_ready).await
    }

    async fn get(&self, pod: &str) -> Value {
        self.hosts.get(&format!("{NAMESPACE}/pods/{pod}")).await.unwrap()
    }

    /// Waits until something holds for a Pod, and returns the Pod.
    async fn wait(&self, pod: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.wait_at(&format!("{NAMESPACE}/pods/{pod}"), what, holds).await
    }

    /// Waits until something holds for the object or list at a path, and returns it.
    async fn wait_at(&self, path: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let client = self.client();
        eventually(&format!("{path} {what}"), || async {
            let object = client.get(path).await.map_err(|error| error.to_string())?.json();
            if holds(&object) { Ok(object) } else { Err(object.get("status").unwrap_or(&object).to_string()) }
        })
        .await
    }

    async fn phase(&self, pod: &str, phase: &str) -> Value {
        self.wait(pod, &format!("is {phase}"), |pod| pod["status"]["phase"] == phase).await
    }

    /// Waits for an event about an object, and returns its message.
    async fn event(&self, name: &str, reason: &str) -> String {
        let path = format!("{NAMESPACE}/events?fieldSelector=involvedObject.name={name},reason={reason}");
        let list = self.wait_at(&path, "has an event", |list| list["items"][0].is_object()).await;
        list["items"][0]["message"].as_str().unwrap_or_default().to_owned()
    }

    /// Deletes a Pod, and waits until it is gone from the API.
    async fn delete(&self, pod: &str) {
        let _ = self.client().delete(&format!("{NAMESPACE}/pods/{pod}")).await.unwrap().expect(200);
        self.wait(pod, "is gone", |status| status["code"] == 404).await;
    }

    /// Runs a shell script in a Pod's first container.
    async fn exec(&self, pod: &str, script: &str) -> Output {
        self.kubectl().args(&["exec", pod, "--", "sh", "-ec", script]).await
    }

    /// The remaining fields of each warning with this message that the agent has logged about a Pod.
    /// Each must end with the Pod's uid, which is left out.
    fn warnings(&self, pod: &str, message: &str) -> Vec<String> {
        let (log, start) =
            (self.hosts.log(HOST, Daemon::Agent), format!("{message} namespace=\"default\" pod={pod:?} "));
        let lines = log.lines().filter(|line| line.contains(" WARN "));
        let fields = lines.filter_map(|line| Some(line.split_once(&start)?.1));
        fields.map(|fields| fields.rsplit_once(" pod.uid=").expect(fields).0.replace('"', "")).collect()
    }

    /// Runs a shell script on the host.
    async fn sh(&self, script: &str) -> Output {
        self.hosts.sh(HOST, script).await
    }

    /// Waits until a shell script succeeds on the host, and returns its output.
    async fn until(&self, script: &str) -> String {
        self.hosts.until(HOST, script).await
    }
}
