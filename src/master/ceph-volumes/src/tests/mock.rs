//! A Ceph with at most one image, and a leader whose writes skip the pipeline.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use barque_api::world::World;
use barque_api::{Object, StatusError};
use barque_ceph::Runner;
use barque_controllers::provisioning::{CLAIMS, CLASSES};
use barque_master_core::ceph::Ceph;
use barque_process::run::RunError;
use barque_runtime::{Client, DutyContext, EventSource, LeaderToken, Write, WriteKind};
use barque_store::{Draft, Key, MemoryStore, Op, Record, RequestId, Snapshot, Store, Term, Txn};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::adoption;
use crate::plan::plan;
use crate::worker::Worker;

#[derive(Default)]
pub struct State {
    /// The image's size, if it exists.
    pub mib: Option<u64>,
    pub metadata: BTreeMap<String, String>,
    pub is_remnant: bool,
    /// Whatever opens the image for writing waits, and `rbd rm` needs the pool's trash object.
    pub is_full: bool,
    pub has_trash: bool,
    /// A subcommand's fixed output or exit status.
    pub fixed: BTreeMap<&'static str, Result<Value, i32>>,
    /// The call of this number takes effect, and then fails.
    pub interrupted: Option<usize>,
    pub calls: Vec<String>,
}

impl State {
    fn respond(&mut self, words: &[&str]) -> Result<Value, i32> {
        if let Some(fixed) = self.fixed.get(words[0]) {
            return fixed.clone();
        }
        match *words {
            ["fsid", ..] => return Ok(json!({"fsid": "f"})),
            ["info", ..] => return self.mib.map(|mib| json!({"id": "1f", "size": mib << 20, "features": []})).ok_or(2),
            ["image-meta", ..] if self.is_full => return Err(110),
            ["rm", ..] if self.is_full && !self.has_trash => return Err(2),
            ["create", _, "rbd_trash", ..] => self.has_trash = true,
            ["listomapkeys", ..] => {
                return Ok(self.metadata.keys().fold("size".to_owned(), |all, key| all + "\nmetadata_" + key).into());
            }
            ["getomapval", _, _, key, ..] => return Ok(self.metadata[&key["metadata_".len()..]].clone().into()),
            ["ls", ..] => return Ok(if self.is_remnant || self.mib.is_some() { json!(["pvc-a"]) } else { json!([]) }),
            ["diff", ..] => return Ok(json!([])),
            ["status", ..] => return Ok(json!({"watchers": [{}]})),
            ["image-meta", "list", ..] => return Ok(json!(self.metadata)),
            ["create", ..] if self.mib.is_some() || self.is_remnant => return Err(17),
            ["create" | "resize", _, size, ..] => self.mib = size["--size=".len()..size.len() - 1].parse().ok(),
            ["image-meta", "set", _, key, value, ..] => self.set(key, value),
            ["image-meta", "remove", _, key, ..] => drop(self.metadata.remove(key)),
            ["rm", ..] => (self.mib, self.is_remnant) = (None, false),
            ["osd", "blocklist", ..] => {}
            _ => panic!("unexpected call {words:?}"),
        }
        Ok(Value::Null)
    }

    pub fn set(&mut self, key: &str, value: &str) {
        self.metadata.insert(key.to_owned(), value.to_owned());
    }
}

#[derive(Default)]
pub struct Mock {
    state: Mutex<State>,
    store: Arc<MemoryStore>,
}

#[async_trait]
impl Runner for Mock {
    async fn output(&self, _: &str, arguments: &[String], _: &str, _: Duration) -> Result<String, RunError> {
        let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
        if words[1].ends_with("hung") {
            std::future::pending::<()>().await;
        }
        let mut state = self.state();
        state.calls.push(words[0].to_owned());
        let response = state.respond(&words);
        let response = if state.interrupted == Some(state.calls.len()) { Err(4) } else { response };
        response.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned)).map_err(|code| {
            RunError::Failed { status: ExitStatus::from_raw(code << 8), stdout: String::new(), stderr: String::new() }
        })
    }
}

