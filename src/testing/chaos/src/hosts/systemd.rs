//! Hosts whose first process is systemd, which also runs their Docker engine.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::process::{output, start_failed, wait_with_pause};
use super::{BedError, Host, docker};

/// The program that [`super::BedOptions::systemd`] needs.
pub const SYSTEMD: &str = "/lib/systemd/systemd";
const BOOT_TIMEOUT: Duration = Duration::from_mins(2);
/// Each attempt starts `systemctl`, which takes CPU time from the boot.
const BOOT_POLL: Duration = Duration::from_millis(250);

/// Appends the wrapper of the command that creates a host's namespaces.
pub fn append_holder(command: &mut Command, cgroup: &str, with_docker: bool) {
    command.args(["sh", "-c", r#"eval "$HOLDER""#, "holder", cgroup]);
    command.env("HOLDER", include_str!("systemd-holder.sh")).env("SYSTEMD_SCRIPT", include_str!("systemd.sh"));
    command.env("DOCKERD", with_docker.then(docker::program).unwrap_or_default());
}

/// Waits until all enabled units have started.
pub fn wait_for_boot(host: &Host, disk: &Path) -> Result<(), BedError> {
    let booted = || output(host.command("systemctl").args(["is-active", "multi-user.target"]), "").is_ok();
    if wait_with_pause(BOOT_TIMEOUT, BOOT_POLL, || !host.runs(host.pid()) || booted()) && booted() {
        return Ok(());
    }
    Err(start_failed("systemd", &disk.join("console.log")))
}
