//! Why a replica does not open.

use std::io;
use std::path::PathBuf;

use barque_raft_model::envelope;
use barque_raft_model::envelope::EnvelopeError;
use barque_store::codec::CodecError;

use crate::features::TooNew;
use crate::old_peer::OldPeer;

/// What RocksDB reports about files that have passed their checksums.
const ROCKSDB_FORMAT_ERRORS: &[&str] = &[
    "Column families not opened",
    "does not match existing comparator",
    "VersionEdit: unknown tag",
    "custom field not supported",
    "not supported in this build",
    "not supported or not built-in",
    "not linked with the binary",
];

/// Why a replica does not open. `Damaged` is final: the replica must be
/// rebuilt from its peers, it never guesses.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// What is on disk is not what was acknowledged.
    #[error("the replica is corrupt: {what} in {}", path.display())]
    Damaged {
        /// What was found.
        what: String,
        /// Where.
        path: PathBuf,
    },
    /// A sealed value cannot be used.
    #[error("the replica is corrupt: {what} in {}", path.display())]
    DamagedValue {
        /// Which value.
        what: String,
        /// Where.
        path: PathBuf,
        /// Why.
        #[source]
        source: EnvelopeError,
    },
    /// A value is encrypted under a key that was not given.
    #[error("the key to {what} in {} is missing", path.display())]
    MissingKey {
        /// Which value.
        what: String,
        /// Where.
        path: PathBuf,
        /// Which key.
        #[source]
        source: EnvelopeError,
    },
    /// A value has a format that this version does not know.
    #[error("{what} in {} was written by a newer version", path.display())]
    Newer {
        /// Which value.
        what: String,
        /// Where.
        path: PathBuf,
        /// What is unknown.
        #[source]
        source: EnvelopeError,
    },
    /// Data is intact, but not in a format that this version reads. All masters are likely to find the same,
    /// so none may discard its copy.
    #[error("cannot decode {what} in {} (the data was kept: start the version that wrote it)", path.display())]
    Undecodable {
        /// Which value.
        what: String,
        /// Where.
        path: PathBuf,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// What was attempted.
        action: &'static str,
        /// On what.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A database cannot be opened for a reason other than damage.
    #[error("cannot open the database {}", path.display())]
    Database {
        /// Which one.
        path: PathBuf,
        /// Why.
        #[source]
        source: rocksdb::Error,
    },
    /// The data belong to another master.
    #[error("{} belongs to master {found} of cluster {found_cluster:?}, not to master {expected} of {expected_cluster:?}", path.display())]
    ForeignData {
        /// The data directory.
        path: PathBuf,
        /// Whose data they are.
        found: u64,
        /// Of which cluster.
        found_cluster: String,
        /// Who asked.
        expected: u64,
        /// Of which cluster.
        expected_cluster: String,
    },
    /// The data are a witness's, or not, and the other was asked for.
    #[error("{} holds the data of a {}: the role cannot change; join as a new member instead", path.display(), if *witness { "witness" } else { "full member" })]
    OtherRole {
        /// The data directory.
        path: PathBuf,
        /// Whose data they are.
        witness: bool,
    },
    /// A newer version has written them.
    #[error("{} cannot be used", path.display())]
    TooNew {
        /// The data directory.
        path: PathBuf,
        /// How new they are.
        #[source]
        source: TooNew,
    },
    /// This machine is a copy of a master that runs elsewhere. The text says what to do.
    #[error("{0}")]
    Duplicate(String),
    /// A running member is too old.
    #[error(transparent)]
    OldPeer(#[from] OldPeer),
    /// The options contradict themselves.
    #[error("the options are not valid: {0}")]
    Options(String),
    /// TLS material cannot be used.
    #[error("TLS cannot be set up")]
    Tls(#[from] barque_raft_model::tls::TlsError),
    /// Raft did not start.
    #[error("raft did not start: {0}")]
    Raft(String),
}

impl OpenError {
    pub(crate) fn damaged(path: impl Into<PathBuf>, what: impl Into<String>) -> Self {
        Self::Damaged { what: what.into(), path: path.into() }
    }

    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { action, path: path.into(), source }
    }

    pub(crate) fn undecodable(
        path: impl Into<PathBuf>,
        what: impl Into<String>,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self::Undecodable { what: what.into(), path: path.into(), source: source.into() }
    }

    /// For a record of no known kind. The checksum covers the key, so it tells
    /// another version's record from a corrupt one.
    pub(crate) fn unknown_key(path: impl Into<PathBuf>, what: String, key: &[u8], stored: &[u8]) -> Self {
        match envelope::content(key, stored) {
            Ok(_) => Self::undecodable(path, what, "unknown kind of record"),
            Err(source) => Self::value(path, what, source),
        }
    }

    /// For a JSON file. These have no checksum: well-formed JSON counts as intact.
    pub(crate) fn json(path: impl Into<PathBuf>, text: &str, source: serde_json::Error) -> Self {
        match serde_json::from_str::<serde::de::IgnoredAny>(text) {
            Ok(_) => Self::undecodable(path, "the JSON", source),
            Err(_) => Self::damaged(path, source.to_string()),
        }
    }

    /// Sorts what is wrong with a sealed value into damage, a missing key and an unknown format.
    pub(crate) fn value(path: impl Into<PathBuf>, what: String, source: EnvelopeError) -> Self {
        let path = path.into();
        match source {
            EnvelopeError::UnknownKey(_) => Self::MissingKey { what, path, source },
            EnvelopeError::Codec(CodecError::UnknownVersion(_)) => Self::Newer { what, path, source },
            EnvelopeError::Codec(_) | EnvelopeError::Encryption => Self::undecodable(path, what, source),
            EnvelopeError::Short(_) | EnvelopeError::Checksum => Self::DamagedValue { what, path, source },
        }
    }

    /// Sorts what RocksDB says into damage and the rest.
    pub(crate) fn database(path: impl Into<PathBuf>, source: rocksdb::Error) -> Self {
        let path = path.into();
        let text = source.to_string();
        if ROCKSDB_FORMAT_ERRORS.iter().any(|words| text.contains(words)) {
            return Self::undecodable(path, "the database", source);
        }
        let missing_piece = text.contains("No such file") || text.contains("does not exist");
        match source.kind() {
            rocksdb::ErrorKind::Corruption => Self::Damaged { what: text, path },
            // A file that the manifest names is gone, or has another size.
            _ if missing_piece || text.contains("size mismatch") => Self::Damaged { what: text, path },
            // RocksDB reports some damage of its own files as misuse.
            rocksdb::ErrorKind::InvalidArgument | rocksdb::ErrorKind::NotSupported => {
                Self::Damaged { what: text, path }
            }
            _ => Self::Database { path, source },
        }
    }

    /// Whether the data is intact, and needs another version to read it.
    #[must_use]
    pub fn is_unknown_format(&self) -> bool {
        matches!(self, Self::Undecodable { .. } | Self::Newer { .. })
    }

    /// Whether the replica must be rebuilt.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::DamagedValue { .. })
    }
}

