//! A life for each kind: every verb, every way to write and to read, with a
//! watch that looks on. Test suites for Kubernetes lead each kind through
//! something of this sort; `data/lives.yaml` says how objects look.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use barque_tests::case::{differences, fill_all};
use barque_tests::client::revision;
use barque_tests::{Client, Cluster, Event, Options, Response, eventually};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{FutureExt, StreamExt};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

/// Lives that are led at once.
const AT_ONCE: usize = 4;
/// How long an event may take.
const SOON: Duration = Duration::from_mins(1);
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const PATCHES: &[&str] = &["strategic-merge", "apply", "merge", "json"];
/// Keeps an object from going.
const HELD: &str = "life.example.com/held";

/// Where kinds differ in what nobody can see from their objects. The lists are
/// those of Kubernetes' own tests (`test/integration/apiserver/apidefinitions`).
mod customs {
    /// An update makes what is not there.
    pub const CREATED_BY_UPDATE: &[&str] = &[
        "clusterrolebindings",
        "clusterroles",
        "endpoints",
        "events",
        "leases",
        "limitranges",
        "rolebindings",
        "roles",
        "runtimeclasses",
        "services",
    ];
    /// Their names follow from what they are about.
    pub const NAMED_BY_CONTENT: &[&str] = &["apiservices", "customresourcedefinitions", "ipaddresses"];
    /// They have a status, but do not count changes of what they ask for.
    pub const WITHOUT_GENERATION: &[&str] = &[
        "apiservices",
        "certificatesigningrequests",
        "horizontalpodautoscalers",
        "namespaces",
        "nodes",
        "persistentvolumeclaims",
        "persistentvolumes",
        "podgroups",
        "resourceclaims",
        "resourcequotas",
        "servicecidrs",
        "services",
        "storageversionmigrations",
        "volumeattachments",
    ];
    /// Whoever may write their status may write labels along with it.
    pub const LABELLED_THROUGH_STATUS: &[&str] = &[
        "certificatesigningrequests",
        "cronjobs",
        "customresourcedefinitions",
        "daemonsets",
        "horizontalpodautoscalers",
        "ingresses",
        "jobs",
        "namespaces",
        "nodes",
        "persistentvolumeclaims",
        "persistentvolumes",
        "poddisruptionbudgets",
        "pods",
        "replicasets",
        "replicationcontrollers",
        "resourcequotas",
        "services",
        "statefulsets",
    ];
    /// Their dependents stay unless somebody says otherwise.
    pub const ORPHANING: &[&str] = &["jobs", "replicationcontrollers"];
}

fn yes() -> bool {
    true
}

/// See the head of `data/lives.yaml`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Kind {
    path: String,
    name: Option<String>,
    object: Value,
    change: Value,
    status: Option<Value>,
    #[serde(default = "yes")]
    echo: bool,
}

/// What discovery says of a kind.
#[derive(Debug, Clone)]
struct Known {
    kind: String,
    api_version: String,
    has_status: bool,
    verbs: BTreeSet<String>,
}

/// Every kind that can be made and listed, by path without the namespace.
async fn discover(client: &Client) -> BTreeMap<String, Known> {
    let mut known = BTreeMap::new();
    let groups = client.get("/apis").await.unwrap().expect(200).json();
    let versions = groups["groups"].as_array().unwrap().iter().flat_map(|group| group["versions"].as_array().unwrap());
    let mut paths = vec!["/api/v1".to_owned()];
    paths.extend(versions.map(|version| format!("/apis/{}", version["groupVersion"].as_str().unwrap())));
    for path in paths {
        let list = client.get(&path).await.unwrap().expect(200).json();
        let resources = list["resources"].as_array().unwrap();
        let names: BTreeSet<&str> = resources.iter().map(|resource| resource["name"].as_str().unwrap()).collect();
        for resource in resources {
            let name = resource["name"].as_str().unwrap();
            let verbs: BTreeSet<String> = serde_json::from_value(resource["verbs"].clone()).unwrap();
            if name.contains('/') || !verbs.contains("create") || !verbs.contains("list") {
                continue;
            }
            let entry = Known {
                kind: resource["kind"].as_str().unwrap().to_owned(),
                api_version: list["groupVersion"].as_str().unwrap().to_owned(),
                has_status: names.contains(format!("{name}/status").as_str()),
                verbs,
            };
            known.insert(format!("{path}/{name}"), entry);
        }
    }
    known
}

