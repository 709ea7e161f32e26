//! Every change that has left a ring, delta-encoded.
//!
//! A change stores only the version that it ended, as a [delta](super::diff) against
//! a newer text. The version that it wrote is stored by the object's next change, or
//! is still shared with the ring or the live object. All references thus point to
//! newer changes, and the oldest change can always be dropped.
//!
//! | the ended version | its base |
//! |---|---|
//! | was updated | the version that replaced it |
//! | was deleted, or would make a chain longer than [`MAX_CHAIN`] | a sample: the version that a later change ended, often of another object |
//! | is a sample | none |

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::diff;
use crate::ids::Revision;
use crate::key::{Key, ObjectName};
use crate::record::{Record, digits};
use crate::view::{Event, EventKind};

/// Counted for each change besides its encoding: its slot and its allocation.
const CHANGE_BYTES: usize = 72;
/// Counted for each [`Written::Shared`].
const SHARED_BYTES: usize = 64;
/// Deltas against successors in a row. It bounds the work to decode a version.
const MAX_CHAIN: u8 = 15;
/// Changes that share a sample, at most.
pub(super) const SAMPLE_SPAN: usize = 256;
/// Deltas that are larger on average save too little to push out those of other resources.
const MAX_AVERAGE_BYTES: usize = 64 << 10;

/// An encoded change: a header, then the delta of the version that it ended.
pub type Delta = Arc<[u8]>;

/// What happened to a delta log, for whoever persists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeltaEdit {
    /// The change at this revision came from the ring of this resource.
    Insert(Revision, Arc<str>, Delta),
    /// The change at this revision is gone.
    Remove(Revision),
    /// The delta log of this resource now has the changes after this revision.
    Floor(Arc<str>, Revision),
}

/// A stored format, in bincode.
#[derive(Serialize, Deserialize)]
struct Header<'a> {
    namespace: &'a str,
    name: &'a str,
    kind: EventKind,
    #[serde(borrow)]
    ended: Option<Ended<'a>>,
}

#[derive(Serialize, Deserialize)]
struct Ended<'a> {
    revision: u64,
    /// `None` if it is that of the successor.
    #[serde(borrow)]
    uid: Option<&'a str>,
    revision_at: u32,
    length: u32,
    base: Base,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Base {
    Nothing,
    /// With the length of the chain that ends here.
    Successor(u8),
    /// With the revision of the change that ended the sample.
    Sample(u64),
}

impl<'a> Header<'a> {
    fn try_split(delta: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (header, used) = bincode::serde::borrow_decode_from_slice(delta, bincode::config::standard()).ok()?;
        Some((header, &delta[used..]))
    }

    fn split(delta: &'a [u8]) -> (Self, &'a [u8]) {
        Self::try_split(delta).expect("deltas were encoded here, or checked when they were loaded")
    }

    fn base(&self) -> Option<Base> {
        self.ended.as_ref().map(|ended| ended.base)
    }
}

/// Namespace and name of the object that changed, and the JSON length of the ended version.
pub(super) fn describe(delta: &[u8]) -> (&str, &str, usize) {
    let (header, _) = Header::split(delta);
    (header.namespace, header.name, header.ended.map_or(0, |ended| ended.length as usize))
}

/// Why a persisted delta log cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DeltaError {
    /// The change at this revision is not in a format that this version reads.
    #[error("the delta of revision {0} is malformed")]
    Malformed(Revision),
    /// The change at this revision, or a version that it refers to, is not there.
    #[error("the history at revision {0} is incomplete")]
    Incomplete(Revision),
}

