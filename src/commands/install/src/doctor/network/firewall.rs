//! Finds the firewalls that are in the cluster's way, and prints the commands that open them.
//!
//! An accept in one nftables table does not override a drop in another, so a table that denies by default
//! must be told about Pods. In iptables, and so in ufw, the agent adds those rules itself. The cluster's ports
//! are the administrator's to open everywhere.
//!
//! The rules are read, not evaluated. So all findings are warnings, except for firewalld: its rules have a known
//! form, and it rejects whatever a Pod sends to another Pod's address.

use std::io::ErrorKind;
use std::net::IpAddr;

use barque_admin::checks::Finding;
use barque_model::pod_network::Backend;
use barque_network::NetworkError;
use barque_network::host::{DenyingTable, Problem, denying_tables};
use barque_network::probe::PROBE_PORT;
use barque_network::reachability::CLOSED_PORT;
use barque_network::records::cidr;

use super::PodNetwork;
use crate::detect;
use crate::doctor::ports::Joiner;
use crate::program::{ProgramError, quoted, run};

const CHECK: &str = "firewall";
const FIREWALLD_TABLE: &str = "inet firewalld";
const PERMANENT: &str = "sudo firewall-cmd --permanent";
const RELOAD: &str = "sudo firewall-cmd --reload";
/// Without a tunnel, other nodes' packets for Pods arrive in the uplink's zone.
const DIRECT_POLICY: [&str; 4] = [
    "--new-policy=barque",
    "--policy=barque --add-ingress-zone=ANY",
    "--policy=barque --add-egress-zone=trusted",
    "--policy=barque --set-target=ACCEPT",
];
const SAVE: &str = "and add that to the rules that are loaded at boot";

/// A port that other machines must reach.
#[derive(Debug, Clone, Copy)]
struct Port {
    protocol: &'static str,
    number: u16,
    purpose: &'static str,
}

/// Who manages a firewall, and so which commands change it.
#[derive(Debug)]
enum Manager<'a> {
    /// With the zone of the machine's interface, unless that is the default one.
    Firewalld(Option<String>),
    Ufw,
    /// `iptables` or `ip6tables`.
    Iptables(&'static str),
    Nftables(&'a DenyingTable),
}

/// The machine's address in the cluster, and the interface that has it.
type Uplink = (IpAddr, String);

/// Changes nothing. `own` is the address of this machine that the cluster uses.
pub(super) async fn check(machine: &Joiner<'_>, own: Option<IpAddr>, network: &PodNetwork) -> Vec<Finding> {
    let uplink = detect::addresses().into_iter().find(|(address, _)| Some(*address) == own);
    let has_pods = machine.node.is_some() && network.is_enabled();
    let (mut findings, mut firewalls) = (Vec::new(), Vec::new());
    let tables = match denying_tables(&network.settings.cluster_cidrs).await {
        Ok(tables) => tables,
        // A master does not need `nft`, and a node has a check for it.
        Err(NetworkError::System { cause, .. }) if cause.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return vec![Finding::warn(CHECK, format!("not checked: {error}"), "run this with sudo")],
    };
    for table in &tables {
        if has_pods && !table.admits_pods {
            findings.push(closed_to_pods(table, network));
        }
        if table.name == FIREWALLD_TABLE {
            firewalls.push((firewalld(uplink.as_ref()).await, table.rules.clone()));
        } else if !table.input_chains.is_empty() {
            firewalls.push((Manager::Nftables(table), table.rules.clone()));
        }
    }
    let program = if own.is_some_and(|address| address.is_ipv6()) { "ip6tables" } else { "iptables" };
    match run(program, &["-w", "5", "-S"]).await {
        Ok(rules) if !denies_input(&rules) => {}
        Ok(rules) if rules.contains("-N INPUT_ZONES") => firewalls.push((firewalld(uplink.as_ref()).await, rules)),
        Ok(rules) if rules.contains("-user-input") => firewalls.push((Manager::Ufw, rules)),
        Ok(rules) => firewalls.push((Manager::Iptables(program), rules)),
        Err(ProgramError::Run(_, cause)) if cause.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            let remedy = "if this machine has rules in iptables, repair the program; otherwise nothing is needed";
            findings.push(Finding::warn(CHECK, format!("not checked: {error}"), remedy));
        }
    }
    for (manager, rules) in &firewalls {
        // The other firewalls pass the Pod network by Barque's mark.
        let mut closed = ports(machine, (has_pods && matches!(manager, Manager::Firewalld(_))).then_some(network));
        closed.retain(|port| !opens(rules, *port, uplink.as_ref()));
        findings.extend(closed_ports(manager, &closed));
    }
    findings
}

async fn firewalld(uplink: Option<&Uplink>) -> Manager<'static> {
    let Some((_, interface)) = uplink else { return Manager::Firewalld(None) };
    // It fails for an interface that is bound to no zone, which is then in the default one.
    Manager::Firewalld(run("firewall-cmd", &["--get-zone-of-interface", interface.as_str()]).await.ok())
}

