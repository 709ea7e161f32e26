//! Blocks of addresses (`10.0.0.0/16`, `2001:db8::/48`).

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// Bits of the number in which addresses of both families are kept.
const WIDTH: u8 = 128;

/// A block of addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    /// The first address, its first bit leftmost in both families.
    base: u128,
    prefix: u8,
    is_ipv4: bool,
}

/// A text that is no block of addresses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a network such as 10.244.0.0/16 or 2001:db8::/48")]
pub struct InvalidNetwork(String);

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)) << 96,
        IpAddr::V6(v6) => u128::from(v6),
    }
}

/// The leftmost bits, so many.
fn mask(prefix: u8) -> u128 {
    u128::MAX.checked_shl(u32::from(WIDTH - prefix)).unwrap_or_default()
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let parsed = text.split_once('/').and_then(|(address, prefix)| {
            // Parsing takes a sign, too.
            let has_digits_only = prefix.bytes().all(|byte| byte.is_ascii_digit());
            let (address, prefix) = (address.parse::<IpAddr>().ok()?, prefix.parse::<u8>().ok()?);
            let longest = if address.is_ipv4() { 32 } else { WIDTH };
            let network = Self { base: bits(address) & mask(prefix.min(WIDTH)), prefix, is_ipv4: address.is_ipv4() };
            (has_digits_only && prefix <= longest).then_some(network)
        });
        parsed.ok_or_else(|| InvalidNetwork(text.to_owned()))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.nth(0), self.prefix)
    }
}

impl Network {
    /// Length of the prefix in bits.
    #[must_use]
    pub fn prefix(&self) -> u8 {
        self.prefix
    }

    /// Whether its addresses are of the older family.
    #[must_use]
    pub fn is_ipv4(&self) -> bool {
        self.is_ipv4
    }

    /// The address at an offset from the first one.
    #[must_use]
    pub fn nth(&self, offset: u128) -> IpAddr {
        let address = self.part(offset, if self.is_ipv4 { 32 } else { WIDTH }).base;
        if self.is_ipv4 { Ipv4Addr::from((address >> 96) as u32).into() } else { Ipv6Addr::from(address).into() }
    }

    /// Whether it has an address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.is_ipv4 == address.is_ipv4() && (self.base ^ bits(address)) & mask(self.prefix) == 0
    }

    /// Which of the blocks of a longer prefix, into which this one is divided,
    /// share addresses with another network; `None` if none does.
    #[must_use]
    pub fn parts_in(&self, other: &Self, prefix: u8) -> Option<std::ops::RangeInclusive<u128>> {
        let common = mask(self.prefix.min(other.prefix));
        if self.is_ipv4 != other.is_ipv4 || (self.base ^ other.base) & common != 0 {
            return None;
        }
        let index = |address: u128| (address & !mask(self.prefix)).checked_shr(u32::from(WIDTH - prefix)).unwrap_or(0);
        let first = self.base.max(other.base);
        let last = (self.base | !mask(self.prefix)).min(other.base | !mask(other.prefix));
        Some(index(first)..=index(last))
    }

    /// One of the blocks of a longer prefix into which this one is divided.
    #[must_use]
    pub fn part(&self, index: u128, prefix: u8) -> Self {
        let offset = index.checked_shl(u32::from(WIDTH - prefix)).unwrap_or_default();
        Self { base: self.base | (offset & !mask(self.prefix)), prefix, is_ipv4: self.is_ipv4 }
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
