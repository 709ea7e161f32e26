//! The web application that stands in for the user's: a Deployment, a
//! LoadBalancer Service and an Ingress in the drill's namespace.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_api::stuck::Stuck;
use barque_api::validation::Fields as _;
use barque_chaos::observer::Load;
use barque_model::load_balancer::Holder;
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::DrillError;
use super::impact::Route;
use super::nodes::{self, Node};
use super::traffic::{Frontend, Prober};

/// The name of its objects.
pub const NAME: &str = "web";
pub const DEFAULT_IMAGE: &str = "docker.io/library/busybox:1.37";
/// Without a pool the Service takes this port on all nodes, so it is an unusual one.
const PORT: u16 = 18_080;
/// There is a replica for each node, up to this number. It also limits the addresses of a route.
const MAX_NODES: usize = 12;
/// For Pods to start and nodes to return.
pub const START_TIMEOUT: Duration = Duration::from_mins(3);
/// For a route to work once the Pods are ready.
const ROUTE_TIMEOUT: Duration = Duration::from_mins(1);
/// Between two samples of a measurement.
pub const POLL: Duration = Duration::from_millis(250);
const TRAEFIK: &str = "/apis/apps/v1/namespaces/kube-system/deployments/traefik";

/// The running application.
pub struct Application {
    pub load: Arc<Load>,
    pub prober: Prober,
    pub replicas: usize,
    namespace: String,
    nodes: Vec<Node>,
    frontends: Vec<Frontend>,
}

/// Repeats a check until it passes; after the timeout, its last error.
pub async fn wait_for<T>(timeout: Duration, check: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + timeout;
    let mut pace = Pace::quick();
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => pace.pause().await,
            result => return result,
        }
    }
}

impl Application {
    /// Starts it and finds the routes that work. `notes` gets the reasons why others do not.
    pub async fn start(
        entry: &Remote,
        load: &Arc<Load>,
        namespace: &str,
        nodes: &[Node],
        image: &str,
        request_timeout: Duration,
        notes: &mut Vec<String>,
    ) -> Result<Self, DrillError> {
        let replicas = nodes.iter().filter(|node| node.schedulable).count().min(MAX_NODES);
        if replicas == 0 || nodes.iter().any(|node| node.simulated) {
            return Err(DrillError::Unfit(
                "the web application needs a schedulable node, and no simulated ones".to_owned(),
            ));
        }
        let mut application = Self {
            load: Arc::clone(load),
            prober: Prober::new(namespace, request_timeout)?,
            replicas,
            namespace: namespace.to_owned(),
            nodes: nodes.to_vec(),
            frontends: Vec::new(),
        };
        for (api, resource, object) in manifests(replicas, image, &application.prober.host()) {
            entry.json(Method::POST, &format!("{api}/namespaces/{namespace}/{resource}"), Some(&object)).await?;
        }
        application.started().await.map_err(DrillError::Unfit)?;
        let found = join_all(Route::ALL.map(|route| application.discover(route))).await;
        for (route, frontend) in Route::ALL.into_iter().zip(found) {
            match frontend {
                Ok(frontend) => application.frontends.push(frontend),
                Err(why) => notes.push(format!("{}: {why}", route.label())),
            }
        }
        Ok(application)
    }

    /// Waits for all replicas, but not for an image that cannot be pulled.
    async fn started(&self) -> Result<(), String> {
        let outcome = async || match pull_failure(&self.pods().await?) {
            Some(problem) => Ok(Err(format!("{problem} (see --web-image)"))),
            None => self.check_replicas().await.map(Ok),
        };
        wait_for(START_TIMEOUT, outcome).await?
    }

    async fn discover(&self, route: Route) -> Result<Frontend, String> {
        if route == Route::Ingress {
            let classes = self.load.read("/apis/networking.k8s.io/v1/ingressclasses").await?;
            let is_default = |class: &Value| {
                class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"] == "true"
            };
            if !classes.list("items").iter().any(is_default) {
                return Err("there is no default IngressClass".to_owned());
            }
            // One that stays short of a replica may still serve, which the requests below show.
            let _ = wait_for(ROUTE_TIMEOUT, async || self.check_traefik().await).await;
        }
        if route == Route::VirtualIp && self.addresses(route).await?.is_empty() {
            return Err("the Service got none".to_owned());
        }
        wait_for(ROUTE_TIMEOUT, async || {
            let frontend = Frontend { route, addresses: self.addresses(route).await? };
            self.check_frontend(&frontend).await.map(|()| frontend)
        })
        .await
    }