/// Checks, without decoding any, that all persisted deltas between the two floors can be decoded.
/// `ring` has the changes that follow, and `live` finds an object by namespace and name.
pub(crate) fn check<'a>(
    (floor, ring_floor): (Revision, Revision),
    deltas: &[(Revision, Delta)],
    ring: &[&Event],
    live: impl Fn(&str, &str) -> Option<&'a Record>,
) -> Result<(), DeltaError> {
    if deltas.iter().map(|(revision, _)| *revision).max().unwrap_or(floor) != ring_floor {
        return Err(DeltaError::Incomplete(ring_floor));
    }
    // Of the ended versions: by the revision that wrote each, the one that ended it; by that, its length.
    let (mut ended_at, mut lengths) = (HashMap::<Revision, Revision>::new(), HashMap::<Revision, usize>::new());
    for event in ring {
        if let Some(previous) = &event.previous {
            ended_at.insert(previous.revision(), event.revision());
            lengths.insert(event.revision(), previous.bytes().len());
        }
    }
    // Newest first, because all references point to newer changes.
    let mut deltas: Vec<_> = deltas.iter().map(|(revision, delta)| (*revision, delta)).collect();
    deltas.sort_unstable_by_key(|(revision, _)| std::cmp::Reverse(*revision));
    for (revision, delta) in deltas {
        let (malformed, incomplete) = (DeltaError::Malformed(revision), DeltaError::Incomplete(revision));
        let (header, instructions) = Header::try_split(delta).ok_or(malformed)?;
        if (header.kind == EventKind::Added) != header.ended.is_none() {
            return Err(malformed);
        }
        let written = match ended_at.get(&revision) {
            _ if header.kind == EventKind::Deleted => 0,
            Some(next) => lengths[next],
            None => {
                let record = live(header.namespace, header.name).filter(|record| record.revision() == revision);
                record.ok_or(incomplete)?.bytes().len()
            }
        };
        let Some(ended) = header.ended else { continue };
        let base = match ended.base {
            Base::Nothing => 0,
            Base::Successor(_) => written,
            Base::Sample(sample) => *lengths.get(&Revision(sample)).ok_or(incomplete)?,
        };
        let (previous, length) = (Revision(ended.revision), ended.length as usize);
        if previous >= revision
            || diff::target_length(base, instructions) != Some(length)
            || ended.revision_at as usize + digits(previous) > length
        {
            return Err(malformed);
        }
        ended_at.insert(previous, revision);
        lengths.insert(revision, length);
    }
    Ok(())
}

/// A version without its key and revision.
#[derive(Debug, Clone, Default)]
struct Content {
    bytes: Bytes,
    uid: Arc<str>,
    revision_at: u32,
}

impl Content {
    fn of(record: &Record) -> Self {
        Self { bytes: record.bytes().clone(), uid: Arc::clone(record.shared_uid()), revision_at: record.revision_at() }
    }

    /// The version that a change ended, if this is its base.
    fn patched(&self, delta: &[u8]) -> Self {
        let (header, instructions) = Header::split(delta);
        let ended = header.ended.expect("only a change that ended a version is referred to");
        Self {
            bytes: diff::apply(&self.bytes, instructions, ended.length as usize).into(),
            uid: ended.uid.map_or_else(|| Arc::clone(&self.uid), Arc::from),
            revision_at: ended.revision_at,
        }
    }

    fn record(self, key: Key, revision: Revision) -> Arc<Record> {
        Arc::new(Record::from_parts(key, (*self.uid).to_owned(), self.bytes, self.revision_at, revision))
    }
}

/// Where the version is that a change wrote.
#[derive(Debug)]
enum Written {
    /// It was a deletion.
    Nothing,
    /// The live object or the ring has these bytes too.
    Shared(Box<Content>),
    /// The change at this revision ended it.
    EndedAt(Revision),
}

#[derive(Debug)]
struct Change {
    revision: Revision,
    delta: Delta,
    written: Written,
}

impl Change {
    fn size(&self) -> usize {
        CHANGE_BYTES + self.delta.len() + if matches!(self.written, Written::Shared(_)) { SHARED_BYTES } else { 0 }
    }
}

/// The changes that follow those of a delta log: its ring.
pub(super) trait Newer {
    /// The version that the change at a revision ended.
    fn ended_at(&self, revision: Revision) -> Option<&Record>;
    /// The last of the first [`SAMPLE_SPAN`] changes that ended a version.
    fn sample(&self) -> Option<Revision>;
}

/// The changes of one resource between its own floor and that of the ring.
#[derive(Debug)]
pub(crate) struct DeltaLog {
    resource: Arc<str>,
    floor: Revision,
    changes: VecDeque<Change>,
    bytes: usize,
    /// The newest change whose base is a sample, and that sample. It follows from
    /// `changes`, so a restart does not alter what is encoded next.
    sampled: Option<(Revision, Revision)>,
}

impl DeltaLog {
    pub(super) fn new(resource: Arc<str>, floor: Revision) -> Self {
        Self { resource, floor, changes: VecDeque::new(), bytes: 0, sampled: None }
    }

