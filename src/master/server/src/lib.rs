//! A master, assembled from the other crates: start-up, listeners, the wiring of controllers and routes, and
//! telemetry. Start reading at [`start`].

mod aggregation;
mod cluster_port;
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

pub use server::{runtime, start};
