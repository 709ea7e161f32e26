//! Node networking: Pod interfaces, routes between nodes, Services and
//! NetworkPolicy.
//!
//! The core is pure. On the leader, [`policy`] and [`records`] reduce API objects
//! to what nodes need. On a node, [`topology`] turns those records into routes and
//! [`rules`] turns them into an nftables table. [`NodeNetwork`] is the shell that
//! applies both and repairs drift. Everything it sets up lives in the kernel, so
//! traffic does not depend on the agent or the masters.

pub mod addresses;
pub mod attachments;
pub mod balancer;
mod checksum;
pub mod cni;
mod dead_masters;
pub mod dead_peers;
pub mod dns;
mod endpoints;
mod error;
pub mod external;
pub mod firewall;
pub mod host;
mod kernel;
pub mod local_pods;
mod node;
pub mod policy;
pub mod probe;
mod published;
pub mod ranges;
pub mod reachability;
pub mod records;
pub mod rules;
pub mod services;
#[cfg(test)]
mod tests;
pub mod topology;
pub mod vip;
mod wireguard;

pub use error::NetworkError;
pub use kernel::nft::check;
pub use node::{Config, Inputs, NodeNetwork, remove_cluster, stored_topology};
pub use published::Published;
pub use wireguard::EncryptionStatus;
