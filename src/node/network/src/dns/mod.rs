//! The DNS server of a node's Pods: authoritative for the cluster domain, and a
//! caching forwarder for all other names.
//!
//! A [`Zone`] is the data, [`Records`] answers from it without I/O, and [`serve`]
//! puts that on [`Sockets`]. [`process`] runs the server in a process of its own,
//! which outlives the agent. For that reason the process also hosts the [`Proxy`] of published ports.

mod cache;
mod forwarder;
pub mod process;
mod proxy;
mod quota;
mod records;
mod resolv_conf;
mod resolver;
mod server;
#[cfg(test)]
mod tests;
mod upstream;
mod wire;
pub mod zone;

pub use proxy::Proxy;
pub use records::{Lookup, Records};
pub use resolv_conf::ResolvConf;
pub use server::{Sockets, serve};
pub use upstream::Upstreams;
pub use zone::Zone;
