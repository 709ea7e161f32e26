//! The part of the table that belongs to the node: the hooks, and the maps and sets
//! that Services and Pods fill.

use std::net::IpAddr;

use ipnet::IpNet;

use super::nat::Frontend;
use super::{ACCEPT, Family, Fragment, MASQUERADE, OWN_PODS, Site, identifier};
use crate::probe::PROBE_PORT;
use crate::reachability::CLOSED_PORT;
use crate::records::Protocol;
use crate::topology::{Mesh, POD_PREFIX, Plan, TUNNEL_PREFIX, gateway};

/// What the base rules depend on, and may change while the agent runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Base {
    /// The Pod network, if there is one.
    pub plan: Option<Plan>,
    /// Service ranges: what goes there untranslated is rejected.
    pub rejected: Vec<IpNet>,
    /// Replies between Pods on the Docker bridge bypass netfilter, so the node must
    /// be the source of what it sends back to that bridge.
    pub masquerade_bridge: bool,
}

/// The node's fragment.
pub fn fragment(site: &Site, base: &Base) -> Fragment {
    let mut out = Fragment::default();
    for ip in Family::BOTH {
        let address = ip.address_type();
        for (scope, key) in [("addresses", format!("{address} . inet_proto")), ("ports", "inet_proto".to_owned())] {
            out.map(&format!("{scope}/{ip}"), format!("type {key} . inet_service : verdict"));
            out.set(&format!("rejected/{scope}/{ip}"), format!("type {key} . inet_service"));
        }
        out.map(&format!("all-ports/{ip}"), format!("type {address} : verdict"));
        out.set(&format!("hairpin/{ip}"), format!("type {address} . {address}"));
        out.set(&format!("pods/{ip}"), format!("type {address}"));
        out.set(&format!("pod-cidrs/{ip}"), format!("type {address}\n  flags interval"));
        out.set(&format!("nodes/{ip}"), format!("type {address}"));
        out.set(&format!("api/{ip}"), format!("type {address} . inet_service"));
    }
    for route in base.plan.iter().flat_map(|plan| &plan.routes) {
        out.member(&format!("nodes/{}", Family::of(route.node)), route.node.to_string());
    }
    source_checks(&mut out, base);
    destination_nat(&mut out, site, base);
    rejections(&mut out, base);
    filters(&mut out, site, base);
    source_nat(&mut out, site, base);
    clamp_mss(&mut out, base);
    drop_clear_text(&mut out, base);
    out
}

pub(super) fn hook(kind: &str, hook: &str, priority: i32) -> String {
    format!("type {kind} hook {hook} priority {priority}")
}

fn both(rule: impl Fn(Family) -> String) -> [String; 2] {
    Family::BOTH.map(rule)
}

impl Base {
    pub(super) fn pod_ranges(&self) -> impl Iterator<Item = (Family, &IpNet)> {
        self.plan.iter().flat_map(|plan| &plan.cluster_cidrs).map(|range| (Family::of(range.addr()), range))
    }

    fn mesh(&self) -> Option<&Mesh> {
        self.plan.as_ref()?.wireguard.as_ref()
    }

    /// The tunnel's family, local address and port.
    fn tunnel(&self) -> Option<(Family, IpAddr, u16)> {
        let plan = self.plan.as_ref()?;
        Some((Family::of(plan.address), plan.address, plan.tunnel.as_ref()?.port))
    }
}

/// Drops forged sources before connection tracking sees them.
fn source_checks(out: &mut Fragment, base: &Base) {
    let reverse_path = "fib saddr . iif oif missing counter drop";
    // `route_localnet`, which host ports need, must not expose the node's loopback.
    out.chain("from-pod", &[reverse_path.to_owned(), "ip daddr 127.0.0.0/8 drop".to_owned()]);
    let mut rules = vec![hook("filter", "prerouting", -300), format!("iifname \"{POD_PREFIX}*\" goto from-pod")];
    if let Some((ip, own, port)) = base.tunnel() {
        rules.push(format!("udp dport {port} {ip} daddr {own} {ip} saddr @nodes/{ip} notrack accept"));
        let outgoing = format!("udp dport {port} {ip} daddr @nodes/{ip} notrack");
        out.chain("raw-output", &[hook("filter", "output", -300), outgoing]);
    }
    if let Some(plan) = &base.plan
        && let Some(mesh) = &plan.wireguard
    {
        // WireGuard has checked the source, and a peer may send on either device.
        rules.extend(mesh.devices.iter().map(|device| format!("iifname \"{}\" accept", identifier(device))));
        for route in plan.routes.iter().filter(|route| mesh.accepted.contains(&route.range)) {
            let (ip, range) = (Family::of(route.range.addr()), route.range);
            let old = if route.tunnel.is_some() { format!("{TUNNEL_PREFIX}*") } else { identifier(&plan.uplink.name) };
            rules.push(format!("{ip} saddr {range} iifname \"{old}\" accept"));
        }
    }
    rules.extend(base.pod_ranges().map(|(ip, range)| format!("{ip} saddr {range} iif != lo {reverse_path}")));
    out.chain("raw-prerouting", &rules);
}

