//! The node's side of the kubelet's device plugin API, v1beta1: registers plugins, follows
//! their devices' health, and allocates devices to containers.
//!
//! Two rules keep a device from being given to two Pods:
//!
//! 1. An allocation is on disk, in its Pod's directory, before its container is created.
//! 2. Those files are the only record. A device is free when none of them names it, so an
//!    agent that restarts has nothing to rebuild.

mod adapter;
mod choice;
mod error;
mod grant;
mod manager;
mod plugin;
mod record;
mod registration;
mod registry;
mod sockets;

#[allow(dead_code, missing_docs, clippy::all, clippy::pedantic, clippy::unwrap_used)]
mod proto {
    tonic::include_proto!("v1beta1");
}

pub use error::Error;
pub use grant::{DeviceNode, Grant, Mount};
pub use manager::{Manager, Request, Settings};
pub use record::RECORD_FILE;
pub use registry::Amount;
pub use sockets::remove_sockets;

/// IDs of devices of one resource.
type Ids = std::collections::BTreeSet<String>;
