//! Keeps needrestart from restarting the services after a package upgrade. Unattended upgrades
//! may do that on all masters at once.

use std::path::Path;

use barque_process::files;

use crate::error::Error;

/// needrestart's configuration directory.
pub const DIR: &str = "/etc/needrestart";
/// The conffile of the Debian package, which only dpkg may touch.
const PACKAGED: &str = "conf.d/barque.conf";
const INSTALLED: &str = "conf.d/barque-install.conf";
const OVERRIDE: &str = include_str!("../../../../cluster-configs/packaging/needrestart.conf");

/// Writes the override unless there is one, even without needrestart, which may be installed later.
pub fn install(dir: &Path) -> Result<(), Error> {
    if !dir.join(PACKAGED).exists() && !dir.join(INSTALLED).exists() {
        files::create_dir(&dir.join("conf.d"))?;
        files::write(&dir.join(INSTALLED), OVERRIDE.as_bytes())?;
    }
    Ok(())
}

/// Removes what [`install`] has written.
pub fn remove(dir: &Path) -> Result<(), Error> {
    if dir.join(INSTALLED).exists() {
        files::remove(&dir.join(INSTALLED))?;
        // Fails if needrestart has its own files there.
        let _ = std::fs::remove_dir(dir.join("conf.d")).and_then(|()| std::fs::remove_dir(dir));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_undoes_the_installation() {
        let etc = tempfile::tempdir().unwrap();
        let dir = etc.path().join("needrestart");
        install(&dir).unwrap();
        let text = std::fs::read_to_string(dir.join(INSTALLED)).unwrap();
        // An assignment to the whole table would drop needrestart's own entry for Docker.
        assert!(text.ends_with("\n$nrconf{override_rc}{qr(^barque(-agent)?\\.service$)} = 0;\n"));
        remove(&dir).unwrap();
        assert!(!dir.exists());
    }

    #[test]
    fn the_conffile_is_left_to_the_package() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("conf.d")).unwrap();
        std::fs::write(dir.path().join(PACKAGED), "edited").unwrap();
        install(dir.path()).unwrap();
        assert!(!dir.path().join(INSTALLED).exists());
        remove(dir.path()).unwrap();
        assert_eq!(std::fs::read_to_string(dir.path().join(PACKAGED)).unwrap(), "edited");
    }
}
