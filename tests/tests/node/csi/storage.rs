//! A storage system for the CSI tests: disks, `tests/clients/csi/driver.py` on the hosts, and an attacher.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use barque_tests::{tools, workspace_root};

use super::*;

pub(super) struct Storage {
    pub node: Node,
    pub dir: PathBuf,
}

impl Storage {
    /// Two nodes without drivers. `None` where they cannot run.
    pub async fn launch() -> Option<Self> {
        let has_loop = Command::new("losetup").arg("--find").output().is_ok_and(|it| it.status.success());
        let available = barque_prerequisites::check(has_loop, "loop devices")
            && tools::MKFS_EXT4.available()
            && tools::PYTHON.available();
        if !available {
            return None;
        }
        let hosts = Hosts::launch(Plan::new(&[Role::MasterAndNode, Role::Node])).await?;
        let dir = hosts.bed().dir().join("storage");
        std::fs::create_dir(&dir).unwrap();
        Some(Self { node: Node { hosts }, dir })
    }

    pub fn start_driver(&self, host: &str, name: &str) {
        let protos = std::env::var_os("BARQUE_CSI_PROTOS")
            .map_or_else(|| workspace_root().join("src/node/node-plugins/proto"), PathBuf::from);
        let mut command = Command::new("python3");
        command.arg("-B").arg(workspace_root().join("tests/clients/csi/driver.py")).arg(name).arg(&self.dir);
        command.env("PYTHONPATH", std::env::join_paths([tools::PYTHON.path(), protos]).unwrap());
        self.node.hosts.bed().host(host).unwrap().spawn(&command, &self.dir.join("drivers.log")).unwrap();
    }

    pub async fn post(&self, path: &str, object: Value) -> Value {
        self.node.client().post(path, &object).await.unwrap().expect(201).json()
    }

    pub async fn patch(&self, path: &str, patch: Value) {
        let _ = self.node.client().patch(path, "merge", &patch).await.unwrap().expect(200);
    }

    /// A formatted disk of 16 MiB, its PersistentVolume and its claim, all called `name`.
    pub async fn volume(&self, name: &str, patch: Value) {
        self.node.sh(&format!("mkfs.ext4 -q {}/{name}.img 16M", self.dir.display())).await.ok();
        let secret = |name: &str| json!({"namespace": "kube-system", "name": name});
        let mut spec = json!({"capacity": {"storage": "16Mi"}, "accessModes": ["ReadWriteOnce"],
            "claimRef": {"namespace": "default", "name": name}, "mountOptions": ["noatime"],
            "csi": {"driver": DISKS, "volumeHandle": name, "fsType": "ext4", "volumeAttributes": {"pool": "fast"},
                "nodeStageSecretRef": secret("stage"), "nodePublishSecretRef": secret("publish"),
                "nodeExpandSecretRef": secret("expand")}});
        json_patch::merge(&mut spec, &patch);
        let claim = json!({"accessModes": spec["accessModes"], "volumeMode": spec["volumeMode"],
            "volumeName": name, "storageClassName": "", "resources": {"requests": spec["capacity"]}});
        self.post("/api/v1/persistentvolumes", json!({"metadata": {"name": name}, "spec": spec})).await;
        self.post(&format!("{NAMESPACE}/persistentvolumeclaims"), json!({"metadata": {"name": name}, "spec": claim}))
            .await;
    }

    /// The calls that changed a volume, or tried to.
    pub fn calls(&self, handle: &str) -> Vec<Value> {
        let log = std::fs::read_to_string(self.dir.join("calls.jsonl")).unwrap_or_default();
        let all = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        all.filter(|call| call["volumeId"] == handle && call["method"] != "NodeGetVolumeStats").collect()
    }

    /// The same as text, such as `h1:Stage h1:Publish`. None may have failed.
    pub fn history(&self, handle: &str) -> String {
        let short = |call: &Value| {
            assert!(call["failure"].is_null(), "{call}");
            let method = call["method"].as_str().unwrap().trim_start_matches("Node").trim_end_matches("Volume");
            format!("{}:{method}", call["host"].as_str().unwrap())
        };
        self.calls(handle).iter().map(short).collect::<Vec<_>>().join(" ")
    }

    pub async fn until_history_ends(&self, handle: &str, end: &str) {
        eventually(&format!("the calls for {handle} end with {end}"), || async {
            let history = self.history(handle);
            if history.ends_with(end) { Ok(()) } else { Err(history) }
        })
        .await;
    }

    /// Withholds the response to a method, or to `Attach`, until the result is dropped.
    pub fn hang(&self, handle: &str, method: &str) -> tempfile::NamedTempFile {
        tempfile::Builder::new()
            .prefix(&format!("{handle}.{method}.hang"))
            .rand_bytes(0)
            .tempfile_in(&self.dir)
            .unwrap()
    }

    /// Does the external attacher's part for ever, and checks that no staged volume is detached.
    pub async fn attach(&self) {
        let (client, mut poll) = (self.node.client(), tokio::time::interval(Duration::from_millis(250)));
        loop {
            poll.tick().await;
            // A case stops the master, so every request may fail.
            let Ok(list) = client.get(ATTACHMENTS).await else { continue };
            for attachment in list.json()["items"].as_array().into_iter().flatten() {
                let path = format!("{ATTACHMENTS}/{}", attachment["metadata"]["name"].as_str().unwrap());
                let host = &attachment["spec"]["nodeName"];
                let volume = attachment["spec"]["source"]["persistentVolumeName"].as_str().unwrap();
                if attachment["metadata"]["deletionTimestamp"].is_string() {
                    let last =
                        self.calls(volume).into_iter().rfind(|call| call["host"] == *host && call["failure"].is_null());
                    assert!(last.is_none_or(|call| call["method"] == "NodeUnstageVolume"), "{volume} is still staged");
                    let _ = client.patch(&path, "merge", &json!({"metadata": {"finalizers": null}})).await;
                } else if attachment["status"]["attached"] != true
                    && !self.dir.join(format!("{volume}.Attach.hang")).exists()
                {
                    let _ = client
                        .patch(&path, "merge", &json!({"metadata": {"finalizers": ["disks.test/attacher"]}}))
                        .await;
                    let status = json!({"status": {"attached": true, "attachmentMetadata": {"slot": host}}});
                    let _ = client.patch(&format!("{path}/status"), "merge", &status).await;
                }
            }
        }
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("----- drivers\n{}", std::fs::read_to_string(self.dir.join("drivers.log")).unwrap_or_default());
        }
    }
}
