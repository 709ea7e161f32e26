//! Which images must be on which nodes before an update, and what a failure means. Pure.

use std::collections::BTreeMap;

use barque_admin::images::{TagQuery, TagSource};
use barque_admin::routes::releases::status::selects;
use barque_api::uniqueness::forbids_surge;
use barque_api::validation::Fields as _;
use barque_compose::Inspection;
use barque_images::Reference;
use barque_images::shipped::Name;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::probe::Outcome;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Whether an update of this object may stop a Pod before the one that replaces it is ready.
pub fn stops_first(workload: &Value) -> bool {
    let spec = &workload["spec"];
    if workload["apiVersion"] != "apps/v1" || spec["replicas"] == 0 || spec["updateStrategy"]["type"] == "OnDelete" {
        return false;
    }
    let annotations = BTreeMap::<String, String>::deserialize(&spec["template"]["metadata"]["annotations"]).ok();
    let is_unique = forbids_surge(annotations.as_ref());
    let is_zero = |surge: &Value| *surge == 0 || *surge == "0%";
    match workload.text("kind") {
        "StatefulSet" => true,
        "DaemonSet" => spec["updateStrategy"]["rollingUpdate"].given("maxSurge").is_none_or(is_zero),
        "Deployment" if !spec.flag("paused") => {
            let (rolling, replicas) = (&spec["strategy"]["rollingUpdate"], spec.int("replicas").unwrap_or(1));
            is_unique
                || spec["strategy"]["type"] == "Recreate"
                || is_zero(&rolling["maxSurge"])
                || rolling["maxUnavailable"] == "100%"
                || rolling.int("maxUnavailable").is_some_and(|count| count >= replicas)
        }
        _ => false,
    }
}

/// Whether it is an object from which Pods get the credentials of registries.
pub fn is_login(object: &Value) -> bool {
    object["kind"] == "ServiceAccount"
        || (object["kind"] == "Secret" && object.text("type").starts_with("kubernetes.io/docker"))
}

/// Whether the Pods of a workload may pull with this object.
pub fn pulls_with(workload: &Value, object: &Value) -> bool {
    let account = template(workload)["serviceAccountName"].as_str().unwrap_or("default");
    is_login(object) && (object["kind"] == "Secret" || object["metadata"]["name"] == account)
}

fn template(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    spec.list("initContainers").iter().chain(spec.list("containers"))
}

fn has_image(spec: &Value, container: &Value) -> bool {
    containers(spec).any(|it| it["image"] == container["image"])
}

pub fn is_shipped(container: &Value) -> bool {
    container.text("image").parse::<Reference>().is_ok_and(|image| Name::is_claimed_by(&image))
}

/// Whether a Pod runs a shipped image where `container` has none.
pub fn was_shipped(pod: &Value, container: &Value) -> bool {
    !is_shipped(container) && containers(&pod["spec"]).any(|it| it["name"] == container["name"] && is_shipped(it))
}

/// One container for each image that an update brings to a workload that stops first.
pub fn new_images<'a>(previous: &Value, workload: &'a Value) -> Vec<&'a Value> {
    let mut new: Vec<&Value> = Vec::new();
    for container in containers(template(workload)).filter(|_| stops_first(workload)) {
        // A rollout that was paused, or that surged, may have stopped nothing for this image yet.
        let is_known = stops_first(previous) && has_image(template(previous), container);
        if !is_known && new.iter().all(|it| it["image"] != container["image"]) {
            new.push(container);
        }
    }
    new
}

/// By node, a Pod that serves, that the update stops, and that lacks one of the `new` images.
pub fn serving<'a>(workload: &Value, new: &[&Value], pods: &'a [Value]) -> BTreeMap<&'a str, &'a Value> {
    let partition = workload["spec"]["updateStrategy"]["rollingUpdate"].int("partition").unwrap_or(0);
    let is_stopped = |pod: &&Value| {
        let ordinal = pod["metadata"].text("name").rsplit('-').next().and_then(|it| it.parse::<i64>().ok());
        selects(workload, pod)
            && pod["metadata"]["deletionTimestamp"].is_null()
            && pod["status"].list("conditions").iter().any(|it| it["type"] == "Ready" && it["status"] == "True")
            && ordinal.is_none_or(|ordinal| ordinal >= partition)
            && new.iter().any(|container| !has_image(&pod["spec"], container))
    };
    pods.iter().filter(is_stopped).map(|pod| (pod["spec"].text("nodeName"), pod)).collect()
}

/// The claims of a Pod that its replacement has too.
pub fn kept_claims<'a>(workload: &Value, pod: &'a Value) -> Vec<&'a str> {
    fn claims(spec: &Value) -> impl Iterator<Item = &str> {
        spec.list("volumes").iter().filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
    }
    let is_kept = |name: &&str| workload["kind"] == "StatefulSet" || claims(template(workload)).any(|it| it == *name);
    claims(&pod["spec"]).filter(is_kept).collect()
}

