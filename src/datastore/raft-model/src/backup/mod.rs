//! Backups: the store at one revision as a stream of our own records, which
//! depends neither on RocksDB nor on Raft.
//!
//! | part | content |
//! |---|---|
//! | preamble | [`MAGIC`], length and JSON of the [`Header`], CRC-32C of all that |
//! | chunks | for each: its length, and a `Chunk` as a sealed value |
//! | end mark | a length of 0 |
//! | trailer | its length, and a `Trailer` as a sealed value |
//!
//! Lengths are 32 bits, little-endian. A value is sealed (and encrypted, if
//! there are keys) under a name made of the header's digest and the chunk's
//! number, so that whatever is changed, moved, missing or taken from another
//! file is noticed where it stands.

mod read;
mod write;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use barque_store::{Record, Remembered, Revision};
use serde::{Deserialize, Serialize};

pub use read::{Contents, Reader, Summary};
pub use write::{Pieces, Writer};

use crate::envelope::EnvelopeError;
use crate::options::Member;

/// The first bytes of a backup; the digit is the format's version.
pub const MAGIC: &[u8; 16] = b"BARQUE-BACKUP-1\n";
/// What of [`MAGIC`] is the same in all versions.
const FAMILY: &[u8] = b"BARQUE-BACKUP-";
/// Longest header, in bytes.
const MAX_HEADER_BYTES: usize = 64 << 10;
/// Largest chunk that is read, in bytes: one object may be that large.
const MAX_CHUNK_BYTES: usize = 64 << 20;

/// What a backup is a backup of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// Random, in hexadecimal: tells backups apart.
    pub id: String,
    /// The cluster.
    pub cluster_id: String,
    /// Name of the master that made it.
    pub master: String,
    /// The store's revision: everything up to it is in here, nothing after.
    pub revision: u64,
    /// The Raft term at that time.
    pub term: u64,
    /// When it was made, RFC 3339.
    pub taken_at: String,
    /// Version of the program that made it.
    pub version: String,
    /// Whether the chunks are encrypted.
    pub encrypted: bool,
    /// The group's members at that time.
    #[serde(default)]
    pub members: Vec<Member>,
}

impl Header {
    /// The revision, typed.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.revision)
    }
}

/// One record of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item {
    /// A stored object.
    Object(Arc<Record>),
    /// The answer to a request.
    Remembered(Remembered),
}

impl Item {
    /// About its size when encoded, in bytes.
    fn weight(&self) -> usize {
        match self {
            Self::Object(record) => record.bytes().len() + 128,
            Self::Remembered(remembered) => std::mem::size_of_val(remembered),
        }
    }
}

/// Some records, and whether they are the last ones.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Chunk {
    items: Vec<Item>,
    last: bool,
}

/// What must have been read by the end.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Trailer {
    chunks: u64,
    objects: u64,
    remembered: u64,
    /// Of everything before the trailer's length.
    sha256: [u8; 32],
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Reading or writing failed.
    #[error("the backup cannot be read or written")]
    Io(#[from] io::Error),
    /// The first bytes are something else.
    #[error("this is not a backup")]
    NotABackup,
    /// Written by a newer version.
    #[error("the backup has a format that this version does not know")]
    UnknownFormat,
    /// It ends too early.
    #[error("the backup is truncated {at}")]
    CutOff {
        /// Where.
        at: Place,
    },
    /// It is not what was written.
    #[error("the backup is corrupt {at}: {what}")]
    Damaged {
        /// Where.
        at: Place,
        /// What was found.
        what: String,
    },
    /// A part of it is not what was written.
    #[error("the backup is corrupt {at}")]
    DamagedPart {
        /// Where.
        at: Place,
        /// Why.
        #[source]
        source: EnvelopeError,
    },
    /// It is encrypted under a key that was not given.
    #[error("the backup is encrypted; its key is needed")]
    MissingKey(#[source] EnvelopeError),
}

/// A place in a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Before the first chunk.
    Header,
    /// In a chunk; they are counted from 0.
    Chunk(u64),
    /// After the last chunk.
    Trailer,
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Header => f.write_str("in its header"),
            Self::Chunk(number) => write!(f, "in chunk {number}"),
            Self::Trailer => f.write_str("in its trailer"),
        }
    }
}

impl BackupError {
    fn damaged(at: Place, what: impl Into<String>) -> Self {
        Self::Damaged { at, what: what.into() }
    }

    fn part(at: Place, source: EnvelopeError) -> Self {
        match source {
            EnvelopeError::UnknownKey(_) => Self::MissingKey(source),
            EnvelopeError::Codec(_) => Self::UnknownFormat,
            _ => Self::DamagedPart { at, source },
        }
    }
}

/// The names under which the parts of one backup are sealed.
struct Names {
    /// Digest of the preamble.
    header: [u8; 32],
}

impl Names {
    fn new(preamble: &[u8]) -> Self {
        let mut context = Context::new(&SHA256);
        context.update(preamble);
        Self { header: finish(context) }
    }

    fn chunk(&self, number: u64) -> Vec<u8> {
        [b"backup chunk ".as_slice(), &self.header, &number.to_be_bytes()].concat()
    }

    fn trailer(&self) -> Vec<u8> {
        [b"backup trailer ".as_slice(), &self.header].concat()
    }
}

fn finish(context: Context) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(context.finish().as_ref());
    out
}
