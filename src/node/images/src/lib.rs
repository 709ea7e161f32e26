//! How images get onto a node, and which Pods may use them.
//!
//! [`Manager`] is the entry point. It reaches the container engine and the masters only through
//! the traits [`Engine`] and [`Cluster`].

mod archives;
pub mod cached;
mod cluster;
pub mod depot;
mod engine;
pub mod keyring;
mod manager;
mod node_credentials;
mod options;
mod progress;
mod puller;
mod records;
mod reference;
mod refusal;
pub mod saved;
pub mod shipped;
mod store;

pub use cluster::{Cluster, Details, Fetched};
pub use engine::{Engine, Error, Image, Progress};
pub use manager::{Lookup, Manager, PullPolicy, Request};
pub use options::{ImageOptions, Verification};
pub use puller::Pulled;
pub use reference::{InvalidReference, Reference};