#[derive(Clone, Copy)]
pub enum Place<'a> {
    On(&'a str),
    /// The same, even if it is cordoned, because the replacement can go nowhere else.
    TiedTo(&'a str),
    /// Any other node that has room for the replacement.
    Except(&'a [&'a str]),
}

/// A Pod that gets a container's image as the workload's would. While it exists, it draws those to its node.
pub fn probe(workload: &Value, container: &Value, place: Place<'_>) -> Value {
    let (mut pod, template) = (Inspection::pod_for(container), template(workload));
    let spec = &mut pod["spec"];
    // Only what keeps the replacement from a node may keep the probe from it.
    spec["nodeSelector"] = json!({});
    for field in ["nodeSelector", "nodeName", "tolerations", "imagePullSecrets", "serviceAccountName"] {
        if let Some(value) = template.given(field) {
            spec[field] = value.clone();
        }
    }
    let (operator, nodes) = match place {
        Place::On(node) => ("In", vec![node]),
        Place::TiedTo(node) => {
            let cordon = json!({"key": "node.kubernetes.io/unschedulable", "operator": "Exists"});
            spec["tolerations"] = template.list("tolerations").iter().cloned().chain([cordon]).collect();
            ("In", vec![node])
        }
        Place::Except(nodes) => {
            spec["containers"][0]["resources"] = container.given("resources").cloned().unwrap_or_else(|| json!({}));
            ("NotIn", nodes.to_vec())
        }
    };
    let mut terms = template["affinity"]["nodeAffinity"][REQUIRED].list("nodeSelectorTerms").to_vec();
    if terms.is_empty() {
        terms.push(json!({}));
    }
    for term in &mut terms {
        // Such a requirement takes one value.
        let own = nodes.iter().map(|node| json!({"key": "metadata.name", "operator": operator, "values": [node]}));
        let fields: Vec<Value> = term.list("matchFields").iter().cloned().chain(own).collect();
        term["matchFields"] = json!(fields);
    }
    let beside = json!({"labelSelector": workload["spec"]["selector"], "topologyKey": "kubernetes.io/hostname"});
    let preferred = json!([{"weight": 100, "podAffinityTerm": beside}]);
    spec["affinity"] = json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}});
    if template["nodeName"].is_null() {
        spec["affinity"]["nodeAffinity"] = json!({REQUIRED: {"nodeSelectorTerms": terms}});
    }
    pod
}

/// Asks for a container's image as the workload's Pods would. The workload has its defaults.
pub fn query(workload: &Value, container: &Value) -> TagQuery {
    let (mut query, template) = (TagQuery::default(), template(workload));
    container.text("image").clone_into(&mut query.image);
    template.text("serviceAccountName").clone_into(&mut query.service_account);
    query.pull_secrets = template.list("imagePullSecrets").iter().map(|it| it.text("name").to_owned()).collect();
    query.source = match container.text("imagePullPolicy") {
        "Never" => TagSource::Never,
        "Always" => TagSource::Always,
        _ => TagSource::IfNotPresent,
    };
    query
}

/// Whether a replacement must start on its predecessor's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tie {
    Free,
    /// A DaemonSet, or a volume that the user may not read.
    Node,
    /// A volume is on that node, and the replacement must be scheduled there.
    Volume,
}

