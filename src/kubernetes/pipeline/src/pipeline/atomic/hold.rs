//! Lets an atomic apply overtake the controllers of its workloads.
//!
//! Each workload's revision is a precondition of the apply, and during a rollout its status
//! changes faster than the request can be planned. A request that has lost this race stores a
//! *hold*, and controllers delay their writes to those workloads until it has committed. The hold
//! is a record because the controllers may run on another master.
//!
//! A hold affects only timing: the preconditions still decide. It delays a write instead of
//! refusing it, because repeated refusals would grow the controller's backoff to a minute.

use std::time::Duration;

use barque_store::tables::{Table, registry};
use barque_store::{Key, Op, Record, RequestId, Snapshot, Txn, View};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::{Item, addresses};
use crate::pipeline::Pipeline;
use crate::pipeline::releases::WORKLOADS;

const HOLDS: Table<Held> = Table::new(registry::APPLY_HOLDS);
/// How long a hold lasts, and the longest delay of one write.
const DURATION: Duration = Duration::from_secs(2);
const DURATION_MS: i64 = DURATION.as_millis() as i64;
const MAX_HOLDS_PER_REQUEST: usize = 3;
/// Delays are granted for this long at a time, to all writes together.
const SLOT: Duration = Duration::from_millis(100);
/// In the long run, writes are delayed for a quarter of the time.
const SLOT_COST: Duration = Duration::from_millis(400);
/// Allows 10 s of delays in a row.
const MAX_DEBT: Duration = Duration::from_secs(30);

/// Limits the time in which any write is delayed. A delayed write occupies a worker of its controller,
/// so one user's requests with many workloads could otherwise stall everybody's rollouts.
#[derive(Default)]
pub(in crate::pipeline) struct DelayBudget(Mutex<Option<Spent>>);

#[derive(Clone, Copy)]
struct Spent {
    slot_end: Instant,
    repaid_at: Instant,
}

impl DelayBudget {
    /// Until when a write may be delayed before it asks again, or `None` if the budget is spent.
    fn grant(&self, now: Instant) -> Option<Instant> {
        let mut spent = self.0.lock();
        let Spent { slot_end, repaid_at } = spent.unwrap_or(Spent { slot_end: now, repaid_at: now });
        if now < slot_end {
            return Some(slot_end);
        }
        if repaid_at > now + MAX_DEBT {
            return None;
        }
        *spent = Some(Spent { slot_end: now + SLOT, repaid_at: repaid_at.max(now) + SLOT_COST });
        Some(now + SLOT)
    }
}

#[derive(Serialize, Deserialize)]
struct Held {
    /// Unix time in milliseconds.
    until: i64,
    keys: Vec<Key>,
}

impl Held {
    /// One that ends much later than a new one would comes from a master whose clock is ahead.
    fn is_in_force(&self, now_ms: i64) -> bool {
        (1..=2 * DURATION_MS).contains(&self.until.saturating_sub(now_ms))
    }
}

/// How much longer an object is held, if it is.
fn held_for(snapshot: &Snapshot, key: &Key, now_ms: i64) -> Option<Duration> {
    // Without its end, a hold would delay writes for good. The next one deletes it.
    let decode = |record: &Record| HOLDS.decode(record).inspect_err(|error| warn!(%error, "ignoring a hold")).ok();
    let holds = HOLDS.records(snapshot).filter_map(|record| decode(record));
    let holds = holds.filter(|held| held.is_in_force(now_ms) && held.keys.contains(key));
    holds.map(|held| Duration::from_millis(held.until.abs_diff(now_ms))).max()
}

/// Waits until no hold covers the object, for at most [`DURATION`] and as long as the budget lasts.
async fn await_release(view: &View, budget: &DelayBudget, key: &Key, now_ms: impl Fn() -> i64) {
    // Nearly every write ends here, without the lock that a subscription takes.
    if held_for(&view.snapshot(), key, now_ms()).is_none() {
        return;
    }
    let (mut changes, end) = (view.subscribe_to(&[HOLDS.resource()]), Instant::now() + DURATION);
    loop {
        let now = Instant::now();
        let Some(left) = held_for(&view.snapshot(), key, now_ms()).filter(|_| now < end) else { return };
        let Some(slot_end) = budget.grant(now) else { return };
        if let Ok(Err(_)) = timeout_at(end.min(slot_end).min(now + left), changes.changed()).await {
            return;
        }
    }
}

/// The holds that requests which never committed have left behind.
fn expired(snapshot: &Snapshot, now_ms: i64) -> Vec<Op> {
    HOLDS
        .records(snapshot)
        .filter(|record| !HOLDS.decode(record).is_ok_and(|held| held.is_in_force(now_ms)))
        .map(|record| Op::Delete(record.key().clone()))
        .collect()
}

