//! Resets the connections that were taken from a dead master.
//!
//! Without its conntrack entry, a connection's next segment is translated to a live master. That one
//! would reset it, but a NAT gateway or stateful firewall on the way drops segments of unknown connections.

use super::base::hook;
use super::{Family, Fragment, Owner};
use crate::topology::POD_PREFIX;

/// The owner of the fragment [`resets`]. No sandbox's id has a space.
pub fn owner() -> Owner {
    Owner::Sandbox("dead masters".to_owned())
}

/// The rules while a master is dead. The output hook is for Pods on the host's network.
pub fn resets() -> Fragment {
    let mut out = Fragment::default();
    let unknown = "ct state new ct status dnat tcp flags & syn == 0";
    // A reset to a Pod on a bridge would not be translated back, so those are left to the live master.
    for (name, source) in [("forward", format!("iifname \"{POD_PREFIX}*\" ")), ("output", String::new())] {
        let [v4, v6] = Family::BOTH.map(|ip| format!("{source}{unknown} {ip} daddr . tcp dport @api/{ip} goto refuse"));
        out.chain(format!("reset-api-{name}"), &[hook("filter", name, -30), v4, v6]);
    }
    out
}
