//! The commands that talk to a cluster, each with its arguments.

pub mod apply;
pub mod claim_backups;
pub mod cluster;
pub mod connect;
pub mod console;
mod current_project;
mod docker;
pub mod drill;
mod files;
pub mod generate;
pub mod image;
pub mod output;
pub mod release;
pub mod remedy;
pub mod restore_flags;
pub mod schedule;
pub mod status;
pub mod unproven_dumps;
pub mod volume;
