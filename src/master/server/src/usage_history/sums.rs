//! One sample for each node and workload, from a snapshot and the nodes' new reports. No I/O.

use std::collections::HashMap;

use barque_admin::usage::{Amounts, Sample};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_api::kinds::resources::{self, amounts, pod_limits, pod_requests};
use barque_api::validation::Fields as _;
use barque_proto::v1::{ContainerUsage, NodeUsage, PodUsage};
use barque_runtime::Alike;
use barque_store::{Record, Snapshot};
use serde_json::{Value, json};

const RESOURCES: [&str; 2] = ["cpu", "memory"];
const DEPLOYMENT_REVISION: &str = "deployment.kubernetes.io/revision";

/// A Pod's requests and limit for each of [`RESOURCES`].
pub type Declared = [Amounts; 2];

/// The key of a workload's series. A recreated workload has another uid, and the namespace is what a reader is
/// authorized for.
pub fn workload_key(namespace: &str, uid: &str) -> String {
    format!("{namespace}/{uid}")
}

/// Samples that lack only their time and period.
pub struct Sums {
    /// By name.
    pub nodes: HashMap<String, Sample>,
    /// By [`workload_key`].
    pub workloads: HashMap<String, Sample>,
}

/// `alike` spares decoding each Pod, also in later calls.
pub fn of(snapshot: &Snapshot, reports: &[&NodeUsage], alike: &mut Alike<Declared>) -> Sums {
    // By node too: a node's word counts only for its own Pods.
    let mut measured: HashMap<(&str, &str), &PodUsage> = HashMap::new();
    for report in reports {
        measured.extend(report.pods.iter().map(|pod| ((report.node_name.as_str(), pod.uid.as_str()), pod)));
    }
    let mut sums = Sums { nodes: node_samples(snapshot, reports), workloads: HashMap::new() };
    let mut owners = Owners::new(snapshot);
    for record in snapshot.list("pods", None) {
        let Some((pod, declared)) = alike.get(record, declared_by) else { continue };
        if matches!(pod.phase.as_str(), "Succeeded" | "Failed") {
            continue;
        }
        let usage = measured.get(&(pod.node_name.as_str(), record.uid())).copied();
        let count = |sample: &mut Sample| {
            sample.running += u32::from(usage.is_some() || pod.phase == "Running");
            sample.measured += u32::from(usage.is_some());
        };
        if let Some(node) = sums.nodes.get_mut(&pod.node_name) {
            count(node);
            for (sum, own) in [&mut node.cpu, &mut node.memory].into_iter().zip(declared) {
                if let Some(sum) = sum {
                    sum.requests = sum.requests.saturating_add(own.requests);
                }
            }
        }
        let owner = pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        let Some(workload) = owner.and_then(|owner| owners.workload(&record.key().object.namespace, owner)) else {
            continue;
        };
        let sample = sums.workloads.entry(workload.key.clone()).or_default();
        sample.revision = workload.revision;
        count(sample);
        if let Some(usage) = usage {
            let used =
                |figure: fn(&ContainerUsage) -> u64| usage.containers.iter().map(figure).fold(0, u64::saturating_add);
            sample.cpu = Some(add(sample.cpu, used(|container| container.cpu_nanocores), declared[0]));
            sample.memory = Some(add(sample.memory, used(|container| container.memory_bytes), declared[1]));
        }
    }
    sums
}

fn add(sum: Option<Amounts>, used: u64, declared: Amounts) -> Amounts {
    let sum = sum.unwrap_or(Amounts { used: 0, requests: 0, limit: Some(0) });
    let limit = sum.limit.zip(declared.limit).map(|(sum, own)| sum.saturating_add(own));
    Amounts { used: sum.used.saturating_add(used), requests: sum.requests.saturating_add(declared.requests), limit }
}

/// Without what their Pods add.
fn node_samples(snapshot: &Snapshot, reports: &[&NodeUsage]) -> HashMap<String, Sample> {
    let reports: HashMap<&str, &NodeUsage> =
        reports.iter().map(|report| (report.node_name.as_str(), *report)).collect();
    let mut samples = HashMap::new();
    for node in snapshot.list("nodes", None) {
        let name: &str = &node.key().object.name;
        let mut sample = Sample::default();
        if let Some(report) = reports.get(name) {
            let allocatable = amounts(&node.field(&["status", "allocatable"]).unwrap_or_default());
            sample.cpu = Some(Amounts { used: report.cpu_nanocores, requests: 0, limit: amount(&allocatable, "cpu") });
            sample.memory =
                Some(Amounts { used: report.memory_bytes, requests: 0, limit: amount(&allocatable, "memory") });
        }
        samples.insert(name.to_owned(), sample);
    }
    samples
}

