//! Batches watch events under load. Waking a watcher costs a TLS record and a system
//! call however few events it sends, so a busy master wakes each once per window.
//!
//! A watcher's first wake-up in a window is never delayed, nor is any while the master has
//! had few. Windows are common to all watchers, so one timer tick wakes a thread's.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The longest that an event is held back.
const WINDOW: Duration = Duration::from_millis(10);
/// Wake-ups of all watchers in one window before any is delayed.
const FREE_WAKE_UPS: u32 = 32;

/// The wake-ups of one master's watchers.
#[derive(Default)]
pub(super) struct Pacer(Mutex<Option<Window>>);

#[derive(Clone, Copy)]
struct Window {
    end: Instant,
    wake_ups: u32,
}

impl Pacer {
    /// Until when a watcher waits that is woken `now`, and was last served at `previous`.
    pub(super) fn delay(&self, previous: Option<Instant>, now: Instant) -> Option<Instant> {
        let mut current = self.0.lock();
        let mut window = match *current {
            Some(window) if now < window.end => window,
            // Without a gap, so that watchers that waited for the end are served in this one.
            Some(window) if now < window.end + WINDOW => Window { end: window.end + WINDOW, wake_ups: 0 },
            _ => Window { end: now + WINDOW, wake_ups: 0 },
        };
        window.wake_ups += 1;
        *current = Some(window);
        let is_repeated = previous.is_some_and(|previous| previous + WINDOW >= window.end);
        (is_repeated && window.wake_ups > FREE_WAKE_UPS).then_some(window.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_wake_ups_on_a_busy_master_wait() {
        let (pacer, start) = (Pacer::default(), Instant::now());
        for _ in 0..FREE_WAKE_UPS {
            assert_eq!(pacer.delay(Some(start), start), None);
        }
        let (later, end) = (start + WINDOW / 2, start + WINDOW);
        assert_eq!(pacer.delay(Some(start), later), Some(end));
        assert_eq!(pacer.delay(None, later), None);
        assert_eq!(pacer.delay(Some(end), end), None, "the load has passed");
        for _ in 0..2 * FREE_WAKE_UPS {
            assert_eq!(pacer.delay(Some(later), end), None, "its first in this window");
        }
        assert_eq!(pacer.delay(Some(end), end), Some(end + WINDOW));
    }
}
