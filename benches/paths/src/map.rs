//! The store's B+tree against the persistent red-black tree of `rpds`, on the same records.

use std::hint::black_box;
use std::sync::Arc;

use barque_store::map::ResourceMap;
use barque_store::{Key, ObjectName, Record, Revision};
use bytes::Bytes;
use serde_json::json;
use tokio::time::Instant;

type Rpds = rpds::RedBlackTreeMapSync<ObjectName, Arc<Record>>;

const OPERATIONS: [&str; 5] = ["insert", "replace", "get", "list", "remove"];
const ROUNDS: usize = 5;
/// Writes between two published snapshots, as in a log entry under load.
const BATCH: usize = 16;

trait Map: Clone + Default {
    fn put(&mut self, record: &Arc<Record>);
    fn delete(&mut self, record: &Arc<Record>);
    fn lookup(&self, name: &ObjectName) -> Option<&Arc<Record>>;
    fn list(&self) -> impl Iterator<Item = &Arc<Record>>;
}

impl Map for ResourceMap {
    fn put(&mut self, record: &Arc<Record>) {
        self.insert(Arc::clone(record));
    }

    fn delete(&mut self, record: &Arc<Record>) {
        self.remove(&record.key().object);
    }

    fn lookup(&self, name: &ObjectName) -> Option<&Arc<Record>> {
        self.get(name)
    }

    fn list(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.values()
    }
}

impl Map for Rpds {
    fn put(&mut self, record: &Arc<Record>) {
        self.insert_mut(record.key().object.clone(), Arc::clone(record));
    }

    fn delete(&mut self, record: &Arc<Record>) {
        self.remove_mut(&record.key().object);
    }

    fn lookup(&self, name: &ObjectName) -> Option<&Arc<Record>> {
        self.get(name)
    }

    fn list(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.values()
    }
}

/// Prints a line of JSON for each operation: the median nanoseconds per record of both maps, and their ratio.
pub fn measure(options: &[&str]) {
    let objects: u32 = options.first().map_or(100_000, |text| text.parse().expect("OBJECTS is a number"));
    let records: Vec<_> = (0..objects).map(record).collect();
    let rounds: Vec<_> = (0..ROUNDS).map(|_| [round::<ResourceMap>(&records), round::<Rpds>(&records)]).collect();
    for (index, operation) in OPERATIONS.iter().enumerate() {
        let [tree, rpds] = [0, 1].map(|map| {
            let mut times: Vec<_> = rounds.iter().map(|round| round[map][index]).collect();
            times.sort_by(f64::total_cmp);
            times[ROUNDS / 2] * 1e9 / f64::from(objects)
        });
        println!("{}", json!({"operation": operation, "tree_ns": tree, "rpds_ns": rpds, "speedup": rpds / tree}));
    }
}

/// Multiplying by an odd number scatters the names, as `generateName` does, and keeps them distinct.
fn record(number: u32) -> Arc<Record> {
    let name = format!("web-5d8f7c9b64-{:08x}", number.wrapping_mul(0x9e37_79b1));
    Arc::new(Record::from_parts(Key::new("pods", "default", name), String::new(), Bytes::new(), 0, Revision(1)))
}

/// Seconds for each of [`OPERATIONS`].
fn round<M: Map>(records: &[Arc<Record>]) -> [f64; 5] {
    let mut map = M::default();
    [
        timed(|| write(&mut map, records, M::put)),
        timed(|| write(&mut map, records, M::put)),
        timed(|| assert!(records.iter().all(|record| map.lookup(&record.key().object).is_some()))),
        timed(|| assert_eq!(map.list().filter(|record| record.revision() == Revision(1)).count(), records.len())),
        timed(|| write(&mut map, records, M::delete)),
    ]
}

fn write<M: Map>(map: &mut M, records: &[Arc<Record>], change: fn(&mut M, &Arc<Record>)) {
    for batch in records.chunks(BATCH) {
        let published = map.clone();
        for record in batch {
            change(map, record);
        }
        drop(black_box(published));
    }
}

fn timed(work: impl FnOnce()) -> f64 {
    let start = Instant::now();
    work();
    start.elapsed().as_secs_f64()
}
