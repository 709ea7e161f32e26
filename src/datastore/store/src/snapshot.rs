//! An immutable picture of all objects at one revision.

use std::ops::Bound;
use std::sync::Arc;

use rpds::HashTrieMapSync;
use rustc_hash::FxBuildHasher;

use crate::ids::Revision;
use crate::key::{Key, ObjectName};
pub use crate::map::ResourceMap;
use crate::record::Record;
use crate::txn::Op;

/// The objects of one resource, and when the last of them changed.
#[derive(Clone)]
pub(crate) struct Shelf {
    pub(crate) objects: ResourceMap,
    pub(crate) changed: Revision,
}

/// All resources by their storage names. Every look-up of an object hashes one of
/// these short texts. Only definitions of kinds bring them in, so the hasher
/// need not withstand attackers, and a simple one has less to do.
type Shelves = HashTrieMapSync<Arc<str>, Shelf, FxBuildHasher>;

/// How much a state holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Live objects.
    pub objects: u64,
    /// Their JSON.
    pub bytes: u64,
    /// The sum of their [`Record::weight`].
    pub weight: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, record: &Record) {
        self.objects += 1;
        self.weight += record.weight();
        self.bytes += record.bytes().len() as u64;
    }

    pub(crate) fn remove(&mut self, record: &Record) {
        self.objects -= 1;
        self.weight -= record.weight();
        self.bytes -= record.bytes().len() as u64;
    }
}

/// Everything at one revision. Cloning shares structure and is cheap.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) revision: Revision,
    pub(crate) resources: Shelves,
    /// When all of it was replaced: resources without a shelf may have had
    /// objects until then.
    pub(crate) replaced: Revision,
    pub(crate) usage: Usage,
}

impl Default for Snapshot {
    fn default() -> Self {
        Self { revision: Revision(0), resources: Shelves::default(), replaced: Revision(0), usage: Usage::default() }
    }
}

impl Snapshot {
    /// The revision of the picture.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The number and size of all objects, in constant time.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// One object.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Arc<Record>> {
        self.resources.get(&key.resource)?.objects.get(&key.object)
    }

    /// A key for a new object, with the texts that its neighbour has too: copies of
    /// them are 64 MB for a million objects.
    pub(crate) fn sharing(&self, key: &Key) -> Key {
        let mut key = key.clone();
        if let Some(neighbour) = self.resources.get(&key.resource).and_then(|shelf| shelf.objects.near(&key.object)) {
            key.share_texts(neighbour.key());
        }
        key
    }

    /// Shows an uncommitted op in this private copy, for planning the rest of its
    /// transaction. An object keeps its revision, a new one has revision 0, and
    /// [`Snapshot::changed`] does not move: so do not stage resources from which
    /// a shared cache is built.
    pub fn stage(&mut self, op: &Op) {
        let resource = &op.key().resource;
        let mut shelf = Shelf { objects: self.resource(resource), changed: self.changed(resource) };
        match op {
            Op::Put(key, draft) => {
                let revision = self.get(key).map_or(Revision(0), |record| record.revision());
                shelf.objects.insert(Arc::new(Record::seal(key.clone(), draft, revision)));
            }
            Op::Delete(key) => shelf.objects.remove(&key.object),
        }
        self.resources.insert_mut(Arc::clone(resource), shelf);
    }

    /// One object by the parts of its key.
    #[must_use]
    pub fn find(&self, resource: &str, namespace: &str, name: &str) -> Option<&Arc<Record>> {
        self.resources.get(resource)?.objects.find(namespace, name)
    }

    /// All objects of a resource in order; with a namespace, only its.
    pub fn list<'a>(
        &'a self,
        resource: &str,
        namespace: Option<&str>,
    ) -> Box<dyn Iterator<Item = &'a Arc<Record>> + Send + 'a> {
        self.list_after(resource, namespace, None)
    }

    /// As [`Snapshot::list`], starting behind a name (for paging).
    pub fn list_after<'a>(
        &'a self,
        resource: &str,
        namespace: Option<&str>,
        after: Option<&ObjectName>,
    ) -> Box<dyn Iterator<Item = &'a Arc<Record>> + Send + 'a> {
        match self.resources.get(resource) {
            Some(shelf) => Box::new(range(&shelf.objects, namespace, after)),
            None => Box::new(std::iter::empty()),
        }
    }

    /// Number of objects of a resource.
    #[must_use]
    pub fn count(&self, resource: &str) -> usize {
        self.resources.get(resource).map_or(0, |shelf| shelf.objects.len())
    }

    /// A stamp of a resource's objects: the revision of the last change of any
    /// of them, or of the last time when this replica got its state from
    /// another; 0 if there never was one. What was derived from them holds as
    /// long as the stamp is the same, on this replica.
    #[must_use]
    pub fn changed(&self, resource: &str) -> Revision {
        self.resources.get(resource).map_or(self.replaced, |shelf| shelf.changed)
    }

    /// Storage names of the resources with objects that have changed since a
    /// revision, sorted: see [`Snapshot::changed`].
    #[must_use]
    pub fn changed_since(&self, revision: Revision) -> Vec<&str> {
        let changed = self.resources.iter().filter(|(_, shelf)| shelf.changed > revision);
        let mut names: Vec<&str> = changed.map(|(name, _)| &**name).collect();
        names.sort_unstable();
        names
    }

    /// Storage names of all resources that have (or had) objects, sorted.
    #[must_use]
    pub fn resources(&self) -> Vec<Arc<str>> {
        let mut names: Vec<_> = self.resources.keys().cloned().collect();
        names.sort();
        names
    }

    /// The objects of one resource.
    #[must_use]
    pub fn resource(&self, resource: &str) -> ResourceMap {
        self.resources.get(resource).map_or_else(ResourceMap::default, |shelf| shelf.objects.clone())
    }
}

/// The records of a map in order, within a namespace, behind a name.
pub fn range<'a>(
    map: &'a ResourceMap,
    namespace: Option<&str>,
    after: Option<&ObjectName>,
) -> impl Iterator<Item = &'a Arc<Record>> + Send + 'a + use<'a> {
    let start = match (after, namespace) {
        (Some(after), _) => Bound::Excluded((&*after.namespace, &*after.name)),
        (None, Some(namespace)) => Bound::Included((namespace, "")),
        (None, None) => Bound::Unbounded,
    };
    let mut records = map.values_from(start).peekable();
    // The end is looked up once, so that records which are only counted are never read.
    let end: Option<&'a Arc<Record>> = match (namespace, records.peek().copied()) {
        (Some(namespace), Some(first)) if &*first.key().object.namespace == namespace => {
            let next_possible = [namespace, "\0"].concat();
            map.values_from(Bound::Included((next_possible.as_str(), ""))).next()
        }
        (Some(_), first) => first,
        (None, _) => None,
    };
    records.take_while(move |record| end.is_none_or(|end| !Arc::ptr_eq(record, end)))
}
