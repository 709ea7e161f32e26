//! The settings that live in the cluster, on a running master (docs/operate/cluster-settings.md).
//!
//! The store holds the latest versions of one document. Each master follows it by itself:
//! it writes a local copy, and restarts if its effective configuration changes. So a change
//! needs no coordinator, and survives any crash. Masters also publish what they run with,
//! from which everybody sees progress and differences.

mod active;
mod gate;
pub mod metrics;
mod migrate;
mod ranges;
mod reconciler;
pub mod reports;
pub mod standby;
pub mod undo;
mod validation;
pub mod versions;

pub use self::active::Active;
pub use self::gate::Gate;
pub use self::reconciler::Reconciler;
pub use self::validation::{Loaded, Reload};
pub use self::versions::{VERSIONS, read_settings};
