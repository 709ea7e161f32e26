//! What changes when the ingress add-on begins to serve Traefik's resources, and to refuse a route whose restrictions
//! it cannot enforce. Pure.
//!
//! The finding `IngressUnprotected` of the old masters would not do: they send only some, and count the routes that
//! the upgrade repairs. So their rule runs here, on the add-on as it will be.

use std::collections::BTreeSet;

use barque_api::traefik::{INGRESS_ROUTES, MIDDLEWARES, NAMESPACE, RESOURCES, TLS_OPTIONS};
use barque_api::validation::Fields as _;
use barque_api::{Object, crd};
use barque_runtime::ingress::{Addon, STRICT_MARKER};
use serde_json::{Value, json};

use super::facts::{Affected, Facts, stage};

pub const DEPLOYMENTS: &str = "deployments.apps";
/// Of the add-on's Deployment, and of its class.
pub const NAME: &str = "traefik";
/// What decides whether a route's restrictions are enforced, beside Traefik's resources and their Secrets.
pub const INPUTS: &[&str] = &["ingressclasses.networking.k8s.io", "ingresses.networking.k8s.io", "services"];
const CONTAINERS: [&str; 4] = ["spec", "template", "spec", "containers"];

/// Whether the add-on runs, and may serve a route without its restrictions.
pub fn is_lenient(facts: &Facts) -> bool {
    !facts.old_masters.is_empty() && Addon::of(&facts.objects).is_some_and(|addon| !addon.is_strict())
}

/// Those of Traefik's resources whose CRD is installed.
pub fn defined(facts: &Facts) -> Vec<&'static str> {
    RESOURCES.into_iter().filter(|name| facts.objects.find(crd::STORAGE, "", name).is_some()).collect()
}

/// The namespaces and names of the Secrets that Middlewares and TLSOptions need.
pub fn secrets(facts: &Facts) -> BTreeSet<(String, String)> {
    let mut all = BTreeSet::new();
    for object in facts.list(MIDDLEWARES).chain(facts.list(TLS_OPTIONS)) {
        let spec = object.at("spec");
        let logins = ["basicAuth", "digestAuth"].map(|kind| spec.at(kind).text("secret"));
        let forwarded = ["caSecret", "certSecret"].map(|key| spec.at("forwardAuth").at("tls").text(key));
        let names = logins.into_iter().chain(forwarded).chain(spec.at("clientAuth").texts("secretNames"));
        all.extend(names.filter(|name| !name.is_empty()).map(|name| (object.namespace().to_owned(), name.to_owned())));
    }
    all
}

fn deployment(facts: &Facts) -> Option<&Object> {
    facts.objects.find(DEPLOYMENTS, NAMESPACE, NAME).map(|record| &**record.object())
}

/// Whether `ingress.extraArgs` has turned on Traefik's resources already.
fn serves_resources(facts: &Facts) -> bool {
    let container = deployment(facts).and_then(|it| it.get(&CONTAINERS)?.get(0));
    let mut flags = container.into_iter().flat_map(|it| it.texts("args")).map(str::to_ascii_lowercase);
    flags.any(|flag| flag.starts_with("--providers.kubernetescrd") && !flag.ends_with("=false"))
}

/// The routes that Traefik has today, and whose requests it will refuse.
pub fn refused(facts: &Facts) -> Vec<Affected> {
    let Some(mut strict) = deployment(facts).cloned() else { return Vec::new() };
    let mut containers = strict.get(&CONTAINERS).cloned().unwrap_or_default();
    if let Some(Value::Object(container)) = containers.get_mut(0)
        && let Value::Array(env) = container.entry("env").or_insert_with(|| json!([]))
    {
        env.push(json!({"name": STRICT_MARKER, "value": "true"}));
    }
    strict.set(&CONTAINERS, containers);
    let mut upgraded = facts.objects.clone();
    stage(&mut upgraded, DEPLOYMENTS, &strict);
    let Some(addon) = Addon::of(&upgraded) else { return Vec::new() };
    let is_served = |route: &&Object| route.kind() == "Ingress" || serves_resources(facts);
    let served = addon.routes().into_iter().filter(is_served);
    served.filter_map(|route| Some(Affected::object(route, addon.gap(route)?))).collect()
}

/// Traefik's resources that take effect. It serves none while one of their CRDs is missing.
pub fn dormant(facts: &Facts) -> Vec<Affected> {
    if serves_resources(facts) || defined(facts).len() < RESOURCES.len() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for storage in RESOURCES {
        let is_route = storage.starts_with("ingressroute");
        for object in facts.list(storage) {
            let named = object.at("spec").at("ingressClassName").as_str();
            let class = named.or(object.annotation("kubernetes.io/ingress.class")).unwrap_or_default();
            if is_route && !["", NAME].contains(&class) {
                continue;
            }
            let rules: Vec<&str> = object.at("spec").list("routes").iter().map(|it| it.text("match")).collect();
            let detail = if storage == INGRESS_ROUTES { rules.join(", ") } else { "ignored today".to_owned() };
            found.push(Affected::object(&object, detail));
        }
    }
    found
}
