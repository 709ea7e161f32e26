//! How often a command polls, and how often it retries a conflict.
//!
//! The caller keeps its own timeout. [`Remote`](crate::remote::Remote) retries each single request.

use std::time::Duration;

/// The pauses of one wait. Within its bounds, each is an eighth of the wait so far, so polling adds little to it.
#[derive(Debug)]
pub struct Pace {
    min: Duration,
    max: Duration,
    paused: Duration,
}

impl Pace {
    /// Retries of an update that conflicts with other writes. Each reads the object again, so it needs no pause.
    pub const MAX_CONFLICTS: usize = 20;

    /// The usual pace: quick at first, then twice a second.
    pub fn quick() -> Self {
        Self::between(Duration::from_millis(100), Duration::from_millis(500))
    }

    /// For rounds that write, print, or are expensive for the masters.
    pub fn slow() -> Self {
        Self::between(Duration::from_secs(1), Duration::from_secs(1))
    }

    /// For a person's approval, which many machines may wait for at once.
    pub fn for_approval() -> Self {
        Self::between(Duration::from_secs(1), Duration::from_secs(2))
    }

    fn between(min: Duration, max: Duration) -> Self {
        Self { min, max, paused: Duration::ZERO }
    }

    /// Sleeps until the next round.
    pub async fn pause(&mut self) {
        tokio::time::sleep(self.advance()).await;
    }

    /// The sum of the pauses so far, for a timeout that slow requests must not use up.
    pub fn paused(&self) -> Duration {
        self.paused
    }

    fn advance(&mut self) -> Duration {
        let pause = (self.paused / 8).clamp(self.min, self.max);
        self.paused += pause;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_cap_and_add_up() {
        for (mut pace, expected) in [
            (Pace::quick(), [100, 112, 500]),
            (Pace::slow(), [1_000; 3]),
            (Pace::for_approval(), [1_000, 1_125, 2_000]),
        ] {
            let pauses: Vec<_> = (0..30).map(|_| pace.advance()).collect();
            assert_eq!([0, 9, 29].map(|round| pauses[round].as_millis()), expected);
            assert_eq!(pace.paused(), pauses.iter().sum::<Duration>());
        }
    }

    #[tokio::test]
    async fn the_first_pause_sleeps_too() {
        let started = tokio::time::Instant::now();
        Pace::quick().pause().await;
        assert!(started.elapsed() >= Duration::from_millis(100));
    }
}
