//! The interfaces to the kernel: netlink, sysctls, `nft`, `iptables` and `wg`.

mod challenge;
pub mod conntrack;
pub mod iptables;
pub mod netlink;
mod nfnetlink;
pub mod nft;
pub mod program;
pub mod routes;
pub mod routing_rules;
pub mod sysctl;
pub mod veth;
pub mod wireguard;
