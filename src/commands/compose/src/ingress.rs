//! The Traefik routers of a service as Ingresses, with the Services behind them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::node::Node;
use crate::project::{Project, is_traefik, object_name};
use crate::traefik::{self, Router, WEB};
use crate::{Error, middleware};

const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";
/// Always set: Traefik would otherwise rank the rule that it makes of the Ingress, which has another length.
const PRIORITY: &str = "traefik.ingress.kubernetes.io/router.priority";
const MIDDLEWARES: &str = "traefik.ingress.kubernetes.io/router.middlewares";
const TLS: &str = "traefik.ingress.kubernetes.io/router.tls";
/// Always set: Traefik would otherwise speak HTTPS to any port 443.
const SCHEME: &str = "traefik.ingress.kubernetes.io/service.serversscheme";
/// The priority of the add-on's route for ACME challenges.
const ACME_PRIORITY: i64 = 90;

/// Adds the Ingresses of a service whose container has these ports. Returns the ports that they route to.
pub fn convert(project: &mut Project<'_>, name: &str, service: &Node<'_>, ports: &[Value]) -> Result<Vec<u16>, Error> {
    if is_traefik(service) && traefik::mentions(project, ".rule\":") {
        service.warn(format!(
            "the cluster's Traefik serves the labels instead, without this one's settings and default middlewares; \
             remove this service, or pass --waive {}",
            service.path()
        ));
    }
    let routers = traefik::routers(project, service, ports)?;
    let mut backends: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
    for router in &routers {
        let (port, scheme) = router.backend;
        backends.entry(scheme).or_default().insert(port);
    }
    for (scheme, ports) in &backends {
        let ports: Vec<Value> =
            ports.iter().map(|port| json!({"name": format!("tcp-{port}"), "port": port, "protocol": "TCP"})).collect();
        let spec = json!({"selector": project.selector(name), "ports": ports});
        let object =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"annotations": {SCHEME: scheme}}, "spec": spec});
        project.add(service, &format!("{name}-{scheme}"), object)?;
    }
    let wants_certificates = routers.iter().any(|router| router.resolver.is_some());
    for router in &routers {
        let object = ingress(name, router, &middleware::convert(project, router)?);
        let own = project.add(&router.rule, &format!("{name}-{}", router.name), object)?;
        if let Some(resolver) = &router.resolver {
            resolver.skip(format!(
                "for a certificate, set the cluster's acme.server and run \
                 `kubectl -n {} annotate ingress {own} barque.dev/acme=http-01`; see docs/applications/ingress.md#certificates-for-ingresses",
                project.namespace
            ));
        }
        if wants_certificates && router.entry_points.contains(WEB) && router.priority >= ACME_PRIORITY {
            router.rule.warn(format!(
                "its priority of {} may hide ACME challenges; give the router one below {ACME_PRIORITY}",
                router.priority
            ));
        }
    }
    let routed: BTreeSet<u16> = backends.into_values().flatten().collect();
    Ok(routed.into_iter().collect())
}

fn ingress(service: &str, router: &Router<'_>, middlewares: &[String]) -> Value {
    let (port, scheme) = router.backend;
    let backend = json!({"service": {"name": object_name(&format!("{service}-{scheme}")), "port": {"number": port}}});
    let mut paths: BTreeMap<Option<&str>, Vec<Value>> = BTreeMap::new();
    for pair in &router.pairs {
        let (path, kind) = pair.path.as_ref().map_or(("/", "Prefix"), |(path, kind)| (path.as_str(), *kind));
        let entry = json!({"path": path, "pathType": kind, "backend": backend});
        paths.entry(pair.host.as_deref()).or_default().push(entry);
    }
    let hosts: Vec<&str> = paths.keys().flatten().copied().collect();
    // Until this Secret exists, Traefik serves its self-signed certificate.
    let secret = object_name(&format!("{service}-{}-tls", router.name));
    let tls = (router.is_tls && !hosts.is_empty()).then(|| json!([{"hosts": hosts, "secretName": secret}]));
    let rules: Vec<Value> = paths.iter().map(|(host, paths)| json!({"host": host, "http": {"paths": paths}})).collect();
    let entry_points: Vec<&str> = router.entry_points.iter().copied().collect();
    let middlewares = (!middlewares.is_empty()).then(|| middlewares.join(","));
    // A controller of the default class would ignore the annotation.
    let class = middlewares.is_some().then_some("traefik");
    let annotations = json!({
        MIDDLEWARES: middlewares,
        ENTRY_POINTS: entry_points.join(","),
        PRIORITY: router.priority.to_string(),
        TLS: router.is_tls.then_some("true"),
    });
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"annotations": annotations},
        "spec": {"ingressClassName": class, "rules": rules, "tls": tls},
    })
}
