//! The recent changes of one resource. A ring owns only their JSON: whatever a
//! reader decodes hangs on records and events that the ring refers to weakly.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock, Weak};

use barque_faults::Bug;

use super::archive::{Archive, ArchiveEdit, Archived};
use super::deltas::{Delta, DeltaEdit, DeltaLog, Encoded, Newer, SAMPLE_SPAN};
use crate::ids::Revision;
use crate::key::ObjectName;
use crate::record::{AnyView, Record};
use crate::replica::{Applied, Limits};
use crate::view::{Event, EventKind, HistoryError};

/// Counted for each change besides its name and JSON: the entry, and the
/// allocations that its weak pointers hold.
const ENTRY_BYTES: usize = 1024;

#[derive(Debug)]
struct Version {
    bare: Record,
    /// Alive while it is the current version, or somebody uses it.
    shared: Weak<Record>,
    outline: OnceLock<Weak<AnyView>>,
}

impl Version {
    fn of(record: &Arc<Record>) -> Self {
        Self { bare: record.bare(), shared: Arc::downgrade(record), outline: OnceLock::new() }
    }

    fn record(&self) -> Arc<Record> {
        self.shared.upgrade().unwrap_or_else(|| {
            let copy = self.bare.bare();
            if let Some(outline) = self.outline.get().and_then(Weak::upgrade) {
                copy.set_outline(outline);
            }
            Arc::new(copy)
        })
    }
}

/// One change in a ring.
#[derive(Debug)]
pub(super) struct Entry {
    kind: EventKind,
    record: Version,
    previous: Option<Version>,
    shared: Weak<Event>,
}

impl Entry {
    pub(super) fn of(event: &Arc<Event>) -> Self {
        let (record, previous) = (Version::of(&event.record), event.previous.as_ref().map(Version::of));
        Self { kind: event.kind, record, previous, shared: Arc::downgrade(event) }
    }

    /// Notes where the outlines of its event are, which may outlive the records.
    pub(super) fn note_outlines(&self, event: &Event) {
        let versions = std::iter::once((&self.record, &event.record)).chain(self.previous.iter().zip(&event.previous));
        for (version, record) in versions {
            if let Some(outline) = record.kept_outline() {
                let _ = version.outline.set(Arc::downgrade(outline));
            }
        }
    }

    fn name(&self) -> &ObjectName {
        &self.record.bare.key().object
    }

    fn previous(&self) -> Option<Arc<Record>> {
        self.previous.as_ref().map(Version::record)
    }

    fn event(&self) -> Arc<Event> {
        self.shared.upgrade().unwrap_or_else(|| Arc::new(Event::new(self.kind, self.record.record(), self.previous())))
    }

    /// What it keeps alive. The version after a put is live, or counted by the
    /// change that ended it.
    fn size(&self) -> usize {
        let last_state = if self.kind == EventKind::Deleted { self.record.bare.bytes().len() } else { 0 };
        let previous = self.previous.as_ref().map_or(0, |version| version.bare.bytes().len());
        ENTRY_BYTES + self.name().name.len() + previous + last_state
    }

    fn archived(&self) -> Archived {
        match self.previous.as_ref().map(|version| Arc::new(version.bare.bare())) {
            None => Archived::Added(self.record.bare.key().clone()),
            Some(previous) if self.kind == EventKind::Deleted => Archived::Deleted(previous),
            Some(previous) => Archived::Modified(previous),
        }
    }
}

impl Newer for VecDeque<(Revision, Arc<Entry>)> {
    fn ended_at(&self, revision: Revision) -> Option<&Record> {
        let at = self.binary_search_by_key(&revision, |(revision, _)| *revision).ok()?;
        self[at].1.previous.as_ref().map(|version| &version.bare)
    }

    fn sample(&self) -> Option<Revision> {
        self.iter().take(SAMPLE_SPAN).rfind(|(_, entry)| entry.previous.is_some()).map(|(revision, _)| *revision)
    }
}

/// Where a change goes that leaves its ring.
#[derive(Clone, Copy)]
pub(super) struct Retention {
    /// To the archive, with this many bytes for each object.
    pub(super) share: Option<usize>,
    /// To the delta log.
    pub(super) as_delta: bool,
}

/// Objects as they were at some revision; `None` for those that did not exist.
pub(crate) type Earlier = HashMap<ObjectName, Option<Arc<Record>>>;

#[derive(Debug, Default)]
pub(crate) struct Ring {
    /// Ordered by revision, which is beside each so that a search reads no entry.
    entries: VecDeque<(Revision, Arc<Entry>)>,
    /// Everything after this revision is in `entries`.
    floor: Revision,
    /// JSON of the versions after the changes, for the limit per resource.
    record_bytes: usize,
    /// Sum of [`Entry::size`].
    bytes: usize,
    archive: Option<Archive>,
    /// It ends at `floor`.
    deltas: Option<DeltaLog>,
}

