//! The kernel's watchdog, as fencing uses it. See `docs/rfd/0017-fencing.md`.
//!
//! The agent's [`Supervisor`] leaves a [`Command`] in a [`Directory`] below `/run`, and a
//! process of its own, the holder ([`hold`]), carries it out. The design follows from these
//! rules of `drivers/watchdog/watchdog_dev.c`:
//!
//! - One process at a time can open a device, and opening starts it.
//! - Every write pings it.
//! - A close stops it only if the last write contained `V` (the *magic close*). Any other
//!   close, such as the death of the process, pings it once more and leaves it running.
//!
//! All functions block.

mod device;
mod directory;
mod holder;
mod options;
mod proof;
mod supervisor;
#[cfg(test)]
mod tests;
mod trial;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use nix::time::ClockId;

pub use self::device::{Unusable, check};
pub use self::directory::{Command, Directory};
pub use self::holder::{hold, protect_process};
pub use self::options::{FencingOptions, Watchdog};
pub use self::proof::Policy;
pub use self::supervisor::{Status, Supervisor, disarm};
pub use self::trial::{Survived, test_reset};

/// A program that uses [`Supervisor`] must call [`hold`] when started as `PROGRAM watchdog DIRECTORY`.
pub const SUBCOMMAND: &str = "watchdog";

/// Why the watchdog cannot be armed or disarmed. Each text is complete, because it ends up in events.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no suitable device.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// A file, device or program cannot be used.
    #[error("cannot {action} {}: {cause}", path.display())]
    File {
        /// What was tried.
        action: &'static str,
        /// With what.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The holder ended with this message.
    #[error("the watchdog process failed: {0}")]
    Holder(String),
    /// The holder hangs.
    #[error("the watchdog process does not respond")]
    Timeout,
}

impl Error {
    fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::File { action, path: path.into(), cause }
    }
}

/// The time since the machine booted, suspensions included. It is the same in all processes.
pub fn now() -> Duration {
    ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock").into()
}

#[expect(clippy::disallowed_methods, reason = "the holder has no async runtime, and polls files")]
fn pause(duration: Duration) {
    std::thread::sleep(duration);
}
