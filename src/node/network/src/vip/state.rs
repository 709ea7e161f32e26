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
/// A machine whose link is back listens this long before it attracts traffic: it may
/// have been replaced meanwhile. Longer than the time between two claims.
const LISTEN_TIME: Duration = Duration::from_millis(700);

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
    /// Whether it has no interface, or one without carrier.
    pub is_link_down: bool,
    /// When that last ended.
    recovered: Option<Instant>,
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

    pub fn observe_link(&mut self, is_up: bool, now: Instant) {
        if is_up && self.is_link_down {
            self.recovered = Some(now);
        }
        self.is_link_down = !is_up;
    }

    /// Whether the state of the link allows adding and announcing the address.
    pub fn may_take(&self, now: Instant) -> bool {
        !self.is_link_down && self.recovered.is_none_or(|at| now - at >= LISTEN_TIME)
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

    #[test]
    fn a_holder_whose_link_returns_listens_before_it_announces() {
        let now = Instant::now();
        let mut state = State { epoch: Some(7), ..State::default() };
        state.observe_link(true, now);
        assert!(state.may_take(now));
        state.observe_link(false, now);
        assert!(state.should_hold(now) && !state.may_take(now + CLAIM_TIMEOUT));
        state.observe_link(true, now);
        assert!(!state.may_take(now + crate::vip::CLAIM_PERIOD));
        state.observe_link(true, now + LISTEN_TIME);
        assert!(state.may_take(now + LISTEN_TIME));
    }
}