/// In the units of a [`Sample`]. Zero is none, as Kubernetes reads a limit of zero.
fn amount(list: &resources::Amounts, resource: &str) -> Option<u64> {
    let quantity = list.get(resource)?;
    let units = if resource == "cpu" { quantity.milli_value().saturating_mul(1_000_000) } else { quantity.value() };
    u64::try_from(units).ok().filter(|units| *units > 0)
}

fn declared_by(pod: &Pod) -> Declared {
    let mut spec = json!(pod.spec);
    let requests = pod_requests(&spec);
    // Init containers other than sidecars have ended by the time that the Pod runs.
    if let Some(Value::Array(containers)) = spec.get_mut("initContainers") {
        containers.retain(|container| container.text("restartPolicy") == "Always");
    }
    let limits = pod_limits(&spec);
    RESOURCES.map(|resource| {
        let has_limit = |holder: &Value| amount(&amounts(holder.at("resources").at("limits")), resource).is_some();
        let is_limited =
            has_limit(&spec) || spec.list("containers").iter().chain(spec.list("initContainers")).all(has_limit);
        Amounts {
            used: 0,
            requests: amount(&requests, resource).unwrap_or(0),
            limit: amount(&limits, resource).filter(|_| is_limited),
        }
    })
}

struct Workload {
    key: String,
    revision: Option<u32>,
}

/// Finds the workloads of Pods, once for all that have the same controller.
struct Owners<'a> {
    snapshot: &'a Snapshot,
    /// The newest ControllerRevision of each workload, by its key.
    revisions: HashMap<String, u32>,
    /// By the key of the Pod's controller.
    found: HashMap<String, Option<Workload>>,
}

impl<'a> Owners<'a> {
    fn new(snapshot: &'a Snapshot) -> Self {
        let mut revisions: HashMap<String, u32> = HashMap::new();
        for record in snapshot.list("controllerrevisions.apps", None) {
            let number = record.field(&["revision"]).and_then(|number| u32::try_from(number.as_u64()?).ok());
            let (Some(owner), Some(number)) = (controller_of(record), number) else { continue };
            let newest = revisions.entry(workload_key(&record.key().object.namespace, &owner.uid)).or_default();
            *newest = number.max(*newest);
        }
        Self { snapshot, revisions, found: HashMap::new() }
    }

    fn workload(&mut self, namespace: &str, owner: &OwnerReference) -> Option<&Workload> {
        let (snapshot, revisions) = (self.snapshot, &self.revisions);
        let find = |key: &String| match owner.kind.as_str() {
            "ReplicaSet" => deployment_of(snapshot, namespace, owner),
            "StatefulSet" | "DaemonSet" | "Job" => {
                Some(Workload { key: key.clone(), revision: revisions.get(key).copied() })
            }
            _ => None,
        };
        self.found.entry(workload_key(namespace, &owner.uid)).or_insert_with_key(find).as_ref()
    }
}

fn deployment_of(snapshot: &Snapshot, namespace: &str, replica_set: &OwnerReference) -> Option<Workload> {
    let find = |resource: &str, owner: &OwnerReference| {
        snapshot.find(resource, namespace, &owner.name).filter(|record| record.uid() == owner.uid)
    };
    let deployment = find("deployments.apps", &controller_of(find("replicasets.apps", replica_set)?)?)?;
    let revision = deployment.text(&["metadata", "annotations", DEPLOYMENT_REVISION]).parse().ok();
    Some(Workload { key: workload_key(namespace, deployment.uid()), revision })
}

