//! The objects of a team. Pure.

use barque_api::quantity::Quantity;
use barque_teams::advice::PRIORITY_QUOTA;
use barque_teams::review::NAME;
use barque_teams::rights::{GROUP, Right, VERB};
use barque_teams::{hosts, limits, review};
use serde_json::{Value, json};

use super::settings::Settings;

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
const WARN: &str = "pod-security.kubernetes.io/warn";
const CPU: &str = "requests.cpu";
const MEMORY: &str = "limits.memory";
const STORAGE: &str = "requests.storage";
const BALANCERS: &str = "services.loadbalancers";
const NODE_PORTS: &str = "services.nodeports";
const RBAC: &str = "rbac.authorization.k8s.io";
/// A LoadBalancer Service has a node port for each of its ports.
const NODE_PORTS_PER_BALANCER: i64 = 4;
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

/// What the cluster has of a team, which an administrator may have edited. A missing object is null.
#[derive(Default)]
pub struct Present {
    pub namespace: Value,
    pub quota: Value,
    pub priority_quota: Value,
    pub limit_range: Value,
    pub policy: Value,
}

impl Present {
    pub fn is_team(&self) -> bool {
        self.namespace["metadata"]["labels"].get(review::LABEL).is_some()
    }

    fn keeps(&self, object: &Value) -> bool {
        self.is_team() && !object.is_null()
    }
}

/// Each setting comes from its flag, or else from what is present, or else from the defaults.
pub struct Team<'a> {
    pub name: &'a str,
    pub settings: &'a Settings,
    pub present: &'a Present,
}