    /// A persisted log that has passed [`check`]. `written` finds a version, by namespace, name
    /// and revision, that none of these changes ended.
    pub(crate) fn restore<'a>(
        resource: Arc<str>,
        floor: Revision,
        mut deltas: Vec<(Revision, Delta)>,
        written: impl Fn(&str, &str, Revision) -> Option<&'a Arc<Record>>,
    ) -> Self {
        deltas.sort_unstable_by_key(|(revision, _)| *revision);
        let mut log = Self::new(resource, floor);
        for (revision, delta) in deltas {
            log.append(Change { revision, delta, written: Written::Nothing });
        }
        for change in log.changes.iter_mut().filter(|change| matches!(change.written, Written::Nothing)) {
            let (header, _) = Header::split(&change.delta);
            if header.kind != EventKind::Deleted {
                let record = written(header.namespace, header.name, change.revision)
                    .expect("a version is live until a later change ends it");
                change.written = Written::Shared(Box::new(Content::of(record)));
                log.bytes += SHARED_BYTES;
            }
        }
        log
    }

    pub(super) fn floor(&self) -> Revision {
        self.floor
    }

    /// The counted bytes, and the number of changes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.bytes, self.changes.len())
    }

    fn position(&self, revision: Revision) -> Option<usize> {
        self.changes.binary_search_by_key(&revision, |change| change.revision).ok()
    }

    fn find(&self, revision: Revision) -> Option<&Change> {
        self.changes.get(self.position(revision)?)
    }

    /// Encodes the change that has just left the ring.
    pub(super) fn push(&mut self, event: &Event, newer: &impl Newer, edits: &mut Vec<DeltaEdit>) {
        let (revision, ObjectName { namespace, name }) = (event.revision(), &event.record.key().object);
        let previous = event.previous.as_ref().map(|previous| (previous, self.base_for(event, previous, newer)));
        let ended = previous.map(|(previous, base)| Ended {
            revision: previous.revision().0,
            uid: Some(previous.uid()).filter(|uid| !matches!(base, Base::Successor(_)) || *uid != event.record.uid()),
            revision_at: previous.revision_at(),
            length: previous.bytes().len() as u32,
            base,
        });
        let mut encoded = Vec::with_capacity(1024);
        let header = Header { namespace, name, kind: event.kind, ended };
        bincode::serde::encode_into_std_write(&header, &mut encoded, bincode::config::standard())
            .expect("a header always encodes");
        if let Some((previous, base)) = previous {
            let base: &[u8] = match base {
                Base::Nothing => &[],
                Base::Successor(_) => &event.record.bytes()[..],
                Base::Sample(at) => &newer.ended_at(Revision(at)).expect("a later change is in the ring").bytes()[..],
            };
            diff::encode(base, previous.bytes(), &mut encoded);
        }
        let written = match event.kind {
            EventKind::Deleted => Written::Nothing,
            EventKind::Added | EventKind::Modified => Written::Shared(Box::new(Content::of(&event.record))),
        };
        let delta = Delta::from(encoded);
        edits.push(DeltaEdit::Insert(revision, Arc::clone(&self.resource), Arc::clone(&delta)));
        self.append(Change { revision, delta, written });
        while self.bytes > self.changes.len().saturating_mul(MAX_AVERAGE_BYTES) {
            self.evict(edits);
        }
    }

    fn base_for(&self, event: &Event, previous: &Record, newer: &impl Newer) -> Base {
        let sample = self.sampled.map(|(_, sample)| sample).filter(|sample| *sample >= event.revision());
        if sample == Some(event.revision()) {
            return Base::Nothing;
        }
        let chain = match self.find(previous.revision()).and_then(|change| Header::split(&change.delta).0.base()) {
            Some(Base::Successor(chain)) => chain,
            _ => 0,
        };
        if event.kind == EventKind::Modified && chain < MAX_CHAIN {
            return Base::Successor(chain + 1);
        }
        sample.or_else(|| newer.sample()).map_or(Base::Nothing, |sample| Base::Sample(sample.0))
    }

    fn append(&mut self, change: Change) {
        if let Some(ended) = Header::split(&change.delta).0.ended {
            if let Base::Sample(sample) = ended.base {
                self.sampled = Some((change.revision, Revision(sample)));
            }
            if let Some(at) = self.position(Revision(ended.revision)) {
                let earlier = &mut self.changes[at];
                self.bytes -= earlier.size();
                earlier.written = Written::EndedAt(change.revision);
                self.bytes += earlier.size();
            }
        }
        if self.changes.len() == self.changes.capacity() {
            // Doubling would take more than is counted.
            self.changes.reserve_exact(self.changes.len() / 4 + 16);
        }
        self.bytes += change.size();
        self.changes.push_back(change);
    }

    /// Drops the oldest change; the floor rises to it.
    pub(super) fn evict(&mut self, edits: &mut Vec<DeltaEdit>) {
        let Some(oldest) = self.changes.pop_front() else { return };
        if self.changes.len() < self.changes.capacity() / 4 {
            self.changes.shrink_to_fit();
        }
        self.bytes -= oldest.size();
        self.sampled = self.sampled.filter(|(change, _)| *change > oldest.revision);
        self.floor = oldest.revision;
        edits.extend([DeltaEdit::Remove(self.floor), DeltaEdit::Floor(Arc::clone(&self.resource), self.floor)]);
    }

    /// Drops the changes up to a revision, which may be one that it never had.
    pub(super) fn drop_up_to(&mut self, up_to: Revision, edits: &mut Vec<DeltaEdit>) {
        while self.changes.front().is_some_and(|oldest| oldest.revision <= up_to) {
            self.evict(edits);
        }
        if self.floor < up_to {
            self.floor = up_to;
            edits.push(DeltaEdit::Floor(Arc::clone(&self.resource), up_to));
        }
    }

    /// The changes after a revision, oldest first.
    pub(super) fn after(&self, after: Revision) -> impl Iterator<Item = (Revision, &Delta)> {
        let start = self.changes.partition_point(|change| change.revision <= after);
        self.changes.range(start..).map(|change| (change.revision, &change.delta))
    }

    /// What it takes to decode the change at a revision, if that is kept.
    pub(super) fn encoded(&self, revision: Revision, newer: &impl Newer) -> Option<Encoded> {
        let change = self.find(revision)?;
        let base = match Header::split(&change.delta).0.base() {
            Some(Base::Sample(sample)) => self.ended_chain(Revision(sample), newer),
            _ => Chain::default(),
        };
        let written = match &change.written {
            Written::Nothing => Chain::default(),
            Written::Shared(content) => Chain { base: Content::clone(content), deltas: Vec::new() },
            Written::EndedAt(next) => self.ended_chain(*next, newer),
        };
        Some(Encoded {
            resource: Arc::clone(&self.resource),
            revision,
            delta: Arc::clone(&change.delta),
            written,
            base,
        })
    }

    /// Leads to the version that the change at a revision ended.
    fn ended_chain(&self, mut revision: Revision, newer: &impl Newer) -> Chain {
        let mut deltas = Vec::new();
        while let Some(change) = self.find(revision) {
            deltas.push(Arc::clone(&change.delta));
            revision = match (Header::split(&change.delta).0.base(), &change.written) {
                (Some(Base::Sample(sample)), _) => Revision(sample),
                (Some(Base::Successor(_)), Written::EndedAt(next)) => *next,
                (Some(Base::Successor(_)), Written::Shared(content)) => {
                    return Chain { base: Content::clone(content), deltas };
                }
                _ => return Chain { base: Content::default(), deltas },
            };
        }
        Chain { base: Content::of(newer.ended_at(revision).expect("a later change is in the ring")), deltas }
    }
}

