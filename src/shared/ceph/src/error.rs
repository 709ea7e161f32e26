//! Why a call to Ceph failed.

use std::io;
use std::time::Duration;

use crate::keys::AES_KEY_REMEDY;

/// The texts end up in events and findings. None holds a key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A value cannot be passed to Ceph's programs.
    #[error("{value:?} is not a valid Ceph {what}")]
    Invalid {
        /// Such as "pool name".
        what: &'static str,
        /// The value.
        value: String,
    },
    /// The key has the wrong form.
    #[error("the Ceph key is invalid: expected the base64 text that `ceph auth get-key` prints")]
    InvalidKey,
    /// The programs cannot decode the key.
    #[error(
        "this machine's Ceph client is too old for a key of type aes256k; install 19.2.6, 20.2.4 or later, or {}",
        AES_KEY_REMEDY
    )]
    ClientTooOld,
    /// The kernel cannot decode the key.
    #[error("this machine's kernel refuses a key of type aes256k; install Linux 7.0 or later, or {}", AES_KEY_REMEDY)]
    KernelTooOld,
    /// The program is missing.
    #[error("{0} is not installed; install the package ceph-common")]
    NotInstalled(&'static str),
    /// The program could not be run.
    #[error("cannot run {0}")]
    Spawn(&'static str, #[source] io::Error),
    /// No monitor with a quorum responded.
    #[error("Ceph is unreachable: no monitor of {0} responds, or they have no quorum")]
    Unreachable(String),
    /// Ceph queues requests to a pool that is full or lacks copies.
    #[error(
        "`{command}` did not finish in {} s: Ceph is full or has too few OSDs up, or this machine cannot reach them",
        .after.as_secs()
    )]
    Timeout {
        /// The program and its subcommand.
        command: String,
        /// The timeout.
        after: Duration,
    },
    /// The key is wrong, or the user lacks a capability.
    #[error("Ceph refuses `{command}` to user {user}; check its key and capabilities: {message}")]
    Denied {
        /// The program and its subcommand.
        command: String,
        /// The user.
        user: String,
        /// The end of the program's output.
        message: String,
    },
    /// Any other failure.
    #[error("`{command}` failed with exit status {status}: {message}")]
    Failed {
        /// The program and its subcommand.
        command: String,
        /// Mostly an `errno`.
        status: i32,
        /// The end of the program's output.
        message: String,
    },
    /// Output or metadata has an unknown form.
    #[error("cannot decode {0}")]
    Decode(String, #[source] serde_json::Error),
}

impl Error {
    /// Whether the program ended with `ENOENT`. That is so for a missing pool too.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Failed { status: 2, .. })
    }

    /// Whether `rados` met `EEXIST`. It ends with 1 after any error, and names the number only in its message.
    pub(crate) fn already_exists(&self) -> bool {
        matches!(self, Self::Failed { message, .. } if message.contains("(17) "))
    }
}
