//! A replica under a week's worth of writes, as fast as it takes them: whether
//! its disk and its memory come to a steady state.
//!
//! The cluster is that of [`KINDS`]: about six writes a second, 3.6 million in
//! all. At that pace each write is a log entry of its own, and snapshots go by
//! entries; so it is one here too. What goes by the clock is not simulated.

use std::collections::{HashSet, VecDeque};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_raft::{Options, RaftStore};
use barque_raft_model::options::Member;
use barque_store::{Draft, Key, MasterId, Op, RequestId, Store, Txn};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::{group, size};

const DAYS: usize = 7;
const DAY_SECONDS: usize = 24 * 60 * 60;
/// Simulated seconds between two looks at disk and memory: less than between two
/// snapshots.
const SAMPLE_SECONDS: usize = 10 * 60;
/// Writes under way at once. Those that are further apart keep their order.
const WINDOW: usize = 256;
/// For a replica to be readable.
const PATIENCE: Duration = Duration::from_mins(1);

/// Objects of which there are always equally many, written in turns.
struct Kind {
    resource: &'static str,
    objects: usize,
    /// Of each, beside its metadata.
    bytes: usize,
    /// Of each.
    puts_a_day: usize,
    /// After so many puts one is deleted, and another name takes its place.
    life: Option<usize>,
}

/// Heartbeats of nodes are missing, since they do not enter the log.
const KINDS: [Kind; 4] = [
    // Of leader elections, renewed every two seconds.
    Kind { resource: "leases.coordination.k8s.io", objects: 10, bytes: 384, puts_a_day: DAY_SECONDS / 2, life: None },
    // A status every five minutes.
    Kind { resource: "nodes", objects: 100, bytes: 4096, puts_a_day: 24 * 12, life: None },
    // Replaced daily: creation, binding, five statuses and the mark of deletion.
    Kind { resource: "pods", objects: 3_000, bytes: 4096, puts_a_day: 8, life: Some(8) },
    // Five for each Pod, deleted after an hour.
    Kind { resource: "events", objects: 625, bytes: 768, puts_a_day: 24, life: Some(1) },
];

impl Kind {
    fn scaled(self, percent: usize) -> Self {
        Self { objects: self.objects * percent / 100, ..self }
    }

    /// Puts of all objects until a second of the week.
    fn puts_until(&self, second: usize) -> usize {
        second * self.objects * self.puts_a_day / DAY_SECONDS
    }

    /// A put by its number, after the delete of what it replaces, if anything.
    fn ops(&self, put: usize) -> impl Iterator<Item = Op> {
        let (round, place) = (put / self.objects, put % self.objects);
        // Lives begin at different times, and names are scattered as generated ones are.
        let name = |round: usize| {
            let generation = self.life.map_or(0, |life| (round + place) / life);
            format!("{:016x}", noise(generation * self.objects + place))
        };
        let key = |name: &str| Key::new(self.resource, "default", name);
        let (before, now) = (name(round.saturating_sub(1)), name(round));
        let value = json!({"metadata": {"name": now, "namespace": "default", "uid": now}, "data": self.content(put)});
        let draft = Draft::encode(&Object::from_value(value).expect("an object"));
        (before != now).then(|| Op::Delete(key(&before))).into_iter().chain([Op::Put(key(&now), draft)])
    }

    /// A quarter of it is new with each put, and cannot be compressed.
    fn content(&self, put: usize) -> String {
        let mut text = String::with_capacity(self.bytes);
        for at in (0..self.bytes / 4).step_by(16) {
            text.push_str(&format!("{:016x}", noise(put * self.bytes + at)));
        }
        text.push_str(&"x".repeat(self.bytes - text.len()));
        text
    }
}

/// Another for each number, and unlike those of its neighbours.
fn noise(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Lives through the week in one process and opens the replica in another. Prints
/// lines of JSON: the peaks of each day, the whole week, the start.
///
/// With less than 100 percent the cluster is smaller, and so are the replica's
/// bounds, or a week would not fill them.
pub fn measure(options: &[&str]) {
    let percent = options.first().copied().unwrap_or("100");
    assert!(matches!(percent.parse::<usize>(), Ok(10..=100)), "from 10 to 100 percent");
    group::in_steps("week", &["live", "open"], percent, options.get(1).copied());
}

/// One step, in a process of its own.
pub fn step(options: &[&str]) {
    group::step(options, run);
}

async fn run(directory: &Path, percent: usize, step: &str) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let members = [Member { id: MasterId(1), name: "m1".to_owned(), address, ..Member::default() }];
    let kinds = KINDS.map(|kind| kind.scaled(percent));
    let began = Instant::now();
    let store = Arc::new(group::open_with(directory, 1, &members, listener, |options| tune(options, percent)).await);
    store.read_barrier(PATIENCE).await.expect("it leads itself");
    let report = if step == "live" {
        let writes = live(&store, &directory.join("1"), &kinds).await;
        json!({"writes": writes, "seconds": began.elapsed().as_secs_f64()})
    } else {
        json!({"start_seconds": began.elapsed().as_secs_f64(), "resident_mib": size::resident_mib()})
    };
    for kind in &kinds {
        assert_eq!(store.view().snapshot().count(kind.resource), kind.objects, "{}", kind.resource);
    }
    store.halt().await;
    report
}

