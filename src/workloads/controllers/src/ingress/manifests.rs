//! The objects of the Traefik add-on.

use barque_api::Object;
use barque_api::traefik::{K3S_LABEL, RESOURCES};
use barque_config::TraefikOptions;
use barque_runtime::ingress::{GUARD_FILE_MARKER, STRICT_MARKER};
use serde_json::{Map, Value, json};

use super::placement::Placement;

/// The name of every object.
pub const NAME: &str = "traefik";
pub const NAMESPACE: &str = "kube-system";
pub const NAME_LABEL: &str = "app.kubernetes.io/name";
/// The label of objects that the controller may change and delete.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "barque");
/// Nodes reset the connections from Pods with this label to endpoints on dead nodes.
const AVOID_DEAD_NODES: &str = "barque.dev/avoid-dead-nodes";

pub const SERVICE_ACCOUNTS: &str = "serviceaccounts";
pub const ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
pub const BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";
pub const CONFIG_MAPS: &str = "configmaps";
pub const SERVICES: &str = "services";
pub const DEPLOYMENTS: &str = "deployments.apps";
pub const BUDGETS: &str = "poddisruptionbudgets.policy";
pub const INGRESS_CLASSES: &str = "ingressclasses.networking.k8s.io";
pub const GATEWAY_CLASSES: &str = "gatewayclasses.gateway.networking.k8s.io";

/// A request whose connection to a Pod fails goes to the next Pod. This covers the time until a dead
/// node's endpoints are removed. Traefik's `nativeLB` would too, but it breaks headless Services and
/// sticky sessions.
const MIDDLEWARES: &str = "http:\n  middlewares:\n    retry:\n      retry:\n        attempts: 10\n";

const SINGLE_FILE: &str = "--providers.file.filename=/config/middlewares.yaml";

/// Any change of the arguments or of their order replaces Traefik's Pods.
const ARGUMENTS: &[&str] = &[
    "--global.checknewversion=false",
    "--global.sendanonymoususage=false",
    "--entrypoints.web.address=:80",
    "--entrypoints.web.asdefault=true",
    "--entrypoints.web.http.middlewares=retry@file",
    "--entrypoints.websecure.address=:443",
    "--entrypoints.websecure.asdefault=true",
    "--entrypoints.websecure.http.middlewares=retry@file",
    "--entrypoints.websecure.http.tls=true",
    "--entrypoints.traefik.address=:8080",
    "--ping=true",
    "--metrics.prometheus=true",
    "--serverstransport.forwardingtimeouts.dialtimeout=200ms",
    "--providers.providersthrottleduration=100ms",
    SINGLE_FILE,
    "--providers.kubernetesingress.allowemptyservices=true",
    "--providers.kubernetesingress.strictprefixmatching=true",
    "--providers.kubernetesingress.ingressendpoint.publishedservice=kube-system/traefik",
];

/// Uploads have no time limit, and requests do not wait on connections to dead nodes.
const TIMEOUT_ARGUMENTS: &[&str] = &[
    // By default a request's body must arrive within 60 s.
    "--entrypoints.web.transport.respondingtimeouts.readtimeout=0",
    "--entrypoints.websecure.transport.respondingtimeouts.readtimeout=0",
    // A node needs about as long to find a peer dead. From then on no pooled connection leads there.
    "--serverstransport.forwardingtimeouts.idleconntimeout=2s",
];

const GATEWAY_ARGUMENTS: &[&str] = &[
    "--providers.kubernetesgateway.statusaddress.service.namespace=kube-system",
    "--providers.kubernetesgateway.statusaddress.service.name=traefik",
];

/// What depends on the cluster's state, and on settings outside `ingress`.
#[derive(Default)]
pub struct Additions {
    /// Further configuration for the file provider, and the `env` entry that restarts Traefik for it.
    pub route: Option<(&'static str, Value)>,
    /// Whether all of Traefik's CRDs are installed.
    pub has_definitions: bool,
}

/// The fields that the controller keeps in one object.
pub struct Manifest {
    pub resource: &'static str,
    pub object: Object,
}

impl Manifest {
    fn new(resource: &'static str, kind: &str, fields: Value) -> Self {
        let version = resource.split_once('.').map_or_else(|| "v1".to_owned(), |(_, group)| format!("{group}/v1"));
        let mut object = Object::from_value(fields).expect("manifests are JSON objects");
        object.set(&["apiVersion"], json!(version));
        object.set(&["kind"], json!(kind));
        object.set(&["metadata"], json!({"name": NAME, "labels": labels()}));
        Self { resource, object }
    }

