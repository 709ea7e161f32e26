//! The rules of Pods and of NetworkPolicies.
//!
//! An isolated Pod has a chain for each direction, which jumps to the chains of the
//! policies that select it and drops what none accepts. They run after destination
//! NAT, so they see endpoints rather than Services.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;

use super::nat::Frontend;
use super::{Family, Fragment, Owner, Site, identifier, proxies};
use crate::attachments::Attachment;
use crate::policy::{DNS_PORTS, PodFacts};
use crate::records::{Policy, Rule};

/// The name of each direction, and the field that holds the peer's address.
const DIRECTIONS: [(&str, &str); 2] = [("ingress", "saddr"), ("egress", "daddr")];

/// Whether a Pod is isolated for ingress and for egress.
pub type Isolation = [bool; 2];

/// The isolation of a Pod that these policies select.
pub fn isolation(policies: &[&Policy]) -> Isolation {
    [policies.iter().any(|it| it.ingress.is_some()), policies.iter().any(|it| it.egress.is_some())]
}

/// A policy's chain and rules for a direction, if it isolates in that direction.
fn part<'a>(policy: &'a Policy, direction: &str) -> Option<(String, &'a [Rule])> {
    let rules = if direction == "ingress" { &policy.ingress } else { &policy.egress }.as_ref()?;
    Some((format!("policy/{}/{direction}", identifier(&format!("{}/{}", policy.namespace, policy.name))), rules))
}

/// The fragment of a policy.
pub fn policy(site: &Site, policy: &Policy) -> Fragment {
    let mut out = Fragment::default();
    for (direction, peer) in DIRECTIONS {
        let Some((chain, rules)) = part(policy, direction) else { continue };
        let mut lines = Vec::new();
        for (index, rule) in rules.iter().enumerate() {
            let name = format!("{chain}/{index}");
            let verdict =
                if rule.any_port { "accept".to_owned() } else { format!("jump {}", ports(&mut out, &name, rule)) };
            if rule.any_peer {
                lines.push(verdict.clone());
            }
            for ip in Family::BOTH.into_iter().filter(|ip| rule.pods.iter().any(|it| Family::of(*it) == *ip)) {
                out.set(&format!("{name}/peers/{ip}"), format!("type {}", ip.address_type()));
                lines.push(format!("{ip} {peer} @{name}/peers/{ip} {verdict}"));
            }
            for address in &rule.pods {
                out.member(&format!("{name}/peers/{}", Family::of(*address)), address.to_string());
            }
            for (number, block) in rule.blocks.iter().enumerate() {
                let matching = |range: &IpNet| format!("{} {peer} {range}", Family::of(range.addr()));
                let mut then = verdict.clone();
                if !block.except.is_empty() {
                    let exceptions = block.except.iter().map(|except| format!("{} return", matching(except)));
                    let lines: Vec<String> = exceptions.chain([then]).collect();
                    then = format!("jump {}", out.chain(format!("{name}/block-{number}"), &lines));
                }
                lines.push(format!("{} {then}", matching(&block.cidr)));
            }
            if direction == "egress" {
                lines.extend(dns(site, rule));
            }
        }
        out.chain(chain, &lines);
    }
    out
}

/// A chain that accepts a rule's ports.
fn ports(out: &mut Fragment, name: &str, rule: &Rule) -> String {
    let range = |first: u16, last: u16| if first == last { first.to_string() } else { format!("{first}-{last}") };
    let mut lines: Vec<String> = rule
        .ports
        .iter()
        .map(|(protocol, first, last)| format!("{protocol} dport {} accept", range(*first, *last)))
        .collect();
    if !rule.named_ports.is_empty() {
        for ip in Family::BOTH {
            out.set(&format!("{name}/named/{ip}"), format!("type {} . inet_proto . inet_service", ip.address_type()));
            lines.push(format!("{ip} daddr . meta l4proto . th dport @{name}/named/{ip} accept"));
        }
        for (address, protocol, port) in &rule.named_targets {
            out.member(&format!("{name}/named/{}", Family::of(*address)), format!("{address} . {protocol} . {port}"));
        }
    }
    out.chain(format!("{name}/ports"), &lines)
}

