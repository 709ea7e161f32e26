//! Creating and removing the directories at which drivers mount.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use barque_process::files;
use serde_json::Value;

use crate::csi::Error;

/// The kubelet's description of a volume, beside its mount point. Some drivers read it.
const DESCRIPTION: &str = "vol_data.json";

/// Runs file operations off the async threads.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::Invalid(error.to_string()))?
}

pub fn create_dir(path: &Path) -> Result<(), Error> {
    match fs::DirBuilder::new().recursive(true).mode(0o750).create(path) {
        // A broken mount cannot be inspected; repairing it is up to the driver.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result.map_err(Error::file("create", path)),
    }
}

/// Creates the parent of a mount point.
pub fn prepare(mount_point: &Path, description: Option<Value>) -> Result<(), Error> {
    create_dir(mount_point.parent().unwrap_or(mount_point))?;
    if let Some(description) = description {
        files::write(&mount_point.with_file_name(DESCRIPTION), description.to_string().as_bytes())?;
    }
    Ok(())
}

/// Reads the mount table, because a look at a dead network mount could hang.
pub fn is_mounted(path: &Path) -> Result<bool, Error> {
    Ok(find_mount(path)?.is_some())
}

/// A mount point's entry in the mount table.
pub fn find_mount(path: &Path) -> Result<Option<barque_mounts::Mount>, Error> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(None) };
    let parent = match parent.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        result => result.map_err(Error::file("resolve", parent))?,
    };
    let point = parent.join(name);
    let table = barque_mounts::mount_table().map_err(Error::file("read the mount table for", path))?;
    Ok(table.into_iter().find(|mount| mount.point == point))
}

/// Removes a former mount point, and up to `parents` empty directories above it.
/// A directory with files in it stays: they may be somebody's data.
pub fn remove(mount_point: &Path, parents: usize) -> Result<(), Error> {
    if is_mounted(mount_point)? {
        return Err(Error::StillMounted(mount_point.to_owned()));
    }
    let removed = match fs::remove_dir(mount_point) {
        Err(error) if error.kind() == ErrorKind::NotADirectory => fs::remove_file(mount_point),
        result => result,
    };
    match removed {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {
            tracing::warn!(path = %mount_point.display(), "a CSI driver left files behind; keeping them");
            return Ok(());
        }
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::file("remove", mount_point)(error)),
        _ => {}
    }
    let _ = fs::remove_file(mount_point.with_file_name(DESCRIPTION));
    for parent in mount_point.ancestors().skip(1).take(parents) {
        // Fails while another volume is below it.
        let _ = fs::remove_dir(parent);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_matched_whole() {
        assert!(is_mounted(Path::new("/proc")).unwrap());
        assert!(!is_mounted(Path::new("/pro")).unwrap() && !is_mounted(Path::new("/proc/self")).unwrap());
    }

    #[test]
    fn removal_keeps_files() {
        let root = tempfile::tempdir().unwrap();
        let target = root.path().join("pod/volume/mount");
        prepare(&target, Some(Value::Null)).unwrap();
        create_dir(&target).unwrap();
        fs::write(target.join("data"), "x").unwrap();
        remove(&target, 2).unwrap();
        fs::remove_file(target.join("data")).expect("the file was kept");
        for _ in 0..2 {
            remove(&target, 2).unwrap();
            assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        }
    }
}
