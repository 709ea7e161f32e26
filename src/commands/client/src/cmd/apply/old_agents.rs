//! Warns of Compose keys that the agents of a service's nodes would ignore.
//!
//! A node selector would leave the service without Pods until the upgrade, although earlier versions ran it.

use barque_admin::remote::RemoteError;
use barque_api::compose::{HOST_GATEWAY, INIT};
use barque_api::validation::Fields as _;
use serde_json::Value;

use super::containers;
use super::nodes::Nodes;
use crate::cmd::release::cluster::Cluster;

/// The annotations that agents act on from [`FIRST_VERSION`], each with its name in a Compose file.
const KEYS: [(&str, &str); 2] = [(INIT, "init"), (HOST_GATEWAY, "host-gateway")];
const FIRST_VERSION: (u32, u32) = (0, 6);
/// So many nodes are named.
const MAX_NODES: usize = 5;

fn keys_of(workload: &Value) -> Vec<&'static str> {
    let annotations = &workload["spec"]["template"]["metadata"]["annotations"];
    KEYS.into_iter().filter(|(annotation, _)| annotations.given(annotation).is_some()).map(|(_, key)| key).collect()
}

/// Also true if its version is unknown.
fn is_old(node: &Value) -> bool {
    let (_, version) = node["status"]["nodeInfo"].text("kubeletVersion").split_once("-barque.").unwrap_or_default();
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()) < Some(FIRST_VERSION)
}

/// A user who may not list nodes is told only when the keys are new to the `live` workloads.
fn warning(workload: &Value, live: &[Value], nodes: &Nodes) -> Option<String> {
    let (service, keys) = (containers::first(workload).text("name"), keys_of(workload));
    let is_deployed = live.iter().any(|other| containers::first(other)["name"] == service && keys_of(other) == keys);
    let old = nodes.eligible(workload).into_iter().filter(|node| is_old(node));
    let mut names: Vec<&str> = old.map(|node| node["metadata"].text("name")).collect();
    if names.len() > MAX_NODES {
        names.truncate(MAX_NODES);
        names.push("and others");
    }
    let finding = match (names.is_empty(), nodes.listed.is_empty()) {
        _ if keys.is_empty() => return None,
        (false, _) => format!("these nodes have one: {}. Upgrade them, and then restart it", names.join(", ")),
        (true, true) if !is_deployed => "the nodes' versions could not be checked".to_owned(),
        (true, _) => return None,
    };
    Some(format!("Warning: services.{service}: an agent before 0.6.0 ignores {}; {finding}", keys.join(" and ")))
}

/// Makes no request unless one of the `objects` has such a key.
pub async fn warn(cluster: &Cluster, namespace: &str, objects: &[Value], live: &[Value]) -> Result<(), RemoteError> {
    if objects.iter().any(|object| !keys_of(object).is_empty()) {
        let nodes = Nodes::all(&cluster.remote, namespace).await?;
        for line in objects.iter().filter_map(|object| warning(object, live, &nodes)) {
            cluster.note(line);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_old_nodes_of_a_service_with_such_keys_are_named() {
        let mut nodes = Nodes::of(&[("old", "amd64"), ("new", "amd64")]);
        for (node, version) in nodes.listed.iter_mut().zip(["v1.36.0-barque.0.5.0", "v1.36.0-barque.0.10.0"]) {
            node["status"]["nodeInfo"]["kubeletVersion"] = json!(version);
        }
        let web = |annotations: Value, node: &str| {
            let spec = json!({"containers": [{"name": "web"}], "nodeName": node});
            json!({"spec": {"template": {"metadata": {"annotations": annotations}, "spec": spec}}})
        };
        let with_init = web(json!({INIT: "web"}), "");
        let text = warning(&with_init, &[], &nodes).unwrap();
        assert!(text.contains("ignores init; these nodes have one: old. "), "{text}");
        assert_eq!(warning(&web(json!({INIT: "web"}), "new"), &[], &nodes), None);
        assert_eq!(warning(&web(json!({}), ""), &[], &nodes), None);
        assert!(warning(&with_init, &[], &Nodes::default()).unwrap().contains("could not be checked"));
        assert_eq!(warning(&with_init, std::slice::from_ref(&with_init), &Nodes::default()), None);
    }
}
