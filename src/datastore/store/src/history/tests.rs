//! The history's budget, seen through a replica.

use barque_model::{Object, crd};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::{Draft, EventKind, Key, Op, Record, Replica, RequestId, Term, Txn};

const MAPS: &str = "configmaps";
const BUDGET: usize = 1 << 20;

struct Store {
    replica: Replica,
    requests: u128,
}

impl Store {
    fn new(level: u32, limits: Limits) -> Self {
        let mut store = Self { replica: Replica::new(limits), requests: 0 };
        store.set_level(level);
        store
    }

    fn small(level: u32) -> Self {
        Self::new(level, Limits { history_bytes: BUDGET, remembered_bytes: 64 << 10, ..Limits::default() })
    }

    fn set_level(&mut self, level: u32) {
        self.write(&Key::new(FEATURES, "", "level"), json!({"level": level}));
    }

    fn view(&self) -> &View {
        self.replica.view()
    }

    fn apply(&mut self, ops: Vec<Op>) -> Applied {
        self.requests += 1;
        let txn = Txn { request_id: RequestId(self.requests), actor_term: None, preconditions: vec![], ops };
        let applied = self.replica.apply(Term(1), &[txn]);
        self.replica.publish();
        applied
    }

    fn write(&mut self, key: &Key, content: Value) -> Arc<Event> {
        self.apply(vec![Op::Put(key.clone(), Draft::encode(&Object::from_value(content).unwrap()))]).events.remove(0)
    }

    fn put(&mut self, key: &Key, bytes: usize) -> Arc<Event> {
        self.write(key, json!({"n": self.requests.to_string(), "data": "x".repeat(bytes)}))
    }

    fn delete(&mut self, key: &Key) -> Vec<Arc<Event>> {
        self.apply(vec![Op::Delete(key.clone())]).events
    }

    fn churn(&mut self, key: &Key, times: usize, bytes: usize) {
        for _ in 0..times {
            self.put(key, bytes);
        }
    }

    fn list_at(&self, revision: Revision, namespace: &str) -> Option<Vec<Arc<Record>>> {
        let map = self.view().range_at(MAPS, revision, Some(namespace), None).ok()?;
        Some(crate::snapshot::range(&map, Some(namespace), None).cloned().collect())
    }
}

#[test]
fn all_resources_share_one_budget_from_level_3_on_and_the_largest_pays() {
    let mut store = Store::small(2);
    store.churn(&Key::new("quiet", "", "a"), 3, 100);
    for kind in 0..10 {
        store.churn(&Key::new(format!("kind{kind}"), "", "a"), 30, 10_000);
    }
    assert_eq!(store.view().floor("kind0"), Revision(0), "older members keep all of it");
    assert!(store.view().history_bytes() > 2 * BUDGET);
    store.set_level(BUDGETED_HISTORY);
    assert!((BUDGET / 2..=BUDGET).contains(&store.view().history_bytes()));
    assert_eq!(store.view().floor("quiet"), Revision(0));
}

#[test]
fn a_busy_object_expires_neither_lists_nor_deleted_versions_of_others() {
    for (times, bytes, recreates) in [(100, 20_000, false), (2_000, 1, false), (100, 20_000, true)] {
        let mut store = Store::small(BUDGETED_HISTORY);
        let (quiet, busy) = (Key::new(MAPS, "quiet", "a"), Key::new(MAPS, "busy", "a"));
        let storm = |store: &mut Store| {
            for _ in 0..times {
                if recreates {
                    store.delete(&busy);
                }
                store.put(&busy, bytes);
            }
        };
        let before = store.put(&busy, bytes);
        storm(&mut store);
        let during = store.put(&quiet, 10);
        store.delete(&quiet);
        storm(&mut store);

        assert!(store.view().changes(MAPS, during.revision(), 1).is_err(), "a watch would miss changes");
        assert_eq!(store.list_at(during.revision(), "quiet"), Some(vec![Arc::clone(&during.record)]));
        assert_eq!(store.list_at(before.revision(), "busy"), Some(vec![Arc::clone(&before.record)]));
        assert_eq!(store.list_at(during.revision(), "busy"), None);
        assert!(store.view().range_at(MAPS, during.revision(), None, Some(&busy.object)).is_ok());
        let (events, _) = store.view().changes_of(&quiet);
        assert_eq!(events.iter().map(|event| event.kind).collect::<Vec<_>>(), [EventKind::Added, EventKind::Deleted]);
        assert_eq!(events[0].record, during.record);
    }
}

