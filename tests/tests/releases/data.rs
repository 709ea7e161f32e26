//! A master starts on a release's data directory or backup, and serves what that release served.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use barque_tests::eventually;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::Child;

use super::master::Master;
use super::{barque, entries, read, releases};

#[derive(Deserialize)]
struct Expected {
    level: u32,
    lists: BTreeMap<String, Vec<Value>>,
    watch: String,
    events: Vec<Value>,
    retries: Vec<Retry>,
    /// Lists at revisions that watches no longer reach; `None` if expired.
    #[serde(default)]
    archived: BTreeMap<String, Option<Value>>,
    /// What routes show of internal records, such as releases and settings. They may have gained fields.
    #[serde(default)]
    records: BTreeMap<String, Value>,
    /// Lists of records that a restore onto new machines drops, such as unfinished operations, by path and field.
    #[serde(default, rename = "machineRecords")]
    machine_records: BTreeMap<String, BTreeMap<String, Vec<Value>>>,
}

impl Expected {
    /// Up to 0.4.0, responses lacked the keys that Kubernetes sends when they are unset.
    fn add_unset_keys(&mut self) {
        let add = |object: &mut Value, key: &str, value: Value| {
            object.as_object_mut().unwrap().entry(key).or_insert(value);
        };
        for (path, items) in &mut self.lists {
            for item in items {
                match path.as_str() {
                    "/api/v1/events" => add(item, "eventTime", Value::Null),
                    "/apis/events.k8s.io/v1/events" => {
                        let time = item["deprecatedFirstTimestamp"].as_str().map(|time| time.replace('Z', ".000000Z"));
                        add(item, "eventTime", json!(time));
                    }
                    "/apis/discovery.k8s.io/v1/endpointslices" => {
                        add(item, "endpoints", Value::Null);
                        add(item, "ports", Value::Null);
                    }
                    "/api/v1/pods" => {
                        let conditions = item.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
                        for condition in conditions.into_iter().flatten() {
                            add(condition, "lastProbeTime", Value::Null);
                        }
                    }
                    _ => {}
                }
            }
        }
    }

    /// That of a revision which no leader watches is not stored, so its wording may change.
    fn drop_computed_messages(&mut self) {
        let revisions =
            self.records.get_mut("/barque/v1/releases/default").and_then(|list| list["items"].as_array_mut());
        for revision in revisions.into_iter().flatten().filter(|revision| revision["phase"] == "Progressing") {
            revision.as_object_mut().unwrap().remove("message");
        }
    }

    /// A restore of the cluster annotates each Node as awaited, and cancels a volume's restore that was copying.
    fn allow_for_restore(&mut self) {
        for path in ["/api/v1/nodes", "/api/v1/persistentvolumes"] {
            let mut items = self.lists.remove(path).unwrap();
            for item in &mut items {
                let metadata = &mut item["metadata"];
                metadata["annotations"]["barque.dev/restore"] = Value::Null;
                metadata
                    .as_object_mut()
                    .unwrap()
                    .retain(|name, _| name != "resourceVersion" && name != "managedFields");
            }
            self.records.insert(path.to_owned(), json!({"items": items}));
        }
        if let Some(backups) = self.records.get_mut("/barque/v1/volume-backups") {
            for claim in backups["items"].as_array_mut().unwrap() {
                claim["restore"] = Value::Null;
            }
        }
    }
}

/// A write with an idempotency key.
#[derive(Deserialize)]
struct Retry {
    key: String,
    body: Value,
    response: Value,
}

/// All but the master's identity Lease, which it replaces at every start.
fn lasting(items: &[Value]) -> Vec<&Value> {
    items.iter().filter(|item| item["metadata"]["labels"]["apiserver.kubernetes.io/identity"].is_null()).collect()
}

/// Whether `now` has all that `then` has, with arrays of the same length.
fn includes(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, value)| includes(&now[name], value)),
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| includes(new, old))
        }
        _ => now == then,
    }
}

/// Those of all releases, and of feature levels that no release has yet.
fn archives() -> Vec<PathBuf> {
    let all = releases().into_iter().chain(Some(barque_tests::data("unreleased")).filter(|dir| dir.exists()));
    all.flat_map(|release| entries(&release.join("masters"))).collect()
}

struct Fixture {
    master: Master,
    expected: Expected,
}

impl Fixture {
    async fn unpack(archive: &Path) -> Self {
        let master = Master::unpack(archive).await;
        let mut expected: Expected = serde_json::from_str(&read(master.home(), "expected.json")).unwrap();
        expected.add_unset_keys();
        expected.drop_computed_messages();
        Self { master, expected }
    }

