//! Event objects: what duties tell people. Repetitions are counted instead of
//! written again, and an object that causes many events is slowed down, by the
//! same rules as upstream's recorder. A source as a whole has a limit too, as
//! upstream's clients have: when a hundred thousand Pods start, Events must not
//! be most of what is written.
//!
//! An Event is named `<object>.<time><identity>`. Lists are sorted by name, so the
//! time puts an object's Events in order, as upstream. The identity lets a
//! repetition find the earlier Event, also under another leader.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_store::{ObjectName, Record, Snapshot};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use tracing::debug;

use crate::client::{EventSource, Write, WriteKind};
use crate::controller::{EventNote, EventType};
use crate::duty::DutyContext;

/// Kinds of objects that are gone when something is noted about them.
static BUILTIN: LazyLock<barque_api::Registry> = LazyLock::new(barque_api::kinds::builtin);

/// Events that one source may record about one object in a row...
const SPAM_BURST: f64 = 25.0;
/// ...and the pause after which it may record another one.
const SPAM_REFILL: Duration = Duration::from_mins(5);
/// Normal events that one source on one host may record about all objects in a
/// row...
const NORMAL_BURST: f64 = 1_000.0;
/// ...and in each second from then on. Warnings are not held back.
const NORMAL_PER_SECOND: f64 = 50.0;
/// Different messages of one reason about one object...
const SIMILAR_EVENTS: usize = 10;
/// ...within this time, after which they are combined.
const SIMILAR_WINDOW: Duration = Duration::from_mins(10);
/// Objects remembered by an [`EventFilter`].
const MAX_REMEMBERED: usize = 4_096;
/// Longest name of an Event.
const MAX_NAME_BYTES: usize = 253;
/// The dot, the time and the identity at the end of a name.
const NAME_SUFFIX_BYTES: usize = 1 + 16 + 8;
/// Events of one object that are searched for an earlier one. Beyond them, a
/// repetition becomes an Event of its own.
const MAX_SEARCHED: usize = 4_096;

/// Decides which events of one source are recorded, and which are combined.
#[derive(Default)]
pub struct EventFilter {
    state: Mutex<FilterState>,
}

#[derive(Default)]
struct FilterState {
    buckets: Remembered<String, Bucket>,
    similar: Remembered<u64, Similar>,
    /// For normal events about whatever object, by the host that they come from.
    normal: Remembered<String, Bucket>,
}

struct Bucket {
    tokens: f64,
    filled: Instant,
}

impl Bucket {
    fn full(tokens: f64, now: Instant) -> Self {
        Self { tokens, filled: now }
    }

    /// Takes a token if there is one.
    fn take(&mut self, per_second: f64, most: f64, now: Instant) -> bool {
        let refill = (now - self.filled).as_secs_f64() * per_second;
        self.tokens = (self.tokens + refill).min(most);
        self.filled = now;
        let any = self.tokens >= 1.0;
        if any {
            self.tokens -= 1.0;
        }
        any
    }
}

struct Similar {
    messages: HashSet<u64>,
    last: Instant,
}

/// A map that forgets its oldest key when it is full.
struct Remembered<K, V> {
    entries: HashMap<K, V>,
    order: VecDeque<K>,
}

impl<K, V> Default for Remembered<K, V> {
    fn default() -> Self {
        Self { entries: HashMap::new(), order: VecDeque::new() }
    }
}

impl<K: Clone + Eq + Hash, V> Remembered<K, V> {
    fn entry(&mut self, key: K, new: impl FnOnce() -> V) -> &mut V {
        if !self.entries.contains_key(&key) {
            if self.order.len() >= MAX_REMEMBERED
                && let Some(oldest) = self.order.pop_front()
            {
                self.entries.remove(&oldest);
            }
            self.order.push_back(key.clone());
        }
        self.entries.entry(key).or_insert_with(new)
    }
}

/// What becomes of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Record,
    Combine,
    Drop,
}