/// Whether the output of `iptables -S` denies incoming packets by default.
pub(crate) fn denies_input(rules: &str) -> bool {
    let denials = ["-P INPUT DROP", "-A INPUT -j DROP", "-A INPUT -j REJECT"];
    rules.lines().any(|line| denials.iter().any(|denial| line.starts_with(denial)))
}

/// The ports of the machine's roles, and those of the Pod `network` if that is given.
fn ports(machine: &Joiner<'_>, network: Option<&PodNetwork>) -> Vec<Port> {
    if machine.reach.dial_out {
        return Vec::new();
    }
    let tcp = |number, purpose| Port { protocol: "tcp", number, purpose };
    let listeners = [
        (machine.master.map(|place| place.api_listen), "the API"),
        (machine.master.map(|place| place.cluster_listen), "Raft and agents"),
        (machine.node, "logs and exec"),
    ];
    let mut ports = Vec::new();
    for (listen, purpose) in listeners {
        let listen = listen.filter(|listen| listen.port() != 0 && !listen.ip().is_loopback());
        ports.extend(listen.map(|listen| tcp(listen.port(), purpose)));
    }
    ports.push(tcp(CLOSED_PORT, "failure detection"));
    if let Some(PodNetwork { settings, .. }) = network {
        ports.push(tcp(PROBE_PORT, "probes"));
        let tunnels =
            settings.encryption().map_or_else(|| vec![settings.vxlan_port], |wireguard| wireguard.ports().to_vec());
        ports.extend(tunnels.into_iter().map(|number| Port { protocol: "udp", number, purpose: "the Pod network" }));
    }
    ports
}

/// Whether a listing of `nft` or `iptables` has a rule that admits the port, or the uplink's whole network.
fn opens(rules: &str, port: Port, uplink: Option<&Uplink>) -> bool {
    let covers = |word: &str| {
        let (first, last) = word.split_once(['-', ':']).unwrap_or((word, word));
        let range = first.parse::<u16>().ok().zip(last.parse::<u16>().ok());
        range.is_some_and(|(first, last)| (first..=last).contains(&port.number))
    };
    let names_uplink = |pair: &[&str]| {
        uplink.is_some_and(|(address, interface)| match pair[0] {
            "saddr" | "-s" => cidr(pair[1]).is_some_and(|range| range.contains(address)),
            "iifname" | "iif" | "-i" => pair[1] == interface.as_str(),
            _ => false,
        })
    };
    let has_zone = uplink.is_some_and(|(_, interface)| rules.contains(&format!("iifname \"{interface}\"")));
    rules.lines().any(|line| {
        let words: Vec<&str> = line.split([' ', '\t', ',', '{', '}', '"']).filter(|word| !word.is_empty()).collect();
        let is_forwarding = words.iter().any(|word| matches!(*word, "oifname" | "oif" | "-o"));
        if is_forwarding || !words.iter().any(|word| matches!(*word, "accept" | "ACCEPT" | "filter_IN_trusted")) {
            return false;
        }
        match words.iter().position(|word| matches!(*word, "dport" | "--dport" | "--dports")) {
            Some(at) => {
                words.contains(&port.protocol)
                    && words[at + 1..].iter().take_while(|word| **word != "counter").any(|word| covers(word))
            }
            // The second is firewalld's default zone.
            None => words.windows(2).any(names_uplink) || (!has_zone && matches!(words[..], ["goto" | "jump", _])),
        }
    })
}

/// The commands that put a rule at the start of a table's chains.
fn insert<'a>(table: &DenyingTable, chains: impl Iterator<Item = &'a String>, rule: &str) -> String {
    let command =
        |chain: &String| format!("sudo nft {}", quoted(&format!("insert rule {} {chain} {rule}", table.name)));
    chains.map(command).collect::<Vec<_>>().join(" && ")
}

fn closed_to_pods(table: &DenyingTable, network: &PodNetwork) -> Finding {
    if table.name != FIREWALLD_TABLE {
        let chains = table.input_chains.iter().chain(&table.forward_chains);
        let commands = insert(table, chains, "meta mark & 0x1000 != 0 accept");
        return Finding::warn(
            CHECK,
            Problem::Firewall(table.name.clone()).to_string(),
            format!("run `{commands}`, {SAVE}"),
        );
    }
    let mut changes = vec!["--zone=trusted --add-interface=bq+"];
    if network.settings.backend == Backend::Direct {
        changes.extend(DIRECT_POLICY);
    }
    let commands: Vec<String> = changes.iter().map(|change| format!("{PERMANENT} {change}")).collect();
    let remedy = format!("run `{} && {RELOAD}`", commands.join(" && "));
    let problem = "firewalld has no rule for Pods, and rejects their traffic to each other and to the outside";
    // One of its sources may be the Pod range that this machine does not know yet.
    if network.is_assumed && table.rules.contains("ip saddr") {
        Finding::warn(CHECK, problem, remedy)
    } else {
        Finding::fail(CHECK, problem, remedy)
    }
}

