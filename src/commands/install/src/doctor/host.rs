//! Checks of an installed node's links, routes and firewalls.

use barque_admin::checks::Finding;
use barque_agent::Options;
use barque_network::host::{self, Problem};
use barque_network::topology::Topology;

use super::network::firewall::denies_input;
use crate::program::run;

/// What the agent cannot repair, and what a firewall does not cover.
pub(super) async fn network(options: &Options, topology: &Topology) -> Vec<Finding> {
    let address = topology.peer(&options.node_name).map(|own| own.address).or(options.address);
    let mut examined = host::examine(&options.node_name, address, topology, &options.external_traffic).await;
    if let Ok(problems) = &mut examined {
        // The check of firewalls reports these, with their commands.
        problems.retain(|problem| !matches!(problem, Problem::Firewall(_)));
    }
    let mut findings = match examined {
        Ok(problems) if problems.is_empty() => vec![Finding::ok("network", "link, routes and forwarding are OK")],
        Ok(problems) => problems.iter().map(judge).collect(),
        Err(error) => vec![Finding::warn("network", format!("not checked: {error}"), "run this with sudo")],
    };
    // A machine without iptables has no rules in it.
    let input = run("iptables", &["-w", "5", "-S", "INPUT"]).await.unwrap_or_default();
    findings.extend(default_deny(&input, options.external_traffic.is_limited()));
    findings
}

fn judge(problem: &Problem) -> Finding {
    let (message, remedy) = (problem.to_string(), problem.remedy());
    match problem {
        Problem::ServiceOverlap(_) | Problem::MissingInterface(_) => Finding::warn("network", message, remedy),
        _ => Finding::fail("network", message, remedy),
    }
}

/// `None` unless the output of `iptables -S INPUT` denies by default.
fn default_deny(input: &str, is_limited: bool) -> Option<Finding> {
    if !denies_input(input) {
        return None;
    }
    Some(if is_limited {
        Finding::ok("firewall", "externalTraffic limits node ports, load balancers and host ports")
    } else {
        Finding::warn(
            "firewall",
            "node ports, load balancers and host ports bypass the host's firewall (ufw or iptables)",
            "limit them with the agent's option externalTraffic: see docs/operate/networking.md",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::report::Level;
    use super::*;

    #[test]
    fn a_firewall_that_node_ports_bypass_is_named_until_they_are_limited() {
        let level = |input: &str, is_limited: bool| default_deny(input, is_limited).map(|it| it.level);
        assert_eq!(level("-P INPUT ACCEPT\n-A INPUT -s 192.0.2.1/32 -j DROP", false), None);
        assert_eq!(level("-P INPUT DROP\n-A INPUT -j ufw-before-input", false), Some(Level::Warn));
        assert_eq!(
            level("-P INPUT ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited", true),
            Some(Level::Ok)
        );
    }
}