impl Ring {
    /// A ring with these events, oldest first.
    pub(crate) fn new(
        floor: Revision,
        events: &[Arc<Event>],
        archive: Option<Archive>,
        deltas: Option<DeltaLog>,
    ) -> Self {
        let mut ring = Self { floor, archive, deltas, ..Self::default() };
        for event in events {
            ring.push(Arc::new(Entry::of(event)));
        }
        ring
    }

    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    /// Everything after this revision is in the ring or in its delta log.
    pub(crate) fn reach(&self) -> Revision {
        self.deltas.as_ref().map_or(self.floor, DeltaLog::floor)
    }

    /// The revision of the newest change, or the floor.
    pub(super) fn newest(&self) -> Revision {
        self.entries.back().map_or(self.floor, |(revision, _)| *revision)
    }

    /// The counted bytes of the ring and of its archive.
    pub(crate) fn sizes(&self) -> (usize, usize) {
        (self.bytes, self.archive.as_ref().map_or(0, Archive::bytes))
    }

    /// The counted bytes of its delta log, and the number of changes in that.
    pub(crate) fn delta_size(&self) -> (usize, usize) {
        self.deltas.as_ref().map_or((0, 0), DeltaLog::size)
    }

    pub(super) fn push(&mut self, entry: Arc<Entry>) {
        self.record_bytes += entry.record.bare.bytes().len();
        self.bytes += entry.size();
        self.entries.push_back((entry.record.bare.revision(), entry));
    }

    pub(super) fn exceeds(&self, limits: &Limits) -> bool {
        self.entries.len() > limits.history_events_per_resource || self.record_bytes > limits.history_bytes_per_resource
    }

    /// Takes the oldest change out; the floor rises to it.
    pub(super) fn evict(&mut self, retention: Retention, applied: &mut Applied) {
        let Some((revision, oldest)) = self.entries.pop_front() else { return };
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
        }
        self.record_bytes -= oldest.record.bare.bytes().len();
        self.bytes -= oldest.size();
        assert!(!self.entries.is_empty() || (self.bytes, self.record_bytes) == (0, 0), "an empty ring counts bytes");
        let floor = std::mem::replace(&mut self.floor, revision);
        let event = oldest.event();
        if retention.as_delta {
            let deltas = self.deltas.get_or_insert_with(|| {
                let resource = &event.record.key().resource;
                applied.deltas.push(DeltaEdit::Floor(Arc::clone(resource), floor));
                DeltaLog::new(Arc::clone(resource), floor)
            });
            deltas.push(&event, &self.entries, &mut applied.deltas);
        } else if let Some(deltas) = &mut self.deltas {
            deltas.drop_up_to(revision, &mut applied.deltas);
        }
        applied.dropped_events.push(event);
        if let Some(share) = retention.share {
            let change = oldest.archived();
            let archive = self.archive.get_or_insert_with(|| {
                applied.archive.push(ArchiveEdit::Floor(Arc::clone(&change.key().resource), floor));
                Archive::new(floor)
            });
            archive.admit(revision, change, share, &mut applied.archive);
        }
    }

    pub(super) fn evict_archived(&mut self, applied: &mut Applied) {
        if let Some(archive) = &mut self.archive {
            archive.evict(self.floor, &mut applied.archive);
        }
    }

    pub(super) fn evict_delta(&mut self, applied: &mut Applied) {
        if let Some(deltas) = &mut self.deltas {
            deltas.evict(&mut applied.deltas);
        }
    }

    /// Changes pass through the archive, which keeps its floor right.
    pub(super) fn drop_up_to(&mut self, up_to: Revision, share: Option<usize>, applied: &mut Applied) {
        for _ in 0..self.count_up_to(up_to) {
            self.evict(Retention { share, as_delta: false }, applied);
        }
        if let Some(deltas) = &mut self.deltas {
            deltas.drop_up_to(up_to.min(self.floor), &mut applied.deltas);
        }
        if let Some(archive) = &mut self.archive {
            while archive.evict(up_to, &mut applied.archive) {}
        }
    }

    fn count_up_to(&self, up_to: Revision) -> usize {
        self.entries.partition_point(|(revision, _)| *revision <= up_to)
    }

    fn position_after(&self, after: Revision) -> usize {
        if barque_faults::bug(Bug::WatchRepeats) {
            return self.entries.partition_point(|(revision, _)| *revision < after);
        }
        let position = self.count_up_to(after);
        if barque_faults::rarely(Bug::WatchGap) { (position + 1).min(self.entries.len()) } else { position }
    }

    /// Changes for a watcher.
    pub(crate) fn after(&self, after: Revision, up_to: Revision, max: usize) -> Result<Vec<Arc<Event>>, HistoryError> {
        if after < self.floor {
            return Err(HistoryError::Compacted { asked: after, floor: self.floor });
        }
        let mut start = self.position_after(after);
        if barque_faults::bug(Bug::WatchSkips) {
            start = start.max(self.entries.len().saturating_sub(2));
        }
        let entries = self.entries.range(start..).take_while(|(revision, _)| *revision <= up_to);
        Ok(entries.take(max).map(|(_, entry)| entry.event()).collect())
    }

    /// The delta log's changes after a revision, if it has them all.
    pub(super) fn deltas_after(&self, after: Revision) -> Option<impl Iterator<Item = (Revision, &Delta)>> {
        self.deltas.as_ref().filter(|deltas| deltas.floor() <= after).map(|deltas| deltas.after(after))
    }

    /// The delta log's change at a revision.
    pub(super) fn encoded(&self, revision: Revision) -> Option<Encoded> {
        self.deltas.as_ref()?.encoded(revision, &self.entries)
    }

    /// Whatever is there after a revision.
    pub(crate) fn kept(&self, after: Revision) -> Vec<Arc<Event>> {
        self.entries.range(self.count_up_to(after)..).map(|(_, entry)| entry.event()).collect()
    }

    /// The version that was written at a revision.
    pub(crate) fn version(&self, revision: Revision) -> Option<Arc<Record>> {
        let at = self.entries.binary_search_by_key(&revision, |(revision, _)| *revision).ok()?;
        Some(self.entries[at].1.record.record())
    }

    /// The changes of some objects after a revision, to be read without the lock.
    pub(crate) fn extract(&self, after: Revision, wanted: impl Fn(&ObjectName) -> bool) -> Extract {
        let archived = self.archive.iter().flat_map(|archive| archive.after(after));
        let archived = archived.filter(|(_, change)| wanted(&change.key().object));
        let recent = self.entries.range(self.count_up_to(after)..).filter(|(_, entry)| wanted(entry.name()));
        Extract {
            after,
            floor: self.archive.as_ref().map_or(self.floor, Archive::floor),
            archived: archived.map(|(revision, change)| (*revision, change.clone())).collect(),
            recent: recent.map(|(_, entry)| Arc::clone(entry)).collect(),
        }
    }
}

