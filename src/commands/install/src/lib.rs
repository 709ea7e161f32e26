//! Puts a machine into a cluster, checks it, and takes it out again.
//!
//! [`master`] and [`node`] write credentials and configuration, and start nothing.
//! [`install`] adds the checks of [`doctor`], systemd units and waiting; [`reset`] undoes it.
//! The configuration file marks a role as installed: it is written last and removed last,
//! so an interrupted command can be repeated.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "use barque_process::{outln, errln}, which never panic")]

pub mod addresses;
mod api;
mod certificate;
pub mod config_file;
mod detect;
pub mod doctor;
mod error;
pub mod install;
pub mod installed;
pub mod invitation;
pub mod master;
mod needrestart;
pub mod node;
mod program;
mod ready;
mod recovery_key;
mod relocate;
pub mod reset;
pub mod restore;
mod systemd;

pub use certificate::keep_certificate_valid;
pub use error::Error;
pub use relocate::edit::save as replace_file;
