//! Writes the stream of an import, and computes the digest that the node's directory must have afterwards.

use std::collections::{BTreeMap, HashMap};
use std::io::{ErrorKind, Read, Write};

use barque_api::volume_import::{
    DATA, ENTRY_BYTES, HOLE, Inode, InodeHasher, Kind, PIECE_BYTES, Record, TreeDigest, is_hole,
};
use serde_json::json;

use super::Size;
use super::error::{ImportError, shown};

/// What has been written.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Encoded {
    pub size: Size,
    /// Files whose extended attributes are in the archive, and were left out.
    pub without_attributes: u64,
}

pub(super) struct Encoder<W> {
    output: W,
    /// They are written last, so that their times and modes stay.
    directories: BTreeMap<Vec<u8>, Inode>,
    /// The other names, each with its position in `inodes`. An archive may link to any of them later.
    names: HashMap<Vec<u8>, usize>,
    /// Digests, and how many names each has.
    inodes: Vec<([u8; 32], u64)>,
    piece: Vec<u8>,
    pub encoded: Encoded,
}

impl<W: Write> Encoder<W> {
    pub fn new(output: W) -> Self {
        let (directories, names, inodes) = Default::default();
        Self { output, directories, names, inodes, piece: vec![0; PIECE_BYTES], encoded: Encoded::default() }
    }

    fn record(&mut self, record: &Record) -> Result<(), ImportError> {
        self.output.write_all(format!("{}\n", json!(record)).as_bytes()).map_err(ImportError::Closed)
    }

    /// Notes the parents of a path. An archive need not list them, and they are then as `tar` or a new volume has them.
    fn imply_parents(&mut self, mut path: &[u8], mtime: i64) {
        while !path.is_empty() {
            path = &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)];
            if self.directories.contains_key(path) {
                break;
            }
            let mode = if path.is_empty() { 0o777 } else { 0o755 };
            self.directories.insert(path.to_vec(), Inode::new(Kind::Directory, mode, 0, 0, mtime));
        }
    }

    fn name(&mut self, path: &[u8], position: usize) -> Result<(), ImportError> {
        if path.is_empty() {
            return Err(ImportError::NotDirectory);
        }
        match self.names.insert(path.to_vec(), position) {
            Some(_) => Err(ImportError::unsupported(path, "the archive has it twice")),
            None => Ok(()),
        }
    }

    /// Adds a file of any kind. `content` is read only for a regular one.
    pub fn entry(&mut self, path: &[u8], inode: Inode, mut content: impl Read) -> Result<(), ImportError> {
        self.imply_parents(path, inode.mtime);
        if inode.kind == Kind::Directory {
            self.directories.insert(path.to_vec(), inode);
            return Ok(());
        }
        self.name(path, self.inodes.len())?;
        let (mut hasher, pieces) = (InodeHasher::new(&inode), inode.pieces());
        self.record(&Record::Entry { path: path.to_vec(), inode })?;
        for length in pieces {
            let piece = &mut self.piece[..length];
            content.read_exact(piece).map_err(|source| match source.kind() {
                ErrorKind::UnexpectedEof => ImportError::Changed(shown(path)),
                _ => ImportError::Read { path: shown(path), source },
            })?;
            hasher.update(piece);
            let (marker, data) = if is_hole(piece) { (HOLE, &piece[..0]) } else { (DATA, &piece[..]) };
            self.output.write_all(&[marker]).and_then(|()| self.output.write_all(data)).map_err(ImportError::Closed)?;
            self.encoded.size.bytes += data.len() as u64;
        }
        self.inodes.push((hasher.finish(), 1));
        Ok(())
    }

    /// Adds another name for a file that was added as `target`.
    pub fn hard_link(&mut self, path: &[u8], target: &[u8], mtime: i64) -> Result<(), ImportError> {
        let position = self.names.get(target).copied();
        let position = position.ok_or_else(|| ImportError::unsupported(path, "the archive lacks what it links to"))?;
        self.imply_parents(path, mtime);
        self.name(path, position)?;
        self.inodes[position].1 += 1;
        self.record(&Record::HardLink { path: path.to_vec(), target: target.to_vec() })
    }

    /// Ends the stream. Without this the node discards it.
    pub fn finish(mut self) -> Result<Encoded, ImportError> {
        if self.directories.is_empty() {
            return Err(ImportError::EmptyArchive);
        }
        let files = (self.names.len() + self.directories.len() - 1) as u64;
        self.encoded.size = Size { bytes: self.encoded.size.bytes + files * ENTRY_BYTES, files };
        let mut digest = TreeDigest::default();
        for (path, position) in &self.names {
            let (inode, names) = &self.inodes[*position];
            digest.add(path, inode, *names);
        }
        // A path sorts after its parents.
        while let Some((path, inode)) = self.directories.pop_last() {
            digest.add(&path, &InodeHasher::new(&inode).finish(), 1);
            self.record(&Record::Entry { path, inode })?;
        }
        self.record(&Record::End { digest })?;
        self.output.flush().map_err(ImportError::Closed)?;
        Ok(self.encoded)
    }
}
