//! How far back a watch reaches with delta logs, and that it gets what was written.

use barque_model::{Object, crd};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::{Draft, EventKind, HistoryError, Key, Op, Record, Replica, RequestId, Term, Txn};

/// A minute at 1,000 writes a second.
const MINUTE: u64 = 60_000;

fn apply(replica: &mut Replica, ops: Vec<Op>, request: u64) -> Vec<Arc<Event>> {
    let txn = Txn { request_id: RequestId(request.into()), actor_term: None, preconditions: vec![], ops };
    let events = replica.apply(Term(1), &[txn]).events;
    replica.publish();
    events
}

fn put(key: Key, content: Value) -> Op {
    Op::Put(key, Draft::encode(&Object::from_value(content).unwrap()))
}

fn replica(level: u32, limits: Limits) -> Replica {
    let mut replica = Replica::new(limits);
    apply(&mut replica, vec![put(Key::new(FEATURES, "", "level"), json!({"level": level}))], u64::MAX);
    replica
}

/// Letters and digits that do not repeat.
fn noise(seed: u64, length: usize) -> String {
    const CHARACTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let (mut state, mut text) = (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15), String::with_capacity(length));
    while text.len() < length {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        text.push(char::from(CHARACTERS[(state >> 33) as usize % CHARACTERS.len()]));
    }
    text
}

/// An object whose top-level parts have one field each, which is given as JSON.
fn draft(name: &str, uid: u64, parts: &[(&str, &str, &str)]) -> Draft {
    let mut content = json!({"metadata": {"name": name, "namespace": "default", "uid": noise(uid, 36)}});
    let mut encoded = Vec::new();
    for &(part, field, text) in parts {
        content[part] = json!({});
        encoded.push((part.to_owned(), vec![(field.to_owned(), text.as_bytes())]));
    }
    Draft::encode_with(&Object::from_value(content).unwrap(), &encoded)
}

type Fingerprint = (EventKind, Revision, u32, Option<(Revision, u32)>);

fn fingerprint(event: &Event) -> Fingerprint {
    let previous = event.previous.as_ref().map(|record| (record.revision(), crc32c::crc32c(record.bytes())));
    (event.kind, event.revision(), crc32c::crc32c(event.record.bytes()), previous)
}

fn watch(view: &View, resource: &str, mut after: Revision) -> Result<Vec<Fingerprint>, HistoryError> {
    let mut seen = Vec::new();
    loop {
        let batch = view.watch_batch(resource, after, 128)?;
        seen.extend(batch.events.iter().map(|event| fingerprint(event)));
        if batch.caught_up {
            return Ok(seen);
        }
        after = batch.complete;
    }
}

/// Makes `before` writes, and a minute of them that a watcher must get, at default limits.
fn resumes_after_a_minute(resource: &str, before: u64, write: impl Fn(u64) -> Op) {
    let mut replica = replica(DELTA_HISTORY, Limits::default());
    let mut written: Vec<Fingerprint> = Vec::new();
    for first in (0..before + MINUTE).step_by(50) {
        let events = apply(&mut replica, (first..first + 50).map(&write).collect(), first);
        written.extend(events.iter().map(|event| fingerprint(event)));
        assert!(replica.view().history_bytes() <= Limits::default().history_bytes);
    }
    let (seen, missed) = written.split_at(before as usize);
    assert_eq!(missed.len() as u64, MINUTE);
    let resumed = watch(replica.view(), resource, seen[seen.len() - 1].1).unwrap();
    assert_eq!(resumed.len(), missed.len());
    assert_eq!(resumed.iter().zip(missed).find(|(got, expected)| got != expected), None);
}

