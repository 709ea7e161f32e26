//! A canonical description of a directory tree, to verify a copy of it.
//!
//! Two trees have the same description if they have the same names, types, content, owners,
//! modes, modification times (in seconds), link targets, hard links and extended attributes.
//! It does not depend on the file system: holes equal zeros, and sockets are left out.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, Mode, OFlags, SeekFrom};
use rustix::io::Errno;

/// Extended attributes that belong to a node and not to the data: its SELinux
/// label, and the second names under which XFS lists ACLs.
pub const NODE_XATTRS: [&str; 3] = ["security.selinux", "trusted.SGI_ACL_FILE", "trusted.SGI_ACL_DEFAULT"];
/// Content is described in aligned pieces of this size.
const PIECE_BYTES: u64 = 64 << 10;
/// Linux's limit for the value of an extended attribute, and for the list of their names.
const XATTR_BYTES: usize = 64 << 10;

/// Passes the description of a tree to `sink`, whose error ends it.
///
/// Unlike the rest of this crate it works by path, so nothing may write to the tree meanwhile.
pub fn describe_tree(root: &Path, sink: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let root = root.canonicalize()?;
    let mut description = Description { sink, links: HashMap::new(), buffer: vec![0; XATTR_BYTES] };
    let mut pending = vec![PathBuf::new()];
    while let Some(name) = pending.pop() {
        let path = root.join(&name);
        let children = description.entry(&path, &name);
        pending.extend(children.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?);
    }
    Ok(())
}

struct Description<S> {
    sink: S,
    /// The first name of each inode that has several.
    links: HashMap<u64, PathBuf>,
    buffer: Vec<u8>,
}

impl<S: FnMut(&[u8]) -> io::Result<()>> Description<S> {
    /// With its length, so that no two sequences of fields look the same.
    fn field(&mut self, bytes: &[u8]) -> io::Result<()> {
        (self.sink)(&(bytes.len() as u64).to_le_bytes())?;
        (self.sink)(bytes)
    }

    /// Describes one file, and returns its children in order.
    fn entry(&mut self, path: &Path, name: &Path) -> io::Result<Vec<PathBuf>> {
        let metadata = fs::symlink_metadata(path)?;
        if metadata.file_type().is_socket() {
            return Ok(Vec::new());
        }
        self.field(name.as_os_str().as_bytes())?;
        let (mode, uid, gid) = (metadata.mode(), metadata.uid(), metadata.gid());
        self.field(format!("{mode} {uid} {gid} {} {}", metadata.mtime(), metadata.rdev()).as_bytes())?;
        self.xattrs(path)?;
        let mut children = Vec::new();
        if metadata.is_dir() {
            for entry in fs::read_dir(path)? {
                children.push(name.join(entry?.file_name()));
            }
            children.sort();
        } else if metadata.is_symlink() {
            self.field(fs::read_link(path)?.as_os_str().as_bytes())?;
        } else if metadata.is_file() {
            let first = self.links.get(&metadata.ino()).cloned().unwrap_or_default();
            self.field(first.as_os_str().as_bytes())?;
            if first.as_os_str().is_empty() {
                if metadata.nlink() > 1 {
                    self.links.insert(metadata.ino(), name.to_owned());
                }
                self.content(path, metadata.len())?;
            }
        }
        Ok(children)
    }

    fn xattrs(&mut self, path: &Path) -> io::Result<()> {
        let length = match rustix::fs::llistxattr(path, self.buffer.as_mut_slice()) {
            Err(Errno::NOTSUP) => 0,
            length => length?,
        };
        let is_data = |name: &&[u8]| !name.is_empty() && NODE_XATTRS.iter().all(|other| other.as_bytes() != *name);
        let mut names: Vec<Vec<u8>> =
            self.buffer[..length].split(|byte| *byte == 0).filter(is_data).map(<[u8]>::to_vec).collect();
        names.sort();
        for name in names {
            let length = rustix::fs::lgetxattr(path, name.as_slice(), self.buffer.as_mut_slice())?;
            let value = self.buffer[..length].to_vec();
            self.field(&name)?;
            self.field(&value)?;
        }
        self.field(b"")
    }

    /// Each piece that is not all zeros, after its offset.
    fn content(&mut self, path: &Path, size: u64) -> io::Result<()> {
        self.field(&size.to_le_bytes())?;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        // A synced copy is read back from the disk. This is only advice, so its failure does not matter.
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::DontNeed);
        let (mut offset, mut piece) = (0, Vec::new());
        while offset < size {
            offset = match rustix::fs::seek(&file, SeekFrom::Data(offset)) {
                // Only a hole is left.
                Err(Errno::NXIO) => break,
                data => data? / PIECE_BYTES * PIECE_BYTES,
            };
            file.seek(io::SeekFrom::Start(offset))?;
            piece.clear();
            (&file).take(PIECE_BYTES).read_to_end(&mut piece)?;
            if piece.iter().any(|byte| *byte != 0) {
                self.field(&offset.to_le_bytes())?;
                self.field(&piece)?;
            }
            offset += PIECE_BYTES;
        }
        self.field(b"")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
    use std::time::UNIX_EPOCH;

    use super::*;

    const SIZE: usize = 300_000;

    /// The description of two equal files after a change.
    fn described(change: impl FnOnce(&Path)) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let [a, b] = ["a", "b"].map(|name| dir.path().join(name));
        for path in [&a, &b] {
            let file = File::create(path).unwrap();
            file.set_len(SIZE as u64).unwrap();
            file.write_all_at(b"x", 200_000).unwrap();
        }
        change(&a);
        for path in [a.as_path(), b.as_path(), dir.path()] {
            File::open(path).unwrap().set_modified(UNIX_EPOCH).unwrap();
        }
        let mut all = Vec::new();
        let collect = |bytes: &[u8]| -> io::Result<()> {
            all.extend_from_slice(bytes);
            Ok(())
        };
        describe_tree(dir.path(), collect).unwrap();
        all
    }

    #[test]
    fn holes_equal_zeros_and_all_else_counts() {
        let sparse = described(|_| {});
        let dense = |at: usize| {
            let mut content = vec![0_u8; SIZE];
            content[at] = b'x';
            described(|path| fs::write(path, content).unwrap())
        };
        let linked = described(|path| {
            fs::remove_file(path).unwrap();
            fs::hard_link(path.with_file_name("b"), path).unwrap();
        });
        let executable = described(|path| fs::set_permissions(path, fs::Permissions::from_mode(0o700)).unwrap());
        let others = [dense(200_000), dense(200_000 - PIECE_BYTES as usize), linked, executable];
        assert_eq!(others.map(|other| other == sparse), [true, false, false, false]);
    }
}
