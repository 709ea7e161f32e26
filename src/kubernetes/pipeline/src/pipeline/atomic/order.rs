//! The order in which the objects of a request are admitted, so that the order
//! of its documents does not matter.

use barque_api::crd;
use barque_api::quota::QUOTAS;
use barque_api::traefik::{MIDDLEWARES, TLS_OPTIONS};
use barque_store::{Key, Snapshot};
use serde_json::Value;

use crate::admission::{ACCOUNTS, NAMESPACES};
use crate::auth::rbac::{CLUSTER_ROLE_BINDINGS, ROLES};
use crate::pipeline::services::SERVICES;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Namespaces,
    Definitions,
    /// Classes and cluster roles.
    ClusterScoped,
    Quotas,
    /// What admission looks up for other objects.
    Referenced,
    /// They may release an address or a port.
    ExistingServices,
    /// They name an address or a port, which a random choice must not take.
    PinnedServices,
    Rest,
}

pub(super) fn phase(key: &Key, document: &Value, snapshot: &Snapshot) -> Phase {
    match &*key.resource {
        NAMESPACES => Phase::Namespaces,
        crd::STORAGE => Phase::Definitions,
        QUOTAS => Phase::Quotas,
        ACCOUNTS | ROLES | MIDDLEWARES | TLS_OPTIONS | "limitranges" | "configmaps" | "secrets" => Phase::Referenced,
        SERVICES if snapshot.get(key).is_some() => Phase::ExistingServices,
        SERVICES if is_pinned(&document["spec"]) => Phase::PinnedServices,
        CLUSTER_ROLE_BINDINGS => Phase::Rest,
        _ if key.object.namespace.is_empty() => Phase::ClusterScoped,
        _ => Phase::Rest,
    }
}

fn is_pinned(spec: &Value) -> bool {
    ["clusterIP", "clusterIPs", "healthCheckNodePort"].into_iter().any(|field| !spec[field].is_null())
        || spec["ports"].as_array().is_some_and(|ports| ports.iter().any(|port| !port["nodePort"].is_null()))
}
