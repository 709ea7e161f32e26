//! Watches the cluster's findings, records them in the timeline, and tells people.
//!
//! The leader evaluates and sends (`leader`), by the rules in `tracker`. A lost quorum leaves no leader, so each
//! master reports that itself (`quorum`), and the next leader works out how long it lasted (`outages`).

mod incident;
mod leader;
mod mute;
mod outages;
mod quorum;
mod records;
#[cfg(test)]
#[path = "../../../../tests/tools/fixtures/released.rs"]
mod released;
mod sender;
mod status;
pub mod timeline;
mod tracker;

pub use leader::{Checks, duty};
pub use mute::set_mute;
pub use quorum::{PreviousRun, QuorumWatch};
pub use sender::Sender;
pub use status::{add_notifications, add_start_times, is_open, mark_open};
