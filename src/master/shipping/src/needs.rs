//! Who needs a shipped image. Its name is searched for in the stored JSON, so it is found in any field, also of
//! a custom resource. Only objects of the image's own namespace count: no team can keep another's image.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::LazyLock;

use barque_api::Object;
use barque_images::shipped::{Name, REGISTRY};
use barque_store::tables::registry::{RELEASE_CONTENTS, RELEASE_HOOKS, WORKLOAD_ROLLBACKS};
use barque_store::{Record, Snapshot};
use regex::bytes::Regex;
use serde_json::Value;

/// The workloads that users write and that last.
pub const TEMPLATED: [&str; 4] = ["deployments.apps", "statefulsets.apps", "daemonsets.apps", "cronjobs.batch"];
const WORKLOADS: [&str; 10] = [
    "pods",
    "podtemplates",
    "replicationcontrollers",
    "deployments.apps",
    "replicasets.apps",
    "statefulsets.apps",
    "daemonsets.apps",
    "controllerrevisions.apps",
    "jobs.batch",
    "cronjobs.batch",
];
/// The name of each is the storage name of its objects.
const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";
const MAX_USERS: usize = 5;
/// From a Pod to its CronJob or Deployment.
const MAX_OWNERS: usize = 2;

static NAMES: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = format!("{}/[a-z0-9-]+/[a-z0-9._-]+:[0-9a-f]+", regex::escape(REGISTRY));
    Regex::new(&pattern).expect("the pattern is valid")
});

/// An image that is not in it is unneeded.
pub type Needs = BTreeMap<Name, Need>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Need {
    /// The workloads that run it or will, such as `deployment/web`.
    pub current: BTreeSet<String>,
    /// Those that have finished, or need it only for a rollback or a hook, such as `release/shop`.
    pub history: BTreeSet<String>,
    /// The nodes of its Pods that have not finished.
    pub nodes: BTreeSet<String>,
}

impl Need {
    /// A few of them, the current ones first.
    pub fn users(&self) -> Vec<String> {
        self.current.iter().chain(self.history.difference(&self.current)).take(MAX_USERS).cloned().collect()
    }
}

/// The needed images of these namespaces, whether they have a record or not. Without a namespace it reads nothing.
pub fn of(snapshot: &Snapshot, namespaces: &BTreeSet<&str>) -> Needs {
    let mut needs = Needs::new();
    if namespaces.is_empty() {
        return needs;
    }
    let mut resources: Vec<&str> = WORKLOADS.to_vec();
    resources.extend(snapshot.list(DEFINITIONS, None).map(|record| &*record.key().object.name));
    for resource in resources {
        for &namespace in namespaces {
            for record in snapshot.list(resource, Some(namespace)) {
                add_object(&mut needs, snapshot, record);
            }
        }
    }
    // A release may be recorded in another namespace than its objects.
    for record in snapshot.list(RELEASE_CONTENTS.resource, None).chain(snapshot.list(RELEASE_HOOKS.resource, None)) {
        let Ok(names) = record.outline(names_in_revision);
        let release = record.key().object.name.split('.').nth(1).unwrap_or_default();
        for name in names.iter().filter(|name| namespaces.contains(name.namespace())) {
            needs.entry(name.clone()).or_default().history.insert(format!("release/{release}"));
        }
    }
    needs
}

/// Those of one namespace, or of any.
pub fn names_in(json: &[u8], namespace: Option<&str>) -> BTreeSet<Name> {
    let names = NAMES.find_iter(json).filter_map(|it| String::from_utf8_lossy(it.as_bytes()).parse::<Name>().ok());
    names.filter(|name| namespace.is_none_or(|it| it == name.namespace())).collect()
}

fn add_object(needs: &mut Needs, snapshot: &Snapshot, record: &Record) {
    let (resource, namespace) = (&*record.key().resource, Some(&*record.key().object.namespace));
    let mut names = names_in(record.bytes(), namespace);
    if let Some(rollback) = snapshot.find(WORKLOAD_ROLLBACKS.resource, "", record.uid()) {
        names.extend(names_in(rollback.bytes(), namespace));
    }
    if names.is_empty() {
        return;
    }
    let object = record.object_once();
    let spec = object.get(&["spec"]).filter(|_| !is_over(resource, &object));
    let current = spec.map(|spec| names_in(spec.to_string().as_bytes(), namespace)).unwrap_or_default();
    let (user, node) = (workload(snapshot, &object), object.text(&["spec", "nodeName"]));
    for name in names {
        let is_current = current.contains(&name);
        let need = needs.entry(name).or_default();
        let users = if is_current { &mut need.current } else { &mut need.history };
        users.insert(user.clone());
        if is_current && resource == "pods" && !node.is_empty() {
            need.nodes.insert(node.to_owned());
        }
    }
}

fn is_over(resource: &str, object: &Object) -> bool {
    match resource {
        "pods" => matches!(object.text(&["status", "phase"]), "Succeeded" | "Failed"),
        "jobs.batch" => object.has_condition("Complete", "True") || object.has_condition("Failed", "True"),
        "replicasets.apps" => object.integer(&["spec", "replicas"]) == Some(0),
        _ => false,
    }
}

/// What a user knows an object by: its controller's controller, if it has one.
fn workload(snapshot: &Snapshot, object: &Object) -> String {
    let (mut kind, mut name) = (object.kind().to_owned(), object.name().to_owned());
    let mut controller = object.controller();
    for _ in 0..MAX_OWNERS {
        let Some(owner) = controller else { break };
        (kind, name) = (owner.kind, owner.name);
        let resource = match kind.as_str() {
            "ReplicaSet" => "replicasets.apps",
            "Job" => "jobs.batch",
            _ => break,
        };
        controller = snapshot.find(resource, object.namespace(), &name).and_then(|it| it.object_once().controller());
    }
    format!("{}/{name}", kind.to_lowercase()).replace(char::is_control, " ")
}

/// In a revision's changes or hooks. The record keeps the result, so a long history is read once.
fn names_in_revision(record: &Record) -> Result<BTreeSet<Name>, Infallible> {
    let all = names_in(record.bytes(), None);
    if all.is_empty() {
        return Ok(all);
    }
    let value = record.field(&["value"]).unwrap_or(Value::Null);
    // A form that a later version has written keeps all that it names.
    let Some(items) = value.as_array().or_else(|| value["objects"].as_array()) else { return Ok(all) };
    let names = items.iter().flat_map(|item| {
        let places = [&item["member"]["namespace"], &item["metadata"]["namespace"], &value["namespace"]];
        names_in(item.to_string().as_bytes(), places.into_iter().filter_map(Value::as_str).find(|it| !it.is_empty()))
    });
    Ok(names.collect())
}
