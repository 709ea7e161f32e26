//! The interfaces to the kernel: netlink, sysctls, `nft` and `iptables`.

pub mod conntrack;
pub mod iptables;
pub mod netlink;
mod nfnetlink;
pub mod nft;
pub mod program;
pub mod routes;
pub mod sysctl;
pub mod veth;
