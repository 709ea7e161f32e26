//! The leader's controller for LoadBalancer Services.
//!
//! A Service gets either virtual IPs from a pool, with a node that holds them, or
//! its ports at the nodes' own addresses. All state is in the Services' statuses,
//! which nodes act on: see [`barque_network::balancer`].

mod annotations;
mod controller;
mod finalizer;
mod forecast;
mod listeners;
mod model;
mod node_addresses;
mod plan;
mod status;
#[cfg(test)]
mod tests;
mod virtual_ips;

pub use annotations::ignored_annotations;
pub use controller::{LoadBalancers, Masters, own};
pub use finalizer::CleanupFinalizer;
pub use model::Candidate;
