//! A patch that says how two documents differ leads from the one to the other,
//! whatever they are.

use std::fmt::Debug;

use proptest::prelude::*;
use serde_json::{Map, json};

use super::*;
use crate::schema;
use crate::testing::object;

/// Names of members: some must be escaped in paths.
const NAMES: &[&str] = &["a", "b/c", "~d", ""];
/// Names of containers and of their variables.
const ITEMS: &[&str] = &["one", "two", "three", "four"];

/// Any document, with these leaves.
fn document(leaf: impl Strategy<Value = Value> + 'static) -> impl Strategy<Value = Value> {
    fn members(value: impl Strategy<Value = Value>) -> impl Strategy<Value = Value> {
        let map = prop::collection::btree_map(prop::sample::select(NAMES), value, 0..4);
        map.prop_map(|map| map.into_iter().collect::<Value>())
    }
    members(leaf.prop_recursive(4, 32, 4, |inner| {
        let list = prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array);
        prop_oneof![list, members(inner)]
    }))
}

fn scalar() -> impl Strategy<Value = Value> {
    prop_oneof![Just(json!("text")), (0..3_i64).prop_map(Value::from), any::<bool>().prop_map(Value::from)]
}

/// Some of the items, in any order, each with something made for it.
fn items<T: Debug>(of: impl Strategy<Value = T>) -> impl Strategy<Value = Vec<(&'static str, T)>> {
    let names = prop::sample::subsequence(ITEMS, 0..=ITEMS.len()).prop_shuffle();
    let made = prop::collection::vec(of, ITEMS.len());
    (names, made).prop_map(|(names, made)| names.into_iter().zip(made).collect::<Vec<_>>())
}

/// A Pod with lists of each kind: merged by key, merged as a set, replaced.
fn pod() -> impl Strategy<Value = Value> {
    let variables = items(0..2_u8).prop_map(|variables| {
        variables.into_iter().map(|(name, value)| json!({"name": name, "value": value.to_string()})).collect::<Value>()
    });
    let arguments = prop::collection::vec(prop::sample::select(ITEMS), 0..3);
    let containers = items((variables, arguments, any::<bool>())).prop_map(|containers| {
        let container = |(name, (env, args, tty)): (&str, (Value, Vec<&str>, bool))| {
            let mut container = json!({"name": name, "env": env, "args": args});
            if tty {
                container["tty"] = json!(true);
            }
            container
        };
        containers.into_iter().map(container).collect::<Value>()
    });
    let finalizers = items(Just(())).prop_map(|list| list.into_iter().map(|(name, ())| name).collect::<Value>());
    let labels = prop::collection::btree_map(prop::sample::select(ITEMS), 0..2_u8, 0..3);
    (containers, finalizers, labels).prop_map(|(containers, finalizers, labels)| {
        let labels: Value = labels.into_iter().map(|(name, value)| (name, value.to_string())).collect();
        json!({"metadata": {"finalizers": finalizers, "labels": labels}, "spec": {"containers": containers}})
    })
}

/// How one value becomes another, neither of them null. With `strategic`, what
/// a strategic merge patch says of lists of a Pod.
fn difference(from: &Value, to: &Value, strategic: bool) -> Value {
    let (Value::Object(from), Value::Object(to)) = (from, to) else { return to.clone() };
    let gone = from.keys().filter(|name| !to.contains_key(*name));
    let mut patch: Map<String, Value> = gone.map(|name| (name.clone(), Value::Null)).collect();
    for (name, new) in to {
        match (from.get(name), new) {
            (Some(old), new) if old == new => {}
            (Some(Value::Array(old)), Value::Array(new)) if strategic && name != "args" => {
                list_difference(name, old, new, &mut patch);
            }
            (Some(old), new) => {
                patch.insert(name.clone(), difference(old, new, strategic));
            }
            (None, new) => {
                patch.insert(name.clone(), new.clone());
            }
        }
    }
    Value::Object(patch)
}

fn list_difference(name: &str, old: &[Value], new: &[Value], patch: &mut Map<String, Value>) {
    // Items with a name are the same item as long as they keep it.
    let key = |item: &Value| item.get("name").map_or_else(|| item.clone(), |name| json!({"name": name}));
    let mut changes = Vec::new();
    for item in new {
        match old.iter().find(|other| key(other) == key(item)) {
            Some(other) if other == item => {}
            Some(other) => {
                let mut change = difference(other, item, true);
                change["name"] = item["name"].clone();
                changes.push(change);
            }
            None => changes.push(item.clone()),
        }
    }
    let gone = old.iter().map(key).filter(|other| !new.iter().any(|item| key(item) == *other));
    let (named, plain): (Vec<Value>, Vec<Value>) = gone.partition(Value::is_object);
    changes.extend(named.into_iter().map(|item| json!({"name": item["name"], "$patch": "delete"})));
    if !plain.is_empty() {
        patch.insert(format!("$deleteFromPrimitiveList/{name}"), Value::Array(plain));
    }
    if !changes.is_empty() {
        patch.insert(name.to_owned(), Value::Array(changes));
    }
    patch.insert(format!("$setElementOrder/{name}"), new.iter().map(key).collect());
}

fn patched(kind: PatchType, target: &Value, patch: &Value) -> Value {
    let pod = schema::builtin().kind("", "v1", "Pod");
    let result = apply(kind, &object(target.clone()), patch, pod);
    Value::Object(result.unwrap_or_else(|error| panic!("{patch}: {error:?}")).0)
}

proptest! {
    #[test]
    fn json_patches_lead_from_one_document_to_another(from in document(scalar()), to in document(scalar())) {
        let patch = serde_json::to_value(json_patch::diff(&from, &to)).expect("a patch is JSON");
        prop_assert_eq!(patched(PatchType::Json, &from, &patch), to, "{}", patch);
    }

    #[test]
    fn merge_patches_lead_from_one_document_to_another(from in document(scalar()), to in document(scalar())) {
        let patch = difference(&from, &to, false);
        prop_assert_eq!(patched(PatchType::Merge, &from, &patch), to, "{}", patch);
    }

    #[test]
    fn a_merge_patch_changes_nothing_the_second_time(
        target in document(scalar()),
        patch in document(prop_oneof![scalar(), Just(Value::Null)]),
    ) {
        let once = patched(PatchType::Merge, &target, &patch);
        prop_assert_eq!(patched(PatchType::Merge, &once, &patch), once);
    }

    #[test]
    fn strategic_merge_patches_lead_from_one_pod_to_another(from in pod(), to in pod()) {
        let patch = difference(&from, &to, true);
        let once = patched(PatchType::Strategic, &from, &patch);
        prop_assert_eq!(&once, &to, "{}", patch);
        prop_assert_eq!(patched(PatchType::Strategic, &once, &patch), to, "the second time, {}", patch);
    }
}
