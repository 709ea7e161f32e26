//! The built-in driver of `cephfs` and `glusterfs` volumes.
//!
//! Each Pod has a client of its own, mounted right at its path. So no Pod uses another's key, and once that
//! client has ended, none of the Pod's writes can still arrive.

mod client;
mod command;
mod share;
mod task;

pub use client::{probe, wait_for_exit};
pub use share::Share;