fn destination_nat(out: &mut Fragment, site: &Site, base: &Base) {
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let frontend = Frontend { family: Family::V4, address: Some(site.dns.0.into()), protocol, port: 53 };
        if let Some(chain) = out.balance(frontend, "cluster", &[site.dns.1.into()], None) {
            out.dispatch(frontend, &chain, "DNS");
        }
    }
    let by_address = both(|ip| format!("{ip} daddr . meta l4proto . th dport vmap @addresses/{ip}"));
    let by_port = both(|ip| format!("{} meta l4proto . th dport vmap @ports/{ip}", to_node(ip)));
    let whole = both(|ip| format!("{ip} daddr vmap @all-ports/{ip}"));
    out.chain("services", &[whole, by_address, by_port].concat());
    let mut rules = Vec::new();
    if let Some(plan) = &base.plan
        && let Some(mesh) = &plan.wireguard
    {
        // Unlike VXLAN, WireGuard is tracked, so a host port or a Service could take its packets.
        let (ip, own, [first, second]) = (Family::of(plan.address), plan.address, mesh.ports);
        rules.push(format!("{ip} daddr {own} udp dport {{ {first}, {second} }} accept"));
    }
    rules.extend(both(|ip| format!("{ip} daddr != {} goto services", ip.loopback())));
    // A transaction can commit between a packet's lookups, and take away the endpoints that the first has chosen.
    // Untranslated, the connection would be refused. The kernel runs the next NAT hook for it, with the new rules.
    for (suffix, priority) in [("", -100), ("-retry", -99)] {
        out.chain(format!("nat-prerouting{suffix}"), &[&[hook("nat", "prerouting", priority)], &rules[..]].concat());
        out.chain(format!("nat-output{suffix}"), &[hook("nat", "output", priority), "goto services".to_owned()]);
    }

    let on_bridge = site.bridge.iter().map(|bridge| format!("iifname \"{}\"", identifier(bridge)));
    let clients = on_bridge.chain(["fib saddr type local".to_owned()]);
    let marks: Vec<String> = clients.map(|it| format!("{it} meta mark set meta mark or {MASQUERADE:#x}")).collect();
    out.chain("mark-node-clients", &marks);
}

/// Matches the addresses at which node ports are served.
fn to_node(ip: Family) -> String {
    format!("{ip} daddr != {} fib daddr type local", ip.loopback())
}

/// These run after every table's NAT, since agents may share a machine.
fn rejections(out: &mut Fragment, base: &Base) {
    // Unlike ICMP errors, resets are not rate-limited.
    out.chain("refuse", &["meta l4proto tcp reject with tcp reset".to_owned(), "reject".to_owned()]);
    let mut rules = vec![format!("ct mark and {ACCEPT:#x} != 0 return")];
    rules.extend(both(|ip| format!("{ip} daddr . meta l4proto . th dport @rejected/addresses/{ip} goto refuse")));
    rules.extend(both(|ip| format!("meta l4proto . th dport @rejected/ports/{ip} {} goto refuse", to_node(ip))));
    rules.extend(base.rejected.iter().map(|range| format!("{} daddr {range} goto refuse", Family::of(range.addr()))));
    out.chain("unserved", &rules);
    out.chain("filter-output", &[hook("filter", "output", -20), "ct state new goto unserved".to_owned()]);
}

