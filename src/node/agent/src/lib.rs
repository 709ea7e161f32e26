//! The node agent: keeps a session with the leading master, runs the Pods it
//! is assigned, and carries on without masters from what it has on disk.
//!
//! [`pods`] is the pure core: from a Pod, what is seen of it and what is
//! remembered, to the next actions and the status to report. Two shells carry
//! it out: [`docker`] with one worker for each Pod, and [`simulated`] with one
//! task for thousands of nodes. [`member`] is one node as the cluster sees it;
//! [`session`] is its conversation with the leader.
//!
//! The layers, from the bottom: [`pods`]; work on the host that needs no engine,
//! such as [`volumes`], `probe` and `checkpoint`; [`engine`], the Docker client;
//! `network`; [`docker`]; and [`Agent`]. None imports one above it.

mod address;
mod agent;
mod api_client;
pub mod assignments;
pub mod cgroups;
mod checkpoint;
pub mod containers;
mod csi;
mod dial;
pub mod docker;
mod endpoints;
pub mod engine;
pub mod eviction;
mod fencing;
mod frozen;
mod hash;
mod hosts;
mod hugepages;
mod identity;
mod incoming;
mod logs;
pub mod member;
mod migrate;
mod network;
pub mod node;
mod oom;
pub mod options;
pub mod outbox;
pub mod pods;
mod pressure;
mod probe;
mod quantity;
#[cfg(test)]
mod real_docker_tests;
#[cfg(test)]
mod release_tests;
mod resolv;
pub mod runtime;
pub mod services;
pub mod session;
pub mod simulated;
mod simulated_usage;
pub mod state;
mod state_key;
#[cfg(test)]
mod test_certificates;
mod threads;
pub mod tokens;
pub mod volumes;
pub mod watchdog;

pub use agent::{Agent, docker_available, docker_host_address, remove_cluster_containers};
pub use engine::namespaces::pods_with_mounted_namespaces;
pub use identity::is_copy;
pub use network::{foreign_listeners, stored_topology};
pub use options::Options;
