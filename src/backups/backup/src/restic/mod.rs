//! Runs the machine's `restic`, 0.14 or newer, on the repository of one claim.
//!
//! A snapshot has either the directory `/data` or one file with a command's output. Its host is the claim's UID.
//! Its tags hold its consistency and a sequence number, which orders the backups whatever the clocks said.
//! Further tags say which task took it in which epoch of the cluster, and which backup it descends from.

mod backups;
mod check;
mod error;
mod holes;
mod process;
mod session;
#[cfg(test)]
mod tests;
mod vanished;

pub use backups::{Backup, Consistency};
pub use check::Depth;
pub use error::Error;
pub use session::{DATA, Label, Restic, Summary};

/// Where a repository is, and what opens it. It has no `Debug`, because most of that is secret.
#[derive(Clone, Default)]
pub struct Repository {
    /// As `restic --repo` takes it, apart from [`without_bucket`].
    pub url: String,
    /// The bucket's region.
    pub region: String,
    /// The bucket's credentials.
    pub access_key_id: String,
    /// Their secret.
    pub secret_access_key: String,
    /// Their token, or nothing.
    pub session_token: String,
    /// The CA of the server's certificate, or nothing for the machine's.
    pub ca_pem: String,
    /// They are tried in turn. A backup changes the repository's to the first.
    pub passwords: Vec<String>,
    /// The most CPUs to use; 0 for all.
    pub cpus: u64,
    /// The most to upload; 0 is no limit.
    pub mib_per_second: u64,
}

/// Removes the `{bucket}.` with which a URL's host may begin. If it was there, the service wants virtual-hosted URLs.
pub fn without_bucket(url: &str) -> (String, bool) {
    const MARKER: &str = "://{bucket}.";
    (url.replacen(MARKER, "://", 1), url.contains(MARKER))
}