/// A request for a certificate, and a certificate, as objects hold them.
fn papers() -> (String, String) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let parameters = rcgen::CertificateParams::new(vec!["life.example.com".to_owned()]).unwrap();
    let request = parameters.serialize_request(&key).unwrap().pem().unwrap();
    let certificate = parameters.self_signed(&key).unwrap().pem();
    (STANDARD.encode(request), STANDARD.encode(certificate))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_lives() {
    let cluster = Cluster::start(Options::simulated(1)).await;
    let clients = Arc::new(cluster.clients());
    let text = std::fs::read_to_string(barque_tests::data("lives.yaml")).unwrap();
    let kinds: Vec<Kind> = serde_yaml::from_str(&text).unwrap();
    let known = discover(&clients[0]).await;
    let plain = |kind: &Kind| kind.path.replace("/namespaces/{ns}", "");
    let described: BTreeSet<String> = kinds.iter().map(plain).collect();
    let served: BTreeSet<String> = known.keys().cloned().collect();
    assert_eq!(described, served, "data/lives.yaml describes what is served");

    let namespace = cluster.namespace("lives").await;
    let (request, certificate) = papers();
    let words = BTreeMap::from([
        ("ns".to_owned(), namespace.clone()),
        ("csr".to_owned(), request),
        ("certificate".to_owned(), certificate),
    ]);
    let only = std::env::var("BARQUE_TEST_CASE").unwrap_or_default();
    let lives = kinds.iter().filter(|kind| kind.path.contains(&only)).map(|kind| {
        let life = Life::new(kind, known[&plain(kind)].clone(), &words, &clients);
        async move {
            let path = life.path.clone();
            let result =
                tokio::time::timeout(Duration::from_mins(4), AssertUnwindSafe(life.lead()).catch_unwind()).await;
            let problem = match result {
                Ok(Ok(())) => return None,
                Ok(Err(payload)) => payload.downcast_ref::<String>().cloned().unwrap_or_else(|| "panicked".to_owned()),
                Err(_) => "not done in time".to_owned(),
            };
            println!("{path}: {problem}");
            Some(format!("- {path}: {problem}"))
        }
    });
    let results: Vec<Option<String>> = futures::stream::iter(lives).buffer_unordered(AT_ONCE).collect().await;
    let problems: Vec<String> = results.iter().flatten().cloned().collect();
    assert!(!results.is_empty(), "nothing was tried");
    assert!(problems.is_empty(), "{} of {} kinds:\n{}", problems.len(), results.len(), problems.join("\n"));
}

/// One kind on its way.
struct Life {
    clients: Arc<Vec<Client>>,
    known: Known,
    /// The collection.
    path: String,
    name: String,
    label: String,
    object: Value,
    change: Value,
    status: Option<Value>,
    echo: bool,
}

impl Life {
    fn new(kind: &Kind, known: Known, words: &BTreeMap<String, String>, clients: &Arc<Vec<Client>>) -> Self {
        let fill = |value: &Value| fill_all(value, words);
        let text = |text: &str| fill(&json!(text)).as_str().unwrap().to_owned();
        let namespaced = kind.path.contains("{ns}");
        // Two versions may show the same objects.
        let version = known.api_version.replace(['.', '/'], "-");
        let name = if namespaced { format!("life-{version}") } else { "life-{ns}".to_owned() };
        let name = text(kind.name.as_ref().unwrap_or(&name));
        let label = format!("{}.{version}", words["ns"]);
        let mut object = fill(&kind.object);
        object["apiVersion"] = json!(known.api_version);
        object["kind"] = json!(known.kind);
        object["metadata"] = json!({"name": name, "labels": {"life": label}});
        assert_eq!(known.has_status, kind.status.is_some(), "{}: whether status has a door of its own", kind.path);
        Self {
            clients: Arc::clone(clients),
            known,
            path: text(&kind.path),
            name,
            label: format!("life%3D{label}"),
            object,
            change: fill(&kind.change),
            status: kind.status.as_ref().map(|status| json!({"status": fill(status)})),
            echo: kind.echo,
        }
    }

