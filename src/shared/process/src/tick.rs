//! One tick for the periodic checks of a runtime. Waking a thread costs more than most checks do, so those that are
//! due at about the same time run together.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, Sleep, sleep_until};

/// Tokio's timer wheel has coarse slots of 64 ms, counted from the runtime's start. A timer that does not end at the
/// start of one wakes a thread twice.
const TICK: Duration = Duration::from_millis(256);

thread_local! {
    static FIRST_TICK: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Builds a runtime that has a tick. The calling thread joins the first one that it builds, for `block_on`.
pub fn runtime(builder: &mut Builder) -> io::Result<Runtime> {
    let first = Instant::now();
    FIRST_TICK.set(FIRST_TICK.get().or(Some(first)));
    builder.enable_all().on_thread_start(move || FIRST_TICK.set(Some(first))).build()
}

/// The tick that is nearest to the end of a period that begins now, so up to 128 ms early or late. A check that
/// takes less than that keeps its rate. In a runtime without a tick, the period is exact.
#[must_use]
pub fn after(period: Duration) -> Instant {
    let exact = Instant::now() + period;
    FIRST_TICK.get().filter(|_| period > TICK / 2).map_or(exact, |first| tick_until(first, exact + TICK / 2))
}

/// Sleeps until [`after`].
pub fn sleep(period: Duration) -> Sleep {
    sleep_until(after(period))
}

/// The end of a pause that must not be cut short; `None` if no clock reaches it. Whole seconds are taken for a period,
/// and last until the next tick. Any other pause is the time until a deadline, and exact.
#[must_use]
pub fn not_before(pause: Duration) -> Option<Instant> {
    let exact = Instant::now().checked_add(pause)?;
    let is_period = pause.as_secs() > 0 && pause.subsec_nanos() == 0;
    let Some(first) = FIRST_TICK.get().filter(|_| is_period) else { return Some(exact) };
    Some(tick_until(first, exact.checked_add(TICK)?))
}

/// The last tick that is not after `latest`.
fn tick_until(first: Instant, latest: Instant) -> Instant {
    latest - Duration::from_nanos(((latest - first).as_nanos() % TICK.as_nanos()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out a controller that is woken just before its own deadline, and then waits for another period.
    #[test]
    fn a_pause_is_never_cut_short_and_a_deadline_stays_exact() {
        for offset in [0, 20, 100, 250].map(Duration::from_millis) {
            let first = Instant::now() - offset;
            FIRST_TICK.set(Some(first));
            let (period, deadline, before) = (Duration::from_mins(1), Duration::from_millis(1001), Instant::now());
            let (at, exact, now) = (not_before(period).unwrap(), not_before(deadline).unwrap(), Instant::now());
            assert!((before + period..=now + period + TICK).contains(&at));
            assert!((at - first).as_nanos().is_multiple_of(TICK.as_nanos()));
            assert!((before + deadline..=now + deadline).contains(&exact));
        }
        assert_eq!(not_before(Duration::from_secs(u64::MAX)), None);
    }

    #[test]
    fn a_period_ends_at_the_nearest_tick() {
        let (first, ms) = (Instant::now(), Duration::from_millis);
        for (exact, expected) in [(253, 256), (300, 256), (1100, 1024), (1200, 1280)] {
            assert_eq!(tick_until(first, first + ms(exact) + TICK / 2), first + ms(expected), "{exact}");
        }
    }

    #[test]
    fn all_threads_of_a_runtime_have_the_same_tick() {
        let runtime = runtime(Builder::new_multi_thread().worker_threads(1)).unwrap();
        let of_worker = runtime.block_on(runtime.spawn(async { after(Duration::from_secs(1)) })).unwrap();
        let later = after(Duration::from_secs(2));
        assert!((later - of_worker).as_nanos().is_multiple_of(TICK.as_nanos()));
    }
}