/// The DNS server listens on another port than the 53 that policies name.
fn dns<'a>(site: &Site, rule: &'a Rule) -> impl Iterator<Item = String> + use<'a> {
    let (address, server) = site.dns;
    let is_peer = rule.any_peer || rule.dns || rule.blocks.iter().any(|block| block.contains(address.into()));
    let allowed = DNS_PORTS.into_iter().filter(move |(protocol, name)| {
        let by_number = rule.ports.iter().any(|it| it.0 == *protocol && (it.1..=it.2).contains(&53));
        let by_name = rule.named_ports.iter().any(|it| it.0 == *protocol && it.1 == *name);
        is_peer && (rule.any_port || by_number || by_name)
    });
    allowed.map(move |(protocol, _)| format!("ip daddr {} {protocol} dport {} accept", server.ip(), server.port()))
}

/// The owner of the fragment [`ranges`]. No sandbox's id has a space.
pub(crate) fn ranges_owner() -> Owner {
    Owner::Sandbox("pod ranges".to_owned())
}

/// Counts every address of these ranges as one of the node's Pods, so that a new Pod needs no rule for that.
pub(crate) fn ranges(ranges: &[IpNet]) -> Fragment {
    let mut out = Fragment::default();
    for range in ranges {
        out.member(&format!("pod-cidrs/{}", Family::of(range.addr())), range.trunc().to_string());
    }
    out
}

/// The fragment of a sandbox that `policies` select. It is empty for most, whose start then runs no `nft`.
pub fn sandbox(attachment: &Attachment, pod: &PodFacts, policies: &[&Policy], isolation: Isolation) -> Fragment {
    let mut out = Fragment::default();
    let comment = identifier(&format!("{}/{}", attachment.namespace, attachment.name));
    let addresses = || attachment.addresses.iter().map(|address| (Family::of(*address), *address));
    for (ip, address) in addresses() {
        if attachment.cni.is_some() {
            out.member(&format!("pods/{ip}"), address.to_string());
        }
        host_ports(&mut out, attachment, address, &comment);
        proxies::enroll(&mut out, &pod.labels, address);
    }
    let interface = attachment.interface();
    for ((direction, peer), _) in DIRECTIONS.into_iter().zip(isolation).filter(|(_, isolated)| *isolated) {
        // A Pod always reaches itself, also through a Service.
        let mut lines: Vec<String> = addresses().map(|(ip, own)| format!("{ip} {peer} {own} accept")).collect();
        lines.extend(policies.iter().filter_map(|it| part(it, direction)).map(|(chain, _)| format!("jump {chain}")));
        lines.push("counter drop".to_owned());
        let chain = out.chain(format!("pod/{interface}/{direction}"), &lines);
        out.entry(
            &format!("isolated/{direction}"),
            format!("\"{interface}\""),
            Some(&comment),
            &format!("goto {chain}"),
        );
    }
    for (chain, rules) in policies.iter().filter_map(|policy| part(policy, "ingress")) {
        for (index, rule) in rules.iter().enumerate() {
            for (protocol, port) in pod.numbers(rule) {
                for (ip, address) in addresses() {
                    out.member(&format!("{chain}/{index}/named/{ip}"), format!("{address} . {protocol} . {port}"));
                }
            }
        }
    }
    out
}

fn host_ports(out: &mut Fragment, attachment: &Attachment, pod: IpAddr, comment: &str) {
    let family = Family::of(pod);
    for port in attachment.host_ports.iter().filter(|port| port.address.is_none_or(|it| Family::of(it) == family)) {
        let address = port.address.filter(|address| !address.is_unspecified());
        let loopback = (address.is_none() && pod.is_ipv4()).then_some(Some(Ipv4Addr::LOCALHOST.into()));
        for address in [address].into_iter().chain(loopback) {
            let frontend = Frontend { family, address, protocol: port.protocol, port: port.port };
            let Some(next) = out.balance(frontend, "host", &[SocketAddr::new(pod, port.target)], None) else {
                continue;
            };
            // `hostIP` must not capture traffic for other machines.
            let chain = out.chain(format!("if-local/{next}"), &[format!("fib daddr type local goto {next}")]);
            out.dispatch(frontend, &chain, comment);
        }
    }
}
