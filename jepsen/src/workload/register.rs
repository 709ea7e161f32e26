//! Registers: ConfigMaps that are created, read, updated under optimistic
//! locking, overwritten and deleted, by clients that hop over the masters or
//! stay with one; and lists of all of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::revisions::Listing;
use barque_chaos::history::{Action, Operation, Outcome, Violation, register};
use http::Method;
use serde_json::Value;

use super::{Answer, CONFIGMAPS, Run, configmap, revision, value_of};
use crate::porcupine;

/// Keys in use at the same time.
const SLOTS: u64 = 6;
/// Calls after which a slot moves on to a new key, so that the search for a
/// linearization of one key stays small.
const CALLS_PER_KEY: u64 = 250;
/// Steps of the search in the midst of a run.
const STEPS: u64 = 1_000_000;
/// The same bound for Porcupine.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// What the clients saw.
#[derive(Default)]
pub struct Seen {
    /// In the names of its keys, so that no other part of the run has them.
    part: usize,
    /// Their calls.
    pub operations: Mutex<Vec<Operation>>,
    /// Calls under way, by process.
    open: Mutex<BTreeMap<u32, Operation>>,
    /// Their lists.
    pub listings: Mutex<Vec<Listing>>,
    /// Answers that make no sense.
    pub odd: Mutex<Vec<String>>,
    calls: [std::sync::atomic::AtomicU64; SLOTS as usize],
}

impl Seen {
    /// Nothing yet, of a part of the run.
    pub fn of(part: usize) -> Self {
        Self { part, ..Self::default() }
    }

    fn begin(&self, operation: Operation) {
        self.open.lock().expect("no panic while it is held").insert(operation.process, operation);
    }

    fn end(&self, operation: Option<Operation>, process: u32) {
        let mut operations = self.operations.lock().expect("no panic while it is held");
        operations.extend(operation);
        self.open.lock().expect("no panic while it is held").remove(&process);
    }

    /// All calls so far; those in flight are indeterminate.
    pub fn history(&self) -> Vec<Operation> {
        let operations = self.operations.lock().expect("no panic while it is held");
        let mut so_far = operations.clone();
        so_far.extend(self.open.lock().expect("no panic while it is held").values().cloned());
        so_far
    }

    /// What is wrong already, while clients go on.
    pub fn look(&self) -> Vec<Violation> {
        let so_far = self.history();
        let mut found = register::check_within(&so_far, STEPS);
        // A run may end on this finding, before the final verdict asks Porcupine.
        if found.iter().any(|violation| violation.kind != "undecided") {
            found.extend(porcupine::check(&so_far, SEARCH_TIMEOUT));
        }
        found.retain(|violation| violation.kind != "undecided");
        found
    }
}

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>, number: usize) {
    let mut process = run.process();
    // What this client read last of each key: value and revision.
    let mut known: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    while !run.over() {
        let slot = rand::random::<u64>() % SLOTS;
        let calls = seen.calls[slot as usize].fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let key = format!("r{slot}-{}-{}", seen.part, calls / CALLS_PER_KEY);
        let (action, method, path, body) = choose(&run, &key, known.get(&key).copied());
        let call = run.now();
        let mut operation = Operation { process, key, call, back: call, action, outcome: Outcome::Unknown };
        seen.begin(operation.clone());
        let answer = run.call(&run.of(number), method, &path, body.as_ref()).await;
        let (action, key) = (&operation.action, &operation.key);
        let outcome = match answer {
            Answer::Done(object) => {
                let value = if *action == Action::Delete { None } else { value_of(&object) };
                let at = if *action == Action::Delete { None } else { Some(revision(&object)) };
                match (value, at) {
                    (Some(value), Some(at)) => known.insert(key.clone(), (value, at)),
                    _ => known.remove(key),
                };
                Outcome::Done { value, revision: at }
            }
            Answer::Absent => Outcome::Absent,
            Answer::Present => Outcome::Present,
            Answer::Conflict => {
                known.remove(key);
                Outcome::Conflict
            }
            Answer::Refused => Outcome::Refused,
            Answer::Unknown => Outcome::Unknown,
            Answer::Odd(what) => {
                seen.odd.lock().expect("no panic while it is held").push(what);
                seen.end(None, process);
                continue;
            }
        };
        let open = outcome == Outcome::Unknown;
        (operation.back, operation.outcome) = (run.now(), outcome);
        seen.end(Some(operation), process);
        if open {
            process = run.process();
        }
    }
}

/// What a client does next with a key.
fn choose(run: &Run, key: &str, known: Option<(u64, u64)>) -> (Action, Method, String, Option<Value>) {
    let path = format!("{CONFIGMAPS}/{key}");
    let value = run.value();
    let mut object = configmap(key, "register", value);
    match (rand::random::<u32>() % 100, known) {
        (0..30, Some((from, at))) => {
            object["metadata"]["resourceVersion"] = Value::String(at.to_string());
            (Action::Update { from, value }, Method::PUT, path, Some(object))
        }
        (0..12, None) | (30..42, _) => (Action::Create { value }, Method::POST, CONFIGMAPS.to_owned(), Some(object)),
        (42..50, _) => {
            // A merge patch without a version: whatever is there now.
            let patch =
                serde_json::json!({"metadata": {"labels": object["metadata"]["labels"]}, "data": object["data"]});
            (Action::Overwrite { value }, Method::PATCH, path, Some(patch))
        }
        (50..55, _) => (Action::Delete, Method::DELETE, path, None),
        _ => (Action::Read, Method::GET, path, None),
    }
}

/// Lists all registers, again and again.
pub async fn lister(run: Arc<Run>, seen: Arc<Seen>) {
    let process = run.process();
    let path = format!("{CONFIGMAPS}?labelSelector=workload%3Dregister");
    while !run.over() {
        let call = run.now();
        let answer = run.call(&run.any(), Method::GET, &path, None).await;
        let Answer::Done(list) = answer else { continue };
        let items = list["items"].as_array().map_or(&[][..], Vec::as_slice);
        let objects = items
            .iter()
            .filter_map(|item| Some((item["metadata"]["name"].as_str()?.to_owned(), value_of(item)?)))
            .collect();
        let listing = Listing { process, call, back: run.now(), revision: revision(&list), objects };
        seen.listings.lock().expect("no panic while it is held").push(listing);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
