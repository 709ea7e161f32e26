//! The read side of a replica: the newest snapshot, the history of recent
//! changes, and the wake-up that tells watchers of new ones.
//!
//! A watcher keeps no queue: it remembers the revision up to which it has
//! seen everything and reads on in the resource's history. One that is too
//! slow finds that the history no longer reaches back and is told so; nothing
//! is ever skipped, and no watcher costs memory for being slow.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use barque_model::schema::ServedKeys;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;
use tokio::sync::watch;

use crate::followers::Followers;
use crate::history::replay::{self, ReplayCache};
use crate::history::ring::Ring;
use crate::ids::{RequestId, Revision};
use crate::key::{Key, ObjectName};
use crate::lookout::Lookouts;
use crate::record::Record;
use crate::replica::{Dedup, Limits, Remembered, RememberedOutcome};
use crate::snapshot::{ResourceMap, Snapshot};
use crate::txn::{OpResult, TxnOutcome};

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum EventKind {
    /// It came into being.
    Added,
    /// It changed.
    Modified,
    /// It was removed.
    Deleted,
}

/// One change of one object.
#[derive(Debug)]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The object after the change; for `Deleted` its last state under the
    /// revision of the deletion.
    pub record: Arc<Record>,
    /// The object before the change, unless it was added.
    pub previous: Option<Arc<Record>>,
    frame: OnceLock<Bytes>,
    served_frame: OnceLock<Bytes>,
}

impl Event {
    /// An event from its parts.
    #[must_use]
    pub fn new(kind: EventKind, record: Arc<Record>, previous: Option<Arc<Record>>) -> Self {
        Self { kind, record, previous, frame: OnceLock::new(), served_frame: OnceLock::new() }
    }

    /// The revision of the change.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.record.revision()
    }

    /// The JSON watch frame (`{"type":"ADDED","object":{...}}` and a line
    /// feed) for watchers without a selector; encoded once, shared by all.
    #[must_use]
    pub fn frame(&self) -> &Bytes {
        self.frame.get_or_init(|| self.frame_around(self.record.bytes()))
    }

    /// As [`Event::frame`], around [`Record::served`].
    #[must_use]
    pub fn served_frame(&self, keys: &'static ServedKeys) -> &Bytes {
        self.served_frame.get_or_init(|| self.frame_around(&self.record.served(keys)))
    }

    fn frame_around(&self, object: &[u8]) -> Bytes {
        let kind = match self.kind {
            EventKind::Added => "ADDED",
            EventKind::Modified => "MODIFIED",
            EventKind::Deleted => "DELETED",
        };
        json_frame(kind, object)
    }
}

/// A JSON watch frame of any type around an object's bytes.
#[must_use]
pub fn json_frame(kind: &str, object: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(object.len() + kind.len() + 24);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(kind.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    out.extend_from_slice(object);
    out.extend_from_slice(b"}\n");
    Bytes::from(out)
}

/// Why history cannot be served from a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// The history no longer reaches back that far.
    #[error("revision {asked} is too old, the history starts at {floor}")]
    Compacted {
        /// The revision asked for.
        asked: Revision,
        /// The oldest revision from which changes can still be told.
        floor: Revision,
    },
    /// The revision has not been reached (by this replica, after a barrier:
    /// by anyone).
    #[error("revision {asked} is in the future, the newest is {newest}")]
    Future {
        /// The revision asked for.
        asked: Revision,
        /// The newest revision.
        newest: Revision,
    },
}

/// One read of a client's watch; see [`View::watch_batch`].
#[derive(Debug)]
pub struct WatchBatch {
    /// Oldest first.
    pub events: Vec<Arc<Event>>,
    /// The revision up to which they are complete, and after which to read next.
    pub complete: Revision,
    /// Whether no published change follows.
    pub caught_up: bool,
}

/// The shared read side of a replica.
pub struct View {
    current: ArcSwap<Snapshot>,
    /// By storage names, hashed as simply as in a [`Snapshot`].
    rings: RwLock<FxHashMap<Arc<str>, Arc<Mutex<Ring>>>>,
    /// History of resources without a ring starts here.
    base_floor: RwLock<Revision>,
    replays: ReplayCache,
    dedup: RwLock<Dedup>,
    revision: watch::Sender<Revision>,
    followers: Followers,
    lookouts: Lookouts,
    /// Raised when the state was replaced (a snapshot was installed): running
    /// watches must end.
    generation: watch::Sender<u64>,
    limits: Limits,
}

