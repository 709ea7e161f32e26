//! The settings that live in the cluster, on a running master (docs/operate/cluster-settings.md).
//!
//! The store holds the latest versions of one document. Each master follows it by itself:
//! it writes a local copy, and restarts if its effective configuration changes. So a change
//! needs no coordinator, and survives any crash. Masters also publish what they run with,
//! from which everybody sees progress and differences.

mod active;
mod gate;
pub(crate) mod metrics;
mod ranges;
mod reconciler;
pub(crate) mod reports;
pub(crate) mod standby;
pub(crate) mod undo;
mod validation;
pub(crate) mod versions;

pub(crate) use self::active::Active;
pub(crate) use self::gate::Gate;
pub(crate) use self::reconciler::Reconciler;
pub use self::validation::{Loaded, Loader};
pub use self::versions::{VERSIONS, read_settings};
#[expect(deprecated, reason = "kept for callers of 0.2.0")]
pub use self::versions::{settings_in, settings_of};
