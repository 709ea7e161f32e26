//! Size limits by project quotas, on XFS and ext4 mounted with `prjquota`.
//!
//! The file system holds all state: a volume's directory has the project's id, which new files
//! inherit, and the quota has the limit. `lsattr`, `chattr`, `repquota` and `setquota` work on both
//! file systems. Only an empty directory joins a project, because root cannot safely relabel a
//! tree that a container writes to.
//!
//! All functions block.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use barque_process::run::{Run, RunError};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;

use crate::pods::model::stable_hash;

/// Far above the ids of Docker, which counts up from its directory's, and of the kubelet, which starts at 2^20.
const PROJECTS: Range<u32> = 1_500_000_000..1_600_000_000;
/// Limits are rounded up to the largest block size, so that the kernel reports them exactly.
const LIMIT_STEP_BYTES: u64 = 64 << 10;
const TIMEOUT: Duration = Duration::from_mins(5);

/// Held from the choice of an id until it is in use.
static ALLOCATING: Mutex<()> = Mutex::new(());

fn rounded(limit: u64) -> u64 {
    limit.max(1).next_multiple_of(LIMIT_STEP_BYTES)
}

/// The directory's limit if one is enforced, and the size of its file system otherwise.
fn visible_size(path: &Path) -> io::Result<u64> {
    let disk = statvfs(path)?;
    Ok(disk.blocks().saturating_mul(disk.fragment_size()))
}

fn is_empty(path: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(path)?.next().is_none())
}

/// The mount point of the directory's file system, if the agent can set project quotas on it.
/// The quota tools know a file system by its first mount, not by a bind mount.
fn quota_mount(path: &Path) -> io::Result<Option<PathBuf>> {
    if !nix::unistd::geteuid().is_root() {
        return Ok(None);
    }
    let device = fs::metadata(path)?.dev();
    let mut mounts = barque_mounts::mount_table()?.into_iter();
    let found = mounts.find(|mount| {
        matches!(mount.file_system.as_str(), "xfs" | "ext4")
            && mount.has_option("prjquota")
            && fs::metadata(&mount.point).is_ok_and(|point| point.dev() == device)
    });
    Ok(found.map(|mount| mount.point))
}

/// Runs a program on an absolute path, and returns its output.
fn run(program: &str, arguments: &[&str], path: &Path) -> io::Result<String> {
    let result =
        Run::new(Command::new(program).args(arguments).arg(path).env("LC_ALL", "C"), TIMEOUT).output_blocking();
    result.map_err(|error| {
        io::Error::other(match error {
            RunError::NotFound(error) => {
                format!("cannot run {program}: {error}; install the packages quota and e2fsprogs")
            }
            error => format!("{program} failed: {}", error.message()),
        })
    })
}

/// 0 if the directory is in no project.
fn project_of(path: &Path) -> io::Result<u32> {
    let line = run("lsattr", &["-p", "-d"], path)?;
    let id = line.split_whitespace().next().and_then(|id| id.parse().ok());
    id.ok_or_else(|| io::Error::other(format!("lsattr printed no project: {line:?}")))
}

/// 0 removes the limit.
fn set_limit(mount: &Path, project: u32, bytes: u64) -> io::Result<()> {
    run("setquota", &["-P", &project.to_string(), "0", &(bytes >> 10).to_string(), "0", "0"], mount).map(drop)
}

/// The first id from `seed` on that is in none of the `listings`. Every number in them counts
/// as taken: a size that looks like an id only makes that id be skipped.
fn free_project(seed: u64, listings: &[String]) -> Option<u32> {
    let numbers = listings.iter().flat_map(|text| text.split(|c: char| !c.is_ascii_digit()));
    let taken: BTreeSet<u32> = numbers.filter_map(|number| number.parse().ok()).collect();
    let first = PROJECTS.start + (seed % u64::from(PROJECTS.end - PROJECTS.start)) as u32;
    (first..PROJECTS.end).chain(PROJECTS.start..first).find(|id| !taken.contains(id))
}

