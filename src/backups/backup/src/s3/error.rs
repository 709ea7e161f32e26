//! Why a bucket cannot be used. No error holds a signed URL or a credential.

use barque_config::ConfigError;
use barque_process::files::FileError;

/// Why a bucket cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// An option, or the file that it names.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A local file.
    #[error(transparent)]
    File(#[from] FileError),
    /// The connection failed.
    #[error("{}{}", barque_process::errors::cannot_reach("the bucket", .0), hint(.0))]
    Unreachable(#[source] reqwest::Error),
    /// The server is silent.
    #[error("cannot reach the bucket: the request timed out")]
    Timeout,
    /// The server refused.
    #[error("the bucket refuses to {action} (HTTP {status}, {code}){advice}")]
    Refused {
        /// What was tried.
        action: &'static str,
        /// The HTTP status.
        status: u16,
        /// S3's error code, such as `NoSuchBucket`. The server's explanation follows after a colon.
        code: String,
        /// What to do, after a colon; may be empty.
        advice: &'static str,
    },
    /// The server does not behave like S3.
    #[error("the bucket sent an invalid response: {0}")]
    Invalid(&'static str),
    /// An upload was corrupted.
    #[error("the backup that was read back from the bucket differs from the one that was uploaded")]
    Mismatch,
}

fn hint(error: &reqwest::Error) -> &'static str {
    let text = barque_process::errors::chain(error);
    if text.contains("UnknownIssuer") || text.contains("CaUsedAsEndEntity") {
        " (name its certificate or CA in backup.s3.caFile)"
    } else if text.contains("tunnel error") {
        " through the proxy"
    } else {
        ""
    }
}

impl S3Error {
    /// The URL is signed, so it is a credential.
    pub(super) fn unreachable(error: reqwest::Error) -> Self {
        Self::Unreachable(error.without_url())
    }
}
