//! The parts of `barque cluster support-bundle`: what a machine collects about itself, the gRPC service through which
//! masters ask for that, the removal of secrets, and the archive.
//!
//! Only listed things are collected. [`redact`] is the second defence, and runs on the machine and in the command.

mod archive;
mod collector;
mod doctor;
mod logs;
pub mod redact;
mod report;
mod role;
pub mod rpc;
pub mod summary;

pub use archive::Archive;
pub use collector::{Collector, collect_local};
pub use doctor::enable_doctor;
pub use report::{Part, Report};
pub use role::Role;
