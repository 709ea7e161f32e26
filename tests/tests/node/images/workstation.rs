//! Three nodes in three zones, and a user on the master's host, whose Docker belongs to no node.

use std::path::PathBuf;

use barque_tests::cluster::is_ready;
use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::kubectl::Output;
use barque_tests::wait::eventually_by_command;
use barque_tests::{docker, eventually, process};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::node::{HOST, Node, pod};

pub const NODES: [&str; 3] = ["h2", "h3", "h4"];

/// The `deploy` of a service that runs on one node.
pub fn on(node: &str) -> Value {
    json!({"placement": {"constraints": [format!("node.hostname == {node}")]}})
}

/// Its directory has a Dockerfile for a server of the file `page`. Every workload is called `web`.
pub struct Workstation {
    pub cluster: Node,
    directory: PathBuf,
    started: Instant,
}

impl Workstation {
    /// Sets the roles of the plan.
    pub async fn launch(plan: Plan) -> Option<Self> {
        let started = Instant::now();
        let plan = Plan { roles: vec![Role::Spare, Role::Node, Role::Node, Role::Node], ..plan };
        let hosts = Hosts::bare(plan).await?;
        hosts.install(HOST, Daemon::Master).await;
        hosts.start(HOST, Daemon::Master);
        hosts.master_ready(HOST).await;
        for node in NODES {
            hosts.install(node, Daemon::Agent).await;
            hosts.start(node, Daemon::Agent);
        }
        for node in NODES {
            hosts.node_ready(node).await;
        }
        let directory = hosts.bed().shared_dir().join("project");
        std::fs::create_dir_all(&directory).unwrap();
        let user = Self { cluster: Node { hosts }, directory, started };
        let command = json!(["sh", "-c", "trap exit TERM; httpd -f -p 8080 -h /www & wait"]);
        user.write("Dockerfile", &format!("FROM {}\nCMD {command}\nCOPY page /www/index.html\n", docker::IMAGE));
        Some(user)
    }

    pub fn hosts(&self) -> &Hosts {
        &self.cluster.hosts
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.join(file)
    }

    pub fn write(&self, file: &str, text: &str) {
        std::fs::write(self.path(file), text).unwrap();
    }

    pub fn write_project(&self, name: &str, mut web: Value) {
        web["restart"] = json!("always");
        self.write("compose.yaml", &json!({"name": name, "services": {"web": web}}).to_string());
    }

    /// Writes a Deployment to `web.json`.
    pub fn write_manifest(&self, image: &str, node: &str) {
        let labels = json!({"app.kubernetes.io/name": "web"});
        let pod = json!({"nodeName": node, "containers": [{"name": "web", "image": image}]});
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
            "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod},
        }});
        self.write("web.json", &deployment.to_string());
    }

    /// Runs a script in the directory, and logs it.
    pub async fn sh(&self, script: &str) -> Output {
        let (directory, barque) = (self.directory.display(), process::barque());
        let setup = format!("cd '{directory}'; barque() {{ '{}' \"$@\"; }}", barque.display());
        let output = self.cluster.sh(&format!("{setup}\n{script}")).await;
        eprint!("[{:5.1}s] $ {script}\n{}{}", self.started.elapsed().as_secs_f64(), output.stderr, output.stdout);
        output
    }

    /// Repeats a script until it succeeds.
    pub async fn until(&self, script: &str) -> String {
        eventually_by_command(script, || async {
            let output = self.sh(script).await;
            if output.status.success() { Ok(output.stdout) } else { Err(output.stderr) }
        })
        .await
    }

    pub async fn build(&self, image: &str, page: &str) {
        self.write("page", page);
        self.sh(&format!("docker build --quiet --tag {image} .")).await.ok();
    }

    /// The lines that `barque diff` would add.
    pub async fn additions(&self) -> String {
        let output = self.sh("barque diff").await;
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        output.stdout.lines().filter(|line| line.starts_with('+')).collect()
    }

    /// The image that `web` names.
    pub async fn image(&self, namespace: &str) -> String {
        let web = self.hosts().get(&format!("/apis/apps/v1/namespaces/{namespace}/deployments/web")).await.unwrap();
        web["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap().to_owned()
    }

    /// Waits until the only Pod of `web` serves a page on a node.
    pub async fn serves(&self, namespace: &str, node: &str, page: &str) {
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector=app.kubernetes.io%2Fname%3Dweb");
        eventually_by_command(&format!("{namespace}/web serves {page:?} on {node}"), || async {
            let pods = self.hosts().get(&path).await?["items"].take();
            if !(pods[1].is_null() && pods[0]["spec"]["nodeName"] == node && is_ready(&pods[0])) {
                return Err(pods.to_string());
            }
            let fetch = format!("docker exec {} wget -qO- 127.0.0.1:8080", docker::container_ids(&pods[0])[0]);
            let output = self.hosts().sh(node, &fetch).await;
            if output.stdout == page { Ok(()) } else { Err(output.stdout + &output.stderr) }
        })
        .await;
    }

    /// Expects a Pod, given by the merge patches of [`pod`], to wait with a reason or message that contains `why`.
    pub async fn refused(&self, namespace: &str, name: &str, spec: Value, container: Value, why: &str) {
        let (pods, client) = (format!("/api/v1/namespaces/{namespace}/pods"), self.cluster.client());
        let _ = client.post(&pods, &pod(name, "true", spec, container)).await.unwrap().expect(201);
        let path = format!("{pods}/{name}");
        eventually(&format!("{name} waits: {why}"), || async {
            let status = self.hosts().get(&path).await?["status"].take();
            assert_eq!(status["phase"], "Pending", "{name} got its image");
            let waiting = status["containerStatuses"][0]["state"]["waiting"].to_string();
            if waiting.contains(why) { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
        let _ = client.delete(&path).await.unwrap().expect(200);
    }
}
