//! The commands that work on this machine, and so need Linux: they run or install a master or an agent, or open its data.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "use barque_process::{outln, errln}, which never panic")]

mod cli;
mod cmd;
mod devtools;
mod logging;

#[doc(hidden)]
pub use cli::Command;
