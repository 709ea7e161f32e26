//! Clients that write, read and watch during faults, and record a history for the checkers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::endpoint::{Attempt, Endpoint, revision};
use crate::history::watches::{Event, Kind, Segment, Watcher};
use crate::history::{Action, Operation, Outcome};

/// How long a call may take; then its outcome is unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Silence after which a watch goes to another master.
const WATCH_SILENCE: Duration = Duration::from_secs(2);
/// For watchers to see a write, once everything works again.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// For asking a master who leads.
const LOOK_TIMEOUT: Duration = Duration::from_millis(200);
const LEADERSHIP: &str = "/barque/v1/leadership";
/// Calls on one object before the next one is used.
const CALLS_PER_KEY: u64 = 200;
/// Objects in use at the same time.
const SLOTS: u64 = 4;

/// What all clients share.
pub struct Load {
    masters: Vec<Arc<dyn Endpoint>>,
    path: String,
    start: Instant,
    stop: AtomicBool,
    values: AtomicU64,
    processes: AtomicU64,
    calls: [AtomicU64; SLOTS as usize],
    operations: Mutex<Vec<Operation>>,
    /// Per watcher: revision and time of its events since the last mark.
    deliveries: Mutex<Vec<Vec<(u64, u64)>>>,
    /// The revision at which watchers may end.
    end: AtomicU64,
}

fn object_of(name: &str, value: u64) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value.to_string()}})
}

fn value_of(object: &Value) -> Option<u64> {
    object["data"]["value"].as_str()?.parse().ok()
}

impl Load {
    /// Load that begins now.
    pub fn new(masters: Vec<Arc<dyn Endpoint>>, namespace: &str) -> Arc<Self> {
        Arc::new(Self {
            deliveries: Mutex::new(vec![Vec::new(); masters.len()]),
            masters,
            path: format!("/api/v1/namespaces/{namespace}/configmaps"),
            start: Instant::now(),
            stop: AtomicBool::new(false),
            values: AtomicU64::new(0),
            processes: AtomicU64::new(0),
            calls: Default::default(),
            operations: Mutex::default(),
            end: AtomicU64::new(u64::MAX),
        })
    }

    /// Nanoseconds since it began.
    pub fn now(&self) -> u64 {
        self.at(Instant::now())
    }

    /// Nanoseconds from its beginning to a moment.
    pub fn at(&self, moment: Instant) -> u64 {
        moment.duration_since(self.start).as_nanos() as u64
    }

