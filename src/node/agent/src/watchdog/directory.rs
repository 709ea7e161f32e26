//! The files by which agent and holder communicate. They are in memory, so they
//! survive a crash of either process, but no reboot, and never wait for a disk.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::watchdog::Error;

const ROOT: &str = "/run/barque-fencing";
/// Written by the agent: the deadline in milliseconds since boot, or [`DISARM`].
const COMMAND: &str = "deadline";
const DISARM: &str = "disarm";
/// Written by the agent, only while the watchdog is disarmed.
const DEVICE: &str = "device.json";
/// Locked by the holder for as long as it lives.
pub(crate) const LOCK: &str = "lock";
/// Exists from before a holder opens the device until after the magic close.
pub(crate) const ENGAGED: &str = "engaged";
/// Exists from after a holder has opened the device until before the magic close.
pub(crate) const OPEN: &str = "open";
/// The last holder's standard error.
pub(crate) const LOG: &str = "log";

/// A watchdog that is ready to be opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Device {
    pub path: PathBuf,
    pub timeout: Duration,
}

/// What the holder is to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// Ping the device until this time by [`crate::watchdog::now`].
    PingUntil(Duration),
    /// Stop the device and exit.
    Disarm,
}

/// One agent's directory below `/run`. It is created by the first write.
#[derive(Debug, Clone)]
pub struct Directory(PathBuf);

impl Directory {
    /// The directory of the agent with this data directory.
    pub fn of(data_dir: &Path) -> Self {
        let data_dir = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned());
        Self(Path::new(ROOT).join(data_dir.strip_prefix("/").unwrap_or(&data_dir)))
    }

    /// The directory at a path.
    pub fn at(path: PathBuf) -> Self {
        Self(path)
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Replaces a file atomically.
    pub fn write(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let (path, staged) = (self.0.join(name), self.0.join(format!("{name}.new")));
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        let written = created.and_then(|()| fs::write(&staged, content)).and_then(|()| fs::rename(&staged, &path));
        written.map_err(Error::file("write", path))
    }

    /// Removes a file, if it exists.
    pub fn remove(&self, name: &str) -> Result<(), Error> {
        match fs::remove_file(self.0.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(Error::file("remove", self.0.join(name))),
        }
    }

    /// Whether a holder may have left the device running.
    pub fn is_engaged(&self) -> bool {
        self.has(ENGAGED)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    /// Whether a holder lives.
    pub(crate) fn is_locked(&self) -> bool {
        File::open(self.0.join(LOCK)).is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// `None` if there is none, or it cannot be read.
    pub(crate) fn command(&self) -> Option<Command> {
        match fs::read_to_string(self.0.join(COMMAND)).ok()?.as_str() {
            DISARM => Some(Command::Disarm),
            text => text.parse().ok().map(|millis| Command::PingUntil(Duration::from_millis(millis))),
        }
    }

    pub(crate) fn set_command(&self, command: Command) -> Result<(), Error> {
        let text = match command {
            Command::PingUntil(deadline) => deadline.as_millis().to_string(),
            Command::Disarm => DISARM.to_owned(),
        };
        if fs::read_to_string(self.0.join(COMMAND)).is_ok_and(|current| current == text) {
            return Ok(());
        }
        self.write(COMMAND, text.as_bytes())
    }

    pub(crate) fn device(&self) -> Result<Device, Error> {
        let path = self.0.join(DEVICE);
        let device = fs::read(&path).and_then(|text| serde_json::from_slice(&text).map_err(io::Error::from));
        device.map_err(Error::file("read", path))
    }

    pub(crate) fn set_device(&self, device: &Device) -> Result<(), Error> {
        let text = serde_json::to_vec(device).map_err(io::Error::from).map_err(Error::file("name", &device.path))?;
        self.write(DEVICE, &text)
    }
}
