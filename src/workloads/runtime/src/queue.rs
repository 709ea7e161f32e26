//! A queue of keys: each key waits at most once, is worked on by at most one
//! worker at a time, and comes back with exponential back-off when it failed.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use barque_model::backoff::Backoff;
use barque_store::ObjectName;
use tokio::time::Instant;

use crate::metrics::QueueMeter;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_mins(1));
/// Rests that are remembered before those that are over are forgotten.
const MIN_RESTS: usize = 64;

/// See the module's documentation. Bounded by the number of objects.
#[derive(Default)]
pub struct WorkQueue {
    ready: VecDeque<(ObjectName, Instant)>,
    waiting: HashSet<ObjectName>,
    active: HashSet<ObjectName>,
    again: HashSet<ObjectName>,
    delayed: BTreeSet<(Instant, ObjectName)>,
    due: HashMap<ObjectName, Instant>,
    failures: HashMap<ObjectName, u32>,
    /// Keys that are not to be looked at before a time.
    rests: HashMap<ObjectName, Instant>,
    /// Number of rests from which on it pays to forget some.
    sweep_at: usize,
    meter: Option<QueueMeter>,
}

impl WorkQueue {
    /// A queue whose metrics are shown under a name.
    #[must_use]
    pub fn named(name: &'static str) -> Self {
        Self { meter: Some(QueueMeter::new(name)), ..Self::default() }
    }

    /// Asks for a key to be looked at, now or when it has rested.
    pub fn add(&mut self, key: ObjectName) {
        self.add_as_of(key, Instant::now());
    }

    fn add_as_of(&mut self, key: ObjectName, now: Instant) {
        if self.active.contains(&key) {
            self.again.insert(key);
            return;
        }
        if self.waiting.contains(&key) {
            return;
        }
        if let Some(until) = self.rests.get(&key).copied() {
            if until > now {
                self.add_at(key, until);
                return;
            }
            self.rests.remove(&key);
        }
        if let Some(meter) = &self.meter {
            meter.adds.inc();
        }
        self.waiting.insert(key.clone());
        self.ready.push_back((key, now));
    }

    /// Lets a key rest: whatever changes until then is looked at together.
    pub fn rest(&mut self, key: &ObjectName, until: Instant) {
        if self.rests.len() >= self.sweep_at.max(MIN_RESTS) {
            let now = Instant::now();
            self.rests.retain(|_, until| *until > now);
            self.sweep_at = self.rests.len() * 2;
        }
        self.rests.insert(key.clone(), until);
    }

    /// Asks for a key to be looked at, later (or earlier, if it already waits
    /// for a later time).
    pub fn add_at(&mut self, key: ObjectName, when: Instant) {
        if let Some(earlier) = self.due.get(&key) {
            if *earlier <= when {
                return;
            }
            self.delayed.remove(&(*earlier, key.clone()));
        }
        self.due.insert(key.clone(), when);
        self.delayed.insert((when, key));
    }

    /// Takes the next key that may be worked on.
    pub fn take(&mut self, now: Instant) -> Option<ObjectName> {
        while let Some((when, _)) = self.delayed.first() {
            if *when > now {
                break;
            }
            if let Some((_, key)) = self.delayed.pop_first() {
                self.due.remove(&key);
                self.add_as_of(key, now);
            }
        }
        let (key, since) = self.ready.pop_front()?;
        if let Some(meter) = &self.meter {
            meter.waited.observe(now.saturating_duration_since(since).as_secs_f64());
        }
        self.waiting.remove(&key);
        self.active.insert(key.clone());
        Some(key)
    }

    /// The earliest time at which a delayed key becomes ready.
    #[must_use]
    pub fn next_due(&self) -> Option<Instant> {
        self.delayed.first().map(|(when, _)| *when)
    }

    /// Work on a key has ended; with `failed` it comes back after a pause
    /// that doubles with each failure in a row.
    pub fn done(&mut self, key: &ObjectName, failed: bool, now: Instant) {
        self.active.remove(key);
        if failed {
            if let Some(meter) = &self.meter {
                meter.retries.inc();
            }
            let failures = self.failures.entry(key.clone()).or_insert(0);
            let pause = BACKOFF.delay(*failures);
            *failures += 1;
            self.add_at(key.clone(), now + pause);
            // What has changed since the pass began need not wait.
            if self.again.remove(key) {
                self.add(key.clone());
            }
        } else {
            self.failures.remove(key);
            if self.again.remove(key) {
                self.add(key.clone());
            }
        }
    }

    /// Work on a key has taken this long.
    pub(crate) fn worked(&self, took: Duration) {
        if let Some(meter) = &self.meter {
            meter.worked.observe(took.as_secs_f64());
        }
    }

    /// Shows how many keys wait.
    pub(crate) fn show_depth(&self) {
        if let Some(meter) = &self.meter {
            meter.depth.set(i64::try_from(self.len()).unwrap_or(i64::MAX));
        }
    }

    /// Number of keys that wait, delayed ones included.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ready.len() + self.delayed.len()
    }

    /// Whether no key waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ObjectName {
        ObjectName::new("default", name)
    }

    #[test]
    fn a_key_waits_once_and_is_never_worked_on_twice_at_a_time() {
        let (mut queue, now) = (WorkQueue::default(), Instant::now());
        queue.add(key("a"));
        queue.add(key("a"));
        assert_eq!(queue.take(now), Some(key("a")));
        assert_eq!(queue.take(now), None);
        queue.add(key("a"));
        assert_eq!(queue.take(now), None, "it is being worked on");
        queue.done(&key("a"), false, now);
        assert_eq!(queue.take(now), Some(key("a")), "the change in the meantime is not lost");
    }

    #[test]
    fn a_key_that_rests_comes_back_once_for_all_changes() {
        let (mut queue, now) = (WorkQueue::default(), Instant::now());
        let rested = now + Duration::from_hours(1);
        queue.add(key("a"));
        assert!(queue.take(now).is_some());
        queue.add(key("a"));
        queue.rest(&key("a"), rested);
        queue.done(&key("a"), false, now);
        queue.add(key("a"));
        queue.add_at(key("a"), now);
        assert_eq!((queue.take(now), queue.next_due()), (None, Some(rested)));
        assert_eq!(queue.take(rested), Some(key("a")));
        queue.done(&key("a"), false, rested);
        assert!(queue.is_empty());
        for number in 0..10 * MIN_RESTS {
            queue.rest(&key(&number.to_string()), now);
        }
        assert!(queue.rests.len() <= MIN_RESTS, "rests that are over are forgotten");
    }

    #[test]
    fn failures_back_off_and_success_resets() {
        let (mut queue, now) = (WorkQueue::default(), Instant::now());
        let mut pauses = Vec::new();
        let mut time = now;
        queue.add(key("a"));
        for _ in 0..3 {
            assert!(queue.take(time).is_some());
            queue.done(&key("a"), true, time);
            let due = queue.next_due().expect("it is delayed");
            pauses.push(due - time);
            time = due;
        }
        assert_eq!(pauses, [10, 20, 40].map(Duration::from_millis));
        assert!(queue.take(time).is_some());
        queue.done(&key("a"), false, time);
        assert!(queue.is_empty());
    }
}
