//! Finds firewalls with an nftables table of their own that were not told about
//! Pods. The rules are not evaluated: a table that mentions Barque's interfaces,
//! mark or Pod range is taken to allow them.

use ipnet::IpNet;

use super::Problem;
use crate::NetworkError;
use crate::kernel::nft;
use crate::records::cidr;
use crate::rules::{ACCEPT, identifier};
use crate::topology::Topology;

/// Another program's nftables table that denies by default.
#[derive(Debug, Clone, Default)]
pub struct DenyingTable {
    /// Its family and name, as in `inet filter`.
    pub name: String,
    /// As `nft` lists it.
    pub rules: String,
    /// The chains at the input hook that deny.
    pub input_chains: Vec<String>,
    /// The same at the forward hook.
    pub forward_chains: Vec<String>,
    /// Whether it has a rule for Pods.
    pub admits_pods: bool,
}

/// The tables that deny by default, on a machine whose Pods have or will have these ranges. Changes nothing.
pub async fn denying_tables(pods: &[IpNet]) -> Result<Vec<DenyingTable>, NetworkError> {
    // The whole ruleset would include every Service.
    let chains = nft::list(&["chains"]).await?;
    let mut tables = Vec::new();
    for (family, name) in filtering_tables(&chains, pods) {
        let rules = nft::list(&["table", family, name]).await?;
        let [input_chains, forward_chains] = ["input", "forward"].map(|hook| denying_chains(&rules, hook));
        if !input_chains.is_empty() || !forward_chains.is_empty() {
            let (name, admits_pods) = (format!("{family} {name}"), mentions_pods(&rules, pods));
            tables.push(DenyingTable { name, rules, input_chains, forward_chains, admits_pods });
        }
    }
    Ok(tables)
}

/// The tables that probably drop Pod traffic.
pub(crate) async fn foreign_firewalls(topology: &Topology) -> Result<Vec<Problem>, NetworkError> {
    if !topology.is_enabled() {
        return Ok(Vec::new());
    }
    let tables = denying_tables(&topology.settings.cluster_cidrs).await?;
    Ok(tables.into_iter().filter(|table| !table.admits_pods).map(|table| Problem::Firewall(table.name)).collect())
}

/// The name and the lines of each chain at the input or forward hook.
fn filter_chains(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.split("\n\tchain ").skip(1).filter_map(|chain| {
        let (name, rest) = chain.split_once(" {")?;
        let body = rest.split_once("\n\t}")?.0;
        (body.contains("type filter hook input ") || body.contains("type filter hook forward ")).then_some((name, body))
    })
}

/// Family and name of the tables with such chains, except Barque's and those of
/// iptables, where the agent adds rules.
fn filtering_tables<'a>(chains: &'a str, pods: &[IpNet]) -> Vec<(&'a str, &'a str)> {
    let has_ipv6 = pods.iter().any(|range| range.addr().is_ipv6());
    let mut tables = Vec::new();
    for table in chains.split("\n}") {
        let Some(head) = table.lines().find_map(|line| line.strip_prefix("table ")) else { continue };
        let Some((family, name)) = head.split_once(" {").and_then(|it| it.0.split_once(' ')) else { continue };
        let carries_pods = matches!(family, "inet" | "ip") || (family == "ip6" && has_ipv6);
        let is_native = |chain: &str| family == "inet" || !matches!(chain, "INPUT" | "FORWARD");
        // `nft` parses its arguments, so only plain names are passed to it.
        let is_foreign = !name.starts_with("barque-") && identifier(name) == name;
        if carries_pods && is_foreign && filter_chains(table).any(|(chain, _)| is_native(chain)) {
            tables.push((family, name));
        }
    }
    tables
}

fn denying_chains(table: &str, hook: &str) -> Vec<String> {
    let denies = |body: &str| {
        let last = body.lines().next_back().unwrap_or_default();
        let is_counter = |word: &str| matches!(word, "counter" | "packets" | "bytes") || word.parse::<u64>().is_ok();
        let verdict = last.split_whitespace().find(|word| !is_counter(word));
        body.contains("policy drop;") || matches!(verdict, Some("drop" | "reject"))
    };
    let (is_active, hook) = (!table.contains("flags dormant"), format!("type filter hook {hook} "));
    let denying = filter_chains(table).filter(|(_, body)| is_active && body.contains(&hook) && denies(body));
    denying.map(|(name, _)| name.to_owned()).collect()
}

fn mentions_pods(table: &str, pods: &[IpNet]) -> bool {
    let mut ranges = table.split([' ', ',', '\n']).filter_map(cidr).filter(|range| range.prefix_len() > 0);
    // firewalld's chains end in a rejection even if its default zone is `trusted`.
    let trusts_all = |line: &str| matches!(line.trim(), "goto filter_FWD_trusted" | "jump filter_FWD_trusted");
    table.contains("\"bq")
        || table.lines().any(trusts_all)
        || table.contains(&format!("{ACCEPT:#010x}"))
        || ranges.any(|range| pods.iter().any(|cluster| range.contains(cluster)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_default_deny_table_without_a_rule_for_pods_is_named() {
        let isolated = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok();
        if !barque_prerequisites::check(isolated && nft::check().await.is_ok(), "root and nftables") {
            return;
        }
        let settings = serde_json::json!({"backend": "vxlan", "clusterCidrs": ["10.244.0.0/16"]});
        let topology = Topology { settings: serde_json::from_value(settings).unwrap(), peers: Vec::new() };
        for (table, chain, hook, rules, is_named) in [
            ("inet filter", "input", "input", "policy drop; ip saddr 10.77.0.0/24 accept", true),
            ("ip filter", "forward", "forward", "policy drop", true),
            ("inet firewalld", "filter_INPUT", "input", "iif lo accept; counter reject", true),
            ("inet filter", "input", "input", "tcp dport 23 drop", false),
            ("inet filter", "output", "output", "policy drop", false),
            ("inet filter", "input", "input", "policy drop; iifname \"bq*\" accept", false),
            ("inet filter", "input", "input", "policy drop; meta mark & 0x1000 != 0 accept", false),
            ("inet filter", "input", "input", "policy drop; ip saddr { 10.0.0.0/8, 192.0.2.0/24 } accept", false),
            ("ip filter", "INPUT", "input", "policy drop", false),
            ("ip6 filter", "input", "input", "policy drop", false),
        ] {
            let chain = format!("chain {chain} {{ type filter hook {hook} priority 0; {rules}; }}");
            nft::apply(&format!("table {table} {{\n{chain}\n}}\n")).await.unwrap();
            let expected: Vec<_> = is_named.then(|| Problem::Firewall(table.to_owned())).into_iter().collect();
            assert_eq!(foreign_firewalls(&topology).await.unwrap(), expected, "{table}: {chain}");
            nft::apply(&format!("delete table {table}\n")).await.unwrap();
        }
    }
}
