//! The server as a detached process, so that look-ups do not depend on the agent.
//!
//! The agent ([`Supervisor`]) and the process ([`run`]) share a private directory that
//! holds the zone file and a control socket. The process gets its UDP socket as
//! standard input and its TCP listener as standard output.
//!
//! A process serves for as long as the control socket in the directory is its own.
//! For an upgrade it starts the new binary on the same sockets; the successor loads
//! the zone and renames its control socket into place, upon which the old process
//! drains. The sockets never close, and a successor that fails to start changes nothing.
//!
//! The ports of the [`Proxy`](crate::dns::Proxy) have no file, because only an agent starts a process, and it repeats
//! them with [`forward`]. In an upgrade the old process closes them, and sends their list to its successor.

mod control;
mod daemon;
mod scope;
mod supervisor;

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

pub use self::control::forward;
pub use self::daemon::run;
pub use self::supervisor::{Supervisor, stop};

/// A program that uses [`Supervisor`] must call [`run`] when started as `PROGRAM dns-server DIRECTORY`.
pub const SUBCOMMAND: &str = "dns-server";

const ZONE_FILE: &str = "zone.json";

/// Why the DNS process cannot be run or managed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file, directory or program cannot be used.
    #[error("cannot {action} {}", path.display())]
    File {
        /// What was tried.
        action: &'static str,
        /// With what.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The sockets cannot be opened or used.
    #[error("cannot listen for DNS queries")]
    Listen(#[source] io::Error),
    /// The process was started without sockets.
    #[error("standard input and output are not DNS sockets (only the agent runs this command)")]
    NoSockets(#[source] io::Error),
    /// The control connection failed.
    #[error("cannot reach the DNS process")]
    Control(#[source] io::Error),
    /// The process could not carry out a request.
    #[error("the DNS process reports: {0}")]
    Reported(String),
    /// A new process ended before it was ready.
    #[error("the DNS process ended at start-up with {0}")]
    Exited(ExitStatus),
    /// A new process did not get ready.
    #[error("the DNS process did not start in time")]
    StartTimeout,
}

impl Error {
    fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { action, path: path.into(), source }
    }

    /// The error and its cause, on one line.
    pub fn with_cause(&self) -> String {
        std::error::Error::source(self).map_or_else(|| self.to_string(), |cause| format!("{self}: {cause}"))
    }
}