/// The volume's own project. An empty directory in none gets a new one; an administrator's is left alone.
fn own_project(mount: &Path, path: &Path) -> io::Result<Option<u32>> {
    let _allocating = ALLOCATING.lock();
    let project = project_of(path)?;
    if project != 0 || !is_empty(path)? {
        return Ok(PROJECTS.contains(&project).then_some(project));
    }
    // Projects that have files or a limit, and those that an administrator has only named so far.
    let mut listings = vec![run("repquota", &["-P", "-n", "-v"], mount)?];
    listings.extend(["/etc/projid", "/etc/projects"].into_iter().filter_map(|file| fs::read_to_string(file).ok()));
    // Agents that share a file system start at different ids.
    let seed = stable_hash(path.as_os_str().as_bytes().iter().copied());
    let project = free_project(seed, &listings).ok_or_else(|| io::Error::other("no project id is free"))?;
    run("chattr", &["-p", &project.to_string(), "+P"], path)?;
    Ok(Some(project))
}

/// Gives an empty directory a project without a limit, where the file system has quotas.
pub(super) fn join_project(path: &Path) -> io::Result<()> {
    let Some(mount) = quota_mount(path)? else { return Ok(()) };
    own_project(&mount, path).map(drop)
}

/// Sets or raises the limit, where the file system has quotas.
pub(super) fn enforce(path: &Path, limit: u64) -> io::Result<()> {
    if visible_size(path)? == rounded(limit) {
        return Ok(());
    }
    let Some(mount) = quota_mount(path)? else { return Ok(()) };
    own_project(&mount, path)?.map_or(Ok(()), |project| set_limit(&mount, project, rounded(limit)))
}

/// As [`enforce`], before a Pod starts. A failure holds up only an empty volume, which could not
/// get its limit later; one with data stays available.
pub fn prepare(path: &Path, limit: u64) -> io::Result<()> {
    let Err(error) = enforce(path, limit) else { return Ok(()) };
    if is_empty(path).unwrap_or(false) {
        return Err(io::Error::other(format!("cannot enforce the volume's size: {error}")));
    }
    tracing::warn!(path = %path.display(), %error, "cannot set a volume's quota");
    Ok(())
}

/// Removes the limit of a directory that is about to be deleted.
pub(super) fn release(path: &Path) -> io::Result<()> {
    let Some(mount) = quota_mount(path)? else { return Ok(()) };
    let project = project_of(path)?;
    if PROJECTS.contains(&project) { set_limit(&mount, project, 0) } else { Ok(()) }
}

/// Why the volume can grow beyond `limit`; `None` if it cannot.
pub(super) fn why_not_enforced(path: &Path, limit: u64) -> io::Result<Option<String>> {
    if visible_size(path)? == rounded(limit) {
        return Ok(None);
    }
    if quota_mount(path)?.is_none() {
        return Ok(Some("the file system has no project quotas, or the agent is not root".to_owned()));
    }
    Ok(match project_of(path)? {
        0 => Some("the directory had files before it could get a quota".to_owned()),
        project if !PROJECTS.contains(&project) => Some(format!("the directory belongs to project {project}")),
        _ if visible_size(path)? > rounded(limit) => Some("the limit is not set; see the agent's log".to_owned()),
        // The file system is smaller, or the volume was expanded while no Pod used it.
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_in_use_or_reserved_are_skipped() {
        let report = "#0          --  20  0  0\n#1500000007 --  0  0  1024\n#1599999999 +-  4  0  0\n".to_owned();
        let listings = [report, "backups:1500000008\n".to_owned(), "1500000009:/srv/backups\n".to_owned()];
        assert_eq!(free_project(6, &listings), Some(1_500_000_006));
        assert_eq!(free_project(7, &listings), Some(1_500_000_010));
        assert_eq!(free_project(99_999_999, &listings), Some(PROJECTS.start));
    }

    /// To `setquota`, 0 means no limit.
    #[test]
    fn limits_are_never_rounded_down() {
        assert_eq!([0, 1, 1 << 20, (1 << 20) + 1].map(rounded), [65_536, 65_536, 1 << 20, (1 << 20) + 65_536]);
    }
}
