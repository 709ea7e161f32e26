//! Typed values in store records of internal resources, which the API does not serve.

use barque_api::Object;
use barque_store::{Draft, Key, Op, Record};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

/// The operation that stores a value.
pub fn put(key: Key, value: &impl Serialize) -> Op {
    let name = &*key.object.name;
    let object = json!({"metadata": {"name": name, "uid": format!("{}-{name}", key.resource)}, "value": value});
    Op::Put(key, Draft::encode(&Object::from_value(object).unwrap_or_default()))
}

/// The value that [`put`] stored; `None` if it has another shape.
pub fn read<T: DeserializeOwned>(record: &Record) -> Option<T> {
    T::deserialize(record.object().get(&["value"])?).ok()
}

/// As [`read`], without keeping the decoded record in memory.
pub fn read_once<T: DeserializeOwned>(record: &Record) -> Option<T> {
    T::deserialize(record.object_once().get(&["value"])?).ok()
}
