//! Resolves paths that must stay inside a volume.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, StatxFlags};
use rustix::io::Errno;

/// Opening with these flags has no side effect, even on a FIFO or a device.
const PATH_ONLY: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// A file or directory that stays the same one, whatever happens to its path.
#[derive(Debug)]
pub struct Handle(pub(crate) File);

impl Handle {
    /// Opens a trusted path, following links.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(rustix::fs::open(path, PATH_ONLY, Mode::empty())?.into()))
    }

    /// Opens the directory that holds a trusted path, and returns the name in it.
    pub(crate) fn parent_of(path: &Path) -> io::Result<(Self, &OsStr)> {
        let name = path.file_name().ok_or(ErrorKind::InvalidInput)?;
        Ok((Self::open(&path.with_file_name("."))?, name))
    }

    /// Opens an entry of this directory; a link is opened as a link.
    pub(crate) fn child(&self, name: &OsStr) -> io::Result<Self> {
        Ok(Self(rustix::fs::openat(&self.0, name, PATH_ONLY | OFlags::NOFOLLOW, Mode::empty())?.into()))
    }

    /// A path to the descriptor, for system calls that take no `O_PATH` descriptor.
    pub(crate) fn proc_path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    pub(crate) fn metadata(&self) -> io::Result<Metadata> {
        self.0.metadata()
    }

    pub(crate) fn set_mode(&self, mode: u32) -> io::Result<()> {
        fs::set_permissions(self.proc_path(), Permissions::from_mode(mode & 0o7777))
    }

    /// Identifies the mount. Device numbers would miss bind mounts.
    pub(crate) fn mount_id(&self) -> io::Result<u64> {
        if let Ok(stat) =
            rustix::fs::statx(&self.0, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::MNT_ID)
            && stat.stx_mask & StatxFlags::MNT_ID.bits() != 0
        {
            return Ok(stat.stx_mnt_id);
        }
        self.mount_id_from_proc()
    }

    /// For kernels before 5.8, and file systems whose server is gone.
    pub(crate) fn mount_id_from_proc(&self) -> io::Result<u64> {
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", self.0.as_raw_fd()))?;
        let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
        id.ok_or_else(|| io::Error::other("the kernel reports no mount id"))
    }

    /// Where the file is now. By the time the path is used it may lead elsewhere.
    pub fn current_path(&self) -> io::Result<PathBuf> {
        fs::read_link(self.proc_path())
    }

    /// Bind-mounts the file at `target`, replacing whatever is there.
    pub fn bind_at(&self, target: &Path) -> io::Result<()> {
        crate::unmount_and_remove(target)?;
        if self.metadata()?.is_dir() {
            fs::create_dir(target)?;
        } else {
            File::create_new(target)?;
        }
        crate::mount::bind(&self.proc_path(), target)
    }
}

/// The top directory of a volume. Links are followed as long as they end inside it.
#[derive(Debug)]
pub struct Root(Handle);

impl Root {
    /// Opens a volume; `path` itself is trusted.
    pub fn open(path: &Path) -> io::Result<Self> {
        Handle::open(path).map(Self)
    }

    /// Opens a path, and creates missing directories with the mode of the root.
    pub fn open_or_create(&self, path: &Path) -> io::Result<Handle> {
        check_relative(path)?;
        let mode = self.0.metadata()?.mode();
        let (mut current, mut prefix) = (Handle(self.0.0.try_clone()?), PathBuf::new());
        for name in path.iter().filter(|name| *name != ".") {
            prefix.push(name);
            current = match self.resolve(&prefix) {
                Err(error) if error.kind() == ErrorKind::NotFound => create_directory(&current, name, mode)?,
                found => found?,
            };
        }
        Ok(current)
    }

    /// Reads at most `limit` bytes of a regular file.
    pub fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        check_relative(path)?;
        let handle = self.resolve(path)?;
        if !handle.metadata()?.is_file() {
            return Err(io::Error::new(ErrorKind::InvalidInput, "it is not a regular file"));
        }
        // Non-blocking, because the file's owner could delay the open with a lease.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(handle.proc_path(), flags, Mode::empty())?);
        let mut content = Vec::new();
        file.take(limit).read_to_end(&mut content)?;
        Ok(content)
    }

    fn resolve(&self, path: &Path) -> io::Result<Handle> {
        let beneath = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
        match rustix::fs::openat2(&self.0.0, path, PATH_ONLY, Mode::empty(), beneath) {
            Ok(descriptor) => Ok(Handle(descriptor.into())),
            // An absolute link, which may still end inside; a concurrent rename; or
            // no `openat2` (before Linux 5.6, or filtered by seccomp).
            Err(Errno::XDEV | Errno::AGAIN | Errno::NOSYS | Errno::PERM) => self.resolve_stepwise(path),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds out where a path leads, then descends there without following any link.
    fn resolve_stepwise(&self, path: &Path) -> io::Result<Handle> {
        let escapes = || io::Error::new(ErrorKind::PermissionDenied, "it leads out of the volume");
        let root = self.0.current_path()?;
        let real = root.join(path).canonicalize()?;
        let mut current = Handle(self.0.0.try_clone()?);
        for name in real.strip_prefix(&root).map_err(|_| escapes())? {
            current = current.child(name)?;
            if current.metadata()?.is_symlink() {
                return Err(escapes());
            }
        }
        Ok(current)
    }
}

fn check_relative(path: &Path) -> io::Result<()> {
    if path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Ok(());
    }
    Err(io::Error::new(ErrorKind::InvalidInput, "it must be relative and must not contain \"..\""))
}

fn create_directory(parent: &Handle, name: &OsStr, mode: u32) -> io::Result<Handle> {
    let created = match rustix::fs::mkdirat(&parent.0, name, Mode::from_raw_mode(mode & 0o777)) {
        Ok(()) => true,
        // Another Pod was faster, or it is a dangling link.
        Err(Errno::EXIST) => false,
        Err(error) => return Err(error.into()),
    };
    let directory = parent.child(name)?;
    if !directory.metadata()?.is_dir() {
        return Err(io::Error::new(ErrorKind::NotADirectory, "it does not lead to a directory in the volume"));
    }
    if created {
        directory.set_mode(mode)?;
    }
    Ok(directory)
}
