//! The address plan. A bed takes a /20 of the range that RFC 2544 reserves for
//! network tests. Its first /24 is the link to the machine; each zone has one
//! of the others, and a /64 of unique local IPv6 addresses.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::Command;

use ipnet::Ipv4Net;

use super::{BedError, HostSpec, process};

pub const POOL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15);
pub const RANGE_PREFIX: u8 = 20;
const MAX_ZONES: usize = 15;
const MAX_HOSTS: usize = 200;
const GATEWAY: u8 = 254;

/// A place on the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Port {
    pub subnet: u8,
    pub number: u8,
}

impl Port {
    /// Where the machine is attached.
    pub const MACHINE: Self = Self { subnet: 0, number: 1 };

    pub fn gateway(self) -> Self {
        Self { number: GATEWAY, ..self }
    }

    pub fn ipv4(self, range: Ipv4Net) -> Ipv4Addr {
        let [first, second, third, _] = range.network().octets();
        Ipv4Addr::new(first, second, third + self.subnet, self.number)
    }

    /// The same in all beds: the machine has no route to it.
    pub fn ipv6(self) -> Ipv6Addr {
        Ipv6Addr::new(0xfd77, 0, 0, self.subnet.into(), 0, 0, 0, self.number.into())
    }

    /// Fixed, so that neighbours' caches stay valid over a reboot.
    pub fn mac(self) -> String {
        format!("02:77:00:00:{:02x}:{:02x}", self.subnet, self.number)
    }

    pub fn link(self) -> String {
        format!("port{}", self.number)
    }

    pub fn bridge(self) -> String {
        format!("subnet{}", self.subnet)
    }
}

/// Checks the hosts and gives each a port.
pub fn assign(hosts: &[HostSpec], routed: bool) -> Result<Vec<Port>, BedError> {
    if hosts.len() > MAX_HOSTS {
        return Err(BedError::TooMany { what: "hosts", limit: MAX_HOSTS });
    }
    let (mut zones, mut ports) = (Vec::new(), Vec::new());
    for (index, HostSpec { name, zone, .. }) in hosts.iter().enumerate() {
        let valid = (1..=63).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !valid || hosts[..index].iter().any(|other| other.name == *name) {
            return Err(BedError::Name(name.clone()));
        }
        let zone = if routed { zone.as_str() } else { "" };
        let position = zones.iter().position(|known| *known == zone).unwrap_or(zones.len());
        if position == zones.len() {
            zones.push(zone);
        }
        ports.push(Port { subnet: position as u8 + 1, number: index as u8 + 1 });
    }
    if zones.len() > MAX_ZONES {
        return Err(BedError::TooMany { what: "routed zones", limit: MAX_ZONES });
    }
    Ok(ports)
}

/// The destinations of this machine's IPv4 routes, without default routes.
pub fn machine_routes() -> Result<Vec<Ipv4Net>, BedError> {
    let listing = process::output(Command::new("ip").args(["-4", "-o", "route", "show", "table", "all"]), "")?;
    Ok(destinations(&listing))
}

fn destinations(listing: &str) -> Vec<Ipv4Net> {
    let parse = |word: &str| word.parse::<Ipv4Net>().ok().or_else(|| word.parse::<Ipv4Addr>().ok().map(Ipv4Net::from));
    // The route's type may come first. VPN clients split the default route into halves.
    let all = listing.lines().filter_map(|line| line.split_whitespace().take(2).find_map(parse));
    all.filter(|destination| destination.prefix_len() > 1).collect()
}

/// Whether a range shares an address with any of the others.
pub fn overlaps(range: Ipv4Net, others: &[Ipv4Net]) -> bool {
    others.iter().any(|other| other.contains(&range) || range.contains(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str, zone: &str) -> HostSpec {
        HostSpec { name: name.to_owned(), zone: zone.to_owned(), docker: false }
    }

    #[test]
    fn routed_zones_get_a_subnet_each() {
        let hosts = [host("a", "west"), host("b", "east"), host("c", "west")];
        let subnets = |routed| assign(&hosts, routed).unwrap().iter().map(|port| port.subnet).collect::<Vec<_>>();
        assert_eq!(subnets(true), [1, 2, 1]);
        assert_eq!(subnets(false), [1, 1, 1]);
    }

    #[test]
    fn bad_names_and_too_many_zones_are_refused() {
        for name in ["", "../b", "b c", "a"] {
            assert!(matches!(assign(&[host("a", ""), host(name, "")], false), Err(BedError::Name(_))), "{name}");
        }
        let many: Vec<_> = (0..=MAX_ZONES).map(|n| host(&n.to_string(), &n.to_string())).collect();
        assert!(matches!(assign(&many, true), Err(BedError::TooMany { .. })));
        assert!(assign(&many[1..], true).is_ok());
    }

    #[test]
    fn only_specific_routes_take_a_range() {
        let routes = destinations(
            "default via 10.1.0.1 dev eth0\n0.0.0.0/1 dev tun0\n10.2.0.0/15 dev eth1\nlocal 10.4.0.9 dev lo\n",
        );
        let taken = |range: &str| overlaps(range.parse().unwrap(), &routes);
        assert_eq!(["10.1.0.0/16", "10.3.0.0/16", "10.4.0.0/16"].map(taken), [false, true, true]);
    }
}