impl EventFilter {
    fn judge(&self, host: &str, note: &EventNote, now: Instant) -> Verdict {
        let mut state = self.state.lock();
        let kind = digest(&(&note.uid, note.reason, note.kind == EventType::Normal));
        let similar = state.similar.entry(kind, || Similar { messages: HashSet::new(), last: now });
        if now - similar.last > SIMILAR_WINDOW {
            similar.messages.clear();
        }
        similar.last = now;
        if similar.messages.len() <= SIMILAR_EVENTS {
            similar.messages.insert(digest(&note.message));
        }
        let combine = similar.messages.len() > SIMILAR_EVENTS;

        let bucket = state.buckets.entry(note.uid.clone(), || Bucket::full(SPAM_BURST, now));
        if !bucket.take(1.0 / SPAM_REFILL.as_secs_f64(), SPAM_BURST, now) {
            return Verdict::Drop;
        }
        if note.kind == EventType::Normal {
            let normal = state.normal.entry(host.to_owned(), || Bucket::full(NORMAL_BURST, now));
            if !normal.take(NORMAL_PER_SECOND, NORMAL_BURST, now) {
                return Verdict::Drop;
            }
        }
        if combine { Verdict::Combine } else { Verdict::Record }
    }
}

/// The same on every master and in every term, so that a repetition meets the
/// earlier event.
fn digest(value: &impl Hash) -> u64 {
    let mut hasher = std::hash::DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Records events as the filter allows, committed together. Failures are
/// logged, never retried. `host` is the node that they come from, if any.
pub async fn record_events(
    context: &DutyContext,
    filter: &EventFilter,
    source: EventSource,
    host: &str,
    notes: Vec<EventNote>,
) {
    record_events_of(context, filter, source, source.0, host, notes).await;
}

/// The same where several components write as one source, like the profiles of
/// a scheduler: the events are those of `component`.
pub async fn record_events_of(
    context: &DutyContext,
    filter: &EventFilter,
    source: EventSource,
    component: &str,
    host: &str,
    notes: Vec<EventNote>,
) {
    if notes.is_empty() {
        return;
    }
    let snapshot = context.store.view().snapshot();
    let (now, time) = (Instant::now(), context.world.now());
    let mut writes: Vec<Write> = Vec::new();
    let mut places: HashMap<(&ObjectName, u32), usize> = HashMap::new();
    for note in &notes {
        let verdict = filter.judge(host, note, now);
        if verdict == Verdict::Drop {
            debug!(component, object = %note.object, reason = note.reason, "event queue is full; dropping an event");
            continue;
        }
        let combine = verdict == Verdict::Combine;
        // Two equal events in one go are one.
        let key = (&note.object, identity(component, note, combine));
        let place = places.get(&key).copied().unwrap_or(writes.len());
        // A nanosecond apart, so that their names keep their order.
        let at = time + Duration::from_nanos(place as u64);
        let Some(write) = event_write(&snapshot, (component, host), note, combine, at) else { continue };
        places.insert(key, place);
        match writes.get_mut(place) {
            Some(earlier) => *earlier = write,
            None => writes.push(write),
        }
    }
    for result in context.client.write_all(context.token.term(), source, writes).await {
        if let Err(error) = result {
            debug!(component, %error, "event not recorded");
        }
    }
}

/// Records one event, unfiltered; a failure is logged, never retried. An equal
/// event of the same object is counted up instead of written again.
pub async fn record_event(context: &DutyContext, component: &'static str, note: EventNote) {
    let snapshot = context.store.view().snapshot();
    let Some(write) = event_write(&snapshot, (component, ""), &note, false, context.world.now()) else { return };
    if let Err(error) = context.client.write(context.token.term(), EventSource(component), write).await {
        debug!(component, object = %note.object, reason = note.reason, %error, "event not recorded");
    }
}

fn type_text(kind: EventType) -> &'static str {
    match kind {
        EventType::Normal => "Normal",
        EventType::Warning => "Warning",
    }
}

