//! Who selects whom by labels, without a walk over a namespace.
//!
//! An object with a selector is filed under one pair of it, and an object with
//! labels under all of them: whoever selects an object is found under one of
//! its labels, and what an object selects under that pair. What is found is
//! then compared with the whole selector. The pair is the longest one, which
//! tells most: `app.kubernetes.io/instance=shop`, not `tier=web`.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_api::k8s_openapi::api::core::v1::{ReplicationController, Service};
use barque_api::k8s_openapi::api::policy::v1::PodDisruptionBudget;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use barque_api::typed::Decode;
use barque_runtime::Record;

use crate::labels;

/// Labels of an object.
pub type Labels = BTreeMap<String, String>;

/// Kinds of which objects select others (storage names).
pub const SELECTING: [&str; 8] = [
    "services",
    "poddisruptionbudgets.policy",
    "deployments.apps",
    "replicasets.apps",
    "replicationcontrollers",
    "statefulsets.apps",
    "daemonsets.apps",
    "jobs.batch",
];

/// What an object selects in its namespace; `None` if nothing. An empty
/// selector selects everything for budgets, and nothing for all others.
pub fn selector_of(record: &Record) -> Option<LabelSelector> {
    fn part<T: Decode, S>(record: &Record, part: impl Fn(&T) -> Option<S>) -> Option<S> {
        part(&*record.typed::<T>().ok()?)
    }
    let selector = match &*record.key().resource {
        "services" => pairs(part(record, |service: &Service| service.spec.as_ref()?.selector.clone())?),
        "replicationcontrollers" => {
            pairs(part(record, |controller: &ReplicationController| controller.spec.as_ref()?.selector.clone())?)
        }
        "poddisruptionbudgets.policy" => {
            return part(record, |budget: &PodDisruptionBudget| budget.spec.as_ref()?.selector.clone());
        }
        "deployments.apps" => part(record, |all: &Deployment| Some(all.spec.as_ref()?.selector.clone()))?,
        "replicasets.apps" => part(record, |set: &ReplicaSet| Some(set.spec.as_ref()?.selector.clone()))?,
        "statefulsets.apps" => part(record, |set: &StatefulSet| Some(set.spec.as_ref()?.selector.clone()))?,
        "daemonsets.apps" => part(record, |set: &DaemonSet| Some(set.spec.as_ref()?.selector.clone()))?,
        "jobs.batch" => part(record, |job: &Job| job.spec.as_ref()?.selector.clone())?,
        _ => return None,
    };
    Some(selector).filter(|selector| !labels::is_empty(selector))
}

/// The selector of those that know pairs only.
pub fn pairs(pairs: Labels) -> LabelSelector {
    LabelSelector { match_labels: Some(pairs), match_expressions: None }
}

fn under(namespace: &str, key: &str, value: &str) -> String {
    format!("{namespace}/{key}={value}")
}

/// Where objects are filed that are not found by a pair.
fn others(namespace: &str) -> String {
    format!("{namespace}/")
}

/// Where an object with this selector is filed, and what it selects is found.
pub fn place_of_selector(namespace: &str, selector: &LabelSelector) -> String {
    let pairs = selector.match_labels.iter().flatten();
    place_of_pairs(namespace, pairs.map(|(key, value)| (key.as_str(), value.as_str())))
}

/// The same by the pairs that a selector asks for, in the order of their keys.
pub fn place_of_pairs<'a>(namespace: &str, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let telling = pairs.max_by_key(|(key, value)| key.len() + value.len());
    telling.map_or_else(|| others(namespace), |(key, value)| under(namespace, key, value))
}

/// Where an object with these labels is filed, and whoever selects it is found.
pub fn places_of_labels(namespace: &str, labels: Option<&Labels>) -> impl Iterator<Item = String> {
    let pairs = labels.into_iter().flatten().map(move |(key, value)| under(namespace, key, value));
    std::iter::once(others(namespace)).chain(pairs)
}

/// For an index of objects that select.
pub fn filed_by_selector(record: &Record) -> Vec<Arc<str>> {
    let namespace = &record.key().object.namespace;
    selector_of(record).map(|selector| Arc::from(place_of_selector(namespace, &selector))).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_api::Object;
    use barque_runtime::{Key, Revision};
    use barque_store::Draft;
    use serde_json::{Value, json};

    fn record(resource: &str, spec: Value) -> Record {
        let object = Object::from_value(json!({"metadata": {"name": "x", "namespace": "ns"}, "spec": spec})).unwrap();
        Record::seal(Key::new(resource, "ns", "x"), &Draft::encode(&object), Revision(1))
    }

    /// Keeps a kind from being forgotten in one of the two lists.
    #[test]
    fn whoever_selects_is_found_by_the_labels_of_what_it_selects() {
        let labels: Labels = serde_json::from_value(json!({"app": "web", "pod-template-hash": "abc"})).unwrap();
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": []}});
        for resource in SELECTING {
            let knows_pairs_only = matches!(resource, "services" | "replicationcontrollers");
            let pairs = json!({"app": "web", "pod-template-hash": "abc"});
            let rule = json!([{"key": "app", "operator": "Exists"}]);
            let given = if knows_pairs_only { pairs } else { json!({"matchLabels": pairs, "matchExpressions": rule}) };
            let spec = |selector: Value| json!({"selector": selector, "template": template, "serviceName": ""});
            let filed = filed_by_selector(&record(resource, spec(given)));
            assert_eq!(filed, [Arc::from("ns/pod-template-hash=abc")], "{resource}");
            assert!(places_of_labels("ns", Some(&labels)).any(|place| *place == *filed[0]), "{resource}");
            let empty = filed_by_selector(&record(resource, spec(json!({}))));
            let selects_all = resource == "poddisruptionbudgets.policy";
            assert_eq!(empty, if selects_all { vec![Arc::from("ns/")] } else { Vec::new() }, "{resource}");
            if !knows_pairs_only {
                let by_rule = filed_by_selector(&record(resource, spec(json!({"matchExpressions": rule}))));
                assert_eq!(by_rule, [Arc::from("ns/")], "{resource}");
            }
        }
        assert!(places_of_labels("ns", None).eq(["ns/"]));
    }
}
