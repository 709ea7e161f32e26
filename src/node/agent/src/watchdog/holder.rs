//! The process that has the device open. It only reads a file in memory and a clock,
//! and logs nothing, so that nothing but its deadline keeps it from pinging.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use nix::libc;
use nix::sys::mman::{MlockAllFlags, mlockall};

use crate::watchdog::directory::{Command, Directory, ENGAGED, LOCK, OPEN};
use crate::watchdog::{Error, now, pause};

const POLL: Duration = Duration::from_millis(50);
const PING_PERIOD: Duration = Duration::from_millis(500);
/// How long the lock or the device may be busy, with a predecessor that is dying or an agent that probes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
pub(crate) const PING: &[u8] = b".";
pub(crate) const MAGIC_CLOSE: &[u8] = b"V";

/// Decides when to ping. Pure.
#[derive(Default)]
struct Pinger {
    deadline: Duration,
    next: Duration,
    expired: bool,
}

impl Pinger {
    /// `deadline` is `None` if it could not be read, which extends nothing.
    fn is_due(&mut self, deadline: Option<Duration>, now: Duration) -> bool {
        self.deadline = deadline.unwrap_or(self.deadline);
        self.expired |= now >= self.deadline;
        let is_due = !self.expired && now >= self.next;
        if is_due {
            self.next = now + PING_PERIOD;
        }
        is_due
    }
}

/// Shields this process from the agent's terminal, from load and from a shortage of memory, as far as it may.
pub fn protect_process() {
    let _ = nix::unistd::setsid();
    let _ = nix::sys::prctl::set_name(c"barque-watchdog");
    let _ = rustix::process::setpriority_process(None, -20);
    let _ = std::fs::write("/proc/self/oom_score_adj", "-1000");
    // Only the pages that it touches: the binary is large.
    let _ = mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT));
}

/// Carries out the directory's commands until the watchdog is disarmed. Returns at once if
/// another holder does that, or if there is nothing to do.
pub fn hold(directory: &Directory) -> Result<(), Error> {
    let lock = directory.path().join(LOCK);
    let lock = File::create(&lock).map_err(Error::file("create", &lock))?;
    if retry(|| lock.try_lock().map_err(io::Error::from)).is_err() {
        return Ok(());
    }
    let deadline = match directory.command() {
        Some(Command::PingUntil(deadline)) if now() < deadline => deadline,
        Some(Command::Disarm) if directory.is_engaged() => Duration::ZERO,
        // The close of a holder that came after the deadline would postpone the reset.
        _ => return Ok(()),
    };
    let path = directory.device()?.path;
    directory.write(ENGAGED, b"")?;
    // Without O_NONBLOCK, a FIFO that nobody reads would block.
    let opened = retry(|| File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&path));
    let mut device = match opened {
        Ok(device) => device,
        Err(error) => {
            // It is gone, or someone else's now.
            directory.remove(OPEN)?;
            directory.remove(ENGAGED)?;
            return Err(Error::file("open", path)(error));
        }
    };
    // Without this file the agent times out and disarms.
    let _ = directory.write(OPEN, b"");
    let mut pinger = Pinger { deadline, ..Pinger::default() };
    loop {
        let deadline = match directory.command() {
            Some(Command::Disarm) => break,
            Some(Command::PingUntil(deadline)) => Some(deadline),
            None => None,
        };
        // Nothing may come between the clock and the write.
        if pinger.is_due(deadline, now()) {
            device.write_all(PING).map_err(Error::file("ping", &path))?;
        }
        pause(POLL);
    }
    let unmarked = directory.remove(OPEN);
    device.write_all(MAGIC_CLOSE).map_err(Error::file("stop", &path))?;
    drop(device);
    unmarked.and_then(|()| directory.remove(ENGAGED))
}

fn retry<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let until = now() + BUSY_TIMEOUT;
    loop {
        match attempt() {
            Err(_) if now() < until => pause(POLL),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each step of a deadline and a time, both in milliseconds, whether it pings.
    fn pings<const N: usize>(steps: [(Option<u64>, u64); N]) -> [bool; N] {
        let mut pinger = Pinger::default();
        steps.map(|(deadline, now)| pinger.is_due(deadline.map(Duration::from_millis), Duration::from_millis(now)))
    }

    #[test]
    fn pings_come_twice_a_second_while_the_deadline_is_extended() {
        let steps = [(Some(900), 0), (Some(900), 499), (Some(900), 500), (Some(2000), 1000)];
        assert_eq!(pings(steps), [true, false, true, true]);
    }

    #[test]
    fn an_unreadable_deadline_extends_nothing() {
        assert_eq!(pings([(Some(1000), 0), (None, 500), (None, 1000)]), [true, true, false]);
    }

    #[test]
    fn a_passed_deadline_is_final() {
        assert_eq!(pings([(Some(1000), 0), (Some(1000), 1000), (Some(9000), 2000)]), [true, false, false]);
    }
}
