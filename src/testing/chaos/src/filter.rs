//! The nftables rules of the faults that drop some packets.

use std::net::Ipv4Addr;

use crate::fault::{Fault, FaultError};

/// Where masters listen for their peers and for agents, unless they are configured otherwise.
const CLUSTER_PORT: u16 = 6444;
/// How long a flapping machine is partitioned, and then connected.
const FLAP_SECONDS: u32 = 10;

/// Commands for a bridge between the machines, which begin or end a fault. Each fault has its own table, so
/// several can be on at once.
pub fn commands(fault: Fault, victims: &[Ipv4Addr], on: bool) -> Result<String, FaultError> {
    let table = |victims: &[Ipv4Addr]| -> Result<String, FaultError> {
        let ids: Vec<String> = victims.iter().map(|victim| victim.to_bits().to_string()).collect();
        let (name, body) = (format!("bridge {fault:?}_{}", ids.join("_")), body(fault, victims)?);
        let removal = format!("add table {name}\ndelete table {name}\n");
        Ok(if on { format!("{removal}table {name} {{\n{body}\n}}\n") } else { removal })
    };
    if matches!(fault, Fault::CutLink | Fault::OneWay) {
        table(victims)
    } else {
        victims.chunks(1).map(table).collect()
    }
}

fn body(fault: Fault, victims: &[Ipv4Addr]) -> Result<String, FaultError> {
    // Unlike `forward`, `prerouting` also sees what is routed between subnets.
    let chain = |hook: &str, rules: String| format!("chain lose {{ type filter hook {hook} priority 0; {rules} }}");
    let link = |from: &Ipv4Addr, to: &Ipv4Addr| format!("ip saddr {from} ip daddr {to} drop; ");
    let both_ways = |victim: &Ipv4Addr, rule: &str| format!("ip saddr {victim} {rule}; ip daddr {victim} {rule}; ");
    Ok(match (fault, victims) {
        (Fault::DropInbound, [victim]) => chain("forward", format!("ip daddr {victim} drop;")),
        (Fault::DropOutbound, [victim]) => chain("forward", format!("ip saddr {victim} drop;")),
        (Fault::OneWay, [from, to]) if from != to => chain("prerouting", link(from, to)),
        (Fault::CutLink, [one, other]) if one != other => chain("prerouting", link(one, other) + &link(other, one)),
        (Fault::OneWay | Fault::CutLink, _) => return Err(FaultError::NeedsTwoVictims(fault)),
        (Fault::NoPeers, [victim]) => {
            let rules = ["sport", "dport"].map(|port| both_ways(victim, &format!("tcp {port} {CLUSTER_PORT} drop")));
            chain("prerouting", rules.concat())
        }
        // Responses go to the caller's own port, so they pass.
        (Fault::BlockInboundCalls, [victim]) => {
            chain("prerouting", format!("ip daddr {victim} tcp dport {CLUSTER_PORT} drop;"))
        }
        (Fault::BlockOutboundCalls, [victim]) => {
            chain("prerouting", format!("ip saddr {victim} tcp dport {CLUSTER_PORT} drop;"))
        }
        // The kernel keeps the time: the first packet after a period begins the next one.
        (Fault::Flap, [victim]) => format!(
            "set period {{ type ether_type; flags dynamic; timeout {}s; }}
             set down {{ type ether_type; flags dynamic; timeout {FLAP_SECONDS}s; }}
             chain flap {{
               meta protocol != @period add @period {{ meta protocol }} add @down {{ meta protocol }}
               meta protocol @down drop
             }}
             {}",
            2 * FLAP_SECONDS,
            chain("prerouting", both_ways(victim, "jump flap"))
        ),
        _ => return Err(FaultError::Unsupported(fault)),
    })
}