/// Turns whatever failed below into the error type that openraft speaks.
pub(crate) fn io_error(source: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(source)
}

/// An error with its causes, for texts that cannot carry a source.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(source) = next {
        text.push_str(": ");
        text.push_str(&source.to_string());
        next = source.source();
    }
    text
}

/// Whether a write failed for want of space. The system says so by the kind of an
/// error; RocksDB in words only, which are those of the system.
pub(crate) fn is_out_of_space(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |&cause| cause.source());
    let mut kinds = causes.filter_map(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()));
    let text = chain(error);
    kinds.any(|kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
        || ["No space left", "NoSpace", "Disk quota exceeded"].iter().any(|words| text.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("a file was not written")]
    struct Unwritten(#[source] io::Error);

    #[test]
    fn want_of_space_is_known_by_kind_or_by_words() {
        let full = || io::Error::new(io::ErrorKind::StorageFull, "in other words");
        assert!(is_out_of_space(&full()));
        assert!(is_out_of_space(&io_error(Unwritten(full()))));
        assert!(is_out_of_space(&io::Error::other("IO error: No space left on device")));
        assert!(!is_out_of_space(&io::Error::from(io::ErrorKind::PermissionDenied)));
    }

    #[test]
    fn an_unknown_format_differs_from_other_io_errors() {
        let error = OpenError::undecodable("log", "entry 1", "unknown tag");
        assert!(error.is_unknown_format() && !error.is_damage());
        assert_eq!(
            chain(&error),
            "cannot decode entry 1 in log (the data was kept: start the version that wrote it): unknown tag"
        );
        let other = OpenError::io("read", "log", io::Error::new(io::ErrorKind::InvalidData, "not UTF-8"));
        assert!(!other.is_unknown_format());
        assert_eq!(chain(&other), "cannot read log: not UTF-8");
    }
}
