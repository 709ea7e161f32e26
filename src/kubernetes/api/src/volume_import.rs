//! The import of a user's files into a new node-local claim.
//!
//! Its state is one annotation of the claim, which the command writes with its user's rights:
//!
//! ```text
//! (none) ─► unfilled ─► filled     another attempt replaces an unfilled one
//! ```
//!
//! An unfilled claim gets no volume, and so no Pod. Meanwhile its node stages, verifies and renames the directory as
//! the target of a [move](crate::volume_move) does. A filled claim gets its volume on that node, as one that has data.
//!
//! The files travel as [`Record`]s, each a line of JSON. A file's content follows its record in [pieces](Inode::pieces):
//! the byte [`HOLE`] for one of zeros, or [`DATA`] and its bytes. A node unpacks this as root. So it is not tar, which
//! can say more than a user may ask for, such as devices and capabilities, and in several ways.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::object::Object;
use crate::quantity::Quantity;

/// Annotation of a claim: an [`Import`] as JSON.
pub const IMPORT: &str = "barque.dev/import";
/// The most that one request carries of the stream.
pub const CHUNK_BYTES: usize = 1 << 20;
/// What each name counts toward the claim's size, besides its content.
pub const ENTRY_BYTES: u64 = 4096;
/// The length of each piece of a file but the last.
pub const PIECE_BYTES: usize = 64 << 10;
/// Stands for a piece of zeros.
pub const HOLE: u8 = 0;
/// Precedes any other piece.
pub const DATA: u8 = 1;

static ZEROS: [u8; PIECE_BYTES] = [0; PIECE_BYTES];

/// The latest attempt to fill a claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// Rises with each attempt. The node refuses earlier ones.
    pub attempt: u64,
    /// Where the files go.
    pub node: String,
    /// The claim's UID, once the node has verified them. So a claim that is made from this one's manifest is not filled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filled: Option<String>,
}

impl Import {
    /// The import of a claim. One that cannot be read is unfilled.
    pub fn of(claim: &Object) -> Option<Self> {
        let import: Self = serde_json::from_str(claim.annotation(IMPORT)?).unwrap_or_default();
        import.filled.as_ref().is_none_or(|uid| uid == claim.uid()).then_some(import)
    }

    /// Records this import in a claim.
    pub fn apply_to(&self, claim: &mut Object) {
        claim.set(&["metadata", "annotations", IMPORT], Value::String(json!(self).to_string()));
    }
}

/// The size that a claim requests, if that is valid.
pub fn requested_bytes(claim: &Object) -> Option<u64> {
    let size = Quantity::from_json(claim.get(&["spec", "resources", "requests", "storage"])?).ok()?;
    u64::try_from(size.value()).ok()
}

/// One line of the stream. A path is relative, without `.` and `..`, and empty for the top directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the fields explain themselves")]
pub enum Record {
    /// Missing parents are created. A directory comes after its content, which would change its time.
    Entry { path: Vec<u8>, inode: Inode },
    /// Another name for an earlier entry.
    HardLink { path: Vec<u8>, target: Vec<u8> },
    /// The last record. A stream without it was cut off.
    End { digest: TreeDigest },
}

/// The type of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Kind {
    Directory,
    File { size: u64 },
    Symlink { target: Vec<u8> },
    Fifo,
}

/// All that is copied of a file, except its names and content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "as in stat(2)")]
pub struct Inode {
    pub kind: Kind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// In seconds.
    pub mtime: i64,
}

impl Inode {
    /// Keeps of `mode` what Linux stores as permissions.
    pub fn new(kind: Kind, mode: u32, uid: u32, gid: u32, mtime: i64) -> Self {
        let mode = if matches!(kind, Kind::Symlink { .. }) { 0o777 } else { mode & 0o7777 };
        Self { kind, mode, uid, gid, mtime }
    }

    /// The lengths of the pieces of its content.
    pub fn pieces(&self) -> impl Iterator<Item = usize> + use<> {
        let size = if let Kind::File { size } = self.kind { size } else { 0 };
        (0..size).step_by(PIECE_BYTES).map(move |offset| (size - offset).min(PIECE_BYTES as u64) as usize)
    }
}

/// Whether a piece is sent as [`HOLE`].
pub fn is_hole(piece: &[u8]) -> bool {
    ZEROS.get(..piece.len()) == Some(piece)
}

/// Computes the digest of an inode and its content.
pub struct InodeHasher(Sha256);

impl InodeHasher {
    /// The content follows.
    pub fn new(inode: &Inode) -> Self {
        Self(Sha256::new_with_prefix(serde_json::to_vec(inode).expect("it has no map, and so serializes")))
    }

    /// Adds the next piece.
    pub fn update(&mut self, piece: &[u8]) {
        if is_hole(piece) {
            self.0.update([HOLE]);
        } else {
            self.0.update([DATA]);
            self.0.update(piece);
        }
    }

    /// For [`TreeDigest::add`].
    pub fn finish(self) -> [u8; 32] {
        self.0.finalize().into()
    }
}

/// The digest of a directory tree. It does not depend on the order of the names, which an archive chooses freely.
/// That suffices against accidents, and whoever could forge it is the sender.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeDigest([u8; 32]);

impl TreeDigest {
    /// Adds one of the `names` names of an inode. A directory has one.
    pub fn add(&mut self, path: &[u8], inode: &[u8; 32], names: u64) {
        let hash = Sha256::new_with_prefix(inode).chain_update(names.to_le_bytes()).chain_update(path).finalize();
        for (sum, byte) in self.0.iter_mut().zip(hash.iter()) {
            *sum ^= *byte;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    #[test]
    fn only_the_claim_that_was_filled_counts_as_filled() {
        let is_filled = |stored: &str| {
            let claim = object(json!({"metadata": {"uid": "a", "annotations": {IMPORT: stored}}}));
            Import::of(&claim).map(|import| import.filled.is_some())
        };
        assert_eq!(is_filled(r#"{"attempt":1,"node":"n"}"#), Some(false));
        assert_eq!(is_filled(r#"{"attempt":1,"node":"n","filled":"a"}"#), Some(true));
        assert_eq!(is_filled(r#"{"attempt":1,"node":"n","filled":"b"}"#), None);
        assert_eq!(is_filled("unreadable"), Some(false));
    }

    #[test]
    fn records_keep_their_form() {
        let inode = json!({"kind": {"file": {"size": 65_537}}, "mode": 0o600, "uid": 70, "gid": 71, "mtime": -1});
        let expected = Inode::new(Kind::File { size: 65_537 }, 0o100_600, 70, 71, -1);
        assert_eq!(expected.pieces().collect::<Vec<_>>(), [PIECE_BYTES, 1]);
        let record = Record::Entry { path: b"a".to_vec(), inode: expected };
        assert_eq!(json!(record), json!({"entry": {"path": [97], "inode": inode}}));
    }
}
