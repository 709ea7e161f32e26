//! The commands, each with its arguments. Those of `dev` and `drill` are in
//! `barque-devtools`.

pub mod agent;
pub mod certs;
pub mod cluster;
pub mod dns_server;
pub mod init;
mod init_network;
pub mod join;
pub mod join_node;
mod output;
pub mod recovery;
pub mod schedule;
pub mod server;
