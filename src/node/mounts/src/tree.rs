//! Operations on a whole directory tree: removal, `fsGroup` and disk usage.

use std::collections::HashSet;
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Gid};
use rustix::io::Errno;

use crate::beneath::Handle;
use crate::walk::{AtMount, Entry, open, walk};

/// Bytes in a unit of `st_blocks`.
const BLOCK: u64 = 512;

/// Removes a file or a tree, if it exists.
///
/// # Errors
/// `ResourceBusy` at the first mount point, whose content is left alone.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    remove(path, AtMount::Fail)
}

/// Removes a file or a tree, if it exists. Mounts at or beneath it are detached,
/// and their content is left alone.
pub fn unmount_and_remove(path: &Path) -> io::Result<()> {
    remove(path, AtMount::Detach)
}

fn remove(path: &Path, at_mount: AtMount) -> io::Result<()> {
    let (parent, name) = match Handle::parent_of(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    let Some(file) = open(&parent, name, parent.mount_id()?, at_mount)? else { return Ok(()) };
    walk(&file, at_mount, unlink)?;
    unlink(&Entry { parent: &parent, name, file: &file, metadata: &file.metadata()? })
}

fn unlink(entry: &Entry<'_>) -> io::Result<()> {
    let flags = if entry.metadata.is_dir() { AtFlags::REMOVEDIR } else { AtFlags::empty() };
    match rustix::fs::unlinkat(&entry.parent.0, entry.name, flags) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// A Pod's `fsGroup` for one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FsGroup {
    /// The group.
    pub gid: u32,
    /// Grant read access only.
    pub read_only: bool,
    /// `fsGroupChangePolicy: OnRootMismatch`: change nothing if the top directory is right.
    pub on_root_mismatch: bool,
}

impl FsGroup {
    /// The mode bits that a file gains.
    fn bits(self, metadata: &Metadata) -> u32 {
        let access = if self.read_only { 0o440 } else { 0o660 };
        if metadata.is_dir() { access | 0o2110 } else { access }
    }

    fn is_applied(self, metadata: &Metadata) -> bool {
        metadata.gid() == self.gid && metadata.mode() & self.bits(metadata) == self.bits(metadata)
    }

    fn apply(self, file: &Handle, metadata: &Metadata) -> io::Result<()> {
        if self.is_applied(metadata) {
            return Ok(());
        }
        rustix::fs::chownat(&file.0, "", None, Some(Gid::from_raw(self.gid)), AtFlags::EMPTY_PATH)?;
        if metadata.is_symlink() { Ok(()) } else { file.set_mode(metadata.mode() | self.bits(metadata)) }
    }
}

/// Gives a tree to a group, the top directory last. Files that refuse the change,
/// as on a root-squashed export, are logged and skipped, as by the kubelet.
pub fn set_group(path: &Path, group: FsGroup) -> io::Result<()> {
    let root = Handle::open(path)?;
    if group.on_root_mismatch && group.is_applied(&root.metadata()?) {
        return Ok(());
    }
    let mut refused = None;
    let mut apply = |file: &Handle, metadata: &Metadata| {
        if let Err(error) = group.apply(file, metadata) {
            refused = Some(error);
        }
    };
    walk(&root, AtMount::Skip, |entry| {
        apply(entry.file, entry.metadata);
        Ok(())
    })?;
    apply(&root, &root.metadata()?);
    if let Some(error) = refused {
        tracing::warn!(path = %path.display(), gid = group.gid, %error, "fsGroup was not applied to all files");
    }
    Ok(())
}

/// What a tree occupies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes of allocated blocks.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
}

/// Measures a tree, like `du -x`. Hard links count once, and a missing tree as empty.
pub fn disk_usage(path: &Path) -> io::Result<Usage> {
    let root = match Handle::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Usage::default()),
        root => root?,
    };
    let mut usage = Usage { bytes: root.metadata()?.blocks() * BLOCK, inodes: 1 };
    let mut linked = HashSet::new();
    walk(&root, AtMount::Skip, |Entry { metadata, .. }| {
        if metadata.is_dir() || metadata.nlink() == 1 || linked.insert(metadata.ino()) {
            usage.bytes += metadata.blocks() * BLOCK;
            usage.inodes += 1;
        }
        Ok(())
    })?;
    Ok(usage)
}

/// What the metadata of a tree says.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fingerprint {
    /// Changes with any file's content, name, owner or mode, but not when the tree itself is renamed.
    pub digest: u64,
    /// Unix time of the latest modification.
    pub modified: i64,
}

/// Reads no file. A change always sets a file's `ctime`, which no program can choose, so digests are only compared for
/// equality, and a wrong clock does no harm.
pub fn fingerprint(path: &Path) -> io::Result<Fingerprint> {
    // Stored digests must not depend on the compiler's hasher. This is the finalizer of SplitMix64.
    let mix = |state: u64, field: u64| -> u64 {
        let mut mixed = (state ^ field).wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    let root = Handle::open(path)?;
    let top = root.metadata()?;
    let digest = [top.mode(), top.uid(), top.gid()].into_iter().map(u64::from).fold(0, mix);
    let mut found = Fingerprint { digest, modified: top.mtime() };
    walk(&root, AtMount::Skip, |Entry { name, metadata, .. }| {
        let changed = [metadata.ctime(), metadata.ctime_nsec()].map(i64::cast_unsigned);
        let name = name.as_encoded_bytes().iter().copied().map(u64::from);
        let digest = [metadata.ino(), metadata.len()].into_iter().chain(changed).chain(name).fold(0, mix);
        // A sum, because a directory's order may change.
        found.digest = found.digest.wrapping_add(digest);
        found.modified = found.modified.max(metadata.mtime());
        Ok(())
    })?;
    Ok(found)
}
