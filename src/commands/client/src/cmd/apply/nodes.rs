//! The architectures of a cluster's nodes, and those on which a workload's Pods can be scheduled.
//!
//! Readiness and cordons do not count: an answer that changed during an outage would replace images and Pods.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::call::CallError;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::ListImages;
use barque_api::validation::Fields as _;
use barque_compose::ARCHITECTURE_LABEL;
use barque_model::selector::Predicate;
use reqwest::Method;
use serde_json::Value;
use url::form_urlencoded::byte_serialize;

use super::containers::pod_spec;
use crate::cmd::image::platform::architecture;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// Annotation of a namespace, which admission adds to the `nodeSelector` of its Pods.
const NAMESPACE_SELECTOR: &str = "scheduler.alpha.kubernetes.io/node-selector";
/// The prefixes of the taints that follow a node's state.
const TEMPORARY_TAINTS: [&str; 2] = ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/"];

#[derive(Default)]
pub struct Nodes {
    /// Empty if no node runs images, or if the cluster does not tell.
    pub architectures: BTreeSet<String>,
    /// Empty if all have one architecture, or if the user may not list them.
    pub listed: Vec<Value>,
    /// The architectures of the namespace's shipped images, by name.
    pub shipped: BTreeMap<String, String>,
}

pub fn architecture_of(node: &Value) -> &str {
    node["status"]["nodeInfo"].text("architecture")
}

/// The architecture that a workload's `nodeSelector` asks for.
pub fn selected_architecture(workload: &Value) -> Option<&str> {
    pod_spec(workload)["nodeSelector"][ARCHITECTURE_LABEL].as_str()
}

impl Nodes {
    /// The list of images names the architectures to everyone who can deploy, and is far smaller than that of Nodes.
    pub async fn read(remote: &Remote, namespace: &str) -> Result<Self, RemoteError> {
        let mut nodes = Self::default();
        match remote.call(ListImages { namespace: namespace.to_owned() }).await {
            Ok(reply) => {
                let list = reply.body;
                nodes.architectures = list.platforms.iter().filter_map(|platform| architecture(platform)).collect();
                for contents in list.items.iter().map(|item| &item.image.contents) {
                    nodes.shipped.extend(architecture(&contents.platform).map(|own| (contents.name.to_string(), own)));
                }
            }
            Err(CallError::Refused { code: 403, .. }) => {}
            Err(error) => return Err(error.into()),
        }
        if nodes.architectures.len() == 1 {
            return Ok(nodes);
        }
        nodes.listed = Self::all(remote, namespace).await?.listed;
        if !nodes.listed.is_empty() {
            nodes.architectures = nodes.listed.iter().map(|node| architecture_of(node).to_owned()).collect();
        }
        Ok(nodes)
    }

    /// Only lists the nodes that the namespace's Pods can run on, whatever their architectures.
    pub async fn all(remote: &Remote, namespace: &str) -> Result<Self, RemoteError> {
        let encode = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
        let own = read_if_allowed(remote, &format!("/api/v1/namespaces/{}", encode(namespace))).await?;
        let selector = encode(own["metadata"]["annotations"].text(NAMESPACE_SELECTOR));
        let list = read_if_allowed(remote, &format!("/api/v1/nodes?labelSelector={selector}")).await?;
        let listed = list.list("items").iter().filter(|node| runs_images(node)).cloned().collect();
        Ok(Self { listed, ..Self::default() })
    }

    /// The listed nodes that a workload selects. Tainted ones count only if it may tolerate them, or has no others.
    pub fn eligible(&self, workload: &Value) -> Vec<&Value> {
        let spec = pod_spec(workload);
        let mut selected: Vec<&Value> = self.listed.iter().filter(|node| selects(spec, node)).collect();
        if spec.list("tolerations").is_empty() && !selected.iter().all(|node| is_reserved(node)) {
            selected.retain(|node| !is_reserved(node));
        }
        selected
    }

    /// The architectures that a workload's Pods may meet. Where its nodes are not known, that is any.
    pub fn architectures_for(&self, workload: &Value) -> BTreeSet<&str> {
        let eligible = self.eligible(workload);
        if !eligible.is_empty() {
            return eligible.into_iter().map(architecture_of).collect();
        }
        let selected = selected_architecture(workload);
        self.architectures.iter().map(String::as_str).filter(|name| selected.is_none_or(|own| own == *name)).collect()
    }

