//! The reasons why a restriction is not enforced.

/// Why the add-on does not enforce what a route asks for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the message describes each")]
pub enum Gap {
    #[error("Traefik ignores the annotation {0}; replace it with a Middleware or a TLSOption")]
    Ignored(String),
    #[error("Traefik cannot use the annotation {0}")]
    Malformed(String),
    #[error("the IngressClass {0} does not exist")]
    NoClass(String),
    #[error("Traefik has none of its entry points; use web or websecure")]
    NoEntryPoint,
    #[error("Traefik is deployed as an earlier release left it; the leader updates it while ingress.enabled is true")]
    Outdated,
    #[error("Middlewares, TLSOptions and IngressRoutes need all of Traefik's CRDs, and {0} is missing")]
    NoDefinition(&'static str),
    #[error("the {kind} {reference} does not exist")]
    Missing { kind: &'static str, reference: String },
    #[error("the reference to {0} may not name another namespace or @kubernetescrd")]
    CrossNamespace(String),
    #[error("{reference} needs the Secret {secret}, which is missing or has the wrong keys")]
    Secret { reference: String, secret: String },
    #[error("the Middleware {reference} has an unusable {field}")]
    Invalid { reference: String, field: String },
    #[error("TLS options apply only if each rule has a host, and all routes of that host name the same")]
    TlsConflict,
    #[error("a less restricted route gets the requests for {0}; raise router.priority, or an IngressRoute's priority")]
    Outranked(String),
}
