//! How a witness stands for election: only after the others have had their
//! time. It may be the only one that has an entry which the others need, so
//! it must be able to lead; but it has nothing to serve, so it hands over as
//! soon as somebody else has caught up (see [`crate::store::steward`]).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::info;

use crate::election::timeouts::Timeouts;
use crate::store::Core;

/// The others' time, in leases.
const PATIENCE: u32 = 3;

/// When a leader was last heard of.
#[derive(Debug)]
pub(crate) struct Heard(Mutex<Instant>);

impl Default for Heard {
    fn default() -> Self {
        Self(Mutex::new(Instant::now()))
    }
}

impl Heard {
    pub fn now(&self) {
        *self.0.lock() = Instant::now();
    }

    fn ago(&self) -> Duration {
        self.0.lock().elapsed()
    }
}

/// Whether a witness whose election timer has run out campaigns now. If so, the
/// others have their time again afterwards.
pub(crate) fn takes_turn(core: &Core, timeouts: &Timeouts, jitter: f64) -> bool {
    let lease = core.election_timer().full_lease(timeouts);
    let wait = lease * PATIENCE + timeouts.request(timeouts.heartbeat).mul_f64(jitter);
    if core.heard.ago() < wait {
        return false;
    }
    info!("no heartbeat from a leader; starting an election");
    core.heard.now();
    true
}
