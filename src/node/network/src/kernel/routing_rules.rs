//! Keeps the Pod ranges in the main routing table when another program's rule, such as a VPN's, takes all traffic.
//!
//! Service ranges need no rule: a packet is routed again once its address is translated.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::TryStreamExt as _;
use ipnet::IpNet;
use nix::errno::Errno;
use rtnetlink::RuleMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol};
use rtnetlink::packet_route::rule::{RuleAttribute, RuleMessage};

use super::netlink::{Netlink, dump, failed, unless};
use crate::NetworkError;

/// Before those of Tailscale, which begin at 5210, and after the low numbers that administrators choose.
/// wg-quick puts its own before all others, and leaves specific routes alone.
const PRIORITY: u32 = 5098;

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

/// The range of one of our rules.
fn range(rule: &RuleMessage) -> Option<IpNet> {
    let to =
        rule.attributes.iter().find_map(|it| if let RuleAttribute::Destination(to) = it { Some(*to) } else { None });
    IpNet::new(to?, rule.header.dst_len).ok().filter(|_| marks().iter().all(|mark| rule.attributes.contains(mark)))
}

/// systemd-networkd deletes the rules of any other protocol.
fn marks() -> [RuleAttribute; 2] {
    [RuleAttribute::Priority(PRIORITY), RuleAttribute::Protocol(RouteProtocol::Kernel)]
}

/// Leaves one rule for each of these ranges, which are those of all clusters on the machine.
pub async fn reconcile(netlink: &Netlink, mut wanted: BTreeSet<IpNet>) -> Result<(), NetworkError> {
    let mut rules: Vec<RuleMessage> = Vec::new();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let listed = dump("routing rules", || netlink.handle.rule().dump().match_family(family).execute()).await;
        // A family that the kernel lacks must not affect the other.
        rules.extend(listed.into_iter().flatten());
    }
    let found: BTreeSet<IpNet> = rules.iter().filter_map(range).collect();
    for rule in rules.into_iter().filter(|rule| range(rule).is_some_and(|to| !wanted.contains(&to))) {
        unless(
            Errno::ENOENT,
            netlink.handle.rule().del(rule).execute().await.map_err(failed("delete a routing rule")),
        )?;
    }
    wanted.retain(|to| !found.contains(to));
    for to in wanted {
        let mut rule = RuleMessageBuilder::<IpAddr>::new().destination_prefix(to.addr(), to.prefix_len()).build();
        rule.attributes.extend(marks());
        let request = netlink.handle.rule().add(rule);
        unless(Errno::EEXIST, request.execute().await.map_err(failed(format!("add a routing rule for {to}"))))?;
    }
    Ok(())
}

/// The table and the interface's index by which the kernel would reach an address, if that table is none of its own.
pub async fn diversion(netlink: &Netlink, to: IpAddr) -> Result<Option<(u32, u32)>, NetworkError> {
    let mut query = RouteMessage::default();
    query.header.address_family = family(to);
    // IPv6 always reports the table, and rtnetlink refuses the flag for it.
    query.header.flags.set(RouteFlags::LookupTable, to.is_ipv4());
    query.header.destination_prefix_length = IpNet::from(to).prefix_len();
    query.attributes.push(RouteAttribute::Destination(to.into()));
    let lookup = async { netlink.handle.route().lookup(query)?.execute().try_collect().await };
    let found: Vec<RouteMessage> = match lookup.await {
        // The kernel reports the lack of a route as an error, and an address that no Pod has is unreachable.
        Err(rtnetlink::Error::NetlinkError(_)) => return Ok(None),
        found => found.map_err(failed(format!("look up the route to {to}")))?,
    };
    let (mut table, mut interface) = (None, None);
    for attribute in found.iter().take(1).flat_map(|route| &route.attributes) {
        match attribute {
            RouteAttribute::Table(id) => table = Some(*id),
            RouteAttribute::Oif(index) => interface = Some(*index),
            _ => {}
        }
    }
    // The table of local addresses follows the main one.
    let main = u32::from(RouteHeader::RT_TABLE_MAIN);
    Ok(table.filter(|id| ![main, main + 1].contains(id)).zip(interface))
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use barque_process::run::Run;

    use super::*;

    async fn ip(commands: &str) -> String {
        Run::new(Command::new("ip").args(["-batch", "-"]), Duration::from_mins(1))
            .input(commands)
            .output()
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn a_rule_keeps_the_range_from_a_vpn_and_an_earlier_one_is_found() {
        if !barque_prerequisites::check(nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok(), "root") {
            return;
        }
        ip("link add vpn up type veth\nlink set veth0 up\nroute add default dev vpn table 51820\n\
            rule add pref 5270 lookup 51820\nroute add unreachable 10.244.0.0/16\n")
        .await;
        let (netlink, before) = (Netlink::open().unwrap(), ip("rule\n").await);
        let table = async || diversion(&netlink, [10, 244, 0, 2].into()).await.unwrap().map(|(table, _)| table);
        assert_eq!(table().await, Some(51820));
        for _ in 0..2 {
            reconcile(&netlink, BTreeSet::from(["10.244.0.0/16".parse().unwrap()])).await.unwrap();
            assert_eq!((table().await, ip("rule\n").await.matches("10.244").count()), (None, 1));
        }
        reconcile(&netlink, BTreeSet::new()).await.unwrap();
        assert_eq!(ip("rule\n").await, before);
    }

    #[tokio::test]
    async fn a_rule_keeps_an_ipv6_range_from_a_vpn() {
        if !barque_prerequisites::check(nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok(), "root") {
            return;
        }
        ip("link add vpn up type veth\nlink set veth0 up\nroute add ::/0 dev vpn table 51820\n\
            route add unreachable fd00:10::/64\n")
        .await;
        let rule = ["-6", "rule", "add", "pref", "5270", "lookup", "51820"];
        Run::new(Command::new("ip").args(rule), Duration::from_mins(1)).output().await.unwrap();
        let netlink = Netlink::open().unwrap();
        let table = async || diversion(&netlink, "fd00:10::2".parse().unwrap()).await.unwrap().map(|(table, _)| table);
        assert_eq!(table().await, Some(51820));
        reconcile(&netlink, BTreeSet::from(["fd00:10::/64".parse().unwrap()])).await.unwrap();
        assert_eq!(table().await, None);
    }
}
