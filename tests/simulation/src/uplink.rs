//! A machine's uplink of limited bandwidth. The bytes of one connection leave in the order in which they were
//! written, as in TCP, and the connections that have bytes waiting share the rate equally.
//!
//! It is a fluid model: there are no packets, and what has left is computed whenever somebody looks.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// What this machine has sent on one connection, in bytes.
struct Flow {
    written: u64,
    transmitted: f64,
    closed: CancellationToken,
}

impl Flow {
    fn backlog(&self) -> f64 {
        self.written as f64 - self.transmitted
    }
}

/// See the module's documentation. Time is an argument.
pub struct Uplink {
    /// Infinite without a limit.
    bytes_per_second: f64,
    /// By the connection's id.
    flows: BTreeMap<u64, Flow>,
    updated: Instant,
}

impl Uplink {
    /// An uplink without a limit.
    pub fn new(now: Instant) -> Self {
        Self { bytes_per_second: f64::INFINITY, flows: BTreeMap::new(), updated: now }
    }

    /// Sets or lifts the limit.
    pub fn limit(&mut self, kbit_per_second: Option<u64>, now: Instant) {
        self.advance(now);
        self.bytes_per_second = kbit_per_second.map_or(f64::INFINITY, |kbit| kbit as f64 * 1000.0 / 8.0);
    }

    /// Queues bytes behind all others of a connection, and returns the offset of their end.
    /// What is still queued when the connection is `closed` is dropped.
    pub fn write(&mut self, connection: u64, closed: &CancellationToken, bytes: usize, now: Instant) -> u64 {
        self.advance(now);
        let idle = || Flow { written: 0, transmitted: 0.0, closed: closed.clone() };
        let flow = self.flows.entry(connection).or_insert_with(idle);
        flow.written += bytes as u64;
        flow.written
    }

    /// How long until a connection's bytes before an offset have left, if nothing else changes. `None` once they have.
    pub fn time_until(&mut self, connection: u64, offset: u64, now: Instant) -> Option<Duration> {
        self.advance(now);
        let missing = offset as f64 - self.flows.get(&connection)?.transmitted;
        // Meanwhile, every other connection sends as much, or all that it has.
        let total: f64 = self.flows.values().map(|flow| flow.backlog().min(missing)).sum();
        (missing >= 0.5).then(|| Duration::from_secs_f64(total / self.bytes_per_second))
    }

    fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(std::mem::replace(&mut self.updated, now));
        self.flows.retain(|_, flow| !flow.closed.is_cancelled());
        let is_limited = self.bytes_per_second.is_finite();
        let mut budget = if is_limited { self.bytes_per_second * elapsed.as_secs_f64() } else { f64::INFINITY };
        // The shortest queues come first, so that the others get what those leave of their shares.
        let mut busy: Vec<&mut Flow> = self.flows.values_mut().filter(|flow| flow.backlog() > 0.0).collect();
        busy.sort_by(|one, other| one.backlog().total_cmp(&other.backlog()));
        let count = busy.len();
        for (served, flow) in busy.into_iter().enumerate() {
            let share = flow.backlog().min(budget / (count - served) as f64);
            flow.transmitted += share;
            budget -= share;
        }
    }
}