    /// Any master.
    fn client(&self) -> &Client {
        &self.clients[rand::random::<u32>() as usize % self.clients.len()]
    }

    fn own_path(&self) -> String {
        format!("{}/{}", self.path, self.name)
    }

    async fn read(&self, path: &str) -> Value {
        self.client().get(path).await.unwrap().expect(200).json()
    }

    async fn accept(&self, path: &str, accept: &str) -> Response {
        self.client().request(Method::GET, path).header("accept", accept).send().await.unwrap().expect(200)
    }

    async fn create(&self) -> Value {
        let path = format!("{}?fieldValidation=Strict", self.path);
        let created = self.client().post(&path, &self.object).await.unwrap().expect(201).json();
        same("created", &json!({"metadata": self.object["metadata"]}), &created);
        created
    }

    /// Deletes the object and waits until nothing holds it any more.
    async fn end(&self) {
        let _ = self.client().delete(&self.own_path()).await.unwrap().expect(200);
        self.gone().await;
    }

    async fn gone(&self) {
        eventually(&format!("{} is gone", self.own_path()), || async {
            let answer = self.client().get(&self.own_path()).await.map_err(|error| error.to_string())?;
            if answer.status == 404 { Ok(()) } else { Err(answer.text()) }
        })
        .await;
    }

    /// Writes what `change` makes of the newest version, as often as somebody
    /// else was quicker.
    async fn update(&self, door: &str, change: &Value) -> Value {
        let path = format!("{}{door}", self.own_path());
        eventually(&format!("an update of {path}"), || async {
            let mut object = self.read(&path).await;
            merge(&mut object, change);
            let answer = self.client().put(&path, &object).await.map_err(|error| error.to_string())?;
            if answer.status == 409 { Err(answer.text()) } else { Ok(answer.expect(200).json()) }
        })
        .await
    }

    /// The same as a patch of a kind.
    async fn patch(&self, door: &str, kind: &str, change: &Value) -> Value {
        let mut path = format!("{}{door}?fieldValidation=Strict", self.own_path());
        let mut body = change.clone();
        match kind {
            "json" => {
                let present = self.read(&self.own_path()).await;
                let add = |at: String, present: &Value, change: &Value| {
                    let mut whole = present.clone();
                    merge(&mut whole, change);
                    json!({"op": "add", "path": at, "value": whole})
                };
                let mut operations = Vec::new();
                for (field, value) in change.as_object().unwrap() {
                    if let Some(inside) = value.as_object().filter(|_| present[field].is_object()) {
                        // As a whole it would undo what a controller has written since, such as a node's `podCIDR`.
                        let parts = inside.iter();
                        operations.extend(
                            parts.map(|(name, value)| add(format!("/{field}/{name}"), &present[field][name], value)),
                        );
                    } else {
                        operations.push(add(format!("/{field}"), &present[field], value));
                    }
                }
                body = Value::Array(operations);
            }
            "apply" => {
                path.push_str("&fieldManager=life&force=true");
                merge(
                    &mut body,
                    &json!({"apiVersion": self.known.api_version, "kind": self.known.kind,
                    "metadata": {"name": self.name}}),
                );
            }
            _ => {}
        }
        self.client().patch(&path, kind, &body).await.unwrap().expect(200).json()
    }

    /// Whether a list of [`customs`] has this kind.
    fn is_in(&self, list: &[&str]) -> bool {
        list.contains(&self.path.rsplit('/').next().unwrap())
    }

