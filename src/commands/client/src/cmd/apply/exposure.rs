//! What an apply of a Compose project says about the ports and routes that it leaves open. Pure.
//!
//! Compose closes a port as soon as the file lacks it. Here a service's last port of a kind, and each route, is an
//! object of its own, which only `--prune` deletes.

use std::collections::BTreeSet;

use barque_api::validation::Fields as _;
use serde_json::Value;

/// How the conversion names the Services that publish a Compose service's ports.
const PUBLISHING_SUFFIXES: [&str; 3] = ["published", "nodeport", "loopback"];

/// The Compose service that a Service publishes, or that an Ingress routes to. `None` unless a conversion made it.
fn exposed_service(object: &Value) -> Option<&str> {
    let name = object["metadata"].text("name");
    if object["kind"] == "Service" {
        let (service, suffix) = name.rsplit_once('-')?;
        let selects_it = object["spec"]["selector"].text("app.kubernetes.io/name") == service;
        return (selects_it && PUBLISHING_SUFFIXES.contains(&suffix)).then_some(service);
    }
    let backend = object.pointer("/spec/rules/0/http/paths/0/backend/service/name")?.as_str()?;
    let (service, _scheme) = backend.rsplit_once('-')?;
    (name.starts_with(service) && object["metadata"].list("ownerReferences").is_empty()).then_some(service)
}

/// `others` are the project's Services and Ingresses that the files do not have. `inactive` are the services that
/// only a profile leaves out.
pub fn warning<'a>(others: impl Iterator<Item = &'a Value>, inactive: &BTreeSet<String>) -> Option<String> {
    let names: Vec<String> = others
        .filter(|object| exposed_service(object).is_some_and(|service| !inactive.contains(service)))
        .map(|object| format!("{}/{}", object.text("kind").to_lowercase(), object["metadata"].text("name")))
        .collect();
    (!names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("the files no longer have these ports and routes, which stay open until you pass --prune: {names}")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(name: &str, selected: &str) -> Value {
        let spec = json!({"selector": {"app.kubernetes.io/name": selected}});
        json!({"kind": "Service", "metadata": {"name": name}, "spec": spec})
    }

    fn ingress(name: &str, backend: &str) -> Value {
        let rules = json!([{"http": {"paths": [{"backend": {"service": {"name": backend}}}]}}]);
        json!({"kind": "Ingress", "metadata": {"name": name}, "spec": {"rules": rules}})
    }

    #[test]
    fn only_the_ports_and_routes_of_active_services_are_named() {
        let mut guard = ingress("web-guard", "web-http");
        guard["metadata"]["ownerReferences"] = json!([{"kind": "Ingress"}]);
        let inactive = BTreeSet::from(["debug".to_owned()]);
        for (object, expected) in [
            (service("my-web-published", "my-web"), Some("service/my-web-published")),
            (service("web-nodeport", "web"), Some("service/web-nodeport")),
            (service("web-loopback", "web"), Some("service/web-loopback")),
            (ingress("web-site", "web-http"), Some("ingress/web-site")),
            (service("web-vip", "web"), None),
            (service("web-published", "web-published"), None),
            (service("debug-published", "debug"), None),
            (ingress("debug-site", "debug-http"), None),
            (ingress("by-hand", "web-http"), None),
            (guard, None),
        ] {
            let said = warning([&object].into_iter(), &inactive);
            assert_eq!(said.as_deref().and_then(|text| text.rsplit(' ').next()), expected, "{object}");
        }
    }
}