fn merge(target: &mut Value, patch: Value) {
    let Value::Object(fields) = patch else {
        *target = patch;
        return;
    };
    for (key, value) in fields {
        merge(&mut target[key], value);
    }
}

#[async_trait]
impl Client for Mock {
    async fn write(&self, _: Term, _: EventSource, write: Write) -> Result<Arc<Record>, StatusError> {
        let patch = match write.kind {
            WriteKind::Create(object) => Value::Object(object.0),
            WriteKind::Patch(patch) => patch,
            WriteKind::Delete(_) => json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}),
            other => panic!("unexpected write {other:?}"),
        };
        self.patch(write.resource, &write.name, patch).await;
        Ok(self.get(write.resource, &write.name).unwrap())
    }

    async fn write_all(&self, _: Term, _: EventSource, _: Vec<Write>) -> Vec<Result<Arc<Record>, StatusError>> {
        Vec::new()
    }
}

pub fn key(resource: &str, name: &str) -> Key {
    Key::new(resource, if matches!(resource, CLAIMS | "secrets") { "kube-system" } else { "" }, name)
}

impl Mock {
    /// With the class `ceph` and its claim `a`.
    pub async fn start() -> Arc<Self> {
        let mock = Arc::new(Self::default());
        mock.patch("namespaces", "kube-system", json!({})).await;
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "barque.dev/rbd"});
        mock.patch(CLASSES, "ceph", class).await;
        mock.add_claim("a").await;
        mock
    }

    pub async fn add_claim(&self, name: &str) {
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"annotations": {"volume.kubernetes.io/storage-provisioner": "barque.dev/rbd"}},
            "spec": {"storageClassName": "ceph", "resources": {"requests": {"storage": "1G"}}},
        });
        self.patch(CLAIMS, name, claim).await;
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.store.view().snapshot()
    }

    pub fn get(&self, resource: &str, name: &str) -> Option<Arc<Record>> {
        self.snapshot().get(&key(resource, name)).cloned()
    }

    pub async fn commit(&self, op: Op) {
        let request_id = RequestId(World::system().new_request_id());
        let txn = Txn { request_id, actor_term: None, preconditions: Vec::new(), ops: vec![op] };
        self.store.propose(txn, Duration::from_mins(1)).await.unwrap();
    }

    /// Creates a missing object, with its name as its UID.
    pub async fn patch(&self, resource: &str, name: &str, patch: Value) {
        let stored = self.get(resource, name).map(|record| Value::Object(record.object().0.clone()));
        let mut value = stored.unwrap_or_else(|| json!({"metadata": {"name": name, "uid": name}}));
        merge(&mut value, patch);
        self.commit(Op::Put(key(resource, name), Draft::encode(&Object::from_value(value).unwrap()))).await;
    }

    pub fn ceph(self: &Arc<Self>) -> Ceph {
        let config = serde_json::from_value(json!({"monitors": ["mock"], "pool": "p", "keyFile": "k"})).unwrap();
        let mut ceph = Ceph::new(config, &"A".repeat(40)).unwrap();
        ceph.client = ceph.client.with_runner(self.clone());
        ceph
    }

    pub fn context(self: &Arc<Self>) -> DutyContext {
        let token = LeaderToken::new(Term(1), CancellationToken::new());
        DutyContext { store: self.store.clone(), client: self.clone(), token, world: World::system() }
    }

    /// Works as a new leader of an epoch until nothing is left. Returns the first error, or else "".
    pub async fn settle(self: &Arc<Self>, epoch: u32) -> String {
        for _ in 0..10 {
            let (snapshot, ceph) = (self.snapshot(), self.ceph());
            let ownership = adoption::ownership(&snapshot, epoch).unwrap().unwrap();
            let Some((name, task)) = plan(&snapshot, Some(&ceph.config), &ownership).unwrap().pop_first() else {
                return String::new();
            };
            let worker = Worker { context: self.context(), client: Some(ceph.client), ownership, name };
            if let Err(error) = worker.run(task.action).await {
                return error.to_string();
            }
        }
        panic!("the work does not end");
    }
}
