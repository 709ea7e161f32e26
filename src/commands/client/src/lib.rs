//! The commands that talk to a cluster. They build on macOS too, so nothing below this crate may need RocksDB,
//! openraft, netlink or the agent.
//!
//! Its interface is the command line. The items here only serve to assemble the program, and may change in any version.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "use barque_process::{outln, errln}, which never panic")]
#![expect(
    missing_docs,
    reason = "the items are internal to the program, and a comment on a value would change its help"
)]

mod cli;
mod client_build;
mod cmd;
pub mod console;
mod help;
mod linux_only;
mod mistakes;
mod program;
mod remote;

#[doc(hidden)]
pub use {
    cli::{Cli, Commands, Invocation},
    client_build::ClientCommand,
    program::main,
};

/// What the commands of `barque-host-commands` have in common with these.
#[doc(hidden)]
pub mod shared {
    pub use crate::cmd::cluster::data::{CommandError, describe, open_with, vault};
    pub use crate::cmd::release::api::seconds;
    pub use crate::cmd::{claim_backups, drill, output, remedy, restore_flags, unproven_dumps};
    pub use crate::remote::runtime;
}