impl Team<'_> {
    pub fn summary(&self) -> String {
        let (name, hosts, pod_security, quota) = (self.name, self.hosts(), self.pod_security(), self.quota());
        let [cpu, memory, storage, balancers, node_ports] =
            [CPU, MEMORY, STORAGE, BALANCERS, NODE_PORTS].map(|key| quota[key].as_str().unwrap_or("unlimited"));
        let images = self.image_storage().unwrap_or(limits::DEFAULT_IMAGE_BYTES);
        format!(
            "namespace {name}: {cpu} CPUs, {memory} of memory, {storage} of storage, {balancers} load balancers, \
             Pod Security {pod_security}, hosts: {}\nnode ports: {node_ports}\nimage storage: {images}",
            if hosts.is_empty() { "none".to_owned() } else { hosts.join(", ") }
        )
    }

    /// Those to apply.
    pub fn objects(&self) -> Vec<Value> {
        let (settings, present) = (self.settings, self.present);
        let object = |version: &str, kind: &str, name: &str, spec: Value| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": self.name}, "spec": spec});
        let policy = |name: &str, pods: Value, rule: Value| {
            let spec = json!({"podSelector": pods, "policyTypes": ["Ingress"], "ingress": [rule]});
            object("networking.k8s.io/v1", "NetworkPolicy", name, spec)
        };
        let mut objects = vec![self.namespace(), object("v1", "ResourceQuota", NAME, json!({"hard": self.quota()}))];
        if settings.critical_pods.is_some() || !present.keeps(&present.priority_quota) {
            // Such a Pod would preempt those of other teams.
            let critical = json!({"scopeName": "PriorityClass", "operator": "In", "values": ["system-cluster-critical", "system-node-critical"]});
            let pods = settings.critical_pods.unwrap_or(0).to_string();
            let spec = json!({"hard": {"pods": pods}, "scopeSelector": {"matchExpressions": [critical]}});
            objects.push(object("v1", "ResourceQuota", PRIORITY_QUOTA, spec));
        }
        if settings.default_memory.is_some() || !present.keeps(&present.limit_range) {
            objects.push(object("v1", "LimitRange", NAME, json!({"limits": self.limits()})));
        }
        if !present.keeps(&present.policy) {
            let proxy = json!({
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
                "podSelector": {"matchLabels": {"app.kubernetes.io/name": "traefik"}},
            });
            // Policies add up, so this one would open the networks of a Compose project.
            let unconfined =
                json!({"matchExpressions": [{"key": barque_compose::CONFINED, "operator": "DoesNotExist"}]});
            objects.push(policy(NAME, unconfined, json!({"from": [{"podSelector": {}}, proxy]})));
        }
        if !present.is_team() {
            // For other ingress controllers than Traefik. cert-manager's solver serves only a public token.
            let solver = json!({"matchLabels": {"acme.cert-manager.io/http01-solver": "true"}});
            objects.push(policy("team-acme-solver", solver, json!({"ports": [{"port": 8089, "protocol": "TCP"}]})));
        }
        objects
    }

    pub fn pod_security(&self) -> &str {
        let level = self.present.namespace["metadata"]["labels"][ENFORCE].as_str();
        let kept = level.filter(|level| self.present.is_team() || *level == "restricted");
        self.settings.pod_security.as_deref().or(kept).unwrap_or("baseline")
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.present.namespace["metadata"]["annotations"][key].as_str()
    }

    fn image_storage(&self) -> Option<&str> {
        self.settings.image_storage.as_deref().or_else(|| self.annotation(limits::IMAGE_BYTES))
    }

    fn hosts(&self) -> Vec<String> {
        self.settings.hosts.clone().unwrap_or_else(|| {
            let listed = self.annotation(hosts::ANNOTATION).unwrap_or_default();
            listed.split(',').map(str::trim).filter(|host| !host.is_empty()).map(str::to_owned).collect()
        })
    }

    fn namespace(&self) -> Value {
        let (level, warn) = (self.pod_security(), &self.present.namespace["metadata"]["labels"][WARN]);
        let warn = warn.as_str().filter(|_| self.present.is_team() && self.settings.pod_security.is_none());
        let labels = json!({review::LABEL: "true", ENFORCE: level, WARN: warn.unwrap_or(level)});
        let mut annotations = json!({hosts::ANNOTATION: self.hosts().join(",")});
        let named = self.settings.max_hosts.map(|most| most.to_string());
        if let Some(most) = named.as_deref().or_else(|| self.annotation(limits::HOSTS.annotation)) {
            annotations[limits::HOSTS.annotation] = json!(most);
        }
        if let Some(size) = self.image_storage() {
            annotations[limits::IMAGE_BYTES] = json!(size);
        }
        let metadata = json!({"name": self.name, "labels": labels, "annotations": annotations});
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    }

    fn limits(&self) -> Vec<Value> {
        let kept = self.present.limit_range["spec"]["limits"].as_array().filter(|_| self.present.is_team());
        let mut all = kept.cloned().unwrap_or_default();
        let memory = self.settings.default_memory.as_deref().unwrap_or("512Mi");
        match all.iter().position(|limit| limit["type"] == "Container") {
            Some(index) => all[index]["default"]["memory"] = json!(memory),
            None => all.push(json!({"type": "Container", "default": {"memory": memory}, "defaultRequest": {"cpu": "100m", "memory": "128Mi"}})),
        }
        all
    }

    fn quota(&self) -> Value {
        let (settings, present) = (self.settings, self.present);
        let mut hard = json!({});
        if !present.keeps(&present.quota) {
            // A team that has lost its quota may have had no ports. Each HTTP-01 challenge takes a node port.
            let (balancers, node_ports) = if present.is_team() { ("0", "0") } else { ("5", "30") };
            hard = json!({CPU: "4", MEMORY: "8Gi", STORAGE: "50Gi", BALANCERS: balancers, NODE_PORTS: node_ports});
            for (resource, count) in COUNTS {
                hard[format!("count/{resource}")] = json!(count.to_string());
            }
        }
        for (resource, limit) in present.quota["spec"]["hard"].as_object().into_iter().flatten() {
            hard[resource] = limit.clone();
        }
        let count = |key: &str| Some(Quantity::from_json(hard.get(key)?).ok()?.value());
        let implied = settings.load_balancers.zip(count(NODE_PORTS)).map(|(balancers, ports)| {
            // Node ports that came only with load balancers go with them. Zero asks for no open port at all.
            let were_implied = count(BALANCERS).and_then(|it| it.checked_mul(NODE_PORTS_PER_BALANCER)) == Some(ports);
            (i64::from(balancers) * NODE_PORTS_PER_BALANCER).max(if were_implied || balancers == 0 { 0 } else { ports })
        });
        let named = [
            (CPU, settings.cpu.clone()),
            (MEMORY, settings.memory.clone()),
            (STORAGE, settings.storage.clone()),
            (BALANCERS, settings.load_balancers.map(|most| most.to_string())),
            (NODE_PORTS, settings.node_ports.map(i64::from).or(implied).map(|most| most.to_string())),
        ];
        let named = named.into_iter().filter_map(|(resource, limit)| Some((resource.to_owned(), limit?)));
        for (resource, limit) in named.chain(settings.quota.iter().cloned()) {
            hard[resource] = json!(limit);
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

/// Whether a Role has one of the rights.
pub fn has_any(role: &Value, rights: &[Right]) -> bool {
    let covers = |list: &Value, wanted: &str| list.as_array().into_iter().flatten().any(|it| it == wanted || it == "*");
    role["rules"].as_array().into_iter().flatten().any(|rule| {
        covers(&rule["apiGroups"], GROUP)
            && covers(&rule["verbs"], VERB)
            && rights.iter().any(|right| covers(&rule["resources"], right.resource()))
    })
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    fn parse(flags: &str) -> Settings {
        let command = Settings::augment_args(Command::new("create").no_binary_name(true));
        Settings::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace()).unwrap()).unwrap()
    }

    fn objects(flags: &str, present: &Present) -> Vec<Value> {
        Team { name: "shop", settings: &parse(flags), present }.objects()
    }

    fn created(flags: &str) -> Present {
        let all: [Value; 6] = objects(flags, &Present::default()).try_into().unwrap();
        let [namespace, quota, priority_quota, limit_range, policy, _] = all;
        Present { namespace, quota, priority_quota, limit_range, policy }
    }

    #[test]
    fn a_team_changes_only_where_a_flag_says_so() {
        let mut team =
            created("--load-balancers 0 --node-ports 0 --pod-security privileged --max-hosts 7 --image-storage 1Gi");
        assert_eq!(team.namespace["metadata"]["annotations"][limits::IMAGE_BYTES], "1Gi");
        team.quota["spec"]["hard"].as_object_mut().unwrap().remove(MEMORY);
        team.namespace["metadata"]["labels"][WARN] = json!("restricted");
        team.limit_range["spec"]["limits"][0]["max"] = json!({"cpu": "2"});
        assert_eq!(objects("", &team), [team.namespace.clone(), team.quota.clone()]);
        let changed = objects("--default-memory 1Gi", &team);
        team.limit_range["spec"]["limits"][0]["default"]["memory"] = json!("1Gi");
        assert_eq!(changed[2], team.limit_range);
        team.quota = Value::Null;
        assert_eq!(objects("", &team)[1]["spec"]["hard"][BALANCERS], "0");
    }

    #[test]
    fn a_new_team_gets_ports_unless_a_flag_says_otherwise() {
        for (flags, expected) in [("", ["5", "30"]), ("--load-balancers 0", ["0", "0"])] {
            let quota = created(flags).quota;
            assert_eq!([BALANCERS, NODE_PORTS].map(|key| quota["spec"]["hard"][key].as_str().unwrap()), expected);
        }
    }

    #[test]
    fn load_balancers_bring_node_ports_and_take_only_those_away() {
        for (before, flags, expected) in [
            ("", "--load-balancers 0", "0"),
            ("", "--load-balancers 1", "30"),
            ("", "--load-balancers 10", "40"),
            ("--load-balancers 2 --node-ports 8", "--load-balancers 0", "0"),
        ] {
            assert_eq!(objects(flags, &created(before))[1]["spec"]["hard"][NODE_PORTS], expected, "{before} {flags}");
        }
    }
}