    async fn addresses(&self, route: Route) -> Result<Vec<SocketAddr>, String> {
        let published = |object: &Value| -> Vec<IpAddr> {
            object["status"]["loadBalancer"]
                .list("ingress")
                .iter()
                .filter_map(|it| it.text("ip").parse().ok())
                .collect()
        };
        let (mut addresses, port) = match route {
            Route::Service => {
                let port = self.service().await?["spec"]["ports"][0].int("nodePort").ok_or("it has no node port")?;
                (self.nodes.iter().filter_map(|node| node.addresses.first().copied()).collect(), port as u16)
            }
            Route::Ingress => {
                let path = format!("/apis/networking.k8s.io/v1/namespaces/{}/ingresses/{NAME}", self.namespace);
                (published(&self.load.read(&path).await?), 80)
            }
            Route::VirtualIp => {
                let mut addresses = published(&self.service().await?);
                addresses.retain(|address| !belongs_to(&self.nodes, *address));
                (addresses, PORT)
            }
        };
        // This machine may reach only one family of a dual-stack cluster.
        if addresses.iter().any(IpAddr::is_ipv4) {
            addresses.retain(IpAddr::is_ipv4);
        }
        Ok(addresses.into_iter().take(MAX_NODES).map(|address| SocketAddr::new(address, port)).collect())
    }

    /// The routes without the addresses of some nodes, unless a route has no others.
    pub fn frontends_avoiding(&self, nodes: &[Node]) -> Vec<Frontend> {
        let mut frontends = self.frontends.clone();
        let spared = |address: &SocketAddr| !belongs_to(nodes, address.ip());
        for frontend in frontends.iter_mut().filter(|frontend| frontend.addresses.iter().any(spared)) {
            frontend.addresses.retain(spared);
        }
        frontends
    }

    /// The node that announces the Service's virtual IP.
    pub async fn virtual_ip_holder(&self) -> Option<&Node> {
        let service = self.service().await.ok()?;
        let holder = Holder::of(&serde_json::from_value(service).ok()?)?.node;
        self.nodes.iter().find(|node| node.name == holder)
    }

    async fn service(&self) -> Result<Value, String> {
        self.load.read(&format!("/api/v1/namespaces/{}/services/{NAME}", self.namespace)).await
    }

    async fn pods(&self) -> Result<Value, String> {
        self.load.read(&format!("/api/v1/namespaces/{}/pods?labelSelector=app%3D{NAME}", self.namespace)).await
    }

    /// The name and node of each ready replica.
    pub async fn ready_replicas(&self) -> Result<Vec<(String, String)>, String> {
        let place = |pod: &Value| (pod["metadata"].text("name").to_owned(), pod["spec"].text("nodeName").to_owned());
        Ok(self.pods().await?.list("items").iter().filter(|pod| nodes::is_ready(pod)).map(place).collect())
    }

    /// Waits until the nodes, the replicas and the routes are all back.
    pub async fn recovered(&self) -> Result<(), String> {
        wait_for(START_TIMEOUT, async || self.check_nodes().await).await?;
        if self.frontends.iter().any(|frontend| frontend.route == Route::Ingress) {
            // As in `discover`.
            let _ = wait_for(ROUTE_TIMEOUT, async || self.check_traefik().await).await;
        }
        wait_for(START_TIMEOUT, async || {
            self.check_replicas().await?;
            join_all(self.frontends.iter().map(|frontend| self.check_frontend(frontend))).await.into_iter().collect()
        })
        .await
    }