#[test]
fn decoded_forms_of_superseded_versions_are_released_and_do_not_return() {
    let (mut store, key) = (Store::small(2), Key::new(MAPS, "default", "a"));
    let since = store.view().revision();
    let decode_first = |store: &Store| {
        let event = store.view().changes(MAPS, since, 1).unwrap().0.remove(0);
        let typed = event.record.typed::<Value>().unwrap();
        let weak = (Arc::downgrade(&event), Arc::downgrade(event.record.object()), Arc::downgrade(&typed));
        move || [weak.0.strong_count(), weak.1.strong_count(), weak.2.strong_count()]
    };
    store.churn(&key, 2, 10);
    let holders = decode_first(&store);
    assert_eq!(holders(), [1; 3], "readers share what is recent");
    for n in 0..5 {
        store.write(&key, json!({"items": vec![json!({"n": n}); 200]}));
    }
    assert_eq!(holders(), [0; 3]);
    assert_eq!(decode_first(&store)(), [0; 3]);
}

#[test]
fn an_object_beyond_the_budget_of_requests_is_not_kept_decoded() {
    let mut store = Store::small(2);
    for (maps, is_kept) in [(1, true), (30_000, false)] {
        let event = store.write(&Key::new(MAPS, "default", "a"), json!({"items": vec![json!({"n": 1}); maps]}));
        assert_eq!(Arc::strong_count(&event.record.object_cached()) > 1, is_kept);
    }
}

#[test]
fn remembered_responses_are_bounded_in_bytes_from_level_3_on() {
    for (level, is_kept) in [(2, true), (BUDGETED_HISTORY, false)] {
        let mut store = Store::small(level);
        for _ in 0..3 {
            store.apply((0..1_000).map(|n| Op::Delete(Key::new(MAPS, "default", n.to_string()))).collect());
        }
        assert_eq!(store.view().first_outcome(RequestId(2)).is_some(), is_kept);
        assert!(store.view().first_outcome(RequestId(store.requests)).is_some());
    }
}

#[test]
fn the_archive_of_a_deleted_definition_is_dropped() {
    let mut store = Store::new(BUDGETED_HISTORY, Limits { history_events_per_resource: 4, ..Limits::default() });
    let (definition, widget) = (Key::new(crd::STORAGE, "", "widgets"), Key::new("widgets", "", "a"));
    store.put(&definition, 1);
    store.churn(&widget, 8, 1);
    let existed = store.view().revision();
    store.delete(&widget);
    store.delete(&definition);
    store.churn(&Key::new(MAPS, "default", "a"), 8, 1);
    assert_eq!(store.view().ring(&widget.resource).lock().sizes(), (0, 0));
    assert!(store.view().resource_at("widgets", existed).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(3), ..ProptestConfig::default() })]
    #[test]
    fn the_past_is_served_exactly_or_not_at_all(
        steps in prop::collection::vec((0usize..8, prop::option::weighted(0.7, 0usize..1500)), 1..200),
        history_bytes in 16_000usize..128_000,
    ) {
        let limits = Limits { history_bytes, history_events_per_resource: 7, ..Limits::default() };
        let mut store = Store::new(BUDGETED_HISTORY, limits);
        let key = |n: usize| Key::new(if n < 6 { MAPS } else { "pods" }, ["a", "b", "c"][n % 3], n.to_string());
        let (mut states, mut all) = (Vec::new(), Vec::new());
        for (n, bytes) in steps {
            match bytes {
                Some(bytes) => all.push(store.put(&key(n), bytes)),
                None => all.extend(store.delete(&key(n))),
            }
            prop_assert!(store.view().history_bytes() <= history_bytes);
            states.push(store.view().snapshot());
        }
        for state in &states {
            let live: Vec<_> = [MAPS, "pods", FEATURES].iter().flat_map(|name| state.list(name, None)).collect();
            let bytes: u64 = live.iter().map(|record| record.bytes().len() as u64).sum();
            prop_assert_eq!((state.usage().objects, state.usage().bytes), (live.len() as u64, bytes));
            for namespace in ["a", "b", "c"] {
                match store.list_at(state.revision(), namespace) {
                    Some(listed) => prop_assert!(listed.iter().eq(state.list(MAPS, Some(namespace)))),
                    None => prop_assert!(state.revision() < store.view().floor(MAPS)),
                }
            }
        }
        for key in (0..8).map(key) {
            let (events, floor) = store.view().changes_of(&key);
            let parts = |event: &Arc<Event>| (event.kind, Arc::clone(&event.record), event.previous.clone());
            let expected = all.iter().filter(|event| *event.record.key() == key && event.revision() > floor);
            prop_assert!(events.iter().map(parts).eq(expected.map(parts)));
        }
    }
}
