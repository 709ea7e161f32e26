//! When the periodic loops of a replica run: with the first heartbeat after they are due. Heartbeats wake every master
//! twenty times a second anyway, and being woken is most of what an idle one does.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a loop waits for a heartbeat. Tokio looks at a timer up to 64 ms before its end, and a heartbeat
/// must come before that.
const SLACK: Duration = Duration::from_millis(125);
/// Loops with a shorter period have a timer of their own.
const MIN_SHARED_PERIOD: Duration = Duration::from_millis(100);

/// See the module's documentation.
pub(crate) struct Schedule {
    /// What periods are counted from.
    opened: Instant,
    /// The earliest time that a loop waits for.
    due: Mutex<Option<Instant>>,
    loops: Notify,
}

impl Schedule {
    pub fn new() -> Self {
        Self { opened: Instant::now(), due: Mutex::default(), loops: Notify::new() }
    }

    /// The next time that is a whole number of periods after the opening.
    pub fn next_multiple(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let over = (now - self.opened).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
        now + period.saturating_sub(Duration::from_nanos(over as u64))
    }

    /// Wakes the loops if one is due.
    pub fn run_due(&self, now: Instant) {
        if self.due.lock().take_if(|due| *due <= now).is_some() {
            self.loops.notify_waiters();
        }
    }

    /// Waits for the next multiple of a period.
    pub async fn tick(&self, period: Duration) {
        self.wait(self.next_multiple(period), period).await;
    }

    /// Ticks at once, and then at each multiple of a period. Work that outlasts one is followed by a tick at once.
    pub fn every(&self, period: Duration) -> Every<'_> {
        Every { schedule: self, period, next: self.opened }
    }

    async fn wait(&self, at: Instant, period: Duration) {
        if period < MIN_SHARED_PERIOD {
            return sleep_until(at).await;
        }
        let heartbeats = async {
            while Instant::now() < at {
                let woken = self.loops.notified();
                {
                    let mut due = self.due.lock();
                    *due = Some(due.map_or(at, |other| other.min(at)));
                }
                woken.await;
            }
        };
        let _ = timeout_at(at + SLACK, heartbeats).await;
    }
}

/// See [`Schedule::every`].
pub(crate) struct Every<'a> {
    schedule: &'a Schedule,
    period: Duration,
    next: Instant,
}

impl Every<'_> {
    pub async fn tick(&mut self) {
        self.schedule.wait(self.next, self.period).await;
        self.next = self.schedule.next_multiple(self.period);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_loop_runs_with_the_first_heartbeat_after_it_is_due_or_else_by_itself() {
        let schedule = Schedule::new();
        let (soon, period) = (Instant::now() + MIN_SHARED_PERIOD, Duration::from_secs(1));
        let mut early = pin!(schedule.wait(soon, period));
        let mut late = pin!(schedule.wait(soon + Duration::from_hours(1), period));
        let was_due = poll!(&mut early).is_ready();
        assert!(poll!(&mut late).is_pending());
        sleep_until(soon).await;
        schedule.run_due(Instant::now());
        assert!(was_due || poll!(&mut early).is_ready());
        assert!(poll!(&mut late).is_pending());
        assert_eq!(*schedule.due.lock(), Some(soon + Duration::from_hours(1)));

        let alone = schedule.tick(MIN_SHARED_PERIOD);
        tokio::time::timeout(Duration::from_mins(1), alone).await.expect("it needs no heartbeat");
    }
}
