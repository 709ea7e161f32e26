//! The objects of a team. Pure.

use barque_teams::rights::{GROUP, Right, VERB};
use barque_teams::{hosts, review};
use serde_json::{Value, json};

const NAME: &str = "team";
const RBAC: &str = "rbac.authorization.k8s.io";
/// A LoadBalancer Service has a node port for each of its ports.
const NODE_PORTS_PER_BALANCER: u32 = 4;
/// The kinds that the role `admin` can create, which all take room in the datastore.
const COUNTS: [(&str, u32); 19] = [
    ("pods", 100),
    ("services", 50),
    ("persistentvolumeclaims", 20),
    ("configmaps", 100),
    ("secrets", 100),
    ("serviceaccounts", 50),
    ("replicationcontrollers", 20),
    ("deployments.apps", 50),
    ("replicasets.apps", 550),
    ("statefulsets.apps", 20),
    ("daemonsets.apps", 5),
    ("jobs.batch", 200),
    ("cronjobs.batch", 30),
    ("ingresses.networking.k8s.io", 50),
    ("networkpolicies.networking.k8s.io", 50),
    ("horizontalpodautoscalers.autoscaling", 50),
    ("poddisruptionbudgets.policy", 50),
    ("leases.coordination.k8s.io", 50),
    ("roles.rbac.authorization.k8s.io", 50),
];

pub struct Team<'a> {
    pub name: &'a str,
    pub hosts: Vec<String>,
    pub cpu: String,
    pub memory: String,
    pub storage: String,
    pub load_balancers: u16,
    pub pod_security: String,
}

impl Team<'_> {
    pub fn objects(&self) -> Vec<Value> {
        let labels = json!({review::LABEL: "true", "pod-security.kubernetes.io/enforce": self.pod_security, "pod-security.kubernetes.io/warn": self.pod_security});
        let metadata =
            json!({"name": self.name, "labels": labels, "annotations": {hosts::ANNOTATION: self.hosts.join(",")}});
        let object = |version: &str, kind: &str, name: &str, spec: Value| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": self.name}, "spec": spec});
        // Such a Pod would preempt those of other teams.
        let critical = json!({"scopeName": "PriorityClass", "operator": "In", "values": ["system-cluster-critical", "system-node-critical"]});
        let no_critical = json!({"hard": {"pods": "0"}, "scopeSelector": {"matchExpressions": [critical]}});
        let defaults = json!({"type": "Container", "default": {"memory": "512Mi"}, "defaultRequest": {"cpu": "100m", "memory": "128Mi"}});
        let proxy = json!({
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
            "podSelector": {"matchLabels": {"app.kubernetes.io/name": "traefik"}},
        });
        let policy =
            json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": {}}, proxy]}]});
        vec![
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}),
            object("v1", "ResourceQuota", NAME, json!({"hard": self.quota()})),
            object("v1", "ResourceQuota", "team-priority", no_critical),
            object("v1", "LimitRange", NAME, json!({"limits": [defaults]})),
            object("networking.k8s.io/v1", "NetworkPolicy", NAME, policy),
        ]
    }

    fn quota(&self) -> Value {
        let balancers = u32::from(self.load_balancers);
        let mut hard = json!({
            "requests.cpu": self.cpu, "limits.memory": self.memory, "requests.storage": self.storage,
            "services.loadbalancers": balancers.to_string(),
            "services.nodeports": (balancers * NODE_PORTS_PER_BALANCER).to_string(),
        });
        for (resource, count) in COUNTS {
            hard[format!("count/{resource}")] = json!(count.to_string());
        }
        hard
    }
}

pub fn grant_name(right: Right) -> String {
    format!("barque-{VERB}-{}", right.resource())
}

/// Everybody gets the right. It is of use only to those who can write to the namespace.
pub fn grant(namespace: &str, right: Right) -> [Value; 2] {
    let (name, version) = (grant_name(right), format!("{RBAC}/v1"));
    let metadata = json!({"name": name, "namespace": namespace});
    let rule = json!({"apiGroups": [GROUP], "resources": [right.resource()], "verbs": [VERB]});
    [
        json!({"apiVersion": version, "kind": "Role", "metadata": metadata, "rules": [rule]}),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
            "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
            "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": "system:authenticated"}],
        }),
    ]
}
