//! What keeps namespaces apart beyond RBAC: who owns a host name or a port, what needs a right of its own, and
//! how much one namespace may have. No I/O. docs/rfd/0021-namespace-isolation.md has the design.
//!
//! The admission plugin [`PLUGIN`] applies these rules, so controllers may trust what is stored.

pub mod advice;
pub mod hosts;
pub mod limits;
pub mod node_labels;
pub mod ports;
mod reserved;
pub mod review;
pub mod rights;
mod stored;
pub mod tenants;
#[cfg(test)]
mod tests;
pub mod traefik;

pub use reserved::Reserved;
pub use stored::{INGRESSES, NAMESPACES, SERVICES};

/// The admission plugin. It is the one switch for all of these rules.
pub const PLUGIN: &str = "NamespaceIsolation";