    /// Tells clients to end after their call.
    pub fn end(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Tells watchers that nothing comes after a revision.
    pub fn finish(&self, last: u64) {
        self.end.store(last, Ordering::Relaxed);
    }

    fn process(&self) -> u32 {
        self.processes.fetch_add(1, Ordering::Relaxed) as u32
    }

    /// All calls so far.
    pub fn operations(&self) -> Vec<Operation> {
        self.operations.lock().clone()
    }

    /// Calls that were answered after a moment.
    pub fn operations_since(&self, moment: u64) -> Vec<Operation> {
        let operations = self.operations.lock();
        operations.iter().rev().take_while(|operation| operation.back >= moment).cloned().collect()
    }

    /// Forgets the events that were delivered so far.
    pub fn mark(&self) {
        self.deliveries.lock().iter_mut().for_each(Vec::clear);
    }

    /// From a moment until every watcher has seen a write that was sent after
    /// it (ns).
    pub async fn delivery_after(&self, moment: u64) -> Option<u64> {
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(written) = first_write(&self.operations_since(moment), moment) {
                let deliveries = self.deliveries.lock();
                let seen = deliveries.iter().map(|events| events.iter().find(|(revision, _)| *revision >= written));
                let seen: Option<Vec<u64>> = seen.map(|event| event.map(|(_, at)| at.saturating_sub(moment))).collect();
                if let Some(seen) = seen {
                    return seen.into_iter().max();
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        None
    }

    /// Whether some master knows a leader of a later term.
    pub async fn leader_after(&self, term: u64) -> bool {
        // This page is told at once; that of the cluster waits for silent members.
        let looks = self.masters.iter().map(|master| master.attempt(Method::GET, LEADERSHIP, None, LOOK_TIMEOUT));
        // The first that knows is enough: others may be silent.
        let mut looks: FuturesUnordered<_> = looks.collect();
        while let Some(look) = looks.next().await {
            if matches!(look, Attempt::Answered(200, page) if page["term"].as_u64() > Some(term) && page["leader"].is_string())
            {
                return true;
            }
        }
        false
    }

    /// Reads an object or a list from the master that answers first.
    pub async fn read(&self, path: &str) -> Result<Value, String> {
        let mut attempts: FuturesUnordered<_> =
            self.masters.iter().map(|master| master.attempt(Method::GET, path, None, CALL_TIMEOUT)).collect();
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Attempt::Answered(200, object) => return Ok(object),
                Attempt::Answered(code @ (403 | 404), _) => return Err(format!("GET {path} returned {code}")),
                _ => {}
            }
        }
        Err(format!("no master served {path}"))
    }

    /// A last object, which every watcher must come to; its revision.
    ///
    /// # Errors
    /// The last attempt, when it cannot be written.
    pub async fn last_write(&self) -> Result<u64, Attempt> {
        let object = object_of("last", 0);
        let mut problem = Attempt::Unsent("there is no master".to_owned());
        for attempt in 0..50 {
            let master = &self.masters[attempt % self.masters.len()];
            match master.attempt(Method::POST, &self.path, Some(&object), CALL_TIMEOUT).await {
                Attempt::Answered(201, object) => return Ok(revision(&object)),
                other => problem = other,
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err(problem)
    }

    /// Runs the client with this number until [`Load::end`].
    pub async fn client(self: Arc<Self>, number: usize) {
        client(&self, number).await;
    }

    /// Watches from a revision until [`Load::finish`], beginning at the master with the index `first`.
    ///
    /// # Errors
    /// The master's message if the history is gone, or why an event cannot be read.
    pub async fn watch(self: Arc<Self>, first: usize, from: u64) -> Result<Watcher, String> {
        watch(&self, first, from).await
    }
}

/// Revision of the write that was answered first among those sent after a
/// moment.
fn first_write(operations: &[Operation], moment: u64) -> Option<u64> {
    let done = operations.iter().filter(|operation| operation.call >= moment && operation.action != Action::Read);
    let revisions = done.filter_map(|operation| match operation.outcome {
        Outcome::Done { revision: Some(revision), .. } => Some((operation.back, revision)),
        _ => None,
    });
    revisions.min().map(|(_, revision)| revision)
}

/// Which master a client asks next: its own, or any after a call that failed. If
/// each asked all, one that is silent would soon keep all clients waiting, and the
/// gaps would be those of their time-outs.
fn whom(own: usize, has_failed: bool, masters: usize) -> usize {
    let turn = if has_failed { rand::random::<u32>() as usize } else { own };
    turn % masters
}

/// The client with a number: creates, updates, deletes and reads objects that it
/// shares with the clients of other masters, until told to end.
async fn client(load: &Load, own: usize) {
    let mut process = load.process();
    let mut has_failed = false;
    while !load.stop.load(Ordering::Relaxed) {
        let slot = rand::random::<u64>() % SLOTS;
        let number = load.calls[slot as usize].fetch_add(1, Ordering::Relaxed);
        let key = format!("d{slot}-{}", number / CALLS_PER_KEY);
        let path = format!("{}/{key}", load.path);
        let value = load.values.fetch_add(1, Ordering::Relaxed) + 1;
        let master = &load.masters[whom(own, has_failed, load.masters.len())];
        let call = load.now();
        let (action, attempt) = match rand::random::<u32>() % 10 {
            0..=2 => {
                let object = object_of(&key, value);
                (Action::Create { value }, master.attempt(Method::POST, &load.path, Some(&object), CALL_TIMEOUT).await)
            }
            // Without a version: whatever is there now.
            3..=5 => {
                let object = object_of(&key, value);
                (Action::Overwrite { value }, master.attempt(Method::PUT, &path, Some(&object), CALL_TIMEOUT).await)
            }
            6 => (Action::Delete, master.attempt(Method::DELETE, &path, None, CALL_TIMEOUT).await),
            _ => (Action::Read, master.attempt(Method::GET, &path, None, CALL_TIMEOUT).await),
        };
        let outcome = outcome(&action, attempt);
        let refused = outcome == Outcome::Refused;
        has_failed = refused || outcome == Outcome::Unknown;
        if outcome == Outcome::Unknown {
            process = load.process();
        }
        load.operations.lock().push(Operation { process, key, call, back: load.now(), action, outcome });
        if refused {
            // Nobody there: not a reason to spin.
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

fn outcome(action: &Action, attempt: Attempt) -> Outcome {
    match attempt {
        Attempt::Unsent(_) => Outcome::Refused,
        Attempt::Unanswered(_) => Outcome::Unknown,
        Attempt::Answered(200..=299, object) => match action {
            Action::Delete => Outcome::Done { value: None, revision: None },
            _ => Outcome::Done { value: value_of(&object), revision: Some(revision(&object)) },
        },
        Attempt::Answered(404, _) => Outcome::Absent,
        Attempt::Answered(409, object) if object["reason"] == "AlreadyExists" => Outcome::Present,
        // An unconditional write that lost against another one, again and again.
        Attempt::Answered(409 | 429, _) => Outcome::Refused,
        Attempt::Answered(..) => Outcome::Unknown,
    }
}

/// A watcher that begins at a master and goes on to the next one when it is
/// cut off or hears nothing.
async fn watch(load: &Load, first: usize, from: u64) -> Result<Watcher, String> {
    let mut watcher = Watcher { process: load.process(), segments: Vec::new() };
    let mut at = from;
    let mut turn = first;
    while at < load.end.load(Ordering::Relaxed) {
        let master = &load.masters[turn % load.masters.len()];
        turn += 1;
        let path = format!("{}?watch=true&allowWatchBookmarks=true&timeoutSeconds=60&resourceVersion={at}", load.path);
        let Ok(Some(mut stream)) = timeout(WATCH_SILENCE, master.stream(&path)).await else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let mut segment = Segment { from: at, master: master.name(), events: Vec::new() };
        let mut buffer = Vec::new();
        'open: while at < load.end.load(Ordering::Relaxed) {
            let Ok(Some(bytes)) = timeout(WATCH_SILENCE, stream.next()).await else { break };
            buffer.extend_from_slice(&bytes);
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = buffer.drain(..=end).collect();
                let Some(event) = event(&line)? else { break 'open };
                at = at.max(event.revision);
                segment.events.push(event);
                let now = load.now();
                load.deliveries.lock()[first].push((at, now));
            }
        }
        watcher.segments.push(segment);
    }
    Ok(watcher)
}

/// One event; `None` for an error after which another master is asked.
fn event(line: &[u8]) -> Result<Option<Event>, String> {
    let received: Value =
        serde_json::from_slice(line).map_err(|error| format!("an event that is not JSON: {error}"))?;
    let object = &received["object"];
    let kind = match received["type"].as_str() {
        Some("ADDED") => Kind::Added,
        Some("MODIFIED") => Kind::Modified,
        Some("DELETED") => Kind::Deleted,
        Some("BOOKMARK") => Kind::Bookmark,
        _ if object["code"] == 410 => {
            return Err(object["message"].as_str().unwrap_or("the watch history was compacted").to_owned());
        }
        _ => return Ok(None),
    };
    let bookmark = kind == Kind::Bookmark;
    let key = if bookmark { "" } else { object["metadata"]["name"].as_str().unwrap_or_default() };
    // The cluster itself keeps an object in each namespace.
    let value = if bookmark { 0 } else { value_of(object).unwrap_or(0) };
    Ok(Some(Event { kind, key: key.to_owned(), value, revision: revision(object) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out gaps that are the time-outs of clients who all wait for one master.
    #[test]
    fn clients_keep_to_their_masters_until_a_call_fails() {
        let asked: Vec<usize> = (0..5).map(|own| whom(own, false, 3)).collect();
        assert_eq!(asked, [0, 1, 2, 0, 1]);
        assert!((0..1_000).any(|_| whom(0, true, 3) != 0));
    }
}
