//! Why the depot refuses or fails.

use std::io::{self, ErrorKind};

use crate::shipped::{Digest, Invalid, Name};

/// Why a node cannot store or serve a shipped image.
#[derive(Debug, thiserror::Error)]
pub enum DepotError {
    /// The request or the image is wrong.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// Its configuration is not Docker's.
    #[error("invalid image configuration")]
    Config(#[source] serde_json::Error),
    /// The image was not prepared, or a file of it is missing.
    #[error("the node lacks {0}, or one of its files")]
    Missing(Name),
    /// This file had other content, and is gone.
    #[error("the file {0} does not match its digest, and was deleted")]
    Corrupt(Digest),
    /// The image would take too much of a disk.
    #[error(
        "not enough disk space: {} MiB are needed, {} MiB are free, and {} MiB must stay free",
        needed.div_ceil(1 << 20), space.available >> 20, space.reserve >> 20
    )]
    NoRoom {
        /// In bytes, with those of other images that are arriving.
        needed: u64,
        /// What there is.
        space: Space,
    },
    /// The file system refused a write.
    #[error("not enough disk space")]
    Full(#[source] io::Error),
    /// Another request holds a lock for too long.
    #[error("timed out waiting for the disk")]
    Busy,
    /// The disk failed.
    #[error("cannot access the files of shipped images")]
    Io(#[source] io::Error),
}

impl From<io::Error> for DepotError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Full(error),
            // A reader can report corruption only inside an `io::Error`.
            _ => error.downcast::<Self>().unwrap_or_else(Self::Io),
        }
    }
}

/// What a disk can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    available: u64,
    reserve: u64,
}

impl Space {
    /// Refuses nothing.
    pub const UNLIMITED: Self = Self::new(u64::MAX, 0);

    /// From the free bytes, and those of them that must stay free.
    pub const fn new(available: u64, reserve: u64) -> Self {
        Self { available, reserve }
    }

    /// The bytes that may be used.
    pub fn spare(self) -> u64 {
        self.available.saturating_sub(self.reserve)
    }

    /// Fails unless so many bytes may be used.
    pub fn check(self, needed: u64) -> Result<(), DepotError> {
        if needed > self.spare() { Err(DepotError::NoRoom { needed, space: self }) } else { Ok(()) }
    }
}

/// `None` for a file that does not exist, and for no other error.
pub(super) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
