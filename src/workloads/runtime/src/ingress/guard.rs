//! The guards of a route.

use std::collections::BTreeMap;

use barque_api::Object;
use barque_api::traefik::{GUARD, INGRESS_ROUTES, NAMESPACE, PREFIX, values};
use barque_api::validation::Fields as _;
use serde_json::{Value, json};

use super::addon::{Addon, NAME, ROUTES};
use super::route;

/// A guard's label with the uid of the guarded route.
pub const GUARD_SOURCE: &str = "app.kubernetes.io/instance";
pub(super) const ROLE: &str = "app.kubernetes.io/component";
pub(super) const REFUSING: &str = "refusing";
/// An Ingress has one priority, so each length of a rule needs a guard. Longer rules share the last one.
const MAX_PRIORITIES: usize = 32;

/// The next priority above or below. Zero would mean the default.
fn beside(priority: i64, refuses: bool) -> i64 {
    let step = if refuses { 1 } else { -1 };
    match priority.saturating_add(step) {
        0 => step,
        next => next,
    }
}

impl Addon<'_> {
    /// The guards that a route needs, with their storage name. They have no name yet.
    pub fn guards(&self, route: &Object) -> Vec<(&'static str, Value)> {
        if !self.can_guard(route) || !self.must_protect(route) {
            return Vec::new();
        }
        let refuses = self.gap(route).is_some();
        let mut guards = if route::is_ingress(route) {
            self.of_ingress(route, refuses)
        } else {
            vec![(INGRESS_ROUTES, self.of_ingress_route(route, refuses))]
        };
        let role = if refuses { REFUSING } else { "standby" };
        let description = format!("Guards the {} {}/{}", route.kind(), route.namespace(), route.name());
        for (_, guard) in &mut guards {
            let metadata = &mut guard["metadata"];
            metadata["namespace"] = json!(NAMESPACE);
            metadata["labels"] = json!({GUARD.0: GUARD.1, GUARD_SOURCE: route.uid(), ROLE: role});
            metadata["annotations"]["kubernetes.io/description"] = json!(description);
        }
        guards
    }

    pub(super) fn is_refused_by_object(&self, route: &Object) -> bool {
        let all = ROUTES.into_iter().flat_map(|storage| self.snapshot.list(storage, Some(NAMESPACE)));
        all.map(|it| it.object())
            .any(|it| it.label(GUARD_SOURCE) == Some(route.uid()) && it.label(ROLE) == Some(REFUSING))
    }

    fn of_ingress(&self, ingress: &Object, refuses: bool) -> Vec<(&'static str, Value)> {
        let rule = |host: &str, mut path: Value| {
            path["backend"] = json!({"service": {"name": GUARD.1, "port": {"number": 80}}});
            let http = json!({"paths": [path]});
            if host.is_empty() { json!({"http": http}) } else { json!({"host": host, "http": http}) }
        };
        let mut groups = BTreeMap::<i64, Vec<Value>>::new();
        for (path, rival) in self.ranked_paths(ingress) {
            groups.entry(rival.unwrap_or(path.priority)).or_default().push(rule(path.scope.host, path.entry.clone()));
        }
        // Traefik uses a default backend only in an Ingress without rules.
        if ingress.at("spec").list("rules").is_empty() {
            groups.insert(i32::MIN.into(), vec![rule("", json!({"path": "/", "pathType": "Prefix"}))]);
        }
        if let Some(&lowest) = groups.keys().nth(MAX_PRIORITIES - 1) {
            let rest = groups.split_off(&lowest);
            let highest = rest.last_key_value().map_or(lowest, |(priority, _)| *priority);
            groups.insert(if refuses { highest } else { lowest }, rest.into_values().flatten().collect());
        }
        let mut listeners = vec![self.annotations(ingress)];
        // A shorter path must not serve it over plain HTTP either.
        if refuses && (route::needs_tls(ingress) || self.entry_points(ingress) == ["websecure"]) {
            let mut plain = listeners[0].clone();
            plain.retain(|key, _| !key.contains("router.tls"));
            plain.insert(format!("{PREFIX}router.entrypoints"), "web".to_owned());
            listeners.push(plain);
        }
        let mut guards = Vec::new();
        for mut annotations in listeners {
            for (priority, rules) in &groups {
                annotations.insert(format!("{PREFIX}router.priority"), beside(*priority, refuses).to_string());
                let guard = json!({
                    "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
                    "metadata": {"annotations": annotations}, "spec": {"ingressClassName": NAME, "rules": rules},
                });
                guards.push((ROUTES[0], guard));
            }
        }
        guards
    }

    /// Those that make a guard match the same requests, without any for which Traefik would drop it too.
    fn annotations(&self, ingress: &Object) -> BTreeMap<String, String> {
        let one_of =
            |key: &str, valid: &[&str]| values(ingress, key).pop().filter(|it| valid.contains(it)).map(str::to_owned);
        // Other options than the route's would be a conflict. Without a conflict, broken ones fail the handshake.
        let options = route::tls_options(ingress).filter(|it| {
            route::needs_tls(ingress)
                && (self.provider.check_tls_options(it).is_ok() || !self.has_tls_conflict(ingress))
        });
        let entry_points = self.entry_points(ingress);
        let all = [
            ("entrypoints", (!entry_points.is_empty()).then(|| entry_points.join(","))),
            ("pathmatcher", one_of("router.pathmatcher", &["Path", "PathRegexp"])),
            ("rulesyntax", one_of("router.rulesyntax", &["v2", "v3"])),
            ("tls", route::needs_tls(ingress).then(|| "true".to_owned())),
            ("tls.options", options),
        ];
        all.into_iter().filter_map(|(key, value)| Some((format!("{PREFIX}router.{key}"), value?))).collect()
    }

    fn of_ingress_route(&self, route: &Object, refuses: bool) -> Value {
        let paths = self.ranked_paths(route);
        let rule = |own: &Value| {
            let text = own.text("match");
            let rivals = paths.iter().filter(|(path, _)| std::ptr::eq(path.entry, own)).filter_map(|(_, rival)| *rival);
            let priority = rivals.max().unwrap_or_else(|| route::priority(own));
            let (priority, services) = (beside(priority, refuses), json!([{"name": GUARD.1, "port": 80}]));
            let mut rule = json!({"kind": "Rule", "match": text, "priority": priority, "services": services});
            if let Some(syntax) = own.given("syntax") {
                rule["syntax"] = syntax.clone();
            }
            rule
        };
        let rules: Vec<Value> = route.at("spec").list("routes").iter().map(rule).collect();
        let mut spec = json!({"entryPoints": self.entry_points(route), "routes": rules});
        if route::needs_tls(route) {
            spec["tls"] = json!({});
        }
        json!({"apiVersion": "traefik.io/v1alpha1", "kind": "IngressRoute", "spec": spec})
    }
}