/// The holds of one request.
#[derive(Default)]
pub(super) struct Hold {
    /// The latest one's record and end.
    latest: Option<(Key, Instant)>,
    taken: usize,
}

impl Hold {
    /// Holds the request's workloads if it was one of them that changed under the request.
    pub(super) async fn lost(&mut self, pipeline: &Pipeline, lost: &Key, items: &[Item], deadline: Instant) {
        let is_workload = |key: &Key| WORKLOADS.contains(&&*key.resource);
        let now = Instant::now();
        let is_holding = self.latest.as_ref().is_some_and(|(_, end)| now < *end);
        if !is_workload(lost) || is_holding || self.taken >= MAX_HOLDS_PER_REQUEST || now >= deadline {
            return;
        }
        let now_ms = pipeline.world.now().as_millisecond();
        let keys = addresses(items).map(|address| &address.key).filter(|key| is_workload(key)).cloned().collect();
        let key = HOLDS.key(&pipeline.world.new_uid());
        let mut ops = expired(&pipeline.store.view().snapshot(), now_ms);
        ops.push(HOLDS.put(&key.object.name, &Held { until: now_ms + DURATION_MS, keys }));
        self.latest = Some((key, now + DURATION));
        self.taken += 1;
        let request_id = RequestId(pipeline.world.new_request_id());
        let txn = Txn { request_id, actor_term: None, preconditions: Vec::new(), ops };
        // Without the hold the request is only slower, and its own proposal reports a failing store.
        let _ = pipeline.quorum.propose(&*pipeline.store, txn, DURATION.min(deadline - now)).await;
    }

    /// The op that ends the hold, for the request's own transaction.
    pub(super) fn release(&self) -> Option<Op> {
        self.latest.as_ref().map(|(key, _)| Op::Delete(key.clone()))
    }
}

impl Pipeline {
    /// Delays a controller's write while an apply holds its object.
    pub(in crate::pipeline) async fn await_holds(&self, storage: &str, namespace: &str, name: &str) {
        if !WORKLOADS.contains(&storage) {
            return;
        }
        let key = Key::new(storage, namespace, name);
        await_release(self.store.view(), &self.delay_budget, &key, || self.world.now().as_millisecond()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use barque_store::{MemoryStore, Store};
    use futures::FutureExt;

    use super::*;

    const STEP: Duration = Duration::from_millis(20);

    /// Keeps out: polling, which would notice the release only after a timer.
    #[tokio::test]
    async fn a_delayed_write_goes_on_with_the_revision_that_ends_the_hold() {
        let (store, budget) = (MemoryStore::default(), DelayBudget::default());
        let (web, hold) = (Key::new("deployments.apps", "shop", "web"), HOLDS.key("a"));
        let txn =
            |id, op| Txn { request_id: RequestId(id), actor_term: None, preconditions: Vec::new(), ops: vec![op] };
        let put = HOLDS.put(&hold.object.name, &Held { until: DURATION_MS, keys: vec![web.clone()] });
        store.propose(txn(1, put), DURATION).await.unwrap();
        let mut write = pin!(await_release(store.view(), &budget, &web, || 0));
        assert!(write.as_mut().now_or_never().is_none());
        store.propose(txn(2, Op::Delete(hold)), DURATION).await.unwrap();
        assert!(write.now_or_never().is_some());
    }

    #[test]
    fn endless_holds_delay_writes_for_a_quarter_of_the_time() {
        let (budget, start) = (DelayBudget::default(), Instant::now());
        let allowed: Vec<bool> = (0..3_000_u32).map(|step| budget.grant(start + STEP * step).is_some()).collect();
        assert!(!allowed[..500].contains(&false));
        assert_eq!(allowed[1_000..].iter().filter(|is_allowed| **is_allowed).count(), 500);
        assert!((0..500_u32).all(|step| budget.grant(start + Duration::from_mins(2) + STEP * step).is_some()));
    }

    #[test]
    fn a_hold_covers_its_keys_until_it_ends_and_distrusts_other_clocks() {
        let [web, other] = ["web", "other"].map(|name| Key::new("deployments.apps", "shop", name));
        let mut snapshot = Snapshot::default();
        snapshot.stage(&HOLDS.put("a", &Held { until: 10_000, keys: vec![web.clone()] }));
        for (now_ms, in_force) in [(5_999, false), (6_000, true), (9_999, true), (10_000, false)] {
            let left = in_force.then(|| Duration::from_millis(10_000_i64.abs_diff(now_ms)));
            assert_eq!(held_for(&snapshot, &web, now_ms), left, "{now_ms}");
            assert_eq!(expired(&snapshot, now_ms).is_empty(), in_force, "{now_ms}");
            assert_eq!(held_for(&snapshot, &other, now_ms), None);
        }
    }
}
