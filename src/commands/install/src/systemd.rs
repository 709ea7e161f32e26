//! The two systemd units, and the binary that they run.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use barque_process::{files, outln};

use crate::error::Error;
use crate::program::run;

const UNIT_DIR: &str = "/etc/systemd/system";
/// The path in the units as they are shipped.
const BINARY: &str = "/usr/local/bin/barque";

/// A unit of Barque.
pub struct Unit {
    pub name: &'static str,
    text: &'static str,
}

pub const MASTER: Unit =
    Unit { name: "barque.service", text: include_str!("../../../../cluster-configs/barque.service") };
pub const NODE: Unit =
    Unit { name: "barque-agent.service", text: include_str!("../../../../cluster-configs/barque-agent.service") };

/// The test of sd_booted(3).
pub fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

impl Unit {
    fn path(&self) -> PathBuf {
        Path::new(UNIT_DIR).join(self.name)
    }

    /// Empty if systemd does not know it.
    pub async fn property(&self, name: &str) -> String {
        run("systemctl", &["show", "--value", "--property", name, self.name]).await.unwrap_or_default()
    }

    /// Writes the unit, unless the administrator has one, or a package has one for this binary.
    pub async fn install(&self) -> Result<(), Error> {
        run("systemctl", &["daemon-reload"]).await?;
        if self.path().exists() || self.property("UnitFileState").await == "enabled" {
            return Ok(());
        }
        let binary = permanent_binary()?;
        if !self.property("ExecStart").await.contains(&format!("path={binary} ")) {
            files::write(&self.path(), self.text.replace(BINARY, &binary).as_bytes())?;
            run("systemctl", &["daemon-reload"]).await?;
        }
        Ok(())
    }

    /// Starts it now and at boot. One that runs is not restarted.
    pub async fn start(&self) -> Result<(), Error> {
        run("systemctl", &["enable", "--now", self.name]).await?;
        Ok(())
    }

    /// Runs `change` while it is stopped. If it was running, it is started again, also after an error.
    pub async fn while_stopped(&self, change: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        if self.property("ActiveState").await == "inactive" {
            return change();
        }
        outln!("Restarting {}", self.name);
        run("systemctl", &["stop", self.name]).await?;
        let changed = change();
        run("systemctl", &["start", self.name]).await?;
        changed
    }

    /// Stops, disables and removes it, if it runs with this configuration file.
    pub async fn remove(&self, config: &Path) -> Result<(), Error> {
        if !is_running() || !self.property("ExecStart").await.split([' ', '=']).any(|word| Path::new(word) == config) {
            return Ok(());
        }
        run("systemctl", &["disable", "--now", self.name]).await?;
        // Fails if the unit has been unloaded, which clears its state too.
        let _ = run("systemctl", &["reset-failed", self.name]).await;
        if self.path().exists() {
            files::remove(&self.path())?;
        }
        run("systemctl", &["daemon-reload"]).await?;
        Ok(())
    }

    /// The end of its log.
    pub async fn journal(&self) -> String {
        run("journalctl", &["--unit", self.name, "--lines=12", "--output=cat", "--no-pager"]).await.unwrap_or_default()
    }
}

/// Whether a binary can stay where it is: in a system directory, under a name that needs no quoting in a unit.
fn is_permanent(path: &str) -> bool {
    ["/usr/bin/", "/usr/sbin/", "/usr/local/bin/", "/usr/local/sbin/", "/opt/"].iter().any(|dir| path.starts_with(dir))
        && path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+".contains(c))
}

/// The path of this program for a unit. From a download or build directory it is copied first.
fn permanent_binary() -> Result<String, Error> {
    let own = std::env::current_exe().map_err(Error::file("find", "this program"))?;
    if let Some(path) = own.to_str().filter(|path| is_permanent(path)) {
        return Ok(path.to_owned());
    }
    // Adding a role must not upgrade the other one.
    let target = Path::new(BINARY);
    if !(target.exists() && [MASTER, NODE].iter().any(|unit| unit.path().exists())) {
        let temporary = target.with_extension("new");
        let copy = || {
            target.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::copy(&own, &temporary)?;
            fs::set_permissions(&temporary, Permissions::from_mode(0o755))?;
            File::open(&temporary)?.sync_all()?;
            fs::rename(&temporary, target)
        };
        copy().map_err(Error::file("write", target))?;
        outln!("Copied {} to {BINARY}", own.display());
    }
    Ok(BINARY.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_name_only_binaries_that_stay() {
        assert!([MASTER, NODE].iter().all(|unit| unit.text.contains(&format!("\nExecStart={BINARY} "))));
        assert!(is_permanent("/usr/bin/barque") && is_permanent("/opt/barque-0.1/bin/barque"));
        for path in ["/tmp/barque", "/home/a/.cargo/bin/barque", "/opt/my tools/barque", "/opt/%h/barque"] {
            assert!(!is_permanent(path), "{path}");
        }
    }
}
