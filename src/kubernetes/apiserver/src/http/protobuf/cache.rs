//! Encodes each version of an object once, for all its readers.
//!
//! | part | holds | leaves |
//! |---|---|---|
//! | live | current versions, attached to their records | with the record; a full part admits nothing, so no list can flush it |
//! | recent | versions being encoded, earlier versions, and what the live part has no room for | oldest first |
//!
//! A revision alone does not identify a version: dry runs, objects that leave a selector
//! and restores show other content under it. So the recent part compares the JSON too.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::sync::{Arc, OnceLock};

use barque_store::{Record, Revision, View};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use rustc_hash::{FxHashMap, FxHasher};

use super::encoded::{Encoded, Variant};

/// The budget, unless half the size of the live objects is more.
pub(in crate::http) const MIN_CACHE_BYTES: usize = 32 << 20;
/// The recent part gets one of this many parts of the budget.
const RECENT_PARTS: usize = 4;
/// Counted for the structures around each encoding.
const ENTRY_BYTES: usize = 320;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartLabel {
    part: &'static str,
}

/// Bytes that count against a part until they are dropped.
struct Charge {
    used: Gauge,
    bytes: i64,
}

impl Charge {
    fn new(used: &Gauge, bytes: usize) -> Self {
        let mut charge = Self { used: used.clone(), bytes: 0 };
        charge.grow(bytes);
        charge
    }

    fn grow(&mut self, bytes: usize) {
        self.bytes += bytes as i64;
        self.used.inc_by(bytes as i64);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.dec_by(self.bytes);
    }
}

/// What is attached to a record: a list, nearly always of one variant.
struct Attached {
    variant: Variant,
    encoded: Encoded,
    _charge: Charge,
    next: OnceLock<Box<Attached>>,
}

impl Attached {
    fn all(record: &Record) -> impl Iterator<Item = &Self> {
        std::iter::successors(record.attachment::<Self>(), |each| each.next.get().map(Box::as_ref))
    }

    fn find(record: &Record, variant: Variant) -> Option<Encoded> {
        Self::all(record).find(|each| each.variant == variant).map(|each| each.encoded.clone())
    }

    fn add_to(self, record: &Record) {
        match Self::all(record).last() {
            Some(last) => {
                let _ = last.next.set(Box::new(self));
            }
            None => record.attach(self),
        }
    }
}

/// With a hash of the JSON.
type Key = (Revision, Variant, u64);
/// Concurrent readers of one version wait here for the first.
type Cell = Arc<OnceLock<Encoded>>;

struct Entry {
    serial: u64,
    json: Bytes,
    cell: Cell,
    charge: Charge,
}

#[derive(Default)]
struct Recent {
    entries: FxHashMap<Key, Entry>,
    by_age: BTreeMap<u64, Key>,
    serial: u64,
}

impl Recent {
    fn cell(&mut self, key: Key, json: &Bytes, used: &Gauge) -> Cell {
        if let Some(entry) = self.entries.get(&key)
            && (std::ptr::eq(&raw const *entry.json, &raw const **json) || entry.json == *json)
        {
            return Arc::clone(&entry.cell);
        }
        self.remove(key);
        self.serial += 1;
        let (cell, charge) = (Cell::default(), Charge::new(used, ENTRY_BYTES + json.len()));
        self.by_age.insert(self.serial, key);
        self.entries.insert(key, Entry { serial: self.serial, json: json.clone(), cell: Arc::clone(&cell), charge });
        cell
    }

    fn remove(&mut self, key: Key) {
        if let Some(entry) = self.entries.remove(&key) {
            self.by_age.remove(&entry.serial);
        }
    }
}

/// The protobuf encodings of one master.
pub(in crate::http) struct Cache {
    view: Arc<View>,
    min_bytes: usize,
    /// Also held to attach an encoding, but never to make one.
    recent: Mutex<Recent>,
    live_bytes: Gauge,
    recent_bytes: Gauge,
    hits: Counter,
    encodings: Counter,
}

impl Cache {
    pub(in crate::http) fn new(view: Arc<View>, min_bytes: usize, registry: &mut Registry) -> Self {
        let bytes = Family::<PartLabel, Gauge>::default();
        let [live_bytes, recent_bytes] = ["live", "recent"].map(|part| bytes.get_or_create_owned(&PartLabel { part }));
        let (hits, encodings): (Counter, Counter) = Default::default();
        registry.register("barque_apiserver_protobuf_cache_bytes", "Memory of cached protobuf encodings", bytes);
        registry.register("barque_apiserver_protobuf_cache_hits", "Protobuf encodings reused", hits.clone());
        registry.register("barque_apiserver_protobuf_encodings", "Objects encoded to protobuf", encodings.clone());
        Self { view, min_bytes, recent: Mutex::default(), live_bytes, recent_bytes, hits, encodings }
    }

