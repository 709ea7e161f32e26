//! The path of this program, for starting it again after an upgrade has replaced the file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Where this program was started from. The file there may be a newer version.
pub fn path() -> std::io::Result<PathBuf> {
    Ok(without_deletion_mark(&std::env::current_exe()?).to_owned())
}

/// Linux appends a mark to `/proc/self/exe` once the file is unlinked.
fn without_deletion_mark(link: &Path) -> &Path {
    link.as_os_str().as_bytes().strip_suffix(b" (deleted)").map_or(link, |path| Path::new(OsStr::from_bytes(path)))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn a_replaced_file_is_found_at_its_path() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap().join("barque");
        let file = std::fs::File::create(&path).unwrap();
        let link = || std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap();
        assert_eq!(without_deletion_mark(&link()), path);
        std::fs::remove_file(&path).unwrap();
        assert_ne!(link(), path);
        assert_eq!(without_deletion_mark(&link()), path);
    }
}
