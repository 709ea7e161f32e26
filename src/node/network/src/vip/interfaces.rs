//! Finds the interface that a virtual IP belongs on, and whether its link works.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use futures::TryStreamExt as _;
use ipnet::IpNet;
use nix::errno::Errno;
use rtnetlink::packet_route::address::AddressMessage;
use rtnetlink::packet_route::link::{LinkFlags, LinkLayerType};

use super::Subnets;
use crate::NetworkError;
use crate::kernel::netlink::{Netlink, address_of, failed, is_virtual_ip};

/// The error for an address that this machine cannot hold.
pub fn refusal(address: IpAddr, why: &str) -> NetworkError {
    NetworkError::system(format!("hold the virtual IP {address}"))(io::Error::other(why))
}

/// False for single and link-local addresses, which every Pod's interface has.
fn has_subnet(address: IpNet) -> bool {
    address.prefix_len() < address.max_prefix_len()
        && !matches!(address.addr(), IpAddr::V6(it) if it.is_unicast_link_local())
}

/// A snapshot of the machine's interfaces, which are named by their indexes.
#[derive(Debug)]
pub struct Interfaces {
    virtual_ips: Vec<AddressMessage>,
    /// All other addresses.
    own: Vec<(IpNet, u32)>,
    /// Only for Ethernet interfaces that could get a virtual IP.
    carriers: BTreeMap<u32, bool>,
}

impl Interfaces {
    pub async fn read(netlink: &Netlink, fallback: Option<IpAddr>) -> Result<Self, NetworkError> {
        let (virtual_ips, others): (Vec<_>, Vec<_>) = netlink.addresses().await?.into_iter().partition(is_virtual_ip);
        let own: Vec<(IpNet, u32)> = others.iter().filter_map(|it| Some((address_of(it)?, it.header.index))).collect();
        let relevant: BTreeSet<u32> =
            own.iter().filter(|it| has_subnet(it.0) || Some(it.0.addr()) == fallback).map(|it| it.1).collect();
        let mut carriers = BTreeMap::new();
        for index in relevant {
            let found = netlink.handle.link().dump().match_ifindex(index).execute().try_collect::<Vec<_>>().await;
            let link = match found.map_err(failed("read an interface's state")) {
                Err(error) if error.is(Errno::ENODEV) => None,
                found => found?.pop(),
            };
            if let Some(link) = link.filter(|it| it.header.link_layer_type == LinkLayerType::Ether) {
                // `Running` may lag behind the carrier, but also covers a port that awaits 802.1X.
                carriers.insert(index, link.header.flags.contains(LinkFlags::LowerUp | LinkFlags::Running));
            }
        }
        Ok(Self { virtual_ips, own, carriers })
    }

    /// The kernel's entry for a virtual IP.
    pub fn virtual_ip(&self, address: IpAddr) -> Option<&AddressMessage> {
        self.virtual_ips.iter().find(|it| address_of(it).is_some_and(|it| it.addr() == address))
    }

    /// False also for an interface that was set down.
    pub fn has_carrier(&self, index: u32) -> bool {
        self.carriers.get(&index) != Some(&false)
    }

    pub fn subnets(&self) -> Subnets {
        let all = self.own.iter().filter(|it| has_subnet(it.0));
        Subnets::new(all.filter_map(|(address, index)| Some((*address, *self.carriers.get(index)?))))
    }

    /// The interface on the address's subnet, or else the one with the address `fallback`.
    pub fn choose(&self, address: IpAddr, fallback: Option<IpAddr>) -> Result<u32, NetworkError> {
        if self.own.iter().any(|(own, _)| own.addr() == address) {
            return Err(refusal(address, "it is one of this machine's own addresses"));
        }
        let matching = self.own.iter().filter(|(own, _)| own.contains(&address));
        let subnet = matching.max_by_key(|(own, index)| (own.prefix_len(), self.has_carrier(*index)));
        if subnet.is_some_and(|(it, _)| address == it.network() || address.is_ipv4() && address == it.broadcast()) {
            return Err(refusal(address, "it is the network or broadcast address of its subnet"));
        }
        let found = subnet.or_else(|| self.own.iter().find(|(own, _)| Some(own.addr()) == fallback));
        found.map(|it| it.1).ok_or_else(|| refusal(address, "it is in none of this machine's subnets"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_interfaces_on_a_subnet_the_one_with_carrier_is_chosen() {
        let own = [("10.0.0.1/24", 1), ("fe80::1/64", 1), ("10.0.0.2/24", 2), ("10.1.0.1/24", 3), ("10.2.0.1/32", 4)];
        let interfaces = Interfaces {
            virtual_ips: Vec::new(),
            own: own.iter().map(|(text, index)| (text.parse::<IpNet>().unwrap(), *index)).collect(),
            carriers: BTreeMap::from([(1, true), (2, false), (3, false), (4, true)]),
        };
        let choose = |address: [u8; 4]| interfaces.choose(address.into(), Some(IpAddr::from([10, 2, 0, 1]))).ok();
        assert_eq!(choose([10, 0, 0, 9]), Some(1));
        assert_eq!(choose([10, 1, 0, 9]), Some(3), "the fallback is on another segment");
        assert_eq!(choose([192, 0, 2, 9]), Some(4));
        assert_eq!(interfaces.subnets().to_string(), "carrier: 10.0.0.0/24; no carrier: 10.1.0.0/24");
    }
}