#[test]
fn a_watch_of_pods_resumes_after_a_minute_within_the_budget() {
    const PODS: u64 = 2_000;
    // Ten workloads, which differ in a fifth of their specs.
    let specs: Vec<String> = (0..10)
        .map(|workload| {
            let variable = |n: u64| {
                let value = noise(if n < 10 { 100 * workload + n } else { n }, 30);
                json!({"name": format!("SETTING_NUMBER_{n}"), "value": value})
            };
            json!([{"name": "app", "env": (0..50).map(variable).collect::<Vec<_>>()}]).to_string()
        })
        .collect();
    resumes_after_a_minute("pods", PODS, |n| {
        let (pod, round) = (n % PODS, n / PODS);
        // Each is created, updated six times and deleted, at its own time.
        let (age, name) = (round + pod % 8, format!("web-{pod}"));
        let key = Key::new("pods", "default", name.as_str());
        if age % 8 == 7 && round > 0 {
            return Op::Delete(key);
        }
        let status = format!(r#"[{{"containerID":"docker://{}","restartCount":{round}}}]"#, noise(n, 64));
        let spec = specs[pod as usize % specs.len()].as_str();
        let parts = [("spec", "containers", spec), ("status", "containerStatuses", status.as_str())];
        let draft = draft(&name, pod + PODS * (age / 8), &parts);
        assert!(draft.len() > 3_000);
        Op::Put(key, draft)
    });
}

/// No version has anything in common with another, and the budget is used up.
#[test]
fn a_watch_of_random_configmaps_resumes_after_a_minute_within_the_budget() {
    resumes_after_a_minute("configmaps", 10_000, |n| {
        let (name, value) = (format!("settings-{}", n % 1_000), format!(r#""{}""#, noise(n, 1024)));
        let key = Key::new("configmaps", "default", name.as_str());
        Op::Put(key, draft(&name, n % 1_000, &[("data", "value", value.as_str())]))
    });
}

/// Changes one object ten times, in revisions 2 to 11, of which the ring keeps two.
fn churned(level: u32, resource: &str) -> Replica {
    let mut replica = replica(level, Limits { history_events_per_resource: 2, ..Limits::default() });
    apply(&mut replica, (0..10).map(|n| put(Key::new(resource, "", "a"), json!({"n": n}))).collect(), 0);
    replica
}

#[test]
fn there_are_no_deltas_below_level_4() {
    let resumed = |level| watch(churned(level, "nodes").view(), "nodes", Revision(1)).map(|events| events.len());
    assert_eq!(resumed(BUDGETED_HISTORY), Err(HistoryError::Compacted { asked: Revision(1), floor: Revision(9) }));
    assert_eq!(resumed(DELTA_HISTORY), Ok(10));
}

#[test]
fn watchers_share_the_events_that_they_decode() {
    let replica = churned(DELTA_HISTORY, "nodes");
    let first = || replica.view().watch_batch("nodes", Revision(1), 1).unwrap().events.remove(0);
    assert!(Arc::ptr_eq(&first(), &first()));
}

#[test]
fn deltas_that_are_not_published_are_not_read() {
    let mut replica = churned(DELTA_HISTORY, "nodes");
    let ops = (10..20).map(|n| put(Key::new("nodes", "", "a"), json!({"n": n}))).collect();
    replica.apply(Term(1), &[Txn { request_id: RequestId(1), actor_term: None, preconditions: vec![], ops }]);
    assert_eq!(watch(replica.view(), "nodes", Revision(1)).unwrap().len(), 10);
}

#[test]
fn the_deltas_of_a_deleted_definition_are_dropped() {
    let (mut replica, definition) = (churned(DELTA_HISTORY, "widgets"), Key::new(crd::STORAGE, "", "widgets"));
    let others = (0..4).map(|n| put(Key::new("nodes", "", "a"), json!({"n": n})));
    let ops = [put(definition.clone(), json!({})), Op::Delete(definition)].into_iter().chain(others);
    apply(&mut replica, ops.collect(), 1);
    let gone = HistoryError::Compacted { asked: Revision(10), floor: Revision(11) };
    assert_eq!(watch(replica.view(), "widgets", Revision(10)), Err(gone));
    assert_eq!(replica.view().ring(&"widgets".into()).lock().delta_size(), (0, 0));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(4), ..ProptestConfig::default() })]
    #[test]
    fn deltas_serve_watches_lists_and_versions_exactly(
        steps in prop::collection::vec((0u64..3, prop::option::weighted(0.93, 0usize..600)), 1..150),
        history_bytes in 16_000usize..96_000,
    ) {
        let limits = Limits { history_bytes, history_events_per_resource: 7, ..Limits::default() };
        let mut replica = replica(DELTA_HISTORY, limits);
        let key = |n: u64| Key::new("pods", "default", n.to_string());
        let (mut states, mut all) = (Vec::new(), Vec::<Arc<Event>>::new());
        for (request, (n, length)) in steps.into_iter().enumerate() {
            let content = |length| json!({"metadata": {"uid": noise(request as u64 / 20, 8)}, "a": noise(n, length)});
            let op = length.map_or_else(|| Op::Delete(key(n)), |length| put(key(n), content(length)));
            all.extend(apply(&mut replica, vec![op], request as u64));
            prop_assert!(replica.view().history_bytes() <= history_bytes);
            states.push(replica.view().snapshot());
        }
        let view = replica.view();
        let reach = view.ring(&"pods".into()).lock().reach();
        for state in &states {
            let at = state.revision();
            let expected: Vec<_> = all.iter().filter(|event| event.revision() > at).map(|e| fingerprint(e)).collect();
            prop_assert_eq!(watch(view, "pods", at).ok(), (at >= reach).then_some(expected));
            match view.resource_at("pods", at) {
                Ok(listed) => prop_assert!(listed.values().eq(state.list("pods", None))),
                Err(_) => prop_assert!(at < reach),
            }
        }
        let identity = |record: &Record| (record.uid().to_owned(), record.revision_at(), record.bytes().clone());
        for event in all.iter().filter(|event| event.revision() > reach) {
            let found = view.version(event.record.key(), event.revision()).unwrap();
            prop_assert_eq!(identity(&found), identity(&event.record));
        }
        for key in (0..3).map(key) {
            let (events, floor) = view.changes_of(&key);
            prop_assert!(floor <= reach);
            let expected = all.iter().filter(|event| *event.record.key() == key && event.revision() > floor);
            prop_assert!(events.iter().map(|e| fingerprint(e)).eq(expected.map(|e| fingerprint(e))));
        }
    }
}