    /// Without controllers, which would change objects. What `defaults` implies is overridden, or the master would
    /// record it in a new version of the settings.
    async fn start(&self, more: &str) -> Child {
        self.master
            .start(&format!("--set duties=[sessions],ingress.enabled=false,loadBalancers.enabled=false {more}"))
            .await
    }

    async fn get(&self, path: &str) -> Value {
        self.master.client.get(path).await.unwrap().expect(200).json()
    }

    /// The lists may have more items: the second CA of [`Master::unpack`] counts as an unfinished rotation.
    async fn check_machine_records(&self) {
        for (path, lists) in &self.expected.machine_records {
            let served = self.get(path).await;
            for (field, items) in lists {
                let now = served[field].as_array().unwrap();
                for then in items {
                    assert!(now.iter().any(|item| includes(item, then)), "{path}: {served} lacks {then}");
                }
            }
        }
    }

    async fn check_objects(&self) {
        for (path, items) in &self.expected.lists {
            let served = self.get(path).await;
            assert_eq!(lasting(served["items"].as_array().unwrap()), lasting(items), "{path}");
        }
        for (path, recorded) in &self.expected.records {
            let served = self.get(path).await;
            assert!(includes(&served, recorded), "{path}: {served}, was {recorded}");
        }
        for retry in &self.expected.retries {
            let request = self.master.client.request(Method::POST, "/api/v1/namespaces/default/configmaps");
            let response = request.header("idempotency-key", &retry.key).json(&retry.body).send().await.unwrap();
            assert_eq!(response.expect(201).json(), retry.response);
        }
    }

    async fn check_history(&self) {
        for (path, items) in &self.expected.archived {
            match items {
                Some(items) => assert_eq!(self.get(path).await["items"], *items, "{path}"),
                None => assert_eq!(self.master.client.get(path).await.unwrap().status, 410, "{path}"),
            }
        }
        eventually("a watch replays the history", || async {
            let text =
                self.master.client.get(&format!("{}&timeoutSeconds=1", self.expected.watch)).await.unwrap().text();
            let events: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            if events == self.expected.events { Ok(()) } else { Err(text) }
        })
        .await;
    }
}

#[tokio::test]
async fn data_directories_open_with_all_objects_and_history() {
    let (mut recorded, mut supported) = (0, 0);
    for archive in archives() {
        let fixture = Fixture::unpack(&archive).await;
        recorded = u64::from(fixture.expected.level).max(recorded);
        // Held at its feature level first, and then free to rise.
        for more in [format!("--set storage.maxFeatureLevel={}", fixture.expected.level), String::new()] {
            let mut master = fixture.start(&more).await;
            eventually("the feature level is the highest allowed", || async {
                let status = fixture.get("/barque/v1/cluster").await;
                if status["featureLevel"] == status["members"][0]["featureLevel"] { Ok(()) } else { Err(status) }
            })
            .await;
            supported = fixture.get("/barque/v1/cluster").await["featureLevel"].as_u64().unwrap().max(supported);
            fixture.check_objects().await;
            fixture.check_machine_records().await;
            fixture.check_history().await;
            master.kill().await.unwrap();
        }
    }
    assert_eq!(recorded, supported, "the newest feature level has no fixture: see docs/internals/packaging.md");
}

#[tokio::test]
async fn backups_restore_with_all_objects() {
    for archive in archives() {
        let mut fixture = Fixture::unpack(&archive).await;
        fixture.expected.allow_for_restore();
        let home = fixture.master.home();
        let recovery_key = home.join("recovery.key").exists().then_some("--recovery-key recovery.key");
        // If the cluster has no encryption keys, nothing but its recovery key opens the backup.
        let only_key = recovery_key.filter(|_| !read(home, "server.yaml").contains("encryptionKeys"));
        let keys = only_key.unwrap_or("--encryption-keys pki/encryption.keys");
        barque(home, &format!("cluster backup verify backup {keys}")).await.unwrap();
        for key in only_key.is_none().then_some("").into_iter().chain(recovery_key) {
            fs::remove_dir_all(home.join("data")).unwrap();
            barque(home, &format!("restore --from backup {key} {}", fixture.master.arguments())).await.unwrap();
            let mut master = fixture.start("").await;
            fixture.check_objects().await;
            master.kill().await.unwrap();
        }
    }
}