/// A version, as a base and the deltas that lead to it, the last one first.
#[derive(Default)]
struct Chain {
    base: Content,
    deltas: Vec<Delta>,
}

impl Chain {
    fn decode(self) -> Content {
        self.deltas.iter().rev().fold(self.base, |base, delta| base.patched(delta))
    }
}

/// A change with all that it refers to, to be decoded without the ring's lock.
pub(super) struct Encoded {
    resource: Arc<str>,
    revision: Revision,
    delta: Delta,
    written: Chain,
    /// Of the ended version, unless that is `written`.
    base: Chain,
}

impl Encoded {
    pub(super) fn decode(self) -> Event {
        let (header, _) = Header::split(&self.delta);
        let key = Key::new(self.resource, header.namespace, header.name);
        let written = self.written.decode();
        let Some(ended) = header.ended else {
            return Event::new(header.kind, written.record(key, self.revision), None);
        };
        let base = if matches!(ended.base, Base::Successor(_)) { written.clone() } else { self.base.decode() };
        let previous = base.patched(&self.delta).record(key.clone(), Revision(ended.revision));
        let record = match header.kind {
            EventKind::Deleted => Arc::new(previous.reseal(self.revision)),
            EventKind::Added | EventKind::Modified => written.record(key, self.revision),
        };
        Event::new(header.kind, record, Some(previous))
    }
}
