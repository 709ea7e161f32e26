//! The rules that the agent's option `externalTraffic` adds to the node's fragment.

use super::base::{self, Base};
use super::{ACCEPT, Family, Fragment, Site, identifier};
use crate::external::ExternalTraffic;

/// [`base::fragment`] with the limits for clients outside the cluster.
pub fn fragment(site: &Site, base: &Base, external: &ExternalTraffic) -> Fragment {
    let mut out = base::fragment(site, base);
    if external.is_limited() {
        limit_external(&mut out, site, base, external);
    }
    out
}

/// Runs right after destination NAT, whose connection mark covers every kind of frontend.
fn limit_external(out: &mut Fragment, site: &Site, base: &Base, external: &ExternalTraffic) {
    let mut verdict = "accept".to_owned();
    if !external.sources.is_empty() {
        let allowed = external.sources.iter().map(|it| format!("{} saddr {} accept", Family::of(it.0.addr()), it.0));
        let rules: Vec<String> = allowed.chain(["counter drop".to_owned()]).collect();
        verdict = format!("goto {}", out.chain("external/sources", &rules));
    }

    let mut rules = vec!["iif lo accept".to_owned()];
    rules.extend(site.bridge.iter().map(|bridge| format!("iifname \"{}\" accept", identifier(bridge))));
    // The reverse path of these sources has been checked already.
    rules.extend(base.pod_ranges().map(|(ip, range)| format!("{ip} saddr {range} accept")));
    // Other nodes' Pods come to a node port with their node's address.
    for set in ["pods", "nodes"] {
        rules.extend(Family::BOTH.map(|ip| format!("{ip} saddr @{set}/{ip} fib saddr . iif oif exists accept")));
    }
    if external.interfaces.is_empty() {
        rules.push(verdict);
    } else {
        rules.extend(external.interfaces.iter().map(|pattern| format!("iifname \"{pattern}\" {verdict}")));
        rules.push("counter drop".to_owned());
    }
    let clients = out.chain("external/clients", &rules);
    let translated = format!("ct state new ct mark and {ACCEPT:#x} != 0 goto {clients}");
    out.chain("filter-external", &[base::hook("filter", "prerouting", -90), translated]);
}