/// An accept in this table does not override a drop in iptables, where Docker sets
/// the FORWARD policy. So packets that may pass are marked, and iptables accepts the
/// mark and drops other Pod traffic.
fn filters(out: &mut Fragment, site: &Site, base: &Base) {
    let pass = format!("meta mark set meta mark or {ACCEPT:#x}");
    let established = "ct state established,related accept".to_owned();
    // A segment outside the tracked window is not translated back, and its receiver
    // would reset the connection.
    let strays = both(|ip| format!("ct state invalid meta l4proto tcp {ip} saddr . {ip} saddr @hairpin/{ip} drop"));
    let egress = ["ct state new jump unserved".to_owned(), "iifname vmap @isolated/egress".to_owned()];
    for direction in ["ingress", "egress"] {
        out.map(&format!("isolated/{direction}"), "type ifname : verdict".to_owned());
    }

    let mut ours: Vec<String> = base.pod_ranges().map(|(ip, range)| format!("{ip} saddr {range}")).collect();
    let is_encrypted = base.plan.as_ref().is_some_and(Plan::is_encrypted);
    for (ip, range) in base.pod_ranges() {
        // Hosts outside the cluster reach Pods only through Services and host ports.
        let on_bridge = site.bridge.iter().map(|bridge| format!("iifname \"{}\"", identifier(bridge)));
        // With encryption, a node's own address as the source means clear text.
        let nodes = (!is_encrypted).then(|| format!("{ip} saddr @nodes/{ip}"));
        let sources = on_bridge.chain(["ct state established,related".to_owned()]).chain(nodes);
        ours.extend(sources.map(|source| format!("{ip} daddr {range} {source}")));
    }
    ours.extend(both(|ip| format!("{ip} saddr @pods/{ip}")));
    // Nothing is known about the network of a CNI plugin.
    ours.extend(both(|ip| format!("{ip} daddr @pods/{ip} oifname != \"{POD_PREFIX}*\"")));
    ours.push(format!("ct mark and {ACCEPT:#x} != 0"));
    out.chain("mark-ours", &ours.iter().map(|ours| format!("{ours} {pass} return")).collect::<Vec<_>>());

    let mut forward = vec![hook("filter", "forward", -20), "jump mark-ours".to_owned()];
    // Masqueraded, a Pod's datagram would pass for tunnel traffic of its node.
    forward.extend(base.tunnel().map(|(ip, _, port)| format!("udp dport {port} {ip} daddr @nodes/{ip} counter drop")));
    forward.push(established.clone());
    if let Some(bridge) = site.bridge.as_deref().filter(|_| base.masquerade_bridge).map(identifier) {
        let back = format!("iifname \"{bridge}\" oifname \"{bridge}\" ct mark and {ACCEPT:#x} != 0");
        forward.push(format!("{back} meta mark set meta mark or {MASQUERADE:#x}"));
    }
    out.chain("filter-forward", &[&forward[..], &strays, &egress].concat());
    let ingress = [hook("filter", "forward", -10), established.clone(), "oifname vmap @isolated/ingress".to_owned()];
    out.chain("filter-ingress", &ingress);
    // A mark would be inherited by the tunnel packet, and bypass its route cache.
    let clear = format!("meta mark set meta mark and {:#x}", !ACCEPT);
    out.chain("clear-mark", &[hook("filter", "postrouting", 0), clear]);

    let mut input = vec![hook("filter", "input", -20)];
    if let Some((ip, own, port)) = base.tunnel() {
        // A tracked packet got this destination from a Service, not from its sender.
        input
            .push(format!("udp dport {port} {ip} daddr {own} {ip} saddr @nodes/{ip} ct state untracked {pass} accept"));
        input.push(format!("udp dport {port} counter drop"));
    }
    if let Some([first, second]) = base.mesh().map(|mesh| mesh.ports) {
        // Peers behind NAT come from any address. They stay tracked, for the firewall of a node that dials out.
        input.push(format!("udp dport {{ {first}, {second} }} iifname != \"{POD_PREFIX}*\" {pass} accept"));
    }
    // Like the tunnel, DNS, the API and probes pass a default-deny policy of the host's iptables.
    // It sees other nodes' Pods as those nodes, but this node's by their own addresses.
    let dns = format!("ip daddr {} meta l4proto {{ tcp, udp }} th dport {}", site.dns.1.ip(), site.dns.1.port());
    for pods in OWN_PODS {
        input.push(format!("{dns} ip saddr @{pods}/ip {pass}"));
        input.extend(both(|ip| format!("{ip} daddr . tcp dport @api/{ip} {ip} saddr @{pods}/{ip} {pass}")));
    }
    for own in base.plan.iter().flat_map(|plan| &plan.pod_cidrs).map(gateway).filter(IpAddr::is_ipv4) {
        input.extend([PROBE_PORT, CLOSED_PORT].map(|port| format!("ip daddr {own} tcp dport {port} {pass}")));
    }
    input.extend([established, "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept".to_owned()]);
    out.chain("filter-input", &[&input[..], &strays, &egress].concat());
}

