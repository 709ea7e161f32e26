//! Whether this master is short of CPU time. Time is an argument.

use std::time::Duration;

use tokio::time::Instant;

use crate::measure::Delays;

/// Up to this limit, a burst of work stops the process for longer than a default election timeout.
const LOW_MILLICORES: u64 = 250;
/// One delay counts for no more: a single pause of the machine is no shortage.
const MAX_DELAY: Duration = Duration::from_millis(500);
/// Recent delays that add up to this are a shortage.
const STARVED: Duration = Duration::from_secs(3);

/// What a leader knows of a voter's CPU time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CpuTime {
    /// It has not described itself yet.
    Unknown,
    Enough,
    /// The cause may be the work of leading, or a load that all masters share.
    Short,
    /// Short under a low limit, whoever leads. A peer reports this as `Short`.
    Limited,
}

#[derive(Debug, Default)]
pub(crate) struct Cpu {
    pub limit_millicores: Option<u64>,
    /// How late Raft's timer has fired.
    pub delays: Delays,
}

impl Cpu {
    /// A low limit counts before it is felt: a follower stays below one that it would exceed as the leader.
    pub fn is_short(&self, now: Instant) -> bool {
        self.time(now) != CpuTime::Enough
    }

    pub fn time(&self, now: Instant) -> CpuTime {
        if self.limit_millicores.is_some_and(|limit| limit <= LOW_MILLICORES) {
            CpuTime::Limited
        } else if self.delays.recent(now).map(|delay| delay.min(MAX_DELAY)).sum::<Duration>() >= STARVED {
            CpuTime::Short
        } else {
            CpuTime::Enough
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_limit_or_repeated_delays_are_a_shortage_and_one_pause_is_not() {
        let (mut cpu, now) = (Cpu { limit_millicores: Some(1000), ..Cpu::default() }, Instant::now());
        let later = now + Duration::from_secs(20);
        cpu.delays.note(now, Duration::from_secs(30));
        assert!(!cpu.is_short(now));
        for _ in 0..30 {
            cpu.delays.note(now, Duration::from_millis(90));
        }
        assert_eq!([cpu.time(now), cpu.time(later)], [CpuTime::Short, CpuTime::Enough]);
        cpu.limit_millicores = Some(100);
        assert!(cpu.is_short(later) && cpu.time(now) == CpuTime::Limited);
    }
}
