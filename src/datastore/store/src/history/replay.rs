//! Reads from a ring's delta log. Nothing is decoded under the ring's lock, which
//! `apply` needs, and every read is bounded in bytes.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::deltas::{Delta, describe};
use super::ring::{Earlier, Ring};
use crate::ids::Revision;
use crate::key::ObjectName;
use crate::view::Event;

/// A watcher's read ends with the event that reaches this size.
const READ_BYTES: usize = 512 << 10;
/// For the events that watchers have decoded last.
const CACHE_BYTES: usize = 16 << 20;
/// Counted for each event besides JSON.
const EVENT_BYTES: usize = 1024;

/// Its versions, and the new one twice more for the encodings that watchers add.
fn size(event: &Event) -> usize {
    EVENT_BYTES + 3 * event.record.bytes().len() + event.previous.as_ref().map_or(0, |record| record.bytes().len())
}

/// `None` if the change is not in the delta log.
pub(crate) fn event(ring: &Mutex<Ring>, revision: Revision) -> Option<Event> {
    let encoded = ring.lock().encoded(revision)?;
    Some(encoded.decode())
}

#[derive(Default)]
struct Decoded {
    events: FxHashMap<Revision, Arc<Event>>,
    /// In the order of decoding.
    order: VecDeque<Revision>,
    bytes: usize,
}

/// Lets watchers that catch up together share what they decode and encode.
#[derive(Default)]
pub(crate) struct ReplayCache(Mutex<Decoded>);

impl ReplayCache {
    pub(crate) fn clear(&self) {
        *self.0.lock() = Decoded::default();
    }

    fn event(&self, ring: &Mutex<Ring>, revision: Revision) -> Option<Arc<Event>> {
        if let Some(event) = self.0.lock().events.get(&revision) {
            return Some(Arc::clone(event));
        }
        let event = Arc::new(event(ring, revision)?);
        let mut decoded = self.0.lock();
        if decoded.events.insert(revision, Arc::clone(&event)).is_none() {
            decoded.order.push_back(revision);
            decoded.bytes += size(&event);
        }
        while decoded.bytes > CACHE_BYTES
            && let Some(oldest) = decoded.order.pop_front()
        {
            let freed = decoded.events.remove(&oldest).map_or(0, |event| size(&event));
            decoded.bytes -= freed;
        }
        Some(event)
    }

    /// The first changes after a revision and up to another; `None` if some are gone.
    pub(crate) fn read(
        &self,
        ring: &Mutex<Ring>,
        after: Revision,
        up_to: Revision,
        max: usize,
    ) -> Option<Vec<Arc<Event>>> {
        let revisions: Vec<_> = {
            let ring = ring.lock();
            let revisions = ring.deltas_after(after)?.map(|(revision, _)| revision);
            revisions.take_while(|revision| *revision <= up_to).take(max).collect()
        };
        let (mut events, mut bytes) = (Vec::new(), 0);
        for revision in revisions {
            let event = self.event(ring, revision)?;
            bytes += size(&event);
            events.push(event);
            if bytes >= READ_BYTES {
                break;
            }
        }
        Some(events)
    }
}

fn copy_deltas(ring: &Ring, after: Revision) -> Option<Vec<(Revision, Delta)>> {
    Some(ring.deltas_after(after)?.map(|(revision, delta)| (revision, Arc::clone(delta))).collect())
}

/// What the `wanted` objects that changed after a revision were until then. `None` if
/// some changes are gone, or more than `max_bytes` of JSON would have to be decoded.
pub(crate) fn earlier(
    ring: &Mutex<Ring>,
    after: Revision,
    wanted: impl Fn(&ObjectName) -> bool,
    max_bytes: usize,
) -> Option<Earlier> {
    let (deltas, recent) = {
        let ring = ring.lock();
        (copy_deltas(&ring, after)?, ring.extract(ring.floor(), &wanted))
    };
    let (mut seen, mut first_changes, mut bytes) = (HashSet::new(), Vec::new(), 0);
    for (revision, delta) in &deltas {
        let (namespace, name, length) = describe(delta);
        if let Some(name) = seen.insert((namespace, name)).then(|| ObjectName::new(namespace, name)).filter(&wanted) {
            bytes += EVENT_BYTES + length;
            if bytes > max_bytes {
                return None;
            }
            first_changes.push((name, *revision));
        }
    }
    let mut earlier = recent.earlier().ok()?;
    for (name, revision) in first_changes {
        earlier.insert(name, event(ring, revision)?.previous);
    }
    Some(earlier)
}

/// The newest changes of one object up to a revision, of about `max_bytes` at most and
/// oldest first, and the revision after which they are complete.
pub(crate) fn events_of(
    ring: &Mutex<Ring>,
    object: &ObjectName,
    up_to: Revision,
    max_bytes: usize,
) -> (Vec<Arc<Event>>, Revision) {
    let (mut floor, deltas) = {
        let ring = ring.lock();
        (ring.reach(), copy_deltas(&ring, ring.reach()).unwrap_or_default())
    };
    let (mut events, mut bytes) = (Vec::new(), 0);
    for (revision, delta) in deltas.iter().rev().filter(|(revision, _)| *revision <= up_to) {
        let (namespace, name, _) = describe(delta);
        if (namespace, name) != (&*object.namespace, &*object.name) {
            continue;
        }
        let Some(event) = event(ring, *revision).filter(|_| bytes < max_bytes) else {
            floor = *revision;
            break;
        };
        bytes += size(&event);
        events.push(Arc::new(event));
    }
    events.reverse();
    (events, floor)
}