/// Pods from before the switch to WireGuard keep an MTU that it cannot carry.
fn clamp_mss(out: &mut Fragment, base: &Base) {
    if base.mesh().is_some() {
        let clamp = "tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu";
        let [sent, received] = ["oifname", "iifname"].map(|side| format!("{side} \"{TUNNEL_PREFIX}*\" {clamp}"));
        out.chain("clamp-mss", &[hook("filter", "forward", -30), sent, received]);
    }
}

/// Packets for a peer that has switched must not follow another route: before the
/// routes are written at boot, after a program has deleted them, or by policy routing.
fn drop_clear_text(out: &mut Fragment, base: &Base) {
    let (Some(plan), Some(mesh)) = (&base.plan, base.mesh()) else { return };
    let switched = plan.routes.iter().filter(|route| route.slot.is_some() && !mesh.accepted.contains(&route.range));
    let mut rules = vec![hook("filter", "postrouting", -10)];
    for ip in Family::BOTH {
        let of_family = switched.clone().filter(|route| Family::of(route.range.addr()) == ip);
        let ranges = of_family.map(|route| route.range.to_string()).collect::<Vec<_>>().join(", ");
        if !ranges.is_empty() {
            rules.push(format!("oifname != \"{TUNNEL_PREFIX}*\" {ip} daddr {{ {ranges} }} counter drop"));
        }
    }
    out.chain("drop-clear-text", &rules);
}

/// The statement that gives a connection the node's address as its source.
fn masquerade(out: &mut Fragment, base: &Base) -> String {
    // Random ports avoid collisions between connections that start together.
    let plain = "masquerade fully-random".to_owned();
    let Some(plan) = &base.plan else { return plain };
    // The kernel ends a masqueraded connection when its route moves to another device, as
    // routes do when encryption begins and when keys rotate. All tunnels have the same address.
    let mut rules = Vec::new();
    for (ip, range) in base.pod_ranges() {
        let own = plan.pod_cidrs.iter().map(gateway).find(|own| range.contains(own));
        let tunnelled = format!("{ip} daddr {range} oifname \"{TUNNEL_PREFIX}*\"");
        rules.extend(own.map(|own| format!("{tunnelled} snat {ip} to {own} fully-random")));
    }
    rules.push(plain);
    format!("goto {}", out.chain("translate-source", &rules))
}

fn source_nat(out: &mut Fragment, site: &Site, base: &Base) {
    let masquerade = masquerade(out, base);
    let translated = format!("ct mark and {ACCEPT:#x} != 0");
    let mut rules = vec![
        hook("nat", "postrouting", 100),
        format!("meta mark and {MASQUERADE:#x} != 0 meta mark set meta mark xor {MASQUERADE:#x} {masquerade}"),
        "oif lo return".to_owned(),
        format!("{translated} ip saddr 127.0.0.0/8 {masquerade}"),
    ];
    rules.extend(both(|ip| format!("{translated} {ip} saddr . {ip} daddr @hairpin/{ip} {masquerade}")));
    rules.push(format!("oifname \"{POD_PREFIX}*\" return"));
    rules.extend(both(|ip| format!("{ip} daddr @pods/{ip} return")));
    for (ip, range) in base.pod_ranges() {
        rules.push(format!("{ip} saddr {range} {ip} daddr != {range} {masquerade}"));
        // Replies from another node's Pod must come back through this node.
        rules.push(format!("{ip} saddr != {range} {ip} daddr {range} {translated} {masquerade}"));
        rules.push(format!("{ip} saddr != {range} {ip} daddr {range} oifname \"{TUNNEL_PREFIX}*\" {masquerade}"));
    }
    rules.extend(site.bridge.iter().map(|bridge| format!("oifname \"{}\" return", identifier(bridge))));
    // The node chose its source for the route to the Service. The endpoint may be behind another interface.
    rules.push(format!("{translated} fib saddr type local fib saddr . oif type != local {masquerade}"));
    out.chain("nat-postrouting", &rules);
}
