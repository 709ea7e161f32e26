//! `loadBalancers` and `vip`: the addresses of LoadBalancer Services and of the API.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use barque_model::pod_network::Settings;
use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use serde::{Deserialize, Serialize};

use crate::error::ConfigError;
use crate::pod_backend::{UNROUTABLE, invalid};

const POOLS: &str = "loadBalancers.pools";
const SSH_PORT: u16 = 22;

/// How LoadBalancer Services are served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LoadBalancersConfig {
    /// If unset, on wherever there is a pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Virtual IPs. Without any, Services are served at the nodes' addresses.
    pub pools: Vec<PoolConfig>,
    /// Ports of the machines' own programs, which no Service gets at a node's address.
    pub reserved_ports: Vec<u16>,
}

impl Default for LoadBalancersConfig {
    fn default() -> Self {
        Self { enabled: None, pools: Vec::new(), reserved_ports: vec![SSH_PORT] }
    }
}

/// Virtual IPs on one network segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PoolConfig {
    /// The name by which Services request it.
    pub name: String,
    /// Its addresses.
    pub addresses: Vec<AddressRange>,
    /// Whether Services get its addresses without requesting them.
    pub auto_assign: bool,
    /// Labels of the nodes that may hold its addresses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
}

impl Default for PoolConfig {
    fn default() -> Self {
        Self { name: "default".to_owned(), addresses: Vec::new(), auto_assign: true, node_selector: BTreeMap::new() }
    }
}

impl PoolConfig {
    /// Whether an address is in the pool.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|range| range.overlaps(&address.into()))
    }
}

/// Consecutive addresses, written as `FIRST-LAST`, a CIDR, or one address. A CIDR
/// stands for its host addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AddressRange {
    first: IpAddr,
    last: IpAddr,
}

/// Text that is no [`AddressRange`].
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not an address, a CIDR, or an ascending range such as 192.0.2.10-192.0.2.20")]
pub struct InvalidAddressRange(String);

impl AddressRange {
    /// Whether its addresses are IPv4.
    pub fn is_ipv4(&self) -> bool {
        self.first.is_ipv4()
    }

