//! Changes that have left a ring, kept so that they can still be undone.
//!
//! A watch needs every change, so one busy object fills its resource's ring. A
//! list at a revision needs only the first later change of each listed object.
//! Here an object that has used up its share leaves a gap instead of more
//! versions, and only readers of that very object at that time miss them.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use crate::ids::Revision;
use crate::key::{Key, ObjectName};
use crate::record::Record;

/// Counted for each change besides its name and JSON.
const CHANGE_BYTES: usize = 512;

/// An archived change, with the object before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Archived {
    /// The object was created.
    Added(Key),
    /// This version was replaced.
    Modified(Arc<Record>),
    /// This version was deleted.
    Deleted(Arc<Record>),
    /// The object's versions since its preceding archived change were not kept.
    Gap(Key),
}

impl Archived {
    /// The object that changed.
    #[must_use]
    pub fn key(&self) -> &Key {
        match self {
            Self::Added(key) | Self::Gap(key) => key,
            Self::Modified(record) | Self::Deleted(record) => record.key(),
        }
    }

    fn stored(&self) -> Option<&Record> {
        match self {
            Self::Added(_) | Self::Gap(_) => None,
            Self::Modified(record) | Self::Deleted(record) => Some(record),
        }
    }

    /// A copy, so that what a reader decodes does not stay in the archive.
    pub(super) fn previous(&self) -> Option<Arc<Record>> {
        self.stored().map(|record| Arc::new(record.bare()))
    }

    fn size(&self) -> usize {
        CHANGE_BYTES + self.key().object.name.len() + self.stored().map_or(0, |record| record.bytes().len())
    }
}

/// What happened to an archive, for whoever persists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArchiveEdit {
    /// The change at this revision came from its ring.
    Insert(Revision, Archived),
    /// The change at this revision is gone.
    Remove(Revision),
    /// The archive of this resource now has the changes after this revision.
    Floor(Arc<str>, Revision),
}

/// What one object has in an archive.
#[derive(Debug, Default)]
struct Held {
    bytes: usize,
    /// Its last change, if that is a gap.
    open_gap: Option<Revision>,
}

/// The changes of one resource between its own floor and that of the ring.
#[derive(Debug)]
pub(crate) struct Archive {
    floor: Revision,
    changes: BTreeMap<Revision, Archived>,
    objects: HashMap<ObjectName, Held>,
    bytes: usize,
}

impl Archive {
    pub(crate) fn new(floor: Revision) -> Self {
        Self { floor, changes: BTreeMap::new(), objects: HashMap::new(), bytes: 0 }
    }

    pub(super) fn floor(&self) -> Revision {
        self.floor
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn after(&self, revision: Revision) -> impl DoubleEndedIterator<Item = (&Revision, &Archived)> {
        self.changes.range((Bound::Excluded(revision), Bound::Unbounded))
    }

    /// Adds a change that is newer than all others, as it is.
    pub(crate) fn insert(&mut self, revision: Revision, change: Archived) {
        let held = self.objects.entry(change.key().object.clone()).or_default();
        held.bytes += change.size();
        held.open_gap = matches!(change, Archived::Gap(_)).then_some(revision);
        self.bytes += change.size();
        self.changes.insert(revision, change);
    }

    /// Adds a change, or a gap if its object already holds more than `share` bytes.
    pub(super) fn admit(
        &mut self,
        revision: Revision,
        mut change: Archived,
        share: usize,
        edits: &mut Vec<ArchiveEdit>,
    ) {
        // There is room beyond the share for the version that an undelete needs.
        let share = if matches!(change, Archived::Deleted(_)) { 2 * share + change.size() } else { share };
        if let Some(held) = self.objects.get(&change.key().object).filter(|held| held.bytes > share) {
            if let Some(gap) = held.open_gap {
                self.remove(gap, edits);
            }
            change = Archived::Gap(change.key().clone());
        }
        edits.push(ArchiveEdit::Insert(revision, change.clone()));
        self.insert(revision, change);
    }

    fn remove(&mut self, revision: Revision, edits: &mut Vec<ArchiveEdit>) {
        let Some(change) = self.changes.remove(&revision) else { return };
        edits.push(ArchiveEdit::Remove(revision));
        self.bytes -= change.size();
        let name = &change.key().object;
        if let Some(held) = self.objects.get_mut(name) {
            held.bytes -= change.size();
            if held.bytes == 0 {
                self.objects.remove(name);
            }
        }
        if self.objects.len() < self.objects.capacity() / 8 {
            self.objects.shrink_to_fit();
        }
    }

    /// Removes the oldest change, if it is not newer than `up_to`.
    pub(super) fn evict(&mut self, up_to: Revision, edits: &mut Vec<ArchiveEdit>) -> bool {
        let Some((&revision, change)) = self.changes.first_key_value().filter(|(at, _)| **at <= up_to) else {
            return false;
        };
        edits.push(ArchiveEdit::Floor(Arc::clone(&change.key().resource), revision));
        self.floor = revision;
        self.remove(revision, edits);
        true
    }
}
