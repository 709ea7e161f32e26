//! The client for servers outside the cluster: S3, ACME, OIDC, webhooks and telemetry. They share its TLS
//! verification, CA files, proxies and timeouts, and `src/clippy.toml` bans other ways to make a client.
//!
//! `barque-pipeline` dials webhooks itself unless a proxy applies, because they may run in Pods. It verifies
//! them with [`client_config`] too.

mod client;
mod error;
pub mod gather;
pub mod kubeconfig;
mod proxy;
mod tls;

#[cfg(test)]
mod testing;

pub use client::{CallLimits, client, client_also_trusting, client_with, exchange};
pub use error::OutboundError;
pub use proxy::Proxies;
pub use tls::{ClientIdentity, SharedIdentity, Trust, client_config, read_ca_file};