fn tune(options: &mut Options, percent: usize) {
    let Options { bounds, limits, .. } = options;
    bounds.entry_txns = 1;
    bounds.entries_in_flight = WINDOW;
    for bound in [&mut bounds.snapshot_entries, &mut bounds.keep_entries] {
        *bound = *bound * percent as u64 / 100;
    }
    for bound in [
        &mut bounds.write_buffer_bytes,
        &mut bounds.log_cache_bytes,
        &mut limits.history_events_per_resource,
        &mut limits.history_bytes_per_resource,
        &mut limits.remembered_requests,
        &mut limits.history_bytes,
        &mut limits.remembered_bytes,
    ] {
        *bound = *bound * percent / 100;
    }
}

/// Prints the peaks of each day; returns the number of writes.
async fn live(store: &Arc<RaftStore>, data: &Path, kinds: &[Kind]) -> u64 {
    let mut under_way: VecDeque<JoinHandle<()>> = VecDeque::with_capacity(WINDOW);
    let mut writes = 0_u64;
    for day in 0..DAYS {
        let mut peaks = Peaks::default();
        for second in day * DAY_SECONDS..(day + 1) * DAY_SECONDS {
            for kind in kinds {
                for op in (kind.puts_until(second)..kind.puts_until(second + 1)).flat_map(|put| kind.ops(put)) {
                    if under_way.len() == WINDOW {
                        under_way.pop_front().expect("it is full").await.expect("written");
                    }
                    writes += 1;
                    let request_id = RequestId(u128::from(writes));
                    let txn = Txn { request_id, actor_term: None, preconditions: vec![], ops: vec![op] };
                    let store = Arc::clone(store);
                    under_way.push_back(tokio::spawn(async move { size::write(&store, txn).await }));
                }
            }
            if second.is_multiple_of(SAMPLE_SECONDS) {
                peaks.look(store, data);
            }
        }
        println!("{}", peaks.report(day + 1));
    }
    for write in under_way {
        write.await.expect("written");
    }
    writes
}

/// The most that was seen; sizes of files in bytes.
#[derive(Default)]
struct Peaks {
    log: u64,
    /// With its snapshots; a file that they share counts once.
    state: u64,
    /// Of that, what only snapshots hold.
    snapshots: u64,
    /// Of log and state, what RocksDB notes about itself: `LOG` and `MANIFEST`.
    notes: u64,
    log_entries: u64,
    resident_mib: u64,
}

impl Peaks {
    fn look(&mut self, store: &RaftStore, data: &Path) {
        let (mut seen, mut notes) = (HashSet::new(), 0_u64);
        let [log, state, snapshots] = ["log", "state", "snapshots"].map(|part| {
            let mut bytes = 0_u64;
            for (name, file) in files(&data.join(part)).into_iter().filter(|(_, file)| seen.insert(file.ino())) {
                bytes += file.len();
                if name.starts_with("LOG") || name.starts_with("MANIFEST") {
                    notes += file.len();
                }
            }
            bytes
        });
        let status = store.status();
        let entries = status.last_log_index.unwrap_or_default().saturating_sub(status.purged_index.unwrap_or_default());
        self.log = self.log.max(log);
        self.state = self.state.max(state + snapshots);
        self.snapshots = self.snapshots.max(snapshots);
        self.notes = self.notes.max(notes);
        self.log_entries = self.log_entries.max(entries);
        self.resident_mib = self.resident_mib.max(size::resident_mib());
    }

    fn report(&self, day: usize) -> Value {
        let mib = |bytes: u64| ((bytes * 10) >> 20) as f64 / 10.0;
        json!({
            "day": day, "log_mib": mib(self.log), "state_mib": mib(self.state), "snapshots_mib": mib(self.snapshots),
            "notes_mib": mib(self.notes), "log_entries": self.log_entries, "resident_mib": self.resident_mib,
        })
    }
}

/// All files below a directory, by name; those that vanish meanwhile are left out.
fn files(directory: &Path) -> Vec<(String, Metadata)> {
    let mut all = Vec::new();
    for item in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = item.metadata() else { continue };
        if metadata.is_dir() {
            all.extend(files(&item.path()));
        } else {
            all.push((item.file_name().to_string_lossy().into_owned(), metadata));
        }
    }
    all
}
