//! Mounting and unmounting. Needs `CAP_SYS_ADMIN`.

use std::io::{self, ErrorKind};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rustix::fs::{StatVfsMountFlags, statvfs};

use crate::beneath::Handle;
use crate::table;

const NONE: Option<&str> = None;
/// `nosymfollow`, as `mount` takes it and as `statfs` reports it.
const MS_NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(0x100);
const ST_NOSYMFOLLOW: StatVfsMountFlags = StatVfsMountFlags::from_bits_retain(0x2000);

/// Whether something is mounted at a path, bind mounts included. False if it does not exist.
pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    Ok(open_mount_point(path)?.is_some())
}

fn open_mount_point(path: &Path) -> io::Result<Option<Handle>> {
    match Handle::parent_of(path).and_then(|(parent, name)| Ok((parent.child(name)?, parent))) {
        Ok((child, parent)) => Ok((child.mount_id()? != parent.mount_id()?).then_some(child)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Mounts a tmpfs with options such as `mode=700`, unless the path is a mount point
/// already. Creates the directory. From Linux 6.4 the content is never swapped out.
pub fn mount_tmpfs(path: &Path, options: &str) -> io::Result<()> {
    if is_mount_point(path)? {
        return Ok(());
    }
    std::fs::create_dir_all(path)?;
    let with = |options: &str| mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some(options));
    match with(&format!("noswap,{options}")) {
        Err(Errno::EINVAL) => Ok(with(options)?),
        result => Ok(result?),
    }
}

/// Mounts a hugetlbfs with options such as `pagesize=2M`, unless the path is a mount point
/// already. Creates the directory. The mount itself takes no pages.
pub fn mount_hugetlbfs(path: &Path, options: &str) -> io::Result<()> {
    if is_mount_point(path)? {
        return Ok(());
    }
    std::fs::create_dir_all(path)?;
    Ok(mount(Some("hugetlbfs"), path, Some("hugetlbfs"), MsFlags::empty(), Some(options))?)
}

pub(crate) fn bind(source: &Path, target: &Path) -> io::Result<()> {
    Ok(mount(Some(source), target, NONE, MsFlags::MS_BIND, NONE)?)
}

/// Binds a directory at `target` so that no path follows a symbolic link in it.
/// False, and nothing is bound, if the kernel cannot do that: it is older than 5.10.
pub fn bind_without_links(source: &Path, target: &Path) -> io::Result<bool> {
    bind_guarded(source, target, false)
}

/// As [`bind_without_links`], and read-only, so that a reader does not even change access times.
pub fn bind_for_reading(source: &Path, target: &Path) -> io::Result<bool> {
    bind_guarded(source, target, true)
}

fn bind_guarded(source: &Path, target: &Path, read_only: bool) -> io::Result<bool> {
    // Other mount namespaces see a new mount's flags, but no later change. So the target is bound from a finished one.
    let staging = target.with_extension("staging");
    Handle::open(source)?.bind_at(&staging)?;
    let bound = forbid_links(&staging, read_only).and_then(|is_forbidden| {
        if is_forbidden {
            Handle::open(&staging)?.bind_at(target)?;
        }
        Ok(is_forbidden)
    });
    crate::unmount_and_remove(&staging).and(bound)
}

fn forbid_links(point: &Path, read_only: bool) -> io::Result<bool> {
    let (before, mut flags) = (statvfs(point)?.f_flag, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MS_NOSYMFOLLOW);
    // A remount clears the flags that it does not repeat.
    flags.set(MsFlags::MS_RDONLY, read_only || before.contains(StatVfsMountFlags::RDONLY));
    flags.set(MsFlags::MS_NOSUID, before.contains(StatVfsMountFlags::NOSUID));
    flags.set(MsFlags::MS_NODEV, before.contains(StatVfsMountFlags::NODEV));
    flags.set(MsFlags::MS_NOEXEC, before.contains(StatVfsMountFlags::NOEXEC));
    mount(NONE, point, NONE, flags, NONE)?;
    Ok(statvfs(point)?.f_flag.contains(ST_NOSYMFOLLOW))
}

/// Lets mounts beneath a directory propagate. If it is not on a shared mount, it becomes one.
pub fn make_shared(path: &Path) -> io::Result<()> {
    let path = &path.canonicalize()?;
    if table::containing(path)?.is_some_and(|entry| entry.shared) {
        return Ok(());
    }
    if !is_mount_point(path)? {
        mount(Some(path), path, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
    }
    Ok(mount(NONE, path, NONE, MsFlags::MS_SHARED | MsFlags::MS_REC, NONE)?)
}

/// Detaches whatever is mounted at a path, with its submounts, even if it is busy.
pub fn unmount(path: &Path) -> io::Result<()> {
    while let Some(top) = open_mount_point(path)? {
        detach(&top)?;
    }
    Ok(())
}

/// Detaches all mounts beneath a directory, but not one at the directory itself.
pub fn unmount_beneath(directory: &Path) -> io::Result<()> {
    table::mount_points(directory)?.iter().try_for_each(|path| unmount(path))
}

pub(crate) fn detach(top: &Handle) -> io::Result<()> {
    // A bind mount is a peer of its source: unless it is made private first,
    // unmounting its submounts also unmounts the originals on the host.
    mount(NONE, &top.proc_path(), NONE, MsFlags::MS_PRIVATE | MsFlags::MS_REC, NONE)?;
    Ok(umount2(&top.proc_path(), MntFlags::MNT_DETACH)?)
}
