//! Tools for trying a cluster out: `barque dev` runs one on this machine, and
//! `barque drill` injects faults and measures their impact on clients.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "use barque_process::{outln, errln}, which never panic")]

pub mod addons;
mod compat;
pub mod dev;
pub mod drill;