    /// Spreads the replicas again after evictions, so that the next fault hits one too.
    pub async fn rebalance(&self, entry: &Remote) -> Result<(), DrillError> {
        for _ in 0..self.replicas {
            let replicas =
                wait_for(ROUTE_TIMEOUT, async || self.ready_replicas().await).await.map_err(DrillError::Unfit)?;
            let mut occupied = BTreeSet::new();
            let Some((surplus, _)) = replicas.into_iter().find(|(_, node)| !occupied.insert(node.clone())) else {
                break;
            };
            entry.json(Method::DELETE, &format!("/api/v1/namespaces/{}/pods/{surplus}", self.namespace), None).await?;
            self.recovered().await.map_err(DrillError::Unfit)?;
        }
        Ok(())
    }

    async fn check_nodes(&self) -> Result<(), String> {
        let ready = nodes::ready(&self.load.read("/api/v1/nodes").await?);
        let is_back =
            |old: &Node| ready.iter().any(|now| now.name == old.name && (now.schedulable || !old.schedulable));
        self.nodes
            .iter()
            .find(|node| !is_back(node))
            .map_or(Ok(()), |node| Err(format!("node {} is not ready", node.name)))
    }

    async fn check_replicas(&self) -> Result<(), String> {
        match self.ready_replicas().await?.len() {
            ready if ready >= self.replicas => Ok(()),
            ready => Err(format!("only {ready} of the web application's {} Pods are ready", self.replicas)),
        }
    }

    /// Passes if the add-on is rolled out, or not there.
    async fn check_traefik(&self) -> Result<(), String> {
        let Ok(deployment) = self.load.read(TRAEFIK).await else { return Ok(()) };
        let complete = |count: &str| deployment["status"][count] == deployment["spec"]["replicas"];
        let done = ["replicas", "updatedReplicas", "readyReplicas"].into_iter().all(complete);
        if done { Ok(()) } else { Err("Traefik is not rolled out".to_owned()) }
    }

    async fn check_frontend(&self, frontend: &Frontend) -> Result<(), String> {
        if frontend.addresses.is_empty() {
            return Err("it has no IP address".to_owned());
        }
        // Several requests for each address, as each reaches only one replica.
        for address in frontend.addresses.repeat(self.replicas) {
            self.prober.request(address).await?;
        }
        Ok(())
    }
}

fn belongs_to(nodes: &[Node], address: IpAddr) -> bool {
    nodes.iter().any(|node| node.addresses.contains(&address))
}

/// Says which image a Pod of a list cannot pull.
pub fn pull_failure(pods: &Value) -> Option<String> {
    let mut containers = pods.list("items").iter().flat_map(|pod| pod["status"].list("containerStatuses"));
    let failed = containers.find(|container| Stuck::of_container(container).is_some_and(Stuck::is_image))?;
    Some(format!("cannot pull {}", failed.text("image")))
}

/// API path, resource and object. The Pods meet the restricted Pod Security Standard.
fn manifests(replicas: usize, image: &str, host: &str) -> [(&'static str, &'static str, Value); 3] {
    let (metadata, labels) = (json!({"name": NAME}), json!({"app": NAME}));
    let container = json!({
        "name": NAME, "image": image, "imagePullPolicy": "IfNotPresent",
        "command": ["busybox", "httpd", "-f", "-p", PORT.to_string(), "-h", "/www"],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 3},
        // A busy node starves a BestEffort Pod, which would look like the effect of a fault.
        "resources": {"requests": {"cpu": "100m", "memory": "16Mi"}},
        "volumeMounts": [{"name": "www", "mountPath": "/www"}],
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": 65534, "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
        },
    });
    let page = json!({"path": "index.html", "fieldRef": {"fieldPath": "metadata.namespace"}});
    let pod = json!({
        "containers": [container],
        "volumes": [{"name": "www", "downwardAPI": {"items": [page]}}],
        "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": 3,
        "topologySpreadConstraints": [{
            "topologyKey": "kubernetes.io/hostname", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": labels},
        }],
    });
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {
        "replicas": replicas, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "spec": {"type": "LoadBalancer", "selector": labels, "ports": [{"port": PORT}]}});
    let backend = json!({"service": {"name": NAME, "port": {"number": PORT}}});
    let rule = json!({"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata,
        "spec": {"rules": [rule]}});
    [
        ("/api/v1", "services", service),
        ("/apis/networking.k8s.io/v1", "ingresses", ingress),
        ("/apis/apps/v1", "deployments", deployment),
    ]
}
