//! Which services must share a node, and which nodes they can take. Pure.

use std::collections::BTreeSet;

use barque_api::validation::Fields as _;
use serde_json::Value;

use super::name;
use crate::cmd::apply::containers::{self, pod_spec};
use crate::cmd::apply::nodes::Nodes;

/// Workloads that claims link. Anchors are claims too.
pub struct Group<'a> {
    workloads: Vec<&'a Value>,
    pub claims: BTreeSet<&'a str>,
}

pub fn claims_of(workload: &Value) -> impl Iterator<Item = &str> {
    let volumes = pod_spec(workload).list("volumes").iter();
    volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

pub fn groups(objects: &[Value]) -> Vec<Group<'_>> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for workload in objects {
        let own: BTreeSet<&str> = claims_of(workload).collect();
        let mut group = Group { workloads: vec![workload], claims: own.clone() };
        for linked in groups.extract_if(.., |other| !other.claims.is_disjoint(&own)) {
            group.workloads.extend(linked.workloads);
            group.claims.extend(linked.claims);
        }
        if !own.is_empty() {
            groups.push(group);
        }
    }
    groups
}

impl<'a> Group<'a> {
    /// The names of their containers.
    pub fn services(&self) -> Vec<&'a str> {
        self.workloads.iter().map(|&workload| containers::first(workload).text("name")).collect()
    }

    /// The nodes that all of them select. `None` if the user may not list nodes.
    pub fn allowed(&self, nodes: &Nodes) -> Option<Vec<String>> {
        let each = self.workloads.iter().map(|workload| {
            nodes.eligible(workload).into_iter().map(|node| name(node).to_owned()).collect::<BTreeSet<String>>()
        });
        let common = each.reduce(|common, own| &common & &own).filter(|_| !nodes.listed.is_empty());
        common.map(|names| names.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(claims: &[&str], selector: &Value) -> Value {
        let volumes: Vec<Value> = claims.iter().map(|it| json!({"persistentVolumeClaim": {"claimName": it}})).collect();
        json!({"kind": "Pod", "spec": {"volumes": volumes, "nodeSelector": selector}})
    }

    #[test]
    fn a_constraint_holds_for_all_services_that_claims_link() {
        let (any, two) = (json!({}), json!({"kubernetes.io/hostname": "two"}));
        let objects = [pod(&["a"], &two), pod(&["b"], &any), pod(&["c"], &any), pod(&[], &any), pod(&["a", "b"], &any)];
        let (groups, nodes) = (groups(&objects), Nodes::of(&[("one", "amd64"), ("two", "amd64")]));
        let allowed: Vec<String> = groups.iter().map(|group| group.allowed(&nodes).unwrap().join(" ")).collect();
        assert_eq!(allowed, ["one two", "two"]);
        assert_eq!(groups[0].allowed(&Nodes::default()), None);
    }
}