    fn namespaced(mut self) -> Self {
        self.object.set(&["metadata", "namespace"], json!(NAMESPACE));
        self
    }
}

fn labels() -> Value {
    json!({NAME_LABEL: NAME, MANAGED_BY.0: MANAGED_BY.1})
}

/// All objects but the GatewayClass, in the order of creation.
pub fn all(options: &TraefikOptions, additions: &Additions, placement: &Placement) -> Vec<Manifest> {
    let file = [MIDDLEWARES, additions.route.as_ref().map_or("", |(route, _)| *route)].concat();
    let binding = json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": NAME},
        "subjects": [{"kind": "ServiceAccount", "name": NAME, "namespace": NAMESPACE}],
    });
    let service = json!({"spec": {
        "type": "LoadBalancer",
        "ipFamilyPolicy": "PreferDualStack",
        "selector": labels(),
        "ports": [
            {"name": "web", "port": 80, "targetPort": "web"},
            {"name": "websecure", "port": 443, "targetPort": "websecure"},
        ],
    }});
    // Drains leave one replica, but the only node of a cluster can be drained.
    let budget = json!({"spec": {
        "selector": {"matchLabels": labels()},
        "minAvailable": u8::from(placement.replicas > 1),
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    }});
    vec![
        Manifest::new(
            INGRESS_CLASSES,
            "IngressClass",
            json!({"spec": {"controller": "traefik.io/ingress-controller"}}),
        ),
        Manifest::new(SERVICE_ACCOUNTS, "ServiceAccount", json!({})).namespaced(),
        Manifest::new(ROLES, "ClusterRole", json!({"rules": rules(options.gateway_api)})),
        Manifest::new(BINDINGS, "ClusterRoleBinding", binding),
        Manifest::new(CONFIG_MAPS, "ConfigMap", json!({"data": {"middlewares.yaml": file}})).namespaced(),
        Manifest::new(SERVICES, "Service", service).namespaced(),
        Manifest::new(DEPLOYMENTS, "Deployment", deployment(options, additions, placement)).namespaced(),
        Manifest::new(BUDGETS, "PodDisruptionBudget", budget).namespaced(),
    ]
}

pub fn gateway_class() -> Manifest {
    Manifest::new(GATEWAY_CLASSES, "GatewayClass", json!({"spec": {"controllerName": "traefik.io/gateway-controller"}}))
}

fn rules(gateway_api: bool) -> Vec<Value> {
    let read = |group: &str, resources: &[&str]| json!({"apiGroups": [group], "resources": resources, "verbs": ["get", "list", "watch"]});
    let update_status = |group: &str, resources: &[&str]| {
        let resources: Vec<String> = resources.iter().map(|resource| format!("{resource}/status")).collect();
        json!({"apiGroups": [group], "resources": resources, "verbs": ["update"]})
    };
    let mut rules = vec![
        read("", &["nodes", "secrets", "services"]),
        read("discovery.k8s.io", &["endpointslices"]),
        read("networking.k8s.io", &["ingressclasses", "ingresses"]),
        update_status("networking.k8s.io", &["ingresses"]),
    ];
    if gateway_api {
        let group = "gateway.networking.k8s.io";
        let resources = ["backendtlspolicies", "gatewayclasses", "gateways", "grpcroutes", "httproutes", "tlsroutes"];
        rules.extend([
            read("", &["configmaps", "namespaces"]),
            read(group, &["referencegrants"]),
            read(group, &resources),
            update_status(group, &resources),
        ]);
    }
    let plurals = RESOURCES.map(|name| name.trim_end_matches(".traefik.io"));
    rules.extend([read("", &["configmaps"]), read("traefik.io", &plurals)]);
    rules
}

/// Whether the user's flags leave the file provider, and the syntax of its rules, as the guards need them.
fn allows_guard_file(options: &TraefikOptions) -> bool {
    let mut flags = options.extra_args.iter().map(|flag| flag.to_ascii_lowercase());
    !flags.any(|flag| flag.contains("-providers.file") || flag.contains("-core.defaultrulesyntax"))
}

