//! A master, assembled from the other crates: start-up, listeners, the wiring of controllers and routes, and
//! telemetry. Start reading at [`start`].

mod aggregation;
mod cluster_port;
mod compat;
mod duties;
mod fencing;
mod metrics;
mod node_access;
mod node_links;
mod otlp;
mod outside;
mod reload;
mod server;
mod tokens;
mod usage;
mod usage_history;
mod witness;

pub use barque_apiserver::pipeline::releases::references;
pub use barque_ceph_volumes::adoption_hint;
pub use barque_certificates::kubeconfigs;
pub use barque_cluster_settings as cluster_settings;
pub use barque_master::error::ServerError;
pub use barque_master::{announce, policy_files, replica};
pub use barque_restore as restore;
pub use barque_volume_backups as volume_backups;
pub use compat::{run, run_extended, run_with_settings};
pub use server::{runtime, start};