    /// What kinds do in their own ways.
    async fn customs(&self) {
        let put = self.client().put(&self.own_path(), &self.object).await.unwrap();
        if self.is_in(customs::CREATED_BY_UPDATE) {
            let _ = put.expect(201);
            self.end().await;
        } else {
            let _ = put.expect(404);
        }
        if !self.is_in(customs::NAMED_BY_CONTENT) {
            let mut unnamed = self.object.clone();
            unnamed["metadata"] = json!({"generateName": "life-", "labels": self.object["metadata"]["labels"]});
            let made = self.client().post(&self.path, &unnamed).await.unwrap().expect(201).json();
            let name = made["metadata"]["name"].as_str().unwrap();
            assert!(name.starts_with("life-") && name.len() == 10, "a name made up: {name}");
            let _ = self.client().delete(&format!("{}/{name}", self.path)).await.unwrap().expect(200);
        }
        for propagation in ["", "Foreground"] {
            let mut held = self.object.clone();
            held["metadata"]["finalizers"] = json!([HELD]);
            if let Some(status) = &self.status {
                merge(&mut held, status);
            }
            let made = self.client().post(&self.path, &held).await.unwrap().expect(201).json();
            if let Some(status) = &self.status {
                let taken = differences(status, &made).is_empty();
                assert_eq!(taken, self.is_in(&["nodes"]), "whether a new object has the status it came with: {made}");
                let counted = made["metadata"]["generation"] == json!(1);
                assert_eq!(counted, !self.is_in(customs::WITHOUT_GENERATION), "whether changes are counted: {made}");
                let label = json!({"metadata": {"labels": {"through": "status"}}});
                let door = format!("{}/status", self.own_path());
                let shown = self.client().patch(&door, "merge", &label).await.unwrap().expect(200).json();
                let labelled = differences(&label, &shown).is_empty();
                assert_eq!(labelled, self.is_in(customs::LABELLED_THROUGH_STATUS), "a label through status: {shown}");
            }
            let wrong = json!({"metadata": {"labels": {"in@valid": "label"}}});
            let refused = self.client().patch(&self.own_path(), "merge", &wrong).await.unwrap().expect(422);
            assert!(refused.text().contains("metadata.labels"), "{}", refused.text());
            let path = format!("{}?propagationPolicy={propagation}", self.own_path());
            let going = self.client().delete(&path).await.unwrap().expect(200).json();
            let finalizers = going["metadata"]["finalizers"].as_array().unwrap();
            let has = |name: &str| finalizers.iter().any(|finalizer| finalizer == name);
            assert!(has(HELD), "{going}");
            let (orphans, waits) = (has("orphan"), has("foregroundDeletion"));
            let expected = if propagation.is_empty() {
                (self.is_in(customs::ORPHANING), false)
            } else {
                (false, !self.is_in(&["events"]))
            };
            assert_eq!((orphans, waits), expected, "what becomes of dependents after {propagation:?}");
            let free = json!({"metadata": {"finalizers": null}});
            let _ = self.client().patch(&self.own_path(), "merge", &free).await.unwrap().expect(200);
            self.gone().await;
        }
        eventually("no trace is left", || async {
            let list = self.read(&format!("{}?labelSelector={}", self.path, self.label)).await;
            if list["items"] == json!([]) { Ok(()) } else { Err(list.to_string()) }
        })
        .await;
    }

    async fn lead(self) {
        self.customs().await;
        let list = self.read(&format!("{}?labelSelector={}", self.path, self.label)).await;
        assert_eq!(list["items"], json!([]));
        let from = revision(&list);
        let watched = format!("{}?labelSelector={}&resourceVersion={from}", self.path, self.label);
        let mut watch = self.client().watch(&watched).await.unwrap();
        let mut lives = 0;

        // What a dry run shows, in protobuf, is a body of a new object.
        if self.echo {
            let shown = self.client().request(Method::POST, &format!("{}?dryRun=All", self.path)).json(&self.object);
            let shown = shown.header("accept", PROTOBUF).send().await.unwrap().expect(201);
            assert!(shown.body.starts_with(b"k8s\0"), "no protobuf: {}", shown.text());
            let made = self.client().request(Method::POST, &self.path).body(PROTOBUF, shown.body).send().await;
            same("from protobuf", &json!({"metadata": self.object["metadata"]}), &made.unwrap().expect(201).json());
        } else {
            self.create().await;
        }
        lives += 1;

        self.look().await;
        let before = revision(&self.read(&self.own_path()).await);
        let updated = self.update("", &self.change).await;
        same("updated", &self.change, &updated);
        assert!(revision(&updated) > before);
        if let Some(status) = &self.status {
            same("status updated", status, &self.update("/status", status).await);
        }
        for kind in PATCHES {
            self.end().await;
            self.create().await;
            lives += 1;
            let patched = self.patch("", kind, &self.change).await;
            same(&format!("{kind} patch"), &self.change, &patched);
            if let Some(status) = &self.status {
                let patched = self.patch("/status", kind, status).await;
                same(&format!("{kind} patch of the status"), status, &patched);
            }
        }

        if self.known.verbs.contains("deletecollection") {
            let collection = format!("{}?labelSelector={}", self.path, self.label);
            let _ = self.client().delete(&collection).await.unwrap().expect(200);
            self.gone().await;
        } else {
            self.end().await;
        }
        let mut ended = 0;
        let events = watch.until(SOON, |event| {
            ended += usize::from(event.kind == "DELETED");
            ended == lives
        });
        check_events(&events.await);
    }

