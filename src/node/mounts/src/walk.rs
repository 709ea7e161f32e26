//! Walks a directory tree by descriptor, without following links or leaving its mount.
//!
//! A container chooses how deep its tree is. The walk therefore neither recurses
//! nor keeps a descriptor for each level: it climbs back through `..`, and checks
//! that it arrives where it came from.

use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;

use crate::beneath::Handle;

/// What to do at a mount point. It is never entered.
#[derive(Clone, Copy)]
pub(crate) enum AtMount {
    Skip,
    Fail,
    /// Unmount it, and visit what it covered.
    Detach,
}

/// A file that the walk has reached.
pub(crate) struct Entry<'a> {
    pub(crate) parent: &'a Handle,
    pub(crate) name: &'a OsStr,
    pub(crate) file: &'a Handle,
    pub(crate) metadata: &'a Metadata,
}

/// A directory above the current one.
struct Level {
    identity: Identity,
    /// The subdirectory that is being walked.
    entered: OsString,
    /// The subdirectories after it.
    pending: Vec<OsString>,
}

/// Mount, device and inode.
type Identity = (u64, u64, u64);

/// Visits everything beneath `root`, each directory after its content. Files
/// that disappear meanwhile are skipped.
pub(crate) fn walk(
    root: &Handle,
    at_mount: AtMount,
    mut visit: impl FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    if !root.metadata()?.is_dir() {
        return Ok(());
    }
    let mount = root.mount_id()?;
    let mut current = Handle(root.0.try_clone()?);
    let mut pending = visit_files(&current, mount, at_mount, &mut visit)?;
    let mut above: Vec<Level> = Vec::new();
    loop {
        if let Some(name) = pending.pop() {
            let Some(child) = open(&current, &name, mount, at_mount)? else { continue };
            if child.metadata()?.is_dir() {
                above.push(Level { identity: identity(&current)?, entered: name, pending });
                pending = visit_files(&child, mount, at_mount, &mut visit)?;
                current = child;
            }
        } else if let Some(level) = above.pop() {
            let parent = current.child("..".as_ref())?;
            if identity(&parent)? != level.identity {
                return Err(io::Error::new(ErrorKind::Interrupted, "a directory was moved while it was being read"));
            }
            visit(&Entry { parent: &parent, name: &level.entered, file: &current, metadata: &current.metadata()? })?;
            (current, pending) = (parent, level.pending);
        } else {
            return Ok(());
        }
    }
}

/// Visits what is not a directory, and returns the names of the rest.
fn visit_files(
    parent: &Handle,
    mount: u64,
    at_mount: AtMount,
    visit: &mut impl FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<Vec<OsString>> {
    let mut directories = Vec::new();
    for entry in std::fs::read_dir(parent.proc_path())? {
        let name = entry?.file_name();
        let Some(file) = open(parent, &name, mount, at_mount)? else { continue };
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            directories.push(name);
        } else {
            visit(&Entry { parent, name: &name, file: &file, metadata: &metadata })?;
        }
    }
    Ok(directories)
}

/// Opens an entry of a directory on `mount`; `None` if it is gone or skipped.
pub(crate) fn open(parent: &Handle, name: &OsStr, mount: u64, at_mount: AtMount) -> io::Result<Option<Handle>> {
    loop {
        let file = match parent.child(name) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        if file.mount_id()? == mount {
            return Ok(Some(file));
        }
        match at_mount {
            AtMount::Skip => return Ok(None),
            AtMount::Detach => crate::mount::detach(&file)?,
            AtMount::Fail => {
                let path = parent.current_path().unwrap_or_default().join(name);
                return Err(io::Error::new(ErrorKind::ResourceBusy, format!("{} is a mount point", path.display())));
            }
        }
    }
}

fn identity(directory: &Handle) -> io::Result<Identity> {
    let metadata = directory.metadata()?;
    Ok((directory.mount_id()?, metadata.dev(), metadata.ino()))
}
