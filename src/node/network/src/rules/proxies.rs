//! Resets a proxy's connections to endpoints on dead nodes.
//!
//! An ingress controller connects to Pod addresses, so the rules of Services do not help it: a
//! request on a pooled connection would wait for TCP to give up. Pods opt in by a label, so that
//! other direct connections, such as a database's replication, still outlast a paused machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::base::hook;
use super::{Family, Fragment, Owner};
use crate::policy::Labels;

const LABEL: &str = "barque.dev/avoid-dead-nodes";

/// The owner of the fragment [`avoided`]. No sandbox's id has a space.
pub fn owner() -> Owner {
    Owner::Sandbox("dead peers".to_owned())
}

fn declare(out: &mut Fragment, set: &str, ip: Family) -> String {
    let name = format!("{set}/{ip}");
    out.set(&name, format!("type {}", ip.address_type()));
    name
}

fn add(out: &mut Fragment, set: &str, address: IpAddr) {
    let name = declare(out, set, Family::of(address));
    out.member(&name, address.to_string());
}

/// Adds a Pod's address to the proxies, if the Pod has opted in.
pub fn enroll(out: &mut Fragment, labels: &Labels, address: IpAddr) {
    if labels.get(LABEL).is_some_and(|value| value == "true") {
        add(out, "proxies", address);
    }
}

/// Refuses TCP from the proxies to these endpoints. Without any, packets pass no further hook.
pub fn avoided(endpoints: &BTreeSet<IpAddr>) -> Fragment {
    let mut out = Fragment::default();
    if endpoints.is_empty() {
        return out;
    }
    let mut rules = vec![hook("filter", "forward", -30)];
    for ip in Family::BOTH {
        let (avoided, proxies) = (declare(&mut out, "avoided", ip), declare(&mut out, "proxies", ip));
        rules.push(format!("meta l4proto tcp {ip} daddr @{avoided} {ip} saddr @{proxies} goto refuse"));
    }
    out.chain("avoid-dead", &rules);
    for address in endpoints {
        add(&mut out, "avoided", *address);
    }
    out
}