    /// Every form in which an object and its list are shown.
    async fn look(&self) {
        let object = self.read(&self.own_path()).await;
        same("read", &self.object["metadata"], &object["metadata"]);
        let everywhere = match self.path.rsplit_once("/namespaces/") {
            Some((root, rest)) if rest.contains('/') => format!("{root}/{}", rest.rsplit_once('/').unwrap().1),
            _ => self.path.clone(),
        };
        for path in [&self.path, &everywhere] {
            let list = self.read(&format!("{path}?labelSelector={}", self.label)).await;
            assert_eq!(list["kind"], format!("{}List", self.known.kind));
            assert_eq!(list["items"].as_array().map(Vec::len), Some(1), "{path}: {list}");
            let named = format!("{path}?fieldSelector=metadata.name%3D{}&labelSelector={}", self.name, self.label);
            assert_eq!(self.read(&named).await["items"].as_array().map(Vec::len), Some(1));
        }
        for path in [self.own_path(), format!("{}?labelSelector={}", self.path, self.label)] {
            assert!(self.accept(&path, PROTOBUF).await.body.starts_with(b"k8s\0"));
            assert!(self.accept(&path, "application/yaml").await.text().contains(&self.name));
            let table = self.accept(&path, "application/json;as=Table;v=v1;g=meta.k8s.io").await.json();
            let columns = table["columnDefinitions"].as_array().unwrap().len();
            assert_eq!(table["rows"][0]["cells"].as_array().unwrap().len(), columns, "{table}");
            assert!(columns >= 2 && table["rows"].as_array().unwrap().len() == 1, "{table}");
            let kind = if path.contains('?') { "PartialObjectMetadataList" } else { "PartialObjectMetadata" };
            let partial = self.accept(&path, &format!("application/json;as={kind};v=v1;g=meta.k8s.io")).await.json();
            assert_eq!(partial["kind"], kind);
        }
    }
}

/// Holds an answer against what it has to say; conditions may have others
/// beside them.
#[track_caller]
fn same(what: &str, expected: &Value, actual: &Value) {
    let mut expected = expected.clone();
    let conditions = expected["status"].as_object_mut().and_then(|status| status.remove("conditions"));
    for condition in conditions.iter().flat_map(|list| list.as_array().unwrap()) {
        // Controllers have some of their own beside it.
        let all = actual["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
        let there = all.iter().any(|other| differences(condition, other).is_empty());
        assert!(there, "{what}: no condition {condition} in {actual}");
    }
    if expected["status"].is_null() {
        expected.as_object_mut().unwrap().remove("status");
    }
    let problems = differences(&expected, actual);
    assert!(problems.is_empty(), "{what}: {}; in {actual}", problems.join("; "));
}

/// RFC 7386.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    let target = target.as_object_mut().unwrap();
    for (name, value) in patch {
        if value.is_null() {
            target.remove(name);
        } else {
            merge(target.entry(name).or_insert(Value::Null), value);
        }
    }
}

/// One life after the other, each from its beginning to its end.
fn check_events(events: &[Event]) {
    let mut alive = false;
    let mut last = 0;
    for event in events {
        let fits = match event.kind.as_str() {
            "ADDED" => !std::mem::replace(&mut alive, true),
            "MODIFIED" => alive,
            "DELETED" => std::mem::replace(&mut alive, false),
            _ => false,
        };
        let story = || events.iter().map(|event| event.kind.as_str()).collect::<Vec<_>>().join(" ");
        assert!(fits, "events that do not follow each other: {}", story());
        assert!(event.revision() > last, "revisions that go back: {}", story());
        last = event.revision();
    }
    assert!(!alive);
}
