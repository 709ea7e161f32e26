//! A master, assembled from the other crates: start-up, authentication, controllers,
//! administrative routes, streams to nodes and telemetry. Start reading at [`run`].

mod access;
mod acme;
mod agent_address;
mod aggregation;
pub mod announce;
mod backup;
mod cluster;
mod cluster_admin;
mod cluster_port;
pub mod cluster_settings;
mod dns_update;
mod duties;
mod error;
mod fencing;
pub mod kubeconfigs;
mod leadership;
mod master_names;
mod member_endpoint;
mod memory;
mod metrics;
mod node_access;
mod node_links;
mod nodes;
mod otlp;
mod outside;
pub mod policy_files;
mod readiness;
mod records;
mod reload;
mod renewals;
pub mod replica;
mod restart_lock;
pub mod restore;
mod server;
mod sessions;
mod signers;
mod threads;
mod tokens;
mod upgrades;
mod usage;
mod vip;
mod volumes;
mod witness;

pub use error::ServerError;
pub use server::{run, run_with_settings, runtime};
