//! CIDR blocks (`10.0.0.0/16`, `2001:db8::/48`) as the API accepts them.
//!
//! [`IpNet`] is the workspace's CIDR type. [`Network`] adds the API's parsing rules to it: `IpNet`'s own parser
//! keeps host bits.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;

/// Whether two ranges share an address.
pub fn overlap(a: &IpNet, b: &IpNet) -> bool {
    a.contains(b) || b.contains(a)
}

/// Parses a range of a stored object or of the settings. Its octets may have leading zeros, and are decimal.
pub fn parse_stored(text: &str) -> Result<IpNet, ipnet::AddrParseError> {
    text.parse().or_else(|error| {
        let (address, prefix) = text.split_once('/').unwrap_or_default();
        let plain = format!("{}/{prefix}", crate::names::without_zeros(address));
        plain.parse::<Network>().map(|network| network.0).map_err(|_| error)
    })
}

/// An [`IpNet`] without host bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network(IpNet);

/// A text that is no block of addresses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a network such as 10.244.0.0/16 or 2001:db8::/48")]
pub struct InvalidNetwork(String);

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)),
        IpAddr::V6(v6) => u128::from(v6),
    }
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let parsed = text.split_once('/').and_then(|(address, prefix)| {
            // Parsing takes a sign, too.
            let has_digits_only = prefix.bytes().all(|byte| byte.is_ascii_digit());
            IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok().filter(|_| has_digits_only)
        });
        parsed.map(|network| Self(network.trunc())).ok_or_else(|| InvalidNetwork(text.to_owned()))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Network {
    /// Length of the prefix in bits.
    #[must_use]
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// Whether its addresses are of the older family.
    #[must_use]
    pub fn is_ipv4(&self) -> bool {
        matches!(self.0, IpNet::V4(_))
    }

    /// The address at an offset from the first one.
    #[must_use]
    pub fn nth(&self, offset: u128) -> IpAddr {
        let address = bits(self.0.network()) | (offset & bits(self.0.hostmask()));
        if self.is_ipv4() { Ipv4Addr::from(address as u32).into() } else { Ipv6Addr::from(address).into() }
    }

    /// Whether it has an address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }

    /// Which of the blocks of a longer prefix, into which this one is divided,
    /// share addresses with another network; `None` if none does.
    #[must_use]
    pub fn parts_in(&self, other: &Self, prefix: u8) -> Option<std::ops::RangeInclusive<u128>> {
        // Two blocks are either disjoint or nested.
        let inner = if self.0.contains(&other.0) { other.0 } else { other.0.contains(&self.0).then_some(self.0)? };
        let offset = |address: IpAddr| bits(address) & bits(self.0.hostmask());
        let index = |address: IpAddr| offset(address).checked_shr(self.host_bits(prefix)).unwrap_or(0);
        Some(index(inner.network())..=index(inner.broadcast()))
    }

    /// One of the blocks of a longer prefix into which this one is divided.
    ///
    /// # Panics
    /// If `prefix` is longer than the family's addresses.
    #[must_use]
    pub fn part(&self, index: u128, prefix: u8) -> Self {
        let offset = index.checked_shl(self.host_bits(prefix)).unwrap_or(0);
        Self(IpNet::new_assert(self.nth(offset), prefix))
    }

    /// The address bits that follow a prefix of this length.
    fn host_bits(&self, prefix: u8) -> u32 {
        u32::from(self.0.max_prefix_len().saturating_sub(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(text: &str) -> Network {
        text.parse().unwrap()
    }

    #[test]
    fn networks_are_read_and_written() {
        for (text, written) in [
            ("10.1.2.3/16", "10.1.0.0/16"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("10.0.0.7/32", "10.0.0.7/32"),
            ("2001:db8:0:1::1/48", "2001:db8::/48"),
            ("::1/128", "::1/128"),
        ] {
            assert_eq!(network(text).to_string(), written);
        }
        for text in ["10.0.0.0", "10.0.0.0/33", "x/8", "::/129", "10.0.0.0/-1", "10.0.0.0/+8", "10.0.0.0/", ""] {
            assert!(text.parse::<Network>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_stored_range_may_have_leading_zeros() {
        for text in ["10.20.0.0/16", "010.020.000.00/16"] {
            assert_eq!(parse_stored(text).unwrap().to_string(), "10.20.0.0/16");
        }
        assert_eq!(parse_stored("10.0.0.0/08").unwrap().prefix_len(), 8);
        for text in ["010.0.0.0", "010.0.0/8", "0256.0.0.0/8", ""] {
            assert!(parse_stored(text).is_err(), "{text}");
        }
    }

    #[test]
    fn leading_zeros_are_refused_in_octets_but_not_in_the_prefix() {
        assert!("010.0.0.0/8".parse::<Network>().is_err());
        assert_eq!(network("10.0.0.0/008"), network("10.0.0.0/8"));
    }

    #[test]
    fn addresses_belong_to_a_network_by_their_first_bits() {
        for (block, address, expected) in [
            ("10.0.0.0/24", "10.0.0.255", true),
            ("10.0.0.0/24", "10.0.1.0", false),
            ("2001:db8::/64", "2001:db8::1", true),
            ("2001:db8::/64", "2001:db8:0:1::", false),
            ("10.0.0.0/24", "a00::1", false),
        ] {
            assert_eq!(network(block).contains(address.parse().unwrap()), expected, "{block} {address}");
        }
    }

    #[test]
    fn addresses_are_counted_from_the_first() {
        for (block, offset, expected) in [
            ("10.0.0.0/24", 0, "10.0.0.0"),
            ("10.0.0.0/8", 0x01_02_03, "10.1.2.3"),
            ("10.0.0.0/24", 256, "10.0.0.0"),
            ("2001:db8::/64", 0x1_0000, "2001:db8::1:0"),
            ("::/0", u128::MAX, "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"),
        ] {
            assert_eq!(network(block).nth(offset).to_string(), expected, "{block} {offset}");
        }
    }

    #[test]
    fn a_network_is_divided_into_blocks() {
        let pods = network("10.244.0.0/16");
        assert_eq!(pods.part(255, 24), network("10.244.255.0/24"));
        assert_eq!(network("2001:db8::/48").part(3, 64), network("2001:db8:0:3::/64"));
        for (other, parts) in [
            ("10.244.7.0/24", Some(7..=7)),
            ("10.244.7.128/25", Some(7..=7)),
            ("10.244.8.0/22", Some(8..=11)),
            ("10.0.0.0/8", Some(0..=255)),
            ("10.245.0.0/24", None),
            ("2001:db8::/48", None),
        ] {
            assert_eq!(pods.parts_in(&network(other), 24), parts, "{other}");
        }
    }
}
