//! Saves the encryption keys that backups need from a reset.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use barque_process::files;

use crate::error::Error;
use crate::master::{ENCRYPTION_KEYS, PKI};

/// The key files in a master's `pki` directory that may have no other copy. A cluster that lives on
/// has the current keys, but masters that joined after a rotation lack the former ones.
pub fn at_risk(dir: &Path, configured: Option<&Path>, cluster_survives: bool) -> BTreeSet<PathBuf> {
    let pki = dir.join(PKI);
    let mut paths = BTreeSet::new();
    for current in configured.map(Path::to_path_buf).into_iter().chain([pki.join(ENCRYPTION_KEYS)]) {
        paths.insert(current.with_extension("keys.former"));
        if !cluster_survives {
            paths.insert(current);
        }
    }
    paths.retain(|path| path.starts_with(&pki) && path.is_file());
    paths
}

/// Copies a key file into `dir` as `saved-N-NAME`, with the first number that is free.
pub fn save(file: &Path, dir: &Path) -> Result<(), Error> {
    let content = std::fs::read(file).map_err(Error::file("read", file))?;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let mut number = 1_u32;
    loop {
        let copy = dir.join(format!("saved-{number}-{name}"));
        if copy.symlink_metadata().is_err() {
            return files::write_secret(&copy, &content).map_err(Error::from);
        }
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn current_keys_are_at_risk_unless_the_cluster_survives() {
        let dir = tempfile::tempdir().unwrap();
        files::create_dir(&dir.path().join(PKI)).unwrap();
        let [current, former, custom] =
            ["encryption.keys", "encryption.keys.former", "custom"].map(|name| dir.path().join(PKI).join(name));
        for path in [&current, &former, &custom] {
            std::fs::write(path, "key").unwrap();
        }
        assert_eq!(at_risk(dir.path(), None, true), BTreeSet::from([former.clone()]));
        let all = at_risk(dir.path(), Some(custom.as_path()), false);
        assert_eq!(all, BTreeSet::from([current, former, custom]));
    }

    #[test]
    fn copies_are_private_and_overwrite_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("keys");
        for key in ["first", "second"] {
            std::fs::write(&file, key).unwrap();
            save(&file, dir.path()).unwrap();
        }
        for (name, key) in [("saved-1-keys", "first"), ("saved-2-keys", "second")] {
            let copy = dir.path().join(name);
            assert_eq!(std::fs::read_to_string(&copy).unwrap(), key);
            assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
    }
}
