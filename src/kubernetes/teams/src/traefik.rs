//! What reaches beyond a namespace through Traefik, apart from host names.

use std::collections::BTreeSet;

use barque_api::Object;
use barque_api::traefik::{NAMESPACE, RESOURCES, TLS_OPTIONS, id, values};
use barque_api::validation::Fields as _;
use barque_store::Snapshot;
use serde_json::Value;

use crate::stored::NAMESPACES;

/// They take a whole port, or set the certificate of all hosts.
const CLUSTER_WIDE: [&str; 3] = ["ingressroutetcps.traefik.io", "ingressrouteudps.traefik.io", "tlsstores.traefik.io"];
const REFERENCES: [&str; 4] =
    ["router.middlewares", "router.tls.options", "service.middlewares", "service.serverstransport"];

/// Describes something that a write adds, and that needs [`Right::AnyAddress`](crate::rights::Right::AnyAddress).
/// The object is an Ingress, a Service, or one of Traefik's own.
pub fn overreach(snapshot: &Snapshot, storage: &str, new: &Object, old: Option<&Object>) -> Option<String> {
    let namespace = new.namespace();
    if !RESOURCES.contains(&storage) {
        return REFERENCES.into_iter().find_map(|key| {
            let had: BTreeSet<&str> = old.into_iter().flat_map(|old| values(old, key)).collect();
            let mut added = values(new, key).into_iter().filter(|it| !had.contains(it));
            added.find(|it| !may_refer(snapshot, namespace, it)).map(|it| format!("the reference to {it}"))
        });
    }
    if old.is_some_and(|old| old.at("spec") == new.at("spec")) {
        return None;
    }
    if CLUSTER_WIDE.contains(&storage) || (storage == TLS_OPTIONS && new.name() == "default") {
        return Some(format!("the {} {}", new.kind(), new.name()));
    }
    let own = id(namespace, new.name());
    let is_ambiguous = || {
        let mut others = snapshot.list(storage, None).map(|it| &it.key().object);
        !owns(snapshot, namespace, &own)
            || others.any(|it| &*it.namespace != namespace && id(&it.namespace, &it.name) == own)
    };
    if old.is_none() && is_ambiguous() {
        return Some(format!("its name in Traefik, {own},"));
    }
    in_spec(snapshot, namespace, new.at("spec"))
}

/// What administrators put into the add-on's namespace or file is for everybody.
fn may_refer(snapshot: &Snapshot, namespace: &str, reference: &str) -> bool {
    match reference.split_once('@') {
        None | Some((_, "file")) => true,
        Some((name, "kubernetescrd")) => [namespace, NAMESPACE].into_iter().any(|it| owns(snapshot, it, name)),
        Some(_) => false,
    }
}

/// `a-b-c` can be `b-c` in `a` or `c` in `a-b`. The longest namespace owns it.
fn owns(snapshot: &Snapshot, namespace: &str, name: &str) -> bool {
    let name = id(name, "");
    let prefix = |namespace: &str| {
        let prefix = format!("{}-", id(namespace, ""));
        name.starts_with(prefix.as_str()).then_some(prefix.len())
    };
    let Some(own) = prefix(namespace) else { return false };
    let others = snapshot.list(NAMESPACES, None).map(|it| &*it.key().object.name).filter(|it| *it != namespace);
    others.filter_map(prefix).all(|other| other < own)
}

/// References have the same fields at any depth of all kinds.
fn in_spec(snapshot: &Snapshot, namespace: &str, value: &Value) -> Option<String> {
    match value {
        Value::Array(items) => items.iter().find_map(|it| in_spec(snapshot, namespace, it)),
        Value::Object(fields) => fields.iter().find_map(|(key, value)| match (key.as_str(), value.as_str()) {
            ("headers", _) => None,
            // Traefik would connect to any address, and every team's NetworkPolicy admits it.
            ("forwardAuth" | "plugin" | "redis", _) => Some(format!("the field {key}")),
            ("namespace", Some(other)) if !["", namespace].contains(&other) => {
                Some(format!("the reference to the namespace {other}"))
            }
            ("name" | "serversTransport", Some(name)) if name.contains('@') => Some(format!("the reference to {name}")),
            ("name" | "serversTransport", Some(name))
                if !name.is_empty() && !owns(snapshot, namespace, &id(namespace, name)) =>
            {
                Some(format!("the ambiguous name {name}"))
            }
            _ => in_spec(snapshot, namespace, value),
        }),
        _ => None,
    }
}