impl View {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            current: ArcSwap::from_pointee(Snapshot::default()),
            rings: RwLock::default(),
            base_floor: RwLock::default(),
            replays: ReplayCache::default(),
            dedup: RwLock::default(),
            revision: watch::Sender::new(Revision(0)),
            followers: Followers::default(),
            lookouts: Lookouts::default(),
            generation: watch::Sender::new(0),
            limits,
        }
    }

    /// The newest local snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.current.load_full()
    }

    /// The newest local revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        *self.revision.borrow()
    }

    /// Wakes when the local revision rises, that is, with every write: see
    /// [`View::subscribe_to`].
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    /// Wakes when one of these resources changes, and when the whole state was
    /// replaced. `configmaps/kube-root-ca.crt` stands for the ConfigMaps of that
    /// name, in any namespace.
    #[must_use]
    pub fn subscribe_to(&self, resources: &[&str]) -> watch::Receiver<Revision> {
        self.followers.subscribe(resources, self.revision())
    }

    /// Wakes when the whole state was replaced by an installed snapshot.
    #[must_use]
    pub fn generation(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    /// Changes of a resource after a revision, oldest first, at most `max`,
    /// and the revision up to which they are complete: pass that one as
    /// `after` in the next call. Only the recent changes are read: a controller
    /// that lags further is quicker to start again from a snapshot.
    ///
    /// # Errors
    /// When the history does not reach back, or `after` is in the future.
    pub fn changes(
        &self,
        resource: &str,
        after: Revision,
        max: usize,
    ) -> Result<(Vec<Arc<Event>>, Revision), HistoryError> {
        // Read the published revision first: the ring holds everything up to
        // it by then, and possibly more, which is left for the next call.
        let newest = self.current.load().revision;
        if after > newest {
            return Err(HistoryError::Future { asked: after, newest });
        }
        let ring = self.rings.read().get(resource).cloned();
        let Some(ring) = ring else {
            let floor = *self.base_floor.read();
            if after < floor {
                return Err(HistoryError::Compacted { asked: after, floor });
            }
            return Ok((Vec::new(), newest));
        };
        let events = ring.lock().after(after, newest, max)?;
        let complete = match events.last() {
            Some(last) if events.len() == max => last.revision(),
            _ => newest,
        };
        Ok((events, complete))
    }

    /// As [`View::changes`], for a client's watch: it also reaches the changes that are
    /// kept as deltas. Those come in small batches, which watchers share.
    ///
    /// # Errors
    /// When the history does not reach back, or `after` is in the future.
    pub fn watch_batch(&self, resource: &str, after: Revision, max: usize) -> Result<WatchBatch, HistoryError> {
        let error = match self.changes(resource, after, max) {
            Ok((events, complete)) => return Ok(WatchBatch { caught_up: events.len() < max, events, complete }),
            Err(error @ HistoryError::Future { .. }) => return Err(error),
            Err(error) => error,
        };
        let newest = self.current.load().revision;
        let ring = self.rings.read().get(resource).cloned().ok_or(error)?;
        let events = self.replays.read(&ring, after, newest, max);
        let events = events.ok_or_else(|| HistoryError::Compacted { asked: after, floor: ring.lock().reach() })?;
        // The delta log ends after `after`. So if it gave nothing, the next change is not published yet.
        let complete = events.last().map_or(newest, |last| last.revision());
        Ok(WatchBatch { caught_up: events.is_empty(), events, complete })
    }

    /// All changes of a resource after a revision that are still kept, oldest
    /// first: for whoever applies them, and has to persist them.
    #[must_use]
    pub fn kept(&self, resource: &str, after: Revision) -> Vec<Arc<Event>> {
        let Some(ring) = self.rings.read().get(resource).cloned() else { return Vec::new() };
        ring.lock().kept(after)
    }

    /// The objects of a resource as they were at an earlier revision, rebuilt
    /// by undoing the changes since.
    ///
    /// # Errors
    /// When the history does not reach back, or the revision is in the future.
    pub fn resource_at(&self, resource: &str, revision: Revision) -> Result<ResourceMap, HistoryError> {
        self.range_at(resource, revision, None, None)
    }

    /// As [`View::resource_at`], but right only within a namespace and behind a
    /// name (see [`crate::snapshot::range`]). Busy objects elsewhere do not expire it.
    ///
    /// # Errors
    /// When the history does not reach back, or the revision is in the future.
    pub fn range_at(
        &self,
        resource: &str,
        revision: Revision,
        namespace: Option<&str>,
        after: Option<&ObjectName>,
    ) -> Result<ResourceMap, HistoryError> {
        let snapshot = self.current.load_full();
        if revision > snapshot.revision {
            return Err(HistoryError::Future { asked: revision, newest: snapshot.revision });
        }
        let mut map = snapshot.resource(resource);
        if revision == snapshot.revision {
            return Ok(map);
        }
        let ring = self.rings.read().get(resource).cloned();
        let Some(ring) = ring else {
            let floor = *self.base_floor.read();
            return if revision < floor { Err(HistoryError::Compacted { asked: revision, floor }) } else { Ok(map) };
        };
        let wanted = |name: &ObjectName| {
            namespace.is_none_or(|namespace| *name.namespace == *namespace) && after.is_none_or(|after| name > after)
        };
        let changes = ring.lock().extract(revision, wanted);
        let from_deltas = || replay::earlier(&ring, revision, wanted, self.limits.history_bytes_per_resource);
        for (name, record) in changes.earlier().or_else(|error| from_deltas().ok_or(error))? {
            match record {
                Some(record) => map.insert(record),
                None => map.remove(&name),
            }
        }
        Ok(map)
    }

    /// What is remembered of a request: keys and revisions, without objects.
    #[must_use]
    pub fn remembered_outcome(&self, request: RequestId) -> Option<RememberedOutcome> {
        self.dedup.read().get(request).cloned()
    }

    /// The answer that a request got when it was applied, if it is still
    /// remembered. Versions that have left the history are missing from it.
    #[must_use]
    pub fn first_outcome(&self, request: RequestId) -> Option<TxnOutcome> {
        let remembered = self.remembered_outcome(request)?;
        Some(match remembered {
            RememberedOutcome::Committed { revision, results } => TxnOutcome::Committed {
                revision,
                results: results
                    .into_iter()
                    .map(|r| OpResult {
                        record: self.version(&r.key, r.revision),
                        revision: r.revision,
                        changed: r.changed,
                    })
                    .collect(),
            },
            RememberedOutcome::PreconditionFailed { index, key, current } => TxnOutcome::PreconditionFailed {
                index,
                current: current.and_then(|revision| self.version(&key, revision)),
            },
        })
    }

    /// One version of an object, from the history or the current state.
    #[must_use]
    pub fn version(&self, key: &Key, revision: Revision) -> Option<Arc<Record>> {
        let matches = |record: &&Arc<Record>| record.key() == key && record.revision() == revision;
        let ring = self.rings.read().get(&key.resource).cloned();
        let in_ring = ring.as_ref().and_then(|ring| ring.lock().version(revision)).filter(|record| record.key() == key);
        let in_deltas = || Some(replay::event(ring.as_ref()?, revision)?.record).filter(|record| record.key() == key);
        in_ring.or_else(|| self.current.load().get(key).filter(matches).cloned()).or_else(in_deltas)
    }

    /// Resources of which changes are kept, by name.
    #[must_use]
    pub fn changed_resources(&self) -> Vec<Arc<str>> {
        let mut names: Vec<_> = self.rings.read().keys().cloned().collect();
        names.sort_unstable();
        names
    }

    /// The kept changes of one object, oldest first, and the revision after
    /// which they are complete. They reach up to the published revision.
    #[must_use]
    pub fn changes_of(&self, key: &Key) -> (Vec<Arc<Event>>, Revision) {
        let snapshot = self.snapshot();
        let ring = self.rings.read().get(&key.resource).cloned();
        let Some(ring) = ring else { return (Vec::new(), *self.base_floor.read()) };
        let changes = ring.lock().extract(Revision(0), |name| *name == key.object);
        let (events, floor) = changes.events(snapshot.get(key).cloned(), snapshot.revision);
        if floor <= ring.lock().reach() {
            return (events, floor);
        }
        let up_to = floor.min(snapshot.revision);
        let (mut older, reach) = replay::events_of(&ring, &key.object, up_to, self.limits.history_bytes_per_resource);
        older.extend(events);
        (older, reach.min(floor))
    }

    /// The bytes that count against [`Limits::history_bytes`].
    #[must_use]
    pub fn history_bytes(&self) -> usize {
        let bytes = |ring: &Ring| ring.sizes().0 + ring.sizes().1 + ring.delta_size().0;
        self.rings.read().values().map(|ring| bytes(&ring.lock())).sum()
    }

    /// The remembered answers to requests up to the last one that was carried
    /// out by a revision, oldest first. What was refused in between belongs to
    /// them: a request that met a conflict is known by all of its attempts.
    #[must_use]
    pub fn remembered(&self, up_to: Revision) -> Vec<Remembered> {
        let carried_out = |entry: &Remembered| match &entry.outcome {
            RememberedOutcome::Committed { revision, .. } => *revision <= up_to,
            RememberedOutcome::PreconditionFailed { .. } => false,
        };
        let mut all: Vec<_> = self.dedup.read().all().collect();
        let last = all.iter().rposition(carried_out);
        all.truncate(last.map_or(0, |last| last + 1));
        all
    }

    /// A replica's limits.
    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn lookouts(&self) -> &Lookouts {
        &self.lookouts
    }

    pub(crate) fn dedup(&self) -> &RwLock<Dedup> {
        &self.dedup
    }

    /// Notes whom to wake when a change is published.
    pub(crate) fn note(&self, event: &Event) {
        self.followers.note(event.record.key());
        self.lookouts.note(event);
    }

    pub(crate) fn has_ring(&self, resource: &str) -> bool {
        self.rings.read().contains_key(resource)
    }

    /// A resource's ring, made if there is none. What is appended is not yet visible
    /// to [`View::changes`], which stops at the published revision.
    pub(crate) fn ring(&self, resource: &Arc<str>) -> Arc<Mutex<Ring>> {
        if let Some(ring) = self.rings.read().get(resource) {
            return Arc::clone(ring);
        }
        let ring = Arc::new(Mutex::new(Ring::new(*self.base_floor.read(), &[], None, None)));
        Arc::clone(self.rings.write().entry(Arc::clone(resource)).or_insert(ring))
    }

    /// Makes a new snapshot and the changes that led to it visible.
    pub(crate) fn publish(&self, snapshot: Snapshot) {
        self.show(snapshot);
        self.lookouts.announce();
    }

    /// The same, and no watcher is woken yet.
    fn show(&self, snapshot: Snapshot) {
        let revision = snapshot.revision;
        self.current.store(Arc::new(snapshot));
        self.revision.send_if_modified(|current| {
            let changed = *current != revision;
            *current = revision;
            changed
        });
        self.followers.announce(revision);
    }

    /// Replaces everything by a restored state.
    pub(crate) fn replace(
        &self,
        snapshot: Snapshot,
        rings: HashMap<Arc<str>, Ring>,
        base_floor: Revision,
        dedup: Dedup,
    ) {
        self.lookouts.note_everything(snapshot.revision);
        *self.base_floor.write() = base_floor;
        *self.rings.write() = rings.into_iter().map(|(name, ring)| (name, Arc::new(Mutex::new(ring)))).collect();
        self.replays.clear();
        *self.dedup.write() = dedup;
        let revision = snapshot.revision;
        self.show(snapshot);
        self.generation.send_modify(|generation| *generation += 1);
        self.followers.announce_everything(revision);
        // Only now: they shall find that their watch is over, not that it is behind.
        self.lookouts.announce();
    }

    /// Oldest revision from which [`View::changes`] reads.
    #[must_use]
    pub fn floor(&self, resource: &str) -> Revision {
        match self.rings.read().get(resource) {
            Some(ring) => ring.lock().floor(),
            None => *self.base_floor.read(),
        }
    }
}