/// Whether the update is refused. `own` is from a serving Pod's node, and `other` from another one, if that was tried.
pub fn refuses(tie: Tie, own: &Outcome, other: Option<&Outcome>) -> bool {
    match own {
        Outcome::Unreadable(_) => !matches!(other, Some(Outcome::Described(_))),
        Outcome::Unschedulable(_) => tie == Tie::Volume || matches!(other, Some(Outcome::Unreadable(_))),
        Outcome::Described(_) | Outcome::Untried(_) | Outcome::Refused(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use barque_api::compose::Image;

    use super::*;

    fn workload(kind: &str, mut spec: Value, images: [&str; 2]) -> Value {
        spec["selector"] = json!({"matchLabels": {"app": "db"}});
        spec["template"]["spec"]["initContainers"] = json!([{"name": "init", "image": images[0]}]);
        spec["template"]["spec"]["containers"] = json!([{"name": "db", "image": images[1]}]);
        json!({"apiVersion": "apps/v1", "kind": kind, "spec": spec})
    }

    #[test]
    fn a_workload_that_surges_stops_nothing_first() {
        let rolling =
            |replicas: u32, bounds: Value| json!({"replicas": replicas, "strategy": {"rollingUpdate": bounds}});
        for (kind, spec, expected) in [
            ("Deployment", json!({}), false),
            ("Deployment", rolling(1, json!({"maxSurge": "25%", "maxUnavailable": "25%"})), false),
            ("Deployment", rolling(2, json!({"maxSurge": 1, "maxUnavailable": 1})), false),
            ("Deployment", rolling(1, json!({"maxSurge": 1, "maxUnavailable": 1})), true),
            ("Deployment", rolling(2, json!({"maxUnavailable": "100%"})), true),
            ("Deployment", rolling(2, json!({"maxSurge": 0})), true),
            ("Deployment", rolling(0, json!({"maxSurge": 0})), false),
            ("Deployment", json!({"strategy": {"type": "Recreate"}}), true),
            ("Deployment", json!({"strategy": {"type": "Recreate"}, "paused": true}), false),
            ("Deployment", json!({"template": {"metadata": {"annotations": {"barque.dev/unique": "a"}}}}), true),
            ("StatefulSet", json!({}), true),
            ("StatefulSet", json!({"updateStrategy": {"type": "OnDelete"}}), false),
            ("DaemonSet", json!({}), true),
            ("DaemonSet", json!({"updateStrategy": {"rollingUpdate": {"maxSurge": 1}}}), false),
            ("ReplicaSet", json!({}), false),
        ] {
            let workload = workload(kind, spec, ["a", "b"]);
            assert_eq!(stops_first(&workload), expected, "{workload}");
        }
    }

    #[test]
    fn only_new_images_count_and_each_once() {
        let set = |images: [&str; 2]| workload("StatefulSet", json!({}), images);
        let count = |previous: &Value, next: &Value| new_images(previous, next).len();
        let counts = [["a", "b"], ["c", "b"], ["c", "c"], ["c", "d"]].map(|it| count(&set(["a", "b"]), &set(it)));
        assert_eq!(counts, [0, 1, 1, 2]);
        let surging = workload("Deployment", json!({}), ["c", "d"]);
        assert_eq!([count(&set(["a", "b"]), &surging), count(&surging, &set(["c", "d"]))], [0, 2]);
    }

    #[test]
    fn only_the_nodes_of_pods_that_serve_and_would_stop_count() {
        let set = workload("StatefulSet", json!({"updateStrategy": {"rollingUpdate": {"partition": 1}}}), ["b", "b"]);
        let pod = |ordinal: u32, app: &str, image: &str, ready: &str| {
            json!({
                "metadata": {"name": format!("db-{ordinal}"), "labels": {"app": app}},
                "spec": {"nodeName": format!("n{ordinal}"), "containers": [{"image": image}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            })
        };
        let pods = [
            pod(0, "db", "a", "True"),
            pod(1, "db", "a", "True"),
            pod(2, "db", "a", "False"),
            pod(3, "db", "b", "True"),
            pod(4, "web", "a", "True"),
        ];
        let nodes: Vec<&str> = serving(&set, &new_images(&Value::Null, &set), &pods).into_keys().collect();
        assert_eq!(nodes, ["n1"]);
    }

    #[test]
    fn a_probe_has_the_workloads_constraints_but_none_of_its_labels() {
        let terms = json!([{"matchExpressions": [{"key": "disk", "operator": "Exists"}]}, {}]);
        let affinity = json!({"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}});
        let spec = json!({"template": {"spec": {"affinity": affinity, "imagePullSecrets": [{"name": "login"}]}}});
        let set = workload("StatefulSet", spec, ["a", "b"]);
        let pod = probe(&set, &template(&set)["containers"][0], Place::Except(&["n1", "n2"]));
        let spec = &pod["spec"];
        let terms = spec["affinity"]["nodeAffinity"][REQUIRED].list("nodeSelectorTerms");
        assert_eq!(terms.iter().map(|term| term.list("matchFields").len()).collect::<Vec<_>>(), [2, 2]);
        assert_eq!(terms[0]["matchExpressions"][0]["key"], "disk");
        assert_eq!(spec["imagePullSecrets"][0]["name"], "login");
        assert_eq!(spec["containers"][0]["image"], "b");
        assert!(spec["nodeSelector"] == json!({}) && !selects(&set, &pod));
    }

    #[test]
    fn only_what_a_node_has_shown_refuses_an_update() {
        let (has, lacks) = (Outcome::Described(Image::default()), Outcome::Unreadable(String::new()));
        let (cordoned, silent) = (Outcome::Unschedulable(String::new()), Outcome::Untried(String::new()));
        let forbidden = Outcome::Refused(String::new());
        for (tie, own, other, expected) in [
            (Tie::Volume, &has, None, false),
            (Tie::Volume, &lacks, None, true),
            (Tie::Volume, &cordoned, None, true),
            (Tie::Volume, &silent, None, false),
            (Tie::Volume, &forbidden, None, false),
            (Tie::Node, &lacks, None, true),
            (Tie::Node, &cordoned, None, false),
            (Tie::Free, &lacks, Some(&has), false),
            (Tie::Free, &lacks, Some(&lacks), true),
            (Tie::Free, &lacks, Some(&cordoned), true),
            (Tie::Free, &cordoned, Some(&lacks), true),
            (Tie::Free, &cordoned, Some(&cordoned), false),
        ] {
            assert_eq!(refuses(tie, own, other), expected, "{tie:?} {own:?} {other:?}");
        }
    }
}
