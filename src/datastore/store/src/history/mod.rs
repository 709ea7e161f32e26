//! What the store keeps of the past, and the memory budget for it.
//!
//! | part | serves | evicted first |
//! |---|---|---|
//! | [`ring`]: every recent change of a resource | watches, and all that the archive does | the oldest of the largest ring |
//! | [`deltas`]: every older change, delta-encoded, and read by [`replay`] | clients' watches, and what the archive lacks | the oldest of the largest delta log |
//! | [`archive`]: older versions, with a share for each object | `continue` tokens, undelete | the oldest of the largest archive |
//! | [`cache`]: decoded forms and watch frames of the newest changes | speed only | the oldest |
//!
//! Rings, delta logs and archives are a function of the log, so every size that they
//! count is computed from lengths and constants; changing one needs a feature level.
//! The cache is local to a replica and never changes a response.

pub(crate) mod archive;
mod cache;
pub(crate) mod deltas;
mod diff;
pub(crate) mod replay;
pub(crate) mod ring;

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_faults::Bug;
use serde_json::Value;

use self::cache::Cache;
use self::ring::{Entry, Retention, Ring};
use crate::ids::Revision;
use crate::replica::{Applied, Limits};
use crate::snapshot::Snapshot;
use crate::view::{Event, View};

/// Storage name of the record that holds a cluster's feature level.
pub const FEATURES: &str = crate::tables::registry::FEATURES.resource;
/// From this feature level on, [`Limits::history_bytes`] and
/// [`Limits::remembered_bytes`] apply, and there are archives.
pub const BUDGETED_HISTORY: u32 = 3;
/// From this feature level on, changes that leave a ring are kept as deltas.
pub const DELTA_HISTORY: u32 = 4;
/// Archives get one of this many parts of the budget, and rings the rest.
const ARCHIVE_PARTS: usize = 4;
/// One object gets one of this many parts of the archives' budget.
const OBJECT_PARTS: usize = 16;
/// Rings and archives shrink until the delta logs hold this many changes: more than a
/// minute at 1,000 writes a second.
const WANTED_DELTAS: usize = 65_536;

fn feature_level(state: &Snapshot) -> u64 {
    let level = |record: &Arc<crate::Record>| record.object().get(&["level"]).and_then(Value::as_u64);
    state.list(FEATURES, None).filter_map(level).max().unwrap_or(0)
}

/// Bytes by resource.
#[derive(Default)]
struct Sizes {
    ordered: BTreeSet<(usize, Arc<str>)>,
    total: usize,
}

impl Sizes {
    fn update(&mut self, resource: &Arc<str>, before: usize, after: usize) {
        if before == after {
            return;
        }
        self.total = self.total + after - before;
        self.ordered.remove(&(before, Arc::clone(resource)));
        if after > 0 {
            self.ordered.insert((after, Arc::clone(resource)));
        }
    }

    /// The largest resource, if all together exceed the limit.
    fn excess(&self, limit: usize) -> Option<Arc<str>> {
        self.ordered.last().filter(|_| self.total > limit).map(|(_, resource)| Arc::clone(resource))
    }
}

/// The write side of a view's history.
pub(crate) struct History {
    view: Arc<View>,
    level: u64,
    rings: Sizes,
    archives: Sizes,
    deltas: Sizes,
    /// Changes in all delta logs.
    delta_count: usize,
    cache: Cache,
}

impl History {
    /// Takes over what a new or restored view holds.
    pub(crate) fn of(view: &Arc<View>) -> Self {
        let (mut rings, mut archives) = (Sizes::default(), Sizes::default());
        let (mut deltas, mut delta_count) = (Sizes::default(), 0);
        for resource in view.changed_resources() {
            let (ring, archive) = view.ring(&resource).lock().sizes();
            let (bytes, count) = view.ring(&resource).lock().delta_size();
            deltas.update(&resource, 0, bytes);
            delta_count += count;
            rings.update(&resource, 0, ring);
            archives.update(&resource, 0, archive);
        }
        let level = feature_level(&view.snapshot());
        Self { view: Arc::clone(view), level, rings, archives, deltas, delta_count, cache: Cache::default() }
    }

