//! Destination NAT, as Services, host ports and DNS share it.
//!
//! A verdict map sends a connection's first packet to the chain for its number of
//! endpoints. That chain draws an index, and looks destination and index up in a
//! map of its own. Chain and map are always created together, because nft 1.0.6
//! cannot add a rule that uses an existing map of this type.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::{ACCEPT, ANY_PORT, Family, Fragment, MASQUERADE};
use crate::records::Protocol;

/// Name prefix of the sets that remember an endpoint's clients.
pub(super) const AFFINITY: &str = "affinity/";

/// A destination that is translated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frontend {
    pub family: Family,
    /// `None` for every address of the node.
    pub address: Option<IpAddr>,
    pub protocol: Protocol,
    pub port: u16,
}

impl Frontend {
    fn scope(&self) -> String {
        format!("{}/{}", if self.address.is_some() { "addresses" } else { "ports" }, self.family)
    }

    fn key(&self) -> String {
        let address = self.address.map(|address| format!("{address} . ")).unwrap_or_default();
        format!("{address}{} . {}", self.protocol, self.port)
    }
}

/// `sessionAffinity: ClientIP`.
pub(super) struct Affinity {
    /// Names the Service port, whichever of its addresses is used.
    pub name: String,
    pub seconds: i32,
}

impl Fragment {
    /// Sends a frontend's connections to a chain.
    pub(super) fn dispatch(&mut self, frontend: Frontend, chain: &str, comment: &str) {
        self.entry(&frontend.scope(), frontend.key(), Some(comment), &format!("goto {chain}"));
    }

    /// Leaves a frontend's connections untranslated, even if a less specific one matches.
    pub(super) fn leave(&mut self, frontend: Frontend) {
        self.entry(&frontend.scope(), frontend.key(), None, "accept");
    }

    /// Rejects a frontend's connections that were not translated.
    pub(super) fn reject(&mut self, frontend: Frontend) {
        self.member(&format!("rejected/{}", frontend.scope()), frontend.key());
    }

    /// A chain that translates a frontend to one of the targets; `None` without
    /// any. `pool` keeps apart different targets of one frontend.
    pub(super) fn balance(
        &mut self,
        frontend: Frontend,
        pool: &str,
        targets: &[SocketAddr],
        affinity: Option<&Affinity>,
    ) -> Option<String> {
        let Frontend { family: ip, address, protocol, port } = frontend;
        if protocol == Protocol::Udp {
            self.udp.entry((address, port)).or_default().extend(targets);
        }
        let count = Some(targets.len()).filter(|count| *count > 0)?;
        for target in targets {
            self.member(&format!("hairpin/{ip}"), format!("{0} . {0}", target.ip()));
        }
        let mut rules = vec![format!("ct mark set ct mark or {ACCEPT:#x}")];
        if let Some(Affinity { name, seconds }) = affinity {
            let mut choices = Vec::new();
            for (index, target) in targets.iter().enumerate() {
                let sticky = format!("{AFFINITY}{name}/{}-{}", target.ip(), target.port()).replace(':', "_");
                // The kernel limits it to 65,535 clients. An explicit size would preallocate megabytes.
                self.set(&sticky, format!("type {}; flags dynamic,timeout", ip.address_type()));
                let remember = format!("update @{sticky} {{ {ip} saddr timeout {seconds}s }}");
                self.chain(&sticky, &[remember, format!("meta l4proto {protocol} dnat {ip} to {target}")]);
                rules.push(format!("{ip} saddr @{sticky} goto {sticky}"));
                choices.push(format!("{index} : goto {sticky}"));
            }
            rules.push(format!("numgen random mod {count} vmap {{ {} }}", choices.join(", ")));
            return Some(self.chain(format!("{pool}/sticky/{ip}/{name}"), &rules));
        }
        let name = format!("{pool}/{}/{count}", frontend.scope());
        let destination = if address.is_some() { format!("{ip} daddr . ") } else { String::new() };
        let lookup = format!("{destination}meta l4proto . th dport . numgen random mod {count}");
        self.map(&name, format!("typeof {lookup} : {ip} daddr . th dport"));
        for (index, target) in targets.iter().enumerate() {
            self.entry(
                &name,
                format!("{} . {index}", frontend.key()),
                None,
                &format!("{} . {}", target.ip(), target.port()),
            );
        }
        rules.push(format!("meta l4proto {{ tcp, udp, sctp }} dnat {ip} to {lookup} map @{name}"));
        Some(self.chain(name, &rules))
    }

    /// Translates an address to one of the targets, whatever the protocol and port.
    pub(super) fn forward_all(&mut self, address: IpAddr, targets: &BTreeSet<IpAddr>, comment: &str) {
        let (ip, count) = (Family::of(address), targets.len());
        self.udp.insert((Some(address), ANY_PORT), targets.iter().map(|it| SocketAddr::new(*it, ANY_PORT)).collect());
        if targets.is_empty() {
            return;
        }
        let (name, lookup) = (format!("all-ports/{ip}/{count}"), format!("{ip} daddr . numgen random mod {count}"));
        self.map(&name, format!("typeof {lookup} : {ip} daddr"));
        for (index, target) in targets.iter().enumerate() {
            self.member(&format!("hairpin/{ip}"), format!("{target} . {target}"));
            self.entry(&name, format!("{address} . {index}"), None, &target.to_string());
        }
        self.chain(
            &name,
            &[format!("ct mark set ct mark or {ACCEPT:#x}"), format!("dnat {ip} to {lookup} map @{name}")],
        );
        self.entry(&format!("all-ports/{ip}"), address.to_string(), Some(comment), &format!("goto {name}"));
    }

    /// A chain that requests source NAT and goes on to another.
    pub(super) fn masqueraded(&mut self, next: &str) -> String {
        self.chain(format!("masquerade/{next}"), &[format!("meta mark set meta mark or {MASQUERADE:#x} goto {next}")])
    }
}
