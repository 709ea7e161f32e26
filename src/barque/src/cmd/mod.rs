//! The commands, each with its arguments. Those of `dev` and `drill` are in
//! `barque-devtools`.

pub mod agent;
pub mod apply;
pub mod certs;
mod claim_backups;
pub mod cluster;
pub mod console;
mod current_project;
pub mod dns_server;
pub mod doctor;
pub mod drill;
mod dump_trial;
mod files;
pub mod generate;
pub mod image;
pub mod init;
mod init_addresses;
mod init_network;
pub mod install;
pub mod join;
pub mod join_node;
mod output;
mod reach_flags;
pub mod recovery;
pub mod release;
pub mod remedy;
pub mod reset;
mod restore_flags;
pub mod schedule;
pub mod server;
pub mod status;
mod unproven_dumps;
pub mod volume;
pub mod watchdog;