fn controller_of(record: &Record) -> Option<OwnerReference> {
    let owners: Vec<OwnerReference> = serde_json::from_value(record.field(&["metadata", "ownerReferences"])?).ok()?;
    owners.into_iter().find(|owner| owner.controller == Some(true))
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};

    use super::*;

    /// Its uid is its name.
    fn object(name: &str, owner: Option<(&str, &str)>, mut rest: Value) -> Value {
        rest["metadata"]["name"] = json!(name);
        rest["metadata"]["uid"] = json!(name);
        if let Some((kind, owner)) = owner {
            rest["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": owner, "controller": true}]);
        }
        rest
    }

    fn pod(name: &str, owner: (&str, &str), node: &str, phase: &str) -> (&'static str, Value) {
        let resources = json!({"requests": {"cpu": "1m", "memory": "10"}, "limits": {"memory": "100"}});
        let spec = json!({"nodeName": node, "containers": [{"name": "main", "resources": resources}]});
        ("pods", object(name, Some(owner), json!({"spec": spec, "status": {"phase": phase}})))
    }

    fn report(node: &str, pods: &[&str]) -> NodeUsage {
        let container = ContainerUsage { cpu_nanocores: 3, memory_bytes: 7, ..ContainerUsage::default() };
        let pod = |uid: &&str| PodUsage {
            uid: (*uid).to_owned(),
            containers: vec![container.clone()],
            ..PodUsage::default()
        };
        let pods = pods.iter().map(pod).collect();
        NodeUsage { node_name: node.into(), cpu_nanocores: 50, memory_bytes: 60, pods, ..NodeUsage::default() }
    }

    #[test]
    fn sums_span_a_rollout_and_say_what_they_lack() {
        let node = json!({"status": {"allocatable": {"cpu": "2", "memory": "1Ki"}}});
        let annotated = json!({"metadata": {"annotations": {DEPLOYMENT_REVISION: "2"}}});
        let objects = [
            ("nodes", object("up", None, node.clone())),
            ("nodes", object("silent", None, node)),
            ("deployments.apps", object("web", None, annotated)),
            ("replicasets.apps", object("old", Some(("Deployment", "web")), json!({}))),
            ("replicasets.apps", object("new", Some(("Deployment", "web")), json!({}))),
            ("controllerrevisions.apps", object("db-a", Some(("StatefulSet", "db")), json!({"revision": 3}))),
            ("controllerrevisions.apps", object("db-b", Some(("StatefulSet", "db")), json!({"revision": 2}))),
            pod("old-1", ("ReplicaSet", "old"), "up", "Running"),
            pod("old-2", ("ReplicaSet", "old"), "up", "Failed"),
            pod("new-1", ("ReplicaSet", "new"), "up", "Running"),
            pod("new-2", ("ReplicaSet", "new"), "silent", "Running"),
            pod("new-3", ("ReplicaSet", "new"), "up", "Pending"),
            pod("db-0", ("StatefulSet", "db"), "silent", "Running"),
        ];
        let mut snapshot = Snapshot::default();
        for (resource, value) in objects {
            let object = Object::from_value(value).unwrap();
            let key = Key::new(resource, if resource == "nodes" { "" } else { "shop" }, object.name());
            snapshot.stage(&Op::Put(key, Draft::encode(&object)));
        }
        let sums = of(&snapshot, &[&report("up", &["old-1", "new-1", "db-0"])], &mut Alike::default());

        let web = sums.workloads["shop/web"];
        assert_eq!((web.measured, web.running, web.revision), (2, 3, Some(2)));
        assert_eq!(web.cpu, Some(Amounts { used: 6, requests: 2_000_000, limit: None }));
        assert_eq!(web.memory, Some(Amounts { used: 14, requests: 20, limit: Some(200) }));
        let db = sums.workloads["shop/db"];
        assert_eq!((db.measured, db.running, db.revision, db.cpu, db.memory), (0, 1, Some(3), None, None));
        assert_eq!(sums.nodes["up"].cpu, Some(Amounts { used: 50, requests: 3_000_000, limit: Some(2_000_000_000) }));
        assert_eq!(sums.nodes["up"].memory, Some(Amounts { used: 60, requests: 30, limit: Some(1_024) }));
        assert_eq!((sums.nodes["silent"].running, sums.nodes["silent"].memory), (2, None));
    }

    #[test]
    fn a_pod_has_a_limit_only_if_all_that_runs_in_it_has_one() {
        let limited = json!({"name": "a", "resources": {"limits": {"memory": "100"}}});
        let (free, sidecar) = (json!({"name": "b"}), json!({"name": "b", "restartPolicy": "Always"}));
        for (spec, expected) in [
            (json!({"containers": [limited, limited]}), Some(200)),
            (json!({"containers": [limited, free]}), None),
            (json!({"containers": [limited], "initContainers": [free]}), Some(100)),
            (json!({"containers": [limited], "initContainers": [sidecar]}), None),
            (json!({"containers": [free], "resources": {"limits": {"memory": "300"}}}), Some(300)),
        ] {
            let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
            assert_eq!(declared_by(&pod)[1].limit, expected, "{spec}");
        }
    }
}