    /// Its addresses in ascending order.
    pub fn addresses(&self) -> IpAddrRange {
        match (self.first, self.last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => Ipv4AddrRange::new(first, last).into(),
            (IpAddr::V6(first), IpAddr::V6(last)) => Ipv6AddrRange::new(first, last).into(),
            _ => unreachable!("parsing refuses a range of two families"),
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl From<IpAddr> for AddressRange {
    fn from(address: IpAddr) -> Self {
        Self { first: address, last: address }
    }
}

impl FromStr for AddressRange {
    type Err = InvalidAddressRange;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ends: Option<(IpAddr, IpAddr)> = if let Ok(network) = barque_model::networks::parse_stored(text.trim()) {
            // An IPv6 subnet's first address is the anycast address of its routers.
            let skipped = usize::from(network.addr().is_ipv6() && network.prefix_len() < 127);
            network.hosts().nth(skipped).zip(network.hosts().next_back())
        } else {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            first.trim().parse().ok().zip(last.trim().parse().ok())
        };
        let ends = ends.filter(|(first, last)| first <= last && first.is_ipv4() == last.is_ipv4());
        ends.map(|(first, last)| Self { first, last }).ok_or_else(|| InvalidAddressRange(text.to_owned()))
    }
}

impl TryFrom<String> for AddressRange {
    type Error = InvalidAddressRange;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        range.to_string()
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last { write!(f, "{}", self.first) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

impl LoadBalancersConfig {
    /// Whether Services get addresses, with the default filled in.
    pub fn is_enabled(&self) -> bool {
        self.enabled.unwrap_or(!self.pools.is_empty())
    }

    /// Whether nothing is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Checks the pools and the API's virtual IP against each other, the cluster's
    /// ranges, and a master's `cluster.advertise` and `api.listen`.
    ///
    /// # Errors
    /// Names the first overlap or unusable value.
    pub fn check(
        &self,
        vip: Option<IpAddr>,
        network: &Settings,
        advertise: &str,
        listen: SocketAddr,
    ) -> Result<(), ConfigError> {
        let reserved: Vec<IpNet> = UNROUTABLE.iter().filter_map(|it| it.parse().ok()).collect();
        let mut taken = Vec::new();
        for (kind, ranges) in
            [("reserved", &reserved), ("Pod", &network.cluster_cidrs), ("Service", &network.service_cidrs)]
        {
            for range in ranges {
                taken.push((
                    AddressRange { first: range.network(), last: range.broadcast() },
                    format!("the {kind} range {range}"),
                ));
            }
        }
        if let Ok(own) = advertise.parse::<SocketAddr>() {
            taken.push((own.ip().into(), format!("this master's address {}", own.ip())));
        }
        let mut take = |option: &'static str, range: AddressRange, name: String| {
            if let Some((_, other)) = taken.iter().find(|(other, _)| other.overlaps(&range)) {
                return Err(invalid(option, format!("{range} overlaps {other}")));
            }
            taken.push((range, name));
            Ok(())
        };
        if let Some(vip) = vip {
            take("vip", vip.into(), format!("the API's virtual IP {vip}"))?;
            if !listen.ip().is_unspecified() || vip.is_ipv6() && listen.is_ipv4() {
                let all = if vip.is_ipv4() { "0.0.0.0" } else { "[::]" };
                return Err(invalid("vip", format!("needs api.listen (--api-listen) {all}:{}", listen.port())));
            }
        }
        for (index, pool) in self.pools.iter().enumerate() {
            if pool.name.is_empty() || self.pools[..index].iter().any(|other| other.name == pool.name) {
                return Err(invalid(POOLS, format!("the name {:?} is empty or used twice", pool.name)));
            }
            if pool.addresses.is_empty() {
                return Err(invalid(POOLS, format!("the pool {:?} has no addresses", pool.name)));
            }
            for range in &pool.addresses {
                take(POOLS, *range, format!("{range} of the pool {:?}", pool.name))?;
            }
        }
        Ok(())
    }
}

/// Checks that this machine could hold the API's virtual IP, if there is one.
///
/// # Errors
/// When it is outside the machine's subnets, or one of its own addresses.
#[cfg(feature = "machine")]
pub async fn check_vip_segment(vip: Option<IpAddr>) -> Result<(), ConfigError> {
    let Some(vip) = vip else { return Ok(()) };
    barque_network::vip::check_segment(vip).await.map_err(|error| invalid("vip", error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_three_forms() {
        for (text, expected) in [
            ("192.0.2.9", Some("192.0.2.9")),
            ("192.0.2.9/32", Some("192.0.2.9")),
            ("192.0.2.9 - 192.0.2.20", Some("192.0.2.9-192.0.2.20")),
            ("192.0.2.240/28", Some("192.0.2.241-192.0.2.254")),
            ("2001:db8::/64", Some("2001:db8::1-2001:db8::ffff:ffff:ffff:ffff")),
            ("192.0.2.9-192.0.2.8", None),
            ("192.0.2.9-2001:db8::1", None),
            ("192.0.2.9-20", None),
            ("", None),
        ] {
            assert_eq!(text.parse::<AddressRange>().ok().map(String::from).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn overlaps_are_refused() {
        let network = Settings { service_cidrs: vec!["10.96.0.0/16".parse().unwrap()], ..Settings::default() };
        for (vip, pools, cause) in [
            ("192.0.2.1", "[]", "this master's address"),
            ("127.0.0.9", "[]", "the reserved range"),
            ("2001:db8::1", "[]", "[::]:6443"),
            ("192.0.2.9", "[{addresses: [192.0.2.8/29]}]", "the API's virtual IP"),
            ("", "[{addresses: [10.0.0.0/8]}]", "the Service range"),
            ("", "[{addresses: ['::/0']}]", "the reserved range"),
            ("", "[{addresses: [192.0.2.9]}, {addresses: [192.0.2.10]}]", "used twice"),
            ("", "[{addresses: [192.0.2.9]}, {name: b, addresses: [192.0.2.9]}]", "of the pool \"default\""),
            ("", "[{name: a}]", "has no addresses"),
        ] {
            let config: LoadBalancersConfig = serde_yaml::from_str(&format!("pools: {pools}")).unwrap();
            let checked = config.check(vip.parse().ok(), &network, "192.0.2.1:6444", "0.0.0.0:6443".parse().unwrap());
            let error = checked.unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
