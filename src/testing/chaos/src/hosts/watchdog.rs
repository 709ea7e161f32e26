//! A host's emulated watchdog: a FIFO on the host that a thread outside it reads.
//!
//! It follows the kernel's rules for `/dev/watchdog` with magic close. It differs in that the
//! first byte starts it, not the `open`, that several processes may open it, and that it has no ioctls.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use nix::fcntl::OFlag;
use parking_lot::Mutex;

use super::process::{Holder, output};
use super::{BedError, Host};

/// The path of the watchdog on each host.
pub const WATCHDOG: &str = "/run/watchdog";
/// How long after its last ping a running watchdog powers its host off, unless the bed was given another time.
pub const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// The capacity of a FIFO, so that one read empties it.
const BUFFER_BYTES: usize = 65_536;

/// The state of a host's watchdog.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatchdogStatus {
    /// Whether it has been started and not stopped.
    pub running: bool,
    /// How often it has powered the host off.
    pub resets: u32,
}

/// What a read of the FIFO shows.
#[derive(Debug, Clone, Copy)]
enum Seen {
    /// Data, which ends in this byte.
    Wrote(u8),
    /// A writer, but no data.
    Open,
    /// No writer.
    Closed,
}

/// The kernel's rules. Times count from the host's boot.
#[derive(Debug, Default)]
struct Timer {
    deadline: Option<Duration>,
    open: bool,
    magic: bool,
}

impl Timer {
    fn note(&mut self, seen: Seen, now: Duration, timeout: Duration) {
        let pinged = Some(now + timeout);
        match seen {
            Seen::Wrote(last) => *self = Self { deadline: pinged, open: true, magic: last == b'V' },
            Seen::Open => self.open = true,
            Seen::Closed if self.open => {
                let stopped = self.magic || self.deadline.is_none();
                *self = Self { deadline: if stopped { None } else { pinged }, open: false, magic: false };
            }
            Seen::Closed => {}
        }
    }

    fn has_expired(&self, now: Duration) -> bool {
        self.deadline.is_some_and(|deadline| now >= deadline)
    }
}

/// The reading end of the FIFO, for one boot of a host.
pub struct Watchdog {
    fifo: File,
    pid: u32,
    timeout: Duration,
}

impl Watchdog {
    /// Opens a host's FIFO, which lets processes there open it for writing.
    pub fn open(host: &Host, timeout: Duration) -> Result<Self, BedError> {
        let path = host.path(WATCHDOG);
        let fifo = File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path);
        Ok(Self { fifo: fifo.map_err(BedError::io(&path))?, pid: host.pid(), timeout })
    }

    /// Watches until this boot ends. At a timeout it runs `disconnect` and drops `init`.
    #[allow(clippy::disallowed_methods, reason = "real processes take real time")]
    pub fn watch(
        mut self,
        init: &Weak<Mutex<Option<Holder>>>,
        status: &Arc<Mutex<WatchdogStatus>>,
        mut disconnect: Command,
    ) {
        let (booted, mut timer, mut buffer) = (Instant::now(), Timer::default(), vec![0; BUFFER_BYTES]);
        loop {
            std::thread::sleep(POLL);
            let Some(slot) = init.upgrade() else { break };
            let mut running = slot.lock();
            if running.as_ref().is_none_or(|holder| holder.pid != self.pid) {
                break;
            }
            // Taken before the reads, so that a stall of this thread overlooks no ping.
            let before = booted.elapsed();
            // The second read sees a close that follows the data.
            for _ in 0..2 {
                let seen = match self.fifo.read(&mut buffer) {
                    Ok(0) => Seen::Closed,
                    Ok(count) => Seen::Wrote(buffer[count - 1]),
                    Err(_) => Seen::Open,
                };
                timer.note(seen, booted.elapsed(), self.timeout);
            }
            status.lock().running = timer.deadline.is_some();
            if timer.has_expired(before) {
                status.lock().resets += 1;
                // If the link stays, it goes with the host's network namespace.
                let _ = output(&mut disconnect, "");
                *running = None;
                break;
            }
        }
        status.lock().running = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one event a second: a byte, `-` for an idle writer and ` ` for none. Returns the deadline in seconds.
    fn deadline(events: &str) -> Option<u64> {
        let mut timer = Timer::default();
        for (event, second) in events.bytes().zip(0..) {
            let seen = match event {
                b'-' => Seen::Open,
                b' ' => Seen::Closed,
                byte => Seen::Wrote(byte),
            };
            timer.note(seen, Duration::from_secs(second), WATCHDOG_TIMEOUT);
        }
        timer.deadline.map(|deadline| deadline.as_secs())
    }

    #[test]
    fn it_follows_the_rules_of_the_kernel() {
        assert_eq!(deadline(" -- "), None, "only a byte starts it");
        assert_eq!(deadline("x-x--"), Some(7), "any byte pings");
        assert_eq!(deadline("xV- "), None, "a magic close stops it");
        assert_eq!(deadline("xV--"), Some(6), "but not before the close");
        assert_eq!(deadline("x--   "), Some(8), "another close pings once");
        assert_eq!(deadline("Vx  "), Some(7), "a later byte revokes the magic");
        assert_eq!(deadline("V x"), Some(7), "it can be started again");
    }
}
