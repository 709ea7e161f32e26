//! The route by which Traefik forwards ACME's HTTP-01 challenges to the masters.

use barque_api::Object;
use barque_store::Snapshot;
use serde_json::{Value, json};

use super::ca;
use super::manifests::{MANAGED_BY, NAME, NAME_LABEL, NAMESPACE};
use crate::deployment::template_hash;

/// The environment variable that marks a Pod as having the route.
const MARKER: &str = "BARQUE_ACME_ROUTE";

/// Continues the map `http.middlewares` of Traefik's file.
///
/// A rule's default priority is its length. So 90 beats an application's `/`, and loses to
/// cert-manager's rule for a single token. The headers that carry credentials are removed, which
/// also makes the limit by `Authorization` one for all clients. Connections are not pooled, because
/// their master may have died.
pub const ROUTE: &str = r"    acme-headers:
      headers:
        customRequestHeaders: {Authorization: '', Sec-WebSocket-Protocol: '', Upgrade: ''}
    acme-limit:
      inFlightReq:
        amount: 16
        sourceCriterion: {requestHeaderName: Authorization}
    acme-path:
      replacePathRegex:
        regex: '^/\.well-known/acme-challenge/(.*)$'
        replacement: '/barque/v1/acme-challenges/$1'
  routers:
    acme:
      rule: 'Method(`GET`) && PathRegexp(`^/\.well-known/acme-challenge/[A-Za-z0-9_-]{22,128}$`)'
      priority: 90
      middlewares: [acme-headers, acme-limit, acme-path]
      service: acme
  services:
    acme:
      loadBalancer:
        servers: [{url: 'https://kubernetes.default.svc'}]
        passHostHeader: false
        serversTransport: acme
  serversTransports:
    acme:
      serverName: kubernetes.default.svc
      rootCAs: [/var/run/secrets/kubernetes.io/serviceaccount/ca.crt]
      disableHTTP2: true
      maxIdleConnsPerHost: -1
      forwardingTimeouts: {dialTimeout: 3s, responseHeaderTimeout: 10s}
";

/// The `env` entry of a Pod with the route, which Traefik reads only when it starts. A change of its value
/// replaces all Pods.
pub fn marker(snapshot: &Snapshot) -> Value {
    json!({"name": MARKER, "value": template_hash(&json!(ca::bundle(snapshot)), None)})
}

/// Whether Traefik is serving, with the challenge route on every replica that gets requests.
/// It looks at the Pods, so that a stalled rollout for another reason delays no renewal.
pub fn answers_challenges(snapshot: &Snapshot) -> bool {
    let pods = snapshot.list("pods", Some(NAMESPACE)).filter(|pod| pod.key().object.name.starts_with(NAME));
    let serving: Vec<_> = pods.map(|pod| pod.object()).filter(|pod| is_serving(pod)).collect();
    !serving.is_empty() && serving.iter().all(|pod| has_route(pod))
}

fn is_serving(pod: &Object) -> bool {
    pod.label(NAME_LABEL) == Some(NAME)
        && pod.label(MANAGED_BY.0) == Some(MANAGED_BY.1)
        && pod.has_condition("Ready", "True")
        && !pod.is_terminating()
}

fn has_route(pod: &Object) -> bool {
    let containers = pod.get(&["spec", "containers"]).and_then(Value::as_array).into_iter().flatten();
    containers.filter_map(|container| container["env"].as_array()).flatten().any(|entry| entry["name"] == MARKER)
}
