//! The commands that work on this machine, each with its arguments. Those of `dev` are in `barque-host-commands`.

pub mod agent;
pub mod certs;
pub mod dns_server;
pub mod doctor;
pub mod drill;
mod dump_trial;
pub mod init;
mod init_addresses;
mod init_network;
pub mod install;
pub mod join;
pub mod join_node;
mod reach_flags;
pub mod recovery;
pub mod reset;
mod restore_flags;
pub mod server;
pub mod watchdog;
