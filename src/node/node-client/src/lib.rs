//! A node's connections to the masters, and the renewal of its certificate.
//!
//! A witness renews its certificate as a node does. This crate spares it a dependency on `barque-agent`.

pub mod allowed_masters;
pub mod dial_out;
pub mod masters;
pub mod probes;
pub mod prompt;
pub mod renewal;
pub mod tls;
mod tunnel;

pub use tls::Tls;
