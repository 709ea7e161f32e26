//! Data disks: ext4 images that `init.sh` mounts at a host's data directories. Disk faults hit nothing else.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Weak;

use parking_lot::Mutex;

use super::process::{Holder, append_script, output};
use super::{BedError, Host};

/// The data directory of a master.
pub const MASTER: &str = "/var/lib/barque";
/// That of an agent.
pub const AGENT: &str = "/var/lib/barque-agent";
/// That of Docker.
pub const DOCKER: &str = "/var/lib/docker";

/// A data disk of a running host.
pub struct DataDisk {
    image: PathBuf,
    directory: PathBuf,
    init: Weak<Mutex<Option<Holder>>>,
}

impl DataDisk {
    pub(super) fn new(host: &Host, disk: &Path, directory: &str, init: Weak<Mutex<Option<Holder>>>) -> Self {
        let image = disk.join(directory.trim_start_matches('/')).with_extension("img");
        Self { image, directory: host.path(directory), init }
    }

    /// Blocks all writes until [`Self::thaw`], or until the host loses power.
    pub fn freeze(&self) -> Result<(), BedError> {
        let freezer = Holder::start(&mut self.command("freeze"), "fsfreeze", &self.image.with_extension("log"))?;
        self.with_init(|init| init.freezers.push((self.directory.clone(), freezer)));
        Ok(())
    }

    pub fn thaw(&self) {
        self.with_init(|init| init.freezers.retain(|(directory, _)| *directory != self.directory));
    }

    pub fn set_full(&self, full: bool) -> Result<(), BedError> {
        output(&mut self.command(if full { "fill" } else { "free" }), "").map(drop)
    }

    /// Reports an error to ext4, which refuses writes until the next boot.
    pub fn abort(&self) -> Result<(), BedError> {
        output(&mut self.command("abort"), "").map(drop)
    }

    fn with_init(&self, change: impl FnOnce(&mut Holder)) {
        if let Some(slot) = self.init.upgrade()
            && let Some(init) = slot.lock().as_mut()
        {
            change(init);
        }
    }

    fn command(&self, action: &str) -> Command {
        let mut command = Command::new("env");
        append_script(&mut command, "disks", include_str!("disks.sh")).args([&self.image, &self.directory]).arg(action);
        command
    }
}
