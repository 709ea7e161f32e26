//! When a machine holds and announces one virtual IP. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// A machine that gave way takes its address back after this long without the
/// other's claim. So a forged or outdated claim has no lasting effect.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
/// Between announcements of an address that nobody contests.
const ANNOUNCE_PERIOD: Duration = Duration::from_secs(5);
/// The same after a move. Switches limit the rate of ARP.
const CONTESTED_PERIOD: Duration = Duration::from_secs(1);

/// The epoch of a holder that asks to be replaced. Every other claim beats it.
pub const RESIGNING: u64 = 0;

#[derive(Debug, Default)]
pub struct State {
    /// Set if the address is assigned to this machine.
    pub epoch: Option<u64>,
    /// The highest recent claim of another machine.
    rival: Option<(u64, Instant)>,
    /// When another machine last claimed the address, and with which epoch.
    pub heard: Option<(u64, Instant)>,
    /// When this machine took it.
    pub taken: Option<Instant>,
    announced: Option<Instant>,
}

impl State {
    pub fn hear(&mut self, epoch: u64, now: Instant) {
        self.heard = Some((epoch, now));
        if self.rival.is_none_or(|(highest, at)| epoch >= highest || now - at >= CLAIM_TIMEOUT) {
            self.rival = Some((epoch, now));
        }
    }

    pub fn should_hold(&self, now: Instant) -> bool {
        self.epoch.is_some_and(|own| self.rival.is_none_or(|(other, at)| other <= own || now - at >= CLAIM_TIMEOUT))
    }

    /// Whether an announcement is due. They are frequent while a former holder's
    /// kernel may still answer, which is for the address's `lifetime`.
    pub fn announce(&mut self, lifetime: Duration, now: Instant) -> bool {
        let contested = self.taken.max(self.heard.map(|it| it.1)).is_some_and(|at| now - at < lifetime);
        let period = if contested { CONTESTED_PERIOD } else { ANNOUNCE_PERIOD };
        let due = self.announced < self.taken || self.announced.is_none_or(|at| now - at >= period);
        if due {
            self.announced = Some(now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_assignment_wins_for_as_long_as_it_is_claimed() {
        let now = Instant::now();
        let mut state = State { epoch: Some(7), ..State::default() };
        state.hear(6, now);
        assert!(state.should_hold(now));
        state.hear(8, now);
        state.hear(6, now);
        assert!(!state.should_hold(now), "a third machine's claim does not hide the winner's");
        assert!(state.should_hold(now + CLAIM_TIMEOUT));
        state.epoch = Some(9);
        assert!(state.should_hold(now), "assigned again");
    }
}
