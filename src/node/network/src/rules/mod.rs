//! From Services, policies and Pods to one nftables table. Pure.
//!
//! Each object yields a [`Fragment`] of the table. A [`Ruleset`] merges them and
//! renders either the whole table or only what changed. Services share their
//! chains and differ in map elements, so a change costs the same however many
//! Services there are.

pub(crate) mod access;
pub mod base;
pub(crate) mod listing;
pub(crate) mod masters;
mod nat;
pub mod pods;
pub(crate) mod proxies;
mod ruleset;
pub mod services;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

pub use self::ruleset::{Fragment, Owner, Ruleset, UdpTargets};
use crate::records::digest;

/// Packet mark that requests source NAT; the bit that kube-proxy uses.
const MASQUERADE: u32 = 0x4000;
/// As a packet mark, lets a packet pass iptables. As a connection mark, says that
/// the destination was translated here.
pub(crate) const ACCEPT: u32 = 0x1000;
/// In [`UdpTargets`], the port of an address that forwards all of them, and of its targets.
pub(crate) const ANY_PORT: u16 = 0;
/// The sets that match this node's Pods: the ranges from which it allocates, and the
/// addresses that a CNI plugin chose.
const OWN_PODS: [&str; 2] = ["pod-cidrs", "pods"];
/// Longest part of an nftables name that is taken from an object, which is also the
/// longest comment.
const MAX_NAME: usize = 127;

/// What a node's rules depend on, besides the cluster's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    /// Name of the node.
    pub node: String,
    /// Its zone.
    pub zone: Option<String>,
    /// The bridge of Pods on a Docker network.
    pub bridge: Option<String>,
    /// The DNS address that Pods use, and where the server listens.
    pub dns: (Ipv4Addr, SocketAddrV4),
}

/// An address family; displayed as nftables names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    const BOTH: [Self; 2] = [Self::V4, Self::V6];

    /// The family of an address.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    fn address_type(self) -> &'static str {
        if self == Self::V4 { "ipv4_addr" } else { "ipv6_addr" }
    }

    fn loopback(self) -> &'static str {
        if self == Self::V4 { "127.0.0.0/8" } else { "::1" }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::V4 { "ip" } else { "ip6" })
    }
}

/// Text that is safe within an nftables name or string. Text that had to be changed
/// ends in a digest, so that different texts stay different.
pub fn identifier(text: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    if text.len() <= MAX_NAME && text.chars().all(is_safe) {
        return text.to_owned();
    }
    let safe: String = text.chars().map(|c| if is_safe(c) { c } else { '_' }).take(MAX_NAME - 17).collect();
    format!("{safe}_{:016x}", digest(text.as_bytes()) as u64)
}