    /// The architecture of a listed node.
    pub fn architecture_of_named(&self, name: &str) -> Option<&str> {
        self.listed.iter().find(|node| node["metadata"]["name"] == name).map(architecture_of)
    }
}

/// Null if it is absent or forbidden.
pub async fn read_if_allowed(remote: &Remote, path: &str) -> Result<Value, RemoteError> {
    match remote.json(Method::GET, path, None).await {
        Err(RemoteError::Refused { code: 403 | 404, .. }) => Ok(Value::Null),
        found => found,
    }
}

fn runs_images(node: &Value) -> bool {
    let runtime = node["status"]["nodeInfo"].text("containerRuntimeVersion");
    !architecture_of(node).is_empty() && !runtime.starts_with("simulated://")
}

/// Whether an operator's taint keeps Pods away.
fn is_reserved(node: &Value) -> bool {
    node["spec"].list("taints").iter().any(|taint| {
        taint["effect"] != "PreferNoSchedule"
            && !TEMPORARY_TAINTS.iter().any(|prefix| taint.text("key").starts_with(prefix))
    })
}

/// By `nodeName`, `nodeSelector` and required node affinity.
fn selects(spec: &Value, node: &Value) -> bool {
    let (name, labels) = (node["metadata"].text("name"), &node["metadata"]["labels"]);
    let holds = |rule: &Value, value: Option<&str>| {
        let values: Vec<String> = rule.texts("values").map(str::to_owned).collect();
        Predicate::from_node_requirement(rule.text("operator"), &values).accepts(value)
    };
    let matches = |term: &Value| {
        term.list("matchExpressions").iter().all(|rule| holds(rule, labels[rule.text("key")].as_str()))
            && term.list("matchFields").iter().all(|rule| holds(rule, Some(name)))
    };
    let terms = spec["affinity"]["nodeAffinity"][REQUIRED].list("nodeSelectorTerms");
    ["", name].contains(&spec.text("nodeName"))
        && spec.entries("nodeSelector").all(|(key, value)| labels[key] == *value)
        && (terms.is_empty() || terms.iter().any(matches))
}

#[cfg(test)]
impl Nodes {
    /// From names and architectures.
    pub fn of(nodes: &[(&str, &str)]) -> Self {
        let node = |&(name, architecture): &(&str, &str)| {
            let labels = serde_json::json!({"kubernetes.io/hostname": name, ARCHITECTURE_LABEL: architecture});
            let status = serde_json::json!({"nodeInfo": {"architecture": architecture}});
            serde_json::json!({"metadata": {"name": name, "labels": labels}, "status": status})
        };
        let architectures = nodes.iter().map(|&(_, architecture)| architecture.to_owned()).collect();
        Self { architectures, listed: nodes.iter().map(node).collect(), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn met(nodes: &Nodes, spec: &Value) -> String {
        let pod = json!({"kind": "Pod", "spec": spec});
        nodes.architectures_for(&pod).into_iter().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn selectors_narrow_the_architectures() {
        let mut nodes = Nodes::of(&[("pc", "amd64"), ("pi", "arm64")]);
        let terms =
            json!([{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "NotIn", "values": ["pc"]}]}]);
        let not_on_pc = json!({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}});
        let on_amd64 = json!({"nodeSelector": {ARCHITECTURE_LABEL: "amd64"}});
        assert_eq!(met(&nodes, &json!({})), "amd64 arm64");
        assert_eq!(met(&nodes, &json!({"nodeName": "pc"})), "amd64");
        assert_eq!(met(&nodes, &json!({"nodeSelector": {"absent": "true"}})), "amd64 arm64");
        assert_eq!([met(&nodes, &not_on_pc), met(&nodes, &on_amd64)], ["arm64", "amd64"]);
        nodes.listed.clear();
        assert_eq!([met(&nodes, &not_on_pc), met(&nodes, &on_amd64)], ["amd64 arm64", "amd64"]);
    }

    #[test]
    fn only_an_operators_taint_takes_a_node_out() {
        let mut nodes = Nodes::of(&[("pc", "amd64"), ("pi", "arm64")]);
        for (key, expected) in [("node.kubernetes.io/unreachable", "amd64 arm64"), ("dedicated", "amd64")] {
            nodes.listed[1]["spec"] = json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
            assert_eq!(met(&nodes, &json!({})), expected, "{key}");
        }
        assert_eq!(met(&nodes, &json!({"tolerations": [{"operator": "Exists"}]})), "amd64 arm64");
    }
}
