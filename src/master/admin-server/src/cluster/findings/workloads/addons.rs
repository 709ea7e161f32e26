//! The ingress add-on, which is the only workload that Barque installs.

use barque_admin::findings::{Area, Finding, Severity};
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_config::{ServerConfig, switched_off};
use barque_network::records;
use barque_runtime::ingress::Addon;
use barque_store::{Record, Snapshot};

use super::cause::GRACE;
use super::ports::{self, Clash};
use super::shortfall::{DEPLOYMENTS, created_at, has_lasted};
use crate::cluster::findings::conditions;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "traefik";

/// What the settings make the leader provide.
#[derive(Debug, Clone, Copy, Default)]
pub struct Addons {
    pub(super) ingress: bool,
    pub(super) load_balancers: bool,
}

impl Addons {
    pub fn of(config: &ServerConfig) -> Self {
        let runs = |duty: &str| switched_off(&config.duties).is_ok_and(|off| !off.contains(duty));
        Self {
            ingress: config.ingress.is_enabled() && runs("ingress"),
            load_balancers: config.serves_load_balancers() && runs("service-lb-controller"),
        }
    }
}

/// Anybody can use the label, but not the namespace.
pub fn is_ingress(record: &Record) -> bool {
    let key = record.key();
    (&*key.resource, &*key.object.namespace, &*key.object.name) == (DEPLOYMENTS, NAMESPACE, NAME)
        && record.text(&["metadata", "labels", "app.kubernetes.io/managed-by"]) == "barque"
}

pub fn finding(problem: &str, remedy: &str, severity: Severity) -> Finding {
    Finding::new(Area::Workloads, format!("the ingress add-on {problem}"), remedy)
        .coded("AddonFailing", severity)
        .about("ingress")
}

/// What is wrong with it apart from its replicas.
pub fn check(snapshot: &Snapshot, addons: Addons, clashes: &[Clash], now: Timestamp) -> Option<Finding> {
    // It is installed when the first node joins.
    if !addons.ingress || !snapshot.list("nodes", None).any(|it| has_lasted(now, created_at(it), GRACE)) {
        return None;
    }
    let deployment = snapshot.find(DEPLOYMENTS, NAMESPACE, NAME).filter(|it| is_ingress(it));
    let Some((deployment, service)) = deployment.zip(snapshot.find("services", NAMESPACE, NAME)) else {
        let remedy = "see `kubectl get events -A` and the leader's log, or set `ingress.enabled` to false";
        return Some(finding("is enabled, but not installed", remedy, Severity::Warning));
    };
    // Simulated nodes have no network, and hold no address.
    let mut nodes = snapshot.list("nodes", None).filter_map(|it| it.typed::<Node>().ok());
    let lacks_address = addons.load_balancers
        && service.field(&["status", "loadBalancer", "ingress"]).is_none_or(|list| list[0].is_null())
        && service.text(&["spec", "type"]) == "LoadBalancer"
        && has_lasted(now, created_at(service), GRACE)
        && deployment.field(&["status", "readyReplicas"]).is_some_and(|ready| ready != 0)
        && nodes.any(|node| conditions::has(&node, records::CONDITION, "False"));
    if !lacks_address {
        return None;
    }
    // Its ports may be another's on purpose. That harms nobody until a route needs the add-on.
    let is_needed = Addon::of(snapshot).is_none_or(|addon| !addon.routes().is_empty());
    if let Some(clash) = clashes.iter().find(|it| it.service == service.key().object) {
        let problem = format!("has no address, so no Ingress is served: {}", clash.describe());
        return is_needed.then(|| finding(&problem, ports::FREE_IT, Severity::Critical));
    }
    if let Some(other) = ports::web_server(snapshot) {
        let problem = format!("has no address: Service {other} uses TCP port 80 or 443");
        let remedy = "to use Ingresses, give that Service an Ingress in place of those ports";
        let found = finding(&problem, remedy, Severity::Critical);
        return Some(if is_needed { found } else { found.coded("PortInUse", Severity::Info) });
    }
    let remedy = "see `kubectl -n kube-system describe service traefik`";
    Some(finding("has no address", remedy, Severity::Critical))
}