/// What an event has in common with its repetitions. Names of earlier versions,
/// which are the whole digest, end in the same digits.
fn identity(component: &str, note: &EventNote, combine: bool) -> u32 {
    let told_apart_by = if combine { "" } else { note.message.as_str() };
    digest(&(&note.uid, component, note.reason, told_apart_by, type_text(note.kind), &note.field_path)) as u32
}

/// The stored Event whose name starts and ends like this.
fn find_earlier<'a>(snapshot: &'a Snapshot, namespace: &str, prefix: &str, suffix: &str) -> Option<&'a Arc<Record>> {
    let following = snapshot.list_after("events", Some(namespace), Some(&ObjectName::new(namespace, prefix)));
    let mut about = following.take_while(|event| event.key().object.name.starts_with(prefix)).take(MAX_SEARCHED);
    about.find(|event| event.key().object.name.ends_with(suffix))
}

fn event_write(
    snapshot: &Snapshot,
    (component, host): (&str, &str),
    note: &EventNote,
    combine: bool,
    now: Timestamp,
) -> Option<Write> {
    let record = snapshot.find(note.resource, &note.object.namespace, &note.object.name);
    let (api_version, kind) = match record {
        // Every Pod is told of, and none shall be decoded for that.
        _ if note.resource == "pods" => ("v1".to_owned(), "Pod".to_owned()),
        Some(record) => (record.text(&["apiVersion"]), record.text(&["kind"])),
        None => {
            let row = BUILTIN.by_storage(note.resource)?;
            (row.api_version(), row.kind.to_string())
        }
    };
    let namespace = if note.object.namespace.is_empty() { "default" } else { &note.object.namespace };
    let message =
        if combine { format!("(combined from similar events): {}", note.message) } else { note.message.clone() };
    let (prefix, suffix) = (name_prefix(&note.object.name), format!("{:08x}", identity(component, note, combine)));
    if let Some(earlier) = find_earlier(snapshot, namespace, &prefix, &suffix) {
        let count = earlier.field(&["count"]).and_then(|count| count.as_i64()).unwrap_or(1);
        let patch = json!({"count": count + 1, "lastTimestamp": format_time(now), "message": message});
        return Some(Write {
            resource: "events",
            namespace: namespace.to_owned(),
            name: earlier.key().object.name.to_string(),
            kind: WriteKind::Patch(patch),
        });
    }
    let name = format!("{prefix}{:016x}{suffix}", u64::try_from(now.as_nanosecond()).unwrap_or_default());
    let mut involved = json!({
        "apiVersion": api_version, "kind": kind, "name": &*note.object.name, "uid": note.uid,
    });
    if !note.object.namespace.is_empty() {
        involved["namespace"] = json!(&*note.object.namespace);
    }
    if let Some(record) = record {
        involved["resourceVersion"] = json!(record.revision().to_string());
    }
    if !note.field_path.is_empty() {
        involved["fieldPath"] = json!(note.field_path);
    }
    let mut source = json!({"component": component});
    if !host.is_empty() {
        source["host"] = json!(host);
    }
    let mut event = json!({
        "apiVersion": "v1", "kind": "Event",
        "metadata": {"name": name, "namespace": namespace},
        "reason": note.reason, "message": message, "type": type_text(note.kind),
        "reportingComponent": component, "reportingInstance": host,
        "firstTimestamp": format_time(now), "lastTimestamp": format_time(now), "count": 1,
    });
    // Not in the literal, which would serialize copies of them.
    event["involvedObject"] = involved;
    event["source"] = source;
    let object = Object::from_value(event).ok()?;
    Some(Write { resource: "events", namespace: namespace.to_owned(), name, kind: WriteKind::Create(object) })
}