fn arguments<'a>(options: &'a TraefikOptions, additions: &Additions) -> Vec<&'a str> {
    let name = |flag: &str| flag.split_once('=').map_or(flag, |(name, _)| name).to_ascii_lowercase();
    let mut arguments = ARGUMENTS.to_vec();
    if allows_guard_file(options) {
        arguments.retain(|flag| *flag != SINGLE_FILE);
        arguments.push("--providers.file.directory=/config");
    }
    arguments.extend(TIMEOUT_ARGUMENTS);
    if options.gateway_api {
        arguments.extend(GATEWAY_ARGUMENTS);
    }
    if additions.has_definitions {
        arguments.push("--providers.kubernetescrd.allowemptyservices=true");
    }
    arguments.retain(|flag| options.extra_args.iter().all(|extra| name(extra) != name(flag)));
    arguments.extend(options.extra_args.iter().map(String::as_str));
    arguments
}

fn deployment(options: &TraefikOptions, additions: &Additions, placement: &Placement) -> Value {
    let mut pod_labels = labels();
    pod_labels[AVOID_DEAD_NODES] = json!("true");
    pod_labels[K3S_LABEL.0] = json!(K3S_LABEL.1);
    let pod = json!({
        "serviceAccountName": NAME,
        "priorityClassName": "system-cluster-critical",
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": 65532, "runAsGroup": 65532,
            "seccompProfile": {"type": "RuntimeDefault"},
            // A Gateway's listeners must name the ports that Traefik listens on, so these are 80 and 443.
            "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}],
        },
        // The replica of a lost zone waits for that zone: nothing would move it back later.
        "topologySpreadConstraints": [{
            "topologyKey": placement.topology_key, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": labels()}, "matchLabelKeys": ["pod-template-hash"],
        }],
        "containers": [container(options, additions)],
        "volumes": [{"name": "config", "configMap": {"name": NAME}}, {"name": "tmp", "emptyDir": {}}],
    });
    json!({"spec": {
        "replicas": placement.replicas,
        "selector": {"matchLabels": labels()},
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}},
        "template": {"metadata": {"labels": pod_labels}, "spec": pod},
    }})
}

fn container(options: &TraefikOptions, additions: &Additions) -> Value {
    // By default client-go keeps watching a master that lost power for 45 s.
    let mut env = vec![
        json!({"name": "HTTP2_READ_IDLE_TIMEOUT_SECONDS", "value": "2"}),
        json!({"name": "HTTP2_PING_TIMEOUT_SECONDS", "value": "3"}),
    ];
    env.extend(additions.route.iter().map(|(_, marker)| marker.clone()));
    env.push(json!({"name": STRICT_MARKER, "value": "true"}));
    env.extend(allows_guard_file(options).then(|| json!({"name": GUARD_FILE_MARKER, "value": "true"})));
    let ping = json!({"path": "/ping", "port": "traefik"});
    json!({
        "name": NAME,
        "image": options.image,
        "args": arguments(options, additions),
        "env": env,
        "ports": [
            {"name": "web", "containerPort": 80},
            {"name": "websecure", "containerPort": 443},
            {"name": "traefik", "containerPort": 8080},
        ],
        // Traefik answers /ping shortly before it has loaded its routes.
        "readinessProbe": {"httpGet": ping, "periodSeconds": 2, "timeoutSeconds": 3, "successThreshold": 3},
        "livenessProbe": {"httpGet": ping, "periodSeconds": 10, "timeoutSeconds": 5, "failureThreshold": 6},
        "lifecycle": {"preStop": {"sleep": {"seconds": 3}}},
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
        "securityContext": {
            "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [{"name": "config", "mountPath": "/config"}, {"name": "tmp", "mountPath": "/tmp"}],
    })
}

pub fn has_fields(current: &Map<String, Value>, wanted: &Map<String, Value>) -> bool {
    wanted.iter().all(|(key, wanted)| current.get(key).is_some_and(|current| satisfies(current, wanted)))
}

/// Equality, except that objects may have further fields, such as defaults.
fn satisfies(current: &Value, wanted: &Value) -> bool {
    match (current, wanted) {
        (Value::Object(current), Value::Object(wanted)) => has_fields(current, wanted),
        (Value::Array(current), Value::Array(wanted)) => {
            current.len() == wanted.len() && current.iter().zip(wanted).all(|(left, right)| satisfies(left, right))
        }
        _ => current == wanted,
    }
}