fn closed_ports(manager: &Manager<'_>, ports: &[Port]) -> Option<Finding> {
    if ports.is_empty() {
        return None;
    }
    let list = |text: fn(&Port) -> String, separator: &str| ports.iter().map(text).collect::<Vec<_>>().join(separator);
    // Only firewalld is asked for UDP ports.
    let numbers = list(|port| port.number.to_string(), ",");
    let (name, action) = match manager {
        Manager::Firewalld(zone) => {
            let zone = zone.as_deref().map(|zone| format!(" --zone={}", quoted(zone))).unwrap_or_default();
            let flags = list(|port| format!("--add-port={}/{}", port.number, port.protocol), " ");
            ("firewalld".to_owned(), format!("`{PERMANENT}{zone} {flags} && {RELOAD}`"))
        }
        Manager::Ufw => ("ufw".to_owned(), format!("`sudo ufw allow proto tcp from any to any port {numbers}`")),
        Manager::Iptables(program) => (
            (*program).to_owned(),
            format!("`sudo {program} -I INPUT -p tcp -m multiport --dports {numbers} -j ACCEPT`, {SAVE}"),
        ),
        Manager::Nftables(table) => {
            let commands = insert(table, table.input_chains.iter(), &format!("tcp dport {{ {numbers} }} accept"));
            (format!("the nftables table `{}`", table.name), format!("`{commands}`, {SAVE}"))
        }
    };
    let named = list(|port| format!("{} {} ({})", port.protocol.to_uppercase(), port.number, port.purpose), ", ");
    let problem = format!("{name} denies by default, and has no rule that lets other machines reach {named}");
    Some(Finding::warn(CHECK, problem, format!("if another machine joins or uses the API, run {action}")))
}

#[cfg(test)]
mod tests {
    use barque_admin::checks::Report;

    use super::*;
    use crate::doctor::report::Level;

    const API: Port = Port { protocol: "tcp", number: 6443, purpose: "the API" };

    fn table(name: &str, rules: &str) -> DenyingTable {
        let mut table = DenyingTable::default();
        (table.name, table.rules) = (name.to_owned(), rules.to_owned());
        (table.input_chains, table.forward_chains) = (vec!["in".to_owned()], vec!["through".to_owned()]);
        table
    }

    #[test]
    fn a_port_is_opened_by_its_number_or_with_the_whole_network() {
        let uplink: Uplink = ([10, 0, 0, 1].into(), "eth1".to_owned());
        for (rules, expected) in [
            ("\t\ttcp dport 22 accept\n\t\tiifname \"lo\" accept\n\t\toifname \"eth1\" accept", false),
            ("tcp dport { 22, 6443 } accept", true),
            ("tcp dport 6000-7000 ct state { new, untracked } accept", true),
            ("udp dport 6443 accept\ntcp dport 6443 drop", false),
            ("tcp dport 22 counter packets 6443 bytes 0 accept", false),
            ("iifname \"eth1\" goto filter_IN_public\ngoto filter_IN_trusted", false),
            ("goto filter_IN_trusted", true),
            ("ip saddr 10.0.0.0/24 goto filter_IN_trusted", true),
            ("-A ufw-user-input -p tcp -m multiport --dports 80,6443:6444 -j ACCEPT", true),
            ("-A ufw-user-input -s 10.0.0.0/24 -p tcp -m tcp --dport 22 -j ACCEPT", false),
            ("-P OUTPUT ACCEPT\n-A ufw-user-input -i eth1 -j ACCEPT", true),
        ] {
            assert_eq!(opens(rules, API, Some(&uplink)), expected, "{rules}");
        }
    }

    #[test]
    fn only_firewalld_is_refused_and_only_if_no_source_may_be_the_pod_range() {
        let network = PodNetwork::assumed(false, true).unwrap();
        for (table, level, command) in [
            (table(FIREWALLD_TABLE, ""), Level::Fail, "--add-interface=bq+ && sudo firewall-cmd --reload`"),
            (table(FIREWALLD_TABLE, "ip saddr 10.9.0.0/16 goto filter_FWD_trusted"), Level::Warn, "--zone=trusted"),
            (table("inet own", ""), Level::Warn, "nft 'insert rule inet own through meta mark & 0x1000 != 0 accept'"),
        ] {
            let finding = closed_to_pods(&table, &network);
            assert_eq!(finding.level, level, "{finding:?}");
            let text = Report::from_iter([finding]).to_string();
            assert!(text.contains(command), "{text}");
        }
    }

    #[test]
    fn each_firewall_gets_its_own_command() {
        let own = table("inet own", "");
        for (manager, command) in [
            (Manager::Firewalld(Some("internal".to_owned())), "--permanent --zone=internal --add-port=6443/tcp &&"),
            (Manager::Ufw, "`sudo ufw allow proto tcp from any to any port 6443`"),
            (Manager::Iptables("ip6tables"), "`sudo ip6tables -I INPUT -p tcp -m multiport --dports 6443 -j ACCEPT`"),
            (Manager::Nftables(&own), "`sudo nft 'insert rule inet own in tcp dport { 6443 } accept'`"),
        ] {
            assert!(closed_ports(&manager, &[]).is_none());
            let text = closed_ports(&manager, &[API]).into_iter().collect::<Report>().to_string();
            assert!(text.contains("TCP 6443 (the API)") && text.contains(command), "{text}");
        }
    }
}
