//! Losing disks, and the offline commands that bring a cluster back.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use barque_tests::process;

use super::Cluster;
use crate::failure::Harness;

impl Cluster {
    /// How many masters may fail without costing the quorum.
    pub fn minority(&self) -> usize {
        (self.masters().len() - 1) / 2
    }

    /// Kills masters at once and empties their disks.
    ///
    /// # Errors
    /// When a process cannot be waited for, or has no simulated disk.
    pub async fn wipe(&mut self, names: &[String]) -> Harness<()> {
        self.kill(names)?;
        for name in names {
            let disk = self.disk(name).ok_or_else(|| format!("{name} has no simulated disk"))?;
            disk.released().await;
            disk.wipe();
        }
        Ok(())
    }

    /// Runs `barque restore` on a stopped master.
    ///
    /// # Errors
    /// When it refuses; that is a finding, not a fault of the harness.
    pub async fn restore(&self, name: &str, backup: &Path) -> Result<(), String> {
        self.offline(name, "restore", &[OsStr::new("--set-aside"), OsStr::new("--from"), backup.as_os_str()]).await
    }

    /// Runs `barque recover` on a stopped master.
    ///
    /// # Errors
    /// As [`Self::restore`].
    pub async fn recover(&self, name: &str) -> Result<(), String> {
        self.offline(name, "recover", &[]).await
    }

    async fn offline(&self, name: &str, subcommand: &str, arguments: &[&OsStr]) -> Result<(), String> {
        let mut command = tokio::process::Command::from(self.inside(&self.members[self.index(name)], subcommand));
        command.args(arguments);
        let output = process::run(command, b"", Duration::from_mins(1)).await?;
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }
}