    pub(crate) fn is_budgeted(&self) -> bool {
        self.level >= u64::from(BUDGETED_HISTORY)
    }

    fn edit(&mut self, resource: &Arc<str>, change: impl FnOnce(&mut Ring)) {
        let ring = self.view.ring(resource);
        let mut ring = ring.lock();
        let (before, deltas_before) = (ring.sizes(), ring.delta_size());
        change(&mut ring);
        let (after, deltas_after) = (ring.sizes(), ring.delta_size());
        drop(ring);
        self.rings.update(resource, before.0, after.0);
        self.archives.update(resource, before.1, after.1);
        self.deltas.update(resource, deltas_before.0, deltas_after.0);
        self.delta_count = self.delta_count + deltas_after.1 - deltas_before.1;
    }

    /// Appends the change that led to `state`, and evicts what no longer fits.
    pub(crate) fn push(&mut self, event: &Arc<Event>, state: &Snapshot, limits: &Limits, applied: &mut Applied) {
        let resource = &event.record.key().resource;
        if **resource == *FEATURES {
            self.level = feature_level(state);
        }
        // A large cluster changes faster, and its masters have more memory.
        let budget = limits.history_bytes.max(usize::try_from(state.usage().bytes / 2).unwrap_or(usize::MAX));
        let for_archives = budget / ARCHIVE_PARTS;
        let for_rings = budget - for_archives;
        let share = self.is_budgeted().then_some(for_archives / OBJECT_PARTS);
        let retention = Retention { share, as_delta: self.level >= u64::from(DELTA_HISTORY) };

        let entry = Arc::new(Entry::of(event));
        self.cache.push(event, &entry, budget);
        self.view.note(event);
        self.edit(resource, |ring| {
            let (newest, revision) = (ring.newest(), event.revision());
            assert!(newest < revision || barque_faults::bug(Bug::RevisionBack), "change {revision} follows {newest}");
            ring.push(entry);
            while ring.exceeds(limits) {
                ring.evict(retention, applied);
            }
        });
        if !self.is_budgeted() {
            return;
        }
        while let Some(largest) = self.rings.excess(for_rings) {
            self.edit(&largest, |ring| ring.evict(retention, applied));
        }
        loop {
            while let Some(largest) = self.archives.excess(for_archives) {
                self.edit(&largest, |ring| ring.evict_archived(applied));
            }
            if self.rings.total + self.archives.total + self.deltas.total <= budget {
                return;
            }
            self.make_room(budget, retention, applied);
        }
    }

    /// Evicts one change, from whichever part has more than it is guaranteed.
    fn make_room(&mut self, budget: usize, retention: Retention, applied: &mut Applied) {
        // Large deltas would not reach that number with any share of the budget.
        let is_within_reach = self.deltas.total <= self.delta_count.saturating_mul(2 * budget / WANTED_DELTAS);
        let (for_rings, for_archives) = if self.delta_count < WANTED_DELTAS && is_within_reach {
            (budget / 16, budget / 32)
        } else {
            (budget / 8 * 3, budget / ARCHIVE_PARTS)
        };
        if let Some(largest) = self.rings.excess(for_rings) {
            self.edit(&largest, |ring| ring.evict(retention, applied));
        } else if let Some(largest) = self.archives.excess(for_archives) {
            self.edit(&largest, |ring| ring.evict_archived(applied));
        } else {
            let largest = self.deltas.excess(0).expect("the other parts are within the budget");
            self.edit(&largest, |ring| ring.evict_delta(applied));
        }
    }

    /// Drops a resource's changes up to a revision. The ring stays, for its floor:
    /// whoever asks for them is told that they are gone.
    pub(crate) fn drop_up_to(&mut self, resource: &Arc<str>, up_to: Revision, applied: &mut Applied) {
        if self.view.has_ring(resource) {
            let share = self.is_budgeted().then_some(0);
            self.edit(resource, |ring| ring.drop_up_to(up_to, share, applied));
        }
    }
}

#[cfg(test)]
mod delta_tests;
#[cfg(test)]
mod tests;
