//! Brings a master's files from any release to today's form when it starts.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// The permission bits of users other than the owner and the group.
const OTHERS: u32 = 0o007;

/// Takes the rights of other users from the data directory. Releases up to 0.2.0 left them, and RocksDB's files
/// have whatever modes the umask leaves.
pub fn close_to_others(data_dir: &Path) -> io::Result<()> {
    let mode = fs::metadata(data_dir)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(data_dir, Permissions::from_mode(mode & !OTHERS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_any_name_keeps_only_the_rights_of_its_owner_and_group() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        close_to_others(dir.path()).unwrap();
        assert_eq!(fs::metadata(dir.path()).unwrap().permissions().mode() & 0o777, 0o750);
    }
}
