//! How images get onto a node, and which Pods may use them.
//!
//! [`Manager`] is the entry point. It reaches the container engine only through
//! the [`Engine`] trait.

mod archives;
mod engine;
pub mod keyring;
mod manager;
mod node_credentials;
mod options;
mod progress;
mod puller;
mod records;
mod reference;
pub mod shipped;
mod store;

pub use engine::{Engine, Error, Image, Progress};
pub use manager::{Lookup, Manager, PullPolicy, Request};
pub use options::{ImageOptions, Verification};
pub use puller::Pulled;
pub use reference::{InvalidReference, Reference};