    /// The encoding of a record; `encode` runs only if there is none.
    pub(in crate::http) fn get(&self, record: &Record, variant: Variant, encode: impl FnOnce() -> Encoded) -> Encoded {
        if let Some(encoded) = Attached::find(record, variant) {
            self.hits.inc();
            return encoded;
        }
        if record.revision() == Revision(0) {
            // Computed for one request, and never stored.
            self.encodings.inc();
            return encode();
        }
        let snapshot = self.view.snapshot();
        // The caller's may be a copy of the record that the store holds.
        let live: Option<&Record> = snapshot.get(record.key()).map(Arc::as_ref);
        let live = live.filter(|live| std::ptr::eq(*live, record) || *live == record);
        let mut hasher = FxHasher::default();
        hasher.write(record.bytes());
        let key = (record.revision(), variant, hasher.finish());
        let cell = {
            let mut recent = self.recent.lock();
            if let Some(encoded) = Attached::find(live.unwrap_or(record), variant) {
                self.hits.inc();
                return encoded;
            }
            recent.cell(key, record.bytes(), &self.recent_bytes)
        };
        let mut is_new = false;
        let encoded = cell.get_or_init(|| {
            is_new = true;
            encode()
        });
        let counter = if is_new { &self.encodings } else { &self.hits };
        counter.inc();
        if !is_new && live.is_none() {
            return encoded.clone();
        }

        let budget = self.min_bytes.max(usize::try_from(snapshot.usage().bytes / 2).unwrap_or(usize::MAX));
        let for_recent = budget / RECENT_PARTS;
        let bytes = ENTRY_BYTES + encoded.size();
        let mut recent = self.recent.lock();
        if let Some(live) = live
            && self.live_bytes.get() as usize + bytes <= budget - for_recent
        {
            if Attached::find(live, variant).is_none() {
                let charge = Charge::new(&self.live_bytes, bytes);
                Attached { variant, encoded: encoded.clone(), _charge: charge, next: OnceLock::new() }.add_to(live);
            }
            recent.remove(key);
        } else if let Some(entry) =
            recent.entries.get_mut(&key).filter(|entry| is_new && Arc::ptr_eq(&entry.cell, &cell))
        {
            entry.charge.grow(encoded.size());
        }
        while self.recent_bytes.get() as usize > for_recent {
            let Some((_, oldest)) = recent.by_age.pop_first() else { break };
            recent.entries.remove(&oldest);
        }
        encoded.clone()
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Limits, Op, Replica, RequestId, Term, Txn};
    use serde_json::json;

    use super::super::Encoder;
    use super::*;

    fn draft(name: &str, value: &str) -> (barque_store::Key, Draft) {
        let object = Object::from_value(json!({"metadata": {"name": name}, "data": {"key": value}})).unwrap();
        (barque_store::Key::new("configmaps", "default", name), Draft::encode(&object))
    }

    /// A store with this many objects of about 1 KiB, and a cache on it.
    fn filled(objects: u64, min_bytes: usize) -> (Replica, Vec<Arc<Record>>, Cache) {
        let mut replica = Replica::new(Limits::default());
        let drafts = (0..objects).map(|number| draft(&format!("c{number}"), &"x".repeat(1_000)));
        let ops = drafts.map(|(key, draft)| Op::Put(key, draft)).collect();
        replica.apply(Term(1), &[Txn { request_id: RequestId(1), actor_term: None, preconditions: vec![], ops }]);
        replica.publish();
        let records = replica.view().snapshot().list("configmaps", None).cloned().collect();
        let cache = Cache::new(Arc::clone(replica.view()), min_bytes, &mut Registry::default());
        (replica, records, cache)
    }

    /// Reads through the cache, and compares with a fresh encoding.
    fn read(cache: &Cache, record: &Record) {
        let encoder = Encoder::of("v1", "ConfigMap").unwrap();
        let encode = || encoder.object(&record.object_once().0, "ADDED");
        assert_eq!(cache.get(record, encoder.variant(), encode).document(), encode().document());
    }

    #[test]
    fn concurrent_readers_share_one_encoding_of_live_and_earlier_versions() {
        let (_replica, records, cache) = filled(50, MIN_CACHE_BYTES);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for record in &records {
                        read(&cache, record);
                        // As the history does, which makes a copy for each reader.
                        read(&cache, &record.reseal(Revision(record.revision().0 + 100)));
                    }
                });
            }
        });
        assert_eq!((cache.encodings.get(), cache.hits.get()), (100, 700));
    }

    #[test]
    fn a_list_larger_than_the_budget_keeps_hitting_within_it() {
        const BUDGET: usize = 200_000;
        let (_replica, records, cache) = filled(200, BUDGET);
        for round in 0..3 {
            let before = cache.hits.get();
            for record in &records {
                read(&cache, record);
                assert!((cache.live_bytes.get() + cache.recent_bytes.get()) as usize <= BUDGET);
            }
            let hits = cache.hits.get() - before;
            assert!(round == 0 || (100..200).contains(&hits), "{hits} hits in round {round}");
        }
        // The watchers of a new version share it though the live part is full.
        let before = cache.encodings.get();
        for _ in 0..10 {
            read(&cache, &records[0].reseal(Revision(1_000)));
        }
        assert_eq!(cache.encodings.get(), before + 1);
    }

    #[test]
    fn other_content_under_the_same_revision_is_not_mistaken() {
        let (_replica, records, cache) = filled(1, MIN_CACHE_BYTES);
        for value in ["a", "b", "a"] {
            let (key, draft) = draft("c0", value);
            read(&cache, &Record::seal(key, &draft, records[0].revision()));
            read(&cache, &records[0]);
        }
        assert_eq!(cache.encodings.get(), 3);
    }

    #[test]
    fn an_encoding_leaves_with_its_record() {
        let (replica, records, cache) = filled(1, MIN_CACHE_BYTES);
        read(&cache, &records[0]);
        let used = cache.live_bytes.clone();
        assert!(used.get() > 1_000 && cache.recent_bytes.get() == 0);
        drop((replica, records, cache));
        assert_eq!(used.get(), 0);
    }
}
