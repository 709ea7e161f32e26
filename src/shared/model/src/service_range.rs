//! Ranges of cluster IPs.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::networks::Network;

/// A network from which Services get addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block(Network);

/// A text that is no [`Block`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither an IPv4 network of /8 to /30, as in 10.96.0.0/16, nor an IPv6 network of /64 to /126")]
pub struct InvalidBlock(String);

impl FromStr for Block {
    type Err = InvalidBlock;

    fn from_str(text: &str) -> Result<Self, InvalidBlock> {
        let fits = |network: &Network| match network.prefix() {
            8..=30 => network.is_ipv4(),
            64..=126 => true,
            _ => false,
        };
        text.parse::<Network>().ok().filter(fits).map(Self).ok_or_else(|| InvalidBlock(text.to_owned()))
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Block {
    /// The family of its addresses, as Kubernetes calls it.
    #[must_use]
    pub fn family(&self) -> &'static str {
        family(self.nth(0))
    }

    /// Number of addresses, those included that no Service gets.
    #[must_use]
    pub fn size(&self) -> u128 {
        let longest = if self.0.is_ipv4() { 32 } else { 128 };
        1 << (longest - self.0.prefix())
    }

    /// The address at an offset from the first one.
    #[must_use]
    pub fn nth(&self, offset: u128) -> IpAddr {
        self.0.nth(offset)
    }

    /// Whether a Service can have the address: it is in the block, and neither
    /// the network's own nor, of IPv4, the one for broadcasts.
    #[must_use]
    pub fn allows(&self, address: IpAddr) -> bool {
        let is_broadcast = address.is_ipv4() && address == self.nth(self.size() - 1);
        self.0.contains(address) && address != self.nth(0) && !is_broadcast
    }
}

/// The family of an address, as Kubernetes calls it.
#[must_use]
pub fn family(address: IpAddr) -> &'static str {
    if address.is_ipv6() { "IPv6" } else { "IPv4" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_know_their_usable_addresses() {
        for (block, written, family, usable, not) in [
            ("10.96.0.9/16", "10.96.0.0/16", "IPv4", "10.96.0.1", ["10.96.0.0", "10.96.255.255", "10.97.0.1", "::1"]),
            ("fd00::/108", "fd00::/108", "IPv6", "fd00::f:ffff", ["fd00::", "fd00::10:0", "10.96.0.1", "fe00::1"]),
        ] {
            let block: Block = block.parse().expect("valid");
            assert_eq!((block.to_string().as_str(), block.family()), (written, family));
            assert!(block.allows(usable.parse().expect("an address")), "{block} {usable}");
            for address in not {
                assert!(!block.allows(address.parse().expect("an address")), "{block} {address}");
            }
        }
        for bad in ["10.0.0.0", "10.0.0.0/33", "::1/63", "::/127", "10.0.0.0/31", "10.0.0.0/7", "x/8"] {
            assert!(bad.parse::<Block>().is_err(), "{bad}");
        }
    }
}
