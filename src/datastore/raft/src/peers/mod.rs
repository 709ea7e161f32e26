//! Talking to the other masters: certificates, connections, and both ends of
//! the `Peers` service.

mod backlog;
pub(crate) mod candidacy;
pub(crate) mod common;
mod connect;
mod deadlines;
pub(crate) mod introduction;
mod latency;
mod line;
pub mod link;
pub mod links;
pub(crate) mod network;
mod rights;
pub mod serve;
pub mod service;
pub(crate) mod suspicion;
mod together;
pub mod wire;
