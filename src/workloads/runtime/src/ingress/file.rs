//! Guards as routers of Traefik's file provider, which no other program sees.
//!
//! Traefik follows the updates of a mounted ConfigMap only if it watches the directory. With a single file, as in
//! clusters without `traefik.internalGuards`, it sees the first update and no other.

use barque_api::Object;
use barque_api::traefik::{GUARD, NAMESPACE, values};
use barque_api::validation::Fields as _;
use serde_json::{Map, Value, json};

use super::addon::{Addon, NAME, reads_file};
use super::guard::{GUARD_SOURCE, REFUSING, ROLE};
use super::route;

/// The key of the guards in the add-on's ConfigMap.
pub const GUARD_FILE: &str = "guards.yaml";
/// A ConfigMap holds 1 MiB.
const MAX_FILE_BYTES: usize = 900 << 10;

impl Addon<'_> {
    /// For each Pod that serves or may begin to, and for the template, whether it reads [`GUARD_FILE`].
    pub fn guard_file_readers(&self) -> Vec<bool> {
        let pods = self.snapshot.list("pods", Some(NAMESPACE)).filter(|it| it.key().object.name.starts_with(NAME));
        let mut readers = vec![self.provider.has_guard_file];
        for record in pods {
            let pod: &Object = record.object();
            if pod.label("app.kubernetes.io/name") == Some(NAME)
                && pod.label("app.kubernetes.io/managed-by") == Some("barque")
                && !matches!(pod.at("status").text("phase"), "Succeeded" | "Failed")
            {
                readers.push(pod.at("spec").list("containers").iter().any(reads_file));
            }
        }
        readers
    }

    /// What [`GUARD_FILE`] should hold. `None` if that is too much for a ConfigMap.
    pub fn guard_file(&self) -> Option<String> {
        let mut all = Map::new();
        for route in self.routes() {
            let guards = self.guards(route).into_iter().filter_map(|(_, guard)| Object::from_value(guard).ok());
            all.extend(
                guards
                    .flat_map(|guard| routers(self, &guard))
                    .enumerate()
                    .map(|(index, (prefix, router))| (format!("{prefix}-{index}"), router)),
            );
        }
        // Without servers Traefik responds with 503. It rejects a section that is empty.
        let mut http = json!({"services": {GUARD.1: {"loadBalancer": {"passHostHeader": true}}}});
        if !all.is_empty() {
            http["routers"] = Value::Object(all);
        }
        // Traefik runs the file as a Go template. In JSON, only strings can have two opening braces in a row.
        let text = route::printable(&json!({"http": http}).to_string()).replace("{{", r"{\u007b");
        (text.len() <= MAX_FILE_BYTES).then_some(text)
    }

    /// Whether a stored guard outranks the route.
    pub fn is_refused(&self, route: &Object) -> bool {
        self.is_refused_by_object(route) || self.is_refused_by_file(route)
    }

    fn is_refused_by_file(&self, route: &Object) -> bool {
        let key = format!("\"{REFUSING}-{}-0\":", route.uid());
        let stored = self.snapshot.find("configmaps", NAMESPACE, NAME);
        stored.is_some_and(|it| it.object().text(&["data", GUARD_FILE]).contains(key.as_str()))
            && !self.guard_file_readers().contains(&false)
    }
}

/// What Traefik would make of a guard that is an object, each with the start of its name.
fn routers(addon: &Addon<'_>, guard: &Object) -> Vec<(String, Value)> {
    let prefix = [ROLE, GUARD_SOURCE].map(|key| guard.label(key).unwrap_or_default()).join("-");
    let router = |rule: &str, priority: i64, syntax: &str| {
        let mut router = json!({"rule": rule, "priority": priority, "service": GUARD.1});
        if !syntax.is_empty() {
            router["ruleSyntax"] = json!(syntax);
        }
        let entry_points = route::entry_points(guard);
        if !entry_points.is_empty() {
            router["entryPoints"] = json!(entry_points);
        }
        if route::needs_tls(guard) {
            router["tls"] = route::tls_options(guard).map_or_else(|| json!({}), |options| json!({"options": options}));
        }
        (prefix.clone(), router)
    };
    if route::is_ingress(guard) {
        let syntax = values(guard, "router.rulesyntax").pop().unwrap_or_default();
        let paths = route::paths(guard, addon.has_strict_prefixes());
        return paths.iter().map(|path| router(&path.rule, path.priority, syntax)).collect();
    }
    let rules = guard.at("spec").list("routes");
    rules.iter().map(|rule| router(rule.text("match"), route::priority(rule), rule.text("syntax"))).collect()
}
