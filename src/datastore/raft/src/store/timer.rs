//! The timer of a leader's heartbeats. Tokio's own wakes a thread twice for most pauses of 50 ms: at the end of a slot
//! of its timer wheel, and again when the pause is over. The kernel's wakes it once.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd, RawFd};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use crate::peers::wire::Wiring;

struct Descriptor(TimerFd);

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

/// See the module's documentation. Without the kernel's timer it uses Tokio's.
pub(crate) struct HeartbeatTimer(Option<AsyncFd<Descriptor>>);

impl HeartbeatTimer {
    /// Another network than TCP may be simulated, and then so is the clock.
    pub fn new(wiring: &Wiring) -> Self {
        match wiring {
            Wiring::Tls(_) => Self(open().inspect_err(|error| debug!(%error, "cannot create a timerfd")).ok()),
            Wiring::Other(_) => Self(None),
        }
    }

    pub async fn sleep_until(&self, at: Instant) {
        if let Some(timer) = &self.0 {
            match wait(timer, at).await {
                Ok(()) => return,
                Err(error) => debug!(%error, "waiting for a timerfd failed"),
            }
        }
        sleep_until(at).await;
    }
}

#[expect(deprecated, reason = "the successor is unsafe; its condition holds, since `Descriptor` owns one descriptor")]
fn open() -> io::Result<AsyncFd<Descriptor>> {
    let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
    AsyncFd::with_interest(Descriptor(timer), Interest::READABLE)
}

/// The timer is never read: setting it clears its count. An earlier wait that was dropped may have left it ready.
async fn wait(timer: &AsyncFd<Descriptor>, at: Instant) -> io::Result<()> {
    loop {
        let left = at.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }
        timer.get_ref().0.set(Expiration::OneShot(left.into()), TimerSetTimeFlags::empty())?;
        timer.readable().await?.clear_ready();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_wait_is_never_early_also_after_one_that_was_dropped() {
        let (timer, pause) = (open().unwrap(), Duration::from_millis(5));
        for _ in 0..3 {
            let _ = wait(&timer, Instant::now() + pause).now_or_never();
            tokio::time::sleep(2 * pause).await;
            let at = Instant::now() + pause;
            tokio::time::timeout(Duration::from_mins(1), wait(&timer, at)).await.unwrap().unwrap();
            assert!(Instant::now() >= at);
        }
    }
}