/// See [`Ring::extract`]. It includes changes that are not published yet, since
/// a gap may reach into them.
pub(crate) struct Extract {
    after: Revision,
    floor: Revision,
    archived: Vec<(Revision, Archived)>,
    recent: Vec<Arc<Entry>>,
}

impl Extract {
    /// What each changed object was before its first change.
    pub(crate) fn earlier(&self) -> Result<Earlier, HistoryError> {
        if self.after < self.floor {
            return Err(HistoryError::Compacted { asked: self.after, floor: self.floor });
        }
        let mut earlier = Earlier::new();
        for (revision, change) in &self.archived {
            let name = &change.key().object;
            if matches!(change, Archived::Gap(_)) && !earlier.contains_key(name) {
                return Err(HistoryError::Compacted { asked: self.after, floor: *revision });
            }
            earlier.entry(name.clone()).or_insert_with(|| change.previous());
        }
        for entry in &self.recent {
            earlier.entry(entry.name().clone()).or_insert_with(|| entry.previous());
        }
        Ok(earlier)
    }

    /// Of one object, which is `live` at revision `up_to`: its events until then,
    /// oldest first, and the revision after which they are complete.
    pub(crate) fn events(&self, live: Option<Arc<Record>>, up_to: Revision) -> (Vec<Arc<Event>>, Revision) {
        let mut events: Vec<_> = self.recent.iter().rev().map(|entry| entry.event()).collect();
        let mut successor = self.recent.first().map_or(live, |first| first.previous());
        let mut floor = self.floor;
        for (revision, change) in self.archived.iter().rev() {
            let (kind, record) = match change {
                Archived::Added(_) => (EventKind::Added, successor),
                Archived::Modified(_) => (EventKind::Modified, successor),
                Archived::Deleted(last) => (EventKind::Deleted, Some(Arc::new(last.reseal(*revision)))),
                Archived::Gap(_) => {
                    floor = *revision;
                    break;
                }
            };
            successor = change.previous();
            if let Some(record) = record.filter(|_| *revision <= up_to) {
                events.push(Arc::new(Event::new(kind, record, successor.clone())));
            }
        }
        events.retain(|event| event.revision() <= up_to);
        events.reverse();
        (events, floor)
    }
}
