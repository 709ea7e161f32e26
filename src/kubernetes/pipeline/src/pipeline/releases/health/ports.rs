//! Explains a published port that a Service does not get, and how to fix that. Pure.

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::machine::{self, all_lack_services};
use barque_api::validation::Fields as _;
use barque_runtime::forecast::TakenPort;
use barque_store::{Record, Snapshot};

/// The namespace and name of the ingress add-on's objects. The name is also its class.
pub const ADDON: (&str, &str) = ("kube-system", "traefik");
/// Taken ports of one Service that a refusal names.
const MAX_PORTS: usize = 10;

/// The Deployment of the ingress add-on, if that is installed.
pub fn addon(snapshot: &Snapshot) -> Option<&Record> {
    let deployment: &Record = snapshot.find(super::DEPLOYMENTS, ADDON.0, ADDON.1)?;
    (deployment.object().label("app.kubernetes.io/managed-by") == Some("barque")).then_some(deployment)
}

/// Whether an object is a Service that depends on a load balancer. As for Helm, one with external IPs does not.
pub fn is_balanced(record: &Record) -> bool {
    &*record.key().resource == super::SERVICES && {
        let spec = record.object().at("spec");
        spec.text("type") == "LoadBalancer" && spec.list("externalIPs").is_empty()
    }
}

/// Whether a port is worth waiting for. The rollout may free a host port of a Pod in the Service's namespace.
pub fn may_be_freed(port: &TakenPort, namespace: &str) -> bool {
    port.is_temporary
        || port.holder.as_ref().is_some_and(|it| &*it.resource == super::PODS && &*it.object.namespace == namespace)
}

/// Why a load balancer gets no address, and how to reach it instead, if no node has Services.
pub fn without_services(snapshot: &Snapshot, service: &Object) -> Option<String> {
    let nodes = snapshot.list("nodes", None).filter_map(|it| it.typed::<Node>().ok());
    all_lack_services(nodes).then(|| {
        let why = machine::without_services(service.namespace(), service.name(), service.at("spec").list("ports"));
        format!("it gets no address, {why}")
    })
}

/// Names an object only if its namespace `is_visible`.
pub fn describe(snapshot: &Snapshot, port: &TakenPort, is_visible: impl Fn(&str) -> bool) -> String {
    let user = match port.holder.as_ref().map(|it| (&*it.object.namespace, &*it.object.name)) {
        Some(holder) if holder == ADDON && addon(snapshot).is_some() => "the ingress add-on",
        Some((namespace, _)) if !is_visible(namespace) => "another namespace",
        _ => port.user.as_str(),
    };
    format!("port {}/{} is used by {user}", port.number, port.protocol)
}

/// Why a Service is refused, with the lines that fix it.
pub fn refusal(
    snapshot: &Snapshot,
    service: &Object,
    taken: &[&TakenPort],
    is_visible: impl Fn(&str) -> bool,
) -> String {
    let taken = &taken[..taken.len().min(MAX_PORTS)];
    let target = |port: &TakenPort| {
        let mut entries = service.at("spec").list("ports").iter();
        let entry = entries.find(|it| it["port"] == port.number && it.text("protocol") == port.protocol);
        entry.and_then(|it| it.int("targetPort")).unwrap_or(i64::from(port.number))
    };
    let is_of_project = service.label("app.kubernetes.io/part-of").is_some();
    let compose = service.name().strip_suffix("-published").filter(|_| is_of_project);
    let users: Vec<String> = taken.iter().map(|port| describe(snapshot, port, &is_visible)).collect();
    let mut lines = vec![users.join("; "), "Publish another port:".to_owned(), "  ports:".to_owned()];
    for &port in taken {
        let free = port.alternative.map_or_else(|| "PORT".to_owned(), |it| it.to_string());
        let entry = match (compose, port.protocol.as_str()) {
            (Some(_), "TCP") => format!("\"{free}:{}\"", target(port)),
            (Some(_), protocol) => format!("\"{free}:{}/{}\"", target(port), protocol.to_lowercase()),
            (None, _) => format!("port: {free}"),
        };
        lines.push(format!("    - {entry}  # instead of {}", port.number));
    }
    match (taken.iter().copied().find(|it| it.protocol == "TCP" && addon(snapshot).is_some()), compose) {
        (Some(port), Some(name)) => {
            let server = format!("    traefik.http.services.{name}.loadbalancer.server");
            lines.extend([
                "Or, for HTTP, remove the port and let the ingress add-on route a host name:".to_owned(),
                "  labels:".to_owned(),
                format!("    traefik.http.routers.{name}.rule: Host(`{}.example.com`)", service.namespace()),
                format!("{server}.port: {}", target(port)),
            ]);
            lines.extend((port.number == 443).then(|| format!("{server}.scheme: https")));
        }
        (Some(_), None) => lines.push("Or, for HTTP, set `type: ClusterIP` and add an Ingress.".to_owned()),
        (None, _) => {}
    }
    if taken.iter().filter_map(|it| it.holder.as_ref()).any(|it| &*it.object.namespace == service.namespace()) {
        lines.push("If the other Service has left the release's files, pass --prune.".to_owned());
    }
    if compose.is_some() && taken.iter().any(|it| it.protocol == "TCP" && matches!(it.number, 80 | 443)) {
        lines.push("Or pass --waive ingress-ports to publish it at a port that the cluster chooses.".to_owned());
    }
    lines.join("\n  ")
}
