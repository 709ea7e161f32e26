//! Untyped access to internal records, kept for callers of 0.2.0. See [`barque_store::tables`].

use barque_api::Object;
use barque_store::{Draft, Key, Op, Record};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

/// The operation that stores a value.
#[deprecated(since = "0.3.0", note = "use a `barque_store::tables::Table`")]
pub fn put(key: Key, value: &impl Serialize) -> Op {
    let name = &*key.object.name;
    let object = json!({"metadata": {"name": name, "uid": format!("{}-{name}", key.resource)}, "value": value});
    Op::Put(key, Draft::encode(&Object::from_value(object).unwrap_or_default()))
}

/// The value that [`put`] stored; `None` if it has another shape.
#[deprecated(since = "0.3.0", note = "use a `barque_store::tables::Table`")]
pub fn read<T: DeserializeOwned>(record: &Record) -> Option<T> {
    T::deserialize(record.object().get(&["value"])?).ok()
}

/// As [`read`], without keeping the decoded record in memory.
#[deprecated(since = "0.3.0", note = "use a `barque_store::tables::Table`")]
pub fn read_once<T: DeserializeOwned>(record: &Record) -> Option<T> {
    T::deserialize(record.object_once().get(&["value"])?).ok()
}
