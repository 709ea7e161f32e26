//! A node's options, its connections to the masters, and the renewal of its
//! certificate.
//!
//! These are the parts of the agent that others need: `barque-config` reads the
//! options, and a witness renews its certificate as a node does. Keeping them
//! here spares both a dependency on `barque-agent`.

pub mod allowed_masters;
mod config;
pub mod dial_out;
pub mod masters;
pub mod options;
pub mod probes;
pub mod prompt;
pub mod renewal;
pub mod tls;
mod tunnel;

pub use config::NodeConfig;
pub use options::Options;
