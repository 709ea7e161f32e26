//! Routes whose access restrictions the ingress add-on does not enforce.

use barque_admin::findings::{Area, Finding, Severity};
use barque_runtime::ingress::Addon;
use barque_store::Snapshot;

const REMEDY: &str = "correct the route or what it names; see docs/applications/ingress.md#restrict-access";

/// Each with its namespace.
pub fn check(snapshot: &Snapshot) -> Vec<(&str, Finding)> {
    let Some(addon) = Addon::of(snapshot) else { return Vec::new() };
    let mut found = Vec::new();
    for route in addon.routes() {
        let Some(gap) = addon.gap(route) else { continue };
        let (code, severity, effect) = if addon.is_refused(route) {
            ("IngressRefused", Severity::Critical, "refuses all requests")
        } else {
            ("IngressUnprotected", Severity::Warning, "may be served to anyone")
        };
        let name = format!("{} {}/{}", route.kind(), route.namespace(), route.name());
        let finding = Finding::new(Area::Workloads, format!("{name} {effect}: {gap}"), REMEDY);
        found.push((route.namespace(), finding.coded(code, severity).about(name)));
    }
    found
}