/// `<object>.`, cut so that it stays a valid name with its suffix.
fn name_prefix(object: &str) -> String {
    let mut head = object;
    if head.len() > MAX_NAME_BYTES - NAME_SUFFIX_BYTES {
        head = &head[..head.floor_char_boundary(MAX_NAME_BYTES - NAME_SUFFIX_BYTES)];
        head = head.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
    }
    format!("{head}.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_store::{Draft, Key, Op};

    fn note(message: String) -> EventNote {
        EventNote {
            resource: "replicasets.apps",
            object: ObjectName::new("default", "web"),
            uid: "u1".to_owned(),
            kind: EventType::Normal,
            reason: "SuccessfulCreate",
            message,
            field_path: String::new(),
        }
    }

    #[test]
    fn a_burst_is_combined_and_then_dropped() {
        let (filter, now) = (EventFilter::default(), Instant::now());
        let verdicts: Vec<_> = (0..30).map(|i| filter.judge("", &note(format!("Created pod: {i}")), now)).collect();
        assert_eq!(verdicts.iter().filter(|v| **v == Verdict::Record).count(), 10);
        assert_eq!(verdicts.iter().filter(|v| **v == Verdict::Combine).count(), 15);
        assert_eq!(verdicts[25..], [Verdict::Drop; 5]);
        let later = filter.judge("", &note("Created pod: 31".to_owned()), now + SPAM_REFILL * 3);
        assert_eq!(later, Verdict::Record, "the window is over and the bucket has refilled");
    }

    #[test]
    fn a_source_is_limited_in_what_is_no_warning() {
        let (filter, now) = (EventFilter::default(), Instant::now());
        let about = |number: usize, kind| EventNote { uid: number.to_string(), kind, ..note("Started".to_owned()) };
        let recorded = |kind, at| {
            let verdicts = (0..3_000).map(|number| filter.judge("", &about(number, kind), at));
            verdicts.filter(|verdict| *verdict == Verdict::Record).count()
        };
        assert_eq!(recorded(EventType::Normal, now), 1_000);
        assert_eq!(recorded(EventType::Warning, now), 3_000);
        assert_eq!(recorded(EventType::Normal, now + Duration::from_secs(2)), 100);
    }

    fn write_at(snapshot: &Snapshot, note: &EventNote, nanoseconds: u64) -> Write {
        let now = Timestamp::UNIX_EPOCH + Duration::from_nanos(nanoseconds);
        event_write(snapshot, ("test", ""), note, false, now).unwrap()
    }

    #[test]
    fn events_are_listed_in_order_and_repetitions_find_them() {
        let messages = ["Scheduled", "Pulled", "Created", "Started", "Killing"];
        let (mut snapshot, mut names) = (Snapshot::default(), Vec::new());
        for (nanoseconds, message) in (14..).zip(messages) {
            let write = write_at(&snapshot, &note(message.to_owned()), nanoseconds);
            let WriteKind::Create(event) = &write.kind else { panic!("{message} is no repetition") };
            snapshot.stage(&Op::Put(Key::new("events", "default", write.name.as_str()), Draft::encode(event)));
            names.push(write.name);
        }
        let listed: Vec<_> = snapshot.list("events", None).map(|event| event.object().text(&["message"])).collect();
        assert_eq!(listed, messages);
        let again = write_at(&snapshot, &note("Pulled".to_owned()), 99);
        assert_eq!(again.name, names[1]);
        assert!(matches!(again.kind, WriteKind::Patch(patch) if patch["count"] == 2));
    }

    #[test]
    fn names_stay_within_the_limit() {
        let long = EventNote { object: ObjectName::new("default", "a".repeat(253)), ..note(String::new()) };
        assert_eq!(write_at(&Snapshot::default(), &long, 1).name.len(), MAX_NAME_BYTES);
        let dotted = format!("{}.{}", "a".repeat(227), "b".repeat(25));
        assert_eq!(name_prefix(&dotted), format!("{}.", "a".repeat(227)));
        assert_eq!(name_prefix("web"), "web.");
    }
}
