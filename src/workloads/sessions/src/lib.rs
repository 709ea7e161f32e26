//! The leader's side of the agents' sessions: one bidirectional stream for each
//! node. It keeps liveness in memory, hands out assignments, and takes statuses
//! back, which it answers only after they are committed.
//!
//! [`SessionServer`] is mounted on every master's cluster port. It answers with
//! a redirect until its [`duty`](SessionServer::duty) runs under a leader token.
//!
//! A session has no queue of changes. It remembers what it has sent, is woken
//! when something of its node changes, and sends the difference to what should
//! be there by then. A slow agent costs nothing but its own delay.

mod active;
mod callbacks;
mod certificates;
mod deleted_node;
mod duplicates;
mod identity;
mod index;
mod leases;
mod liveness;
mod machine_claims;
mod machines;
mod metrics;
mod network;
pub mod node;
mod options;
mod probes;
mod references;
mod relay;
mod reports;
mod revocation;
mod sent;
mod server;
mod session;
mod settling;
pub mod status;
mod tokens;
mod usage;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod server_tests;
#[cfg(test)]
mod uniqueness_tests;

pub use callbacks::CallbackService;
pub use certificates::{CertificateIssuer, ShownCertificate};
pub use identity::Identity;
pub use machines::{IndirectProbe, MachineMonitor, Reach};
pub use metrics::SessionMetrics;
pub use options::SessionOptions;
pub use probes::ProbeService;
pub use relay::RelayService;
pub use server::{Masters, SessionServer, SessionService};
pub use tokens::{IssuedToken, TokenAsk, TokenIssuer};
pub use usage::UsageTable;
