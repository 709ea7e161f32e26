//! Lets Raft sleep while nothing can be due.
//!
//! By itself it looks at its timers five times in each period of heartbeats, and
//! being woken for that is most of what an idle master does. But a leader has only
//! one timer, for heartbeats, which is kept here; and a follower's cannot run out
//! while it hears of its leader. So Raft ticks only on a master that misses one.
//! `tests/it/ticks.rs` checks what this assumes of openraft.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};

use crate::store::Core;

impl Core {
    /// The next time that is a whole number of periods after the opening. Loops that
    /// sleep until then are woken together.
    pub(super) fn next_multiple(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let over = (now - self.opened).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
        now + period.saturating_sub(Duration::from_nanos(over as u64))
    }

    /// Ticks at once, and then at each [`Core::next_multiple`].
    pub(super) fn every(&self, period: Duration) -> Interval {
        let mut interval = interval_at(self.opened, period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        interval
    }
}

/// Runs until Raft has stopped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut server = core.raft.server_metrics();
    loop {
        let leads = server.borrow_watched().state == ServerState::Leader;
        let now = Instant::now();
        // No election is due sooner after a message of the leader.
        let missed_at = core.followed.lock().map_or(now, |heard| heard + core.timings.election_min);
        let misses_leader = !leads && missed_at <= now;
        core.raft.runtime_config().tick(misses_leader);
        if leads && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let next = if leads || misses_leader { core.next_multiple(core.timings.heartbeat) } else { missed_at };
        tokio::select! {
            () = sleep_until(next) => {}
            changed = server.changed() => if changed.is_err() {
                return;
            },
        }
    }
}
