//! Makes a new file system look like a new node-local volume: empty, and writable for every user.
//! PostgreSQL's `initdb`, for one, refuses a directory that has `lost+found`.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

/// `fsck` creates it again when it needs it.
const LOST_AND_FOUND: &str = "lost+found";

/// Changes nothing if the volume has a file. It runs before each mount into a Pod, so no crash can skip it.
pub fn prepare(root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(root)? {
        if entry?.file_name() != LOST_AND_FOUND {
            return Ok(());
        }
    }
    match fs::remove_dir(root.join(LOST_AND_FOUND)) {
        Err(error) if matches!(error.kind(), ErrorKind::DirectoryNotEmpty | ErrorKind::NotADirectory) => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed?,
    }
    let found = fs::metadata(root)?;
    let is_as_formatted = found.uid() == 0 && found.mode() & 0o7777 == 0o755;
    if is_as_formatted { fs::set_permissions(root, Permissions::from_mode(0o777)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_without_files_is_changed() {
        for (content, before, after, stays) in [
            ("", 0o755, 0o777, false),
            ("", 0o700, 0o700, false),
            ("base", 0o755, 0o755, true),
            ("lost+found/12", 0o755, 0o755, true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let root = directory.path();
            fs::create_dir(root.join(LOST_AND_FOUND)).unwrap();
            fs::create_dir_all(root.join(content)).unwrap();
            fs::set_permissions(root, Permissions::from_mode(before)).unwrap();
            prepare(root).unwrap();
            let found = fs::metadata(root).unwrap();
            assert_eq!(found.mode() & 0o7777, if found.uid() == 0 { after } else { before }, "{content}");
            assert_eq!(root.join(LOST_AND_FOUND).exists(), stays, "{content}");
        }
    }
}
