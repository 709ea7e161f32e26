//! The objects of a team. Pure.

use barque_teams::review::NAME;
use barque_teams::rights::{GROUP, Right, VERB};
use barque_teams::{hosts, review};
use serde_json::{Value, json};

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
const RBAC: &str = "rbac.authorization.k8s.io";
/// A LoadBalancer Service has a node port for each of its ports.
const NODE_PORTS_PER_BALANCER: u32 = 4;
/// The kinds that the role `admin` can create, which all take room in the datastore.
const COUNTS: [(&str, u32); 22] = [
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
    ("rolebindings.rbac.authorization.k8s.io", 200),
    ("resourceclaims.resource.k8s.io", 100),
    ("resourceclaimtemplates.resource.k8s.io", 50),
];

pub struct Team<'a> {
    pub name: &'a str,
    pub hosts: Vec<String>,
    pub cpu: String,
    pub memory: String,
    pub storage: String,
    /// `None` leaves them as they are.
    pub load_balancers: Option<u16>,
    pub pod_security: String,
    /// The present quota, of which an administrator may have changed any entry.
    pub hard: Value,
}

impl<'a> Team<'a> {
    /// The settings that a namespace and its quota have, and the defaults for the rest. Either may be null.
    pub fn read(name: &'a str, namespace: &Value, quota: &Value) -> Self {
        let hard = |key: &str, default: &str| quota["spec"]["hard"][key].as_str().unwrap_or(default).to_owned();
        let listed = namespace["metadata"]["annotations"][hosts::ANNOTATION].as_str().unwrap_or_default();
        let is_restricted = namespace["metadata"]["labels"][ENFORCE] == "restricted";
        Self {
            name,
            hosts: listed.split(',').map(str::trim).filter(|host| !host.is_empty()).map(str::to_owned).collect(),
            cpu: hard("requests.cpu", "4"),
            memory: hard("limits.memory", "8Gi"),
            storage: hard("requests.storage", "50Gi"),
            load_balancers: None,
            hard: quota["spec"]["hard"].clone(),
            pod_security: if is_restricted { "restricted" } else { "baseline" }.to_owned(),
        }
    }

    pub fn summary(&self) -> String {
        let Self { name, hosts, cpu, memory, storage, pod_security, .. } = self;
        let quota = self.quota();
        let balancers = quota["services.loadbalancers"].as_str().unwrap_or("?");
        format!(
            "namespace {name}: {cpu} CPUs, {memory} of memory, {storage} of storage, {balancers} load balancers, \
             Pod Security {pod_security}, hosts: {}",
            if hosts.is_empty() { "none".to_owned() } else { hosts.join(", ") }
        )
    }

    pub fn objects(&self) -> Vec<Value> {
        let labels = json!({review::LABEL: "true", ENFORCE: self.pod_security, "pod-security.kubernetes.io/warn": self.pod_security});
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
        // Policies add up, so this one would open the networks of a Compose project.
        let unconfined = json!({"matchExpressions": [{"key": barque_compose::CONFINED, "operator": "DoesNotExist"}]});
        let policy = json!({"podSelector": unconfined, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": {}}, proxy]}]});
        vec![
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}),
            object("v1", "ResourceQuota", NAME, json!({"hard": self.quota()})),
            object("v1", "ResourceQuota", "team-priority", no_critical),
            object("v1", "LimitRange", NAME, json!({"limits": [defaults]})),
            object("networking.k8s.io/v1", "NetworkPolicy", NAME, policy),
        ]
    }

    fn quota(&self) -> Value {
        let mut hard = json!({"services.loadbalancers": "0", "services.nodeports": "0"});
        for (resource, count) in COUNTS {
            hard[format!("count/{resource}")] = json!(count.to_string());
        }
        for (resource, limit) in self.hard.as_object().into_iter().flatten() {
            hard[resource] = limit.clone();
        }
        (hard["requests.cpu"], hard["limits.memory"]) = (json!(self.cpu), json!(self.memory));
        hard["requests.storage"] = json!(self.storage);
        if let Some(balancers) = self.load_balancers.map(u32::from) {
            hard["services.loadbalancers"] = json!(balancers.to_string());
            hard["services.nodeports"] = json!((balancers * NODE_PORTS_PER_BALANCER).to_string());
        }
        hard
    }
}

/// The path of one of a team's objects, if no flag has a say in it.
pub fn path_of_fixed(object: &Value) -> Option<String> {
    let (namespace, name) = (object["metadata"]["namespace"].as_str()?, object["metadata"]["name"].as_str()?);
    let (group, resource) = match object["kind"].as_str()? {
        "ResourceQuota" if name != NAME => ("api/v1", "resourcequotas"),
        "LimitRange" => ("api/v1", "limitranges"),
        "NetworkPolicy" => ("apis/networking.k8s.io/v1", "networkpolicies"),
        _ => return None,
    };
    Some(format!("/{group}/namespaces/{namespace}/{resource}/{name}"))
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

/// Whether a Role has one of the rights.
pub fn has_any(role: &Value, rights: &[Right]) -> bool {
    let covers = |list: &Value, wanted: &str| list.as_array().into_iter().flatten().any(|it| it == wanted || it == "*");
    role["rules"].as_array().into_iter().flatten().any(|rule| {
        covers(&rule["apiGroups"], GROUP)
            && covers(&rule["verbs"], VERB)
            && rights.iter().any(|right| covers(&rule["resources"], right.resource()))
    })
}
