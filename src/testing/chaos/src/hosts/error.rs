//! Errors of the test bed.

use std::io;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;

/// Why a test bed cannot be built or changed.
#[derive(Debug, thiserror::Error)]
pub enum BedError {
    /// The caller is not root.
    #[error("hosts need root, to create and enter namespaces: use sudo")]
    NotRoot,
    /// A required program is not on the path.
    #[error("hosts need the program {}, which is not installed", .0.display())]
    MissingProgram(PathBuf),
    /// A host's name is unusable.
    #[error("host name {0:?} must be unique and consist of 1 to 63 letters, digits and hyphens")]
    Name(String),
    /// The address plan is too small.
    #[error("at most {limit} {what} are supported")]
    TooMany {
        /// Hosts or zones.
        what: &'static str,
        /// How many fit.
        limit: usize,
    },
    /// The hosts would not share the directory with the machine.
    #[error("{} cannot be used: each host has its own /etc, /run, /var/lib and /var/log", .0.display())]
    PrivateDirectory(PathBuf),
    /// No addresses are available.
    #[error("no addresses for hosts are available in {0}: this machine has other routes to them")]
    RangeInUse(Ipv4Net),
    /// No host has that name.
    #[error("there is no host {0:?}")]
    UnknownHost(String),
    /// The host does not run.
    #[error("host {0} is powered off")]
    PoweredOff(String),
    /// The host runs.
    #[error("host {0} is already running")]
    Running(String),
    /// The zones cannot be given that distance.
    #[error("cannot set the distance between zones: {0}")]
    Distance(&'static str),
    /// A program failed.
    #[error("{command} failed: {output}")]
    Command {
        /// The command line, or what it is for.
        command: String,
        /// Its error output.
        output: String,
    },
    /// A file or program cannot be used.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file or program.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl BedError {
    pub(super) fn io(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.as_ref().to_owned(), source }
    }
}
