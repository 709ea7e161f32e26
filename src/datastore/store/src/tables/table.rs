//! Reads and writes the records of one table as values of its type.

use std::marker::PhantomData;
use std::sync::Arc;

use barque_model::{Object, StatusError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::schema::{Layout, Schema};
use crate::key::Key;
use crate::record::{Draft, Record};
use crate::snapshot::Snapshot;
use crate::store::StoreError;
use crate::txn::{Op, Precondition};

/// A record exists, but is not of its table's type. The decoder's message is left out: it may quote a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the internal record {key} cannot be decoded; a later version may have written it")]
pub struct DecodeError {
    /// The record.
    pub key: Key,
}

impl DecodeError {
    /// For a table's owner, which may check more than the type.
    pub fn new(key: Key) -> Self {
        Self { key }
    }
}

impl From<DecodeError> for StoreError {
    fn from(error: DecodeError) -> Self {
        Self::Internal(error.to_string())
    }
}

impl From<DecodeError> for StatusError {
    fn from(error: DecodeError) -> Self {
        Self::internal(error.to_string())
    }
}

/// A table of the [registry](super::registry), whose records hold a `T` each.
pub struct Table<T> {
    schema: Schema,
    value: PhantomData<fn() -> T>,
}

impl<T> Table<T> {
    /// Gives a table its type.
    pub const fn new(schema: Schema) -> Self {
        Self { schema, value: PhantomData }
    }

    /// The storage name.
    pub const fn resource(&self) -> &'static str {
        self.schema.resource
    }

    /// The key of a record.
    pub fn key(&self, name: &str) -> Key {
        Key::new(self.resource(), "", name)
    }

    /// A record, not decoded.
    pub fn record<'a>(&self, snapshot: &'a Snapshot, name: &str) -> Option<&'a Arc<Record>> {
        snapshot.find(self.resource(), "", name)
    }

    /// All records by name, not decoded.
    pub fn records<'a>(&self, snapshot: &'a Snapshot) -> Box<dyn Iterator<Item = &'a Arc<Record>> + Send + 'a> {
        snapshot.list(self.resource(), None)
    }

    /// The condition that a record is still as in the snapshot, or still absent.
    pub fn unchanged(&self, snapshot: &Snapshot, name: &str) -> Precondition {
        match self.record(snapshot, name) {
            Some(record) => Precondition::Revision(self.key(name), record.revision()),
            None => Precondition::Absent(self.key(name)),
        }
    }

    /// The operation that deletes a record.
    pub fn delete(&self, name: &str) -> Op {
        Op::Delete(self.key(name))
    }
}

impl<T: Serialize> Table<T> {
    /// The operation that stores a value.
    pub fn put(&self, name: &str, value: &T) -> Op {
        self.put_as(name, name, value)
    }

    /// As [`Table::put`], with a uid that is made of `identity` instead of the name.
    pub fn put_as(&self, name: &str, identity: &str, value: &T) -> Op {
        let (mut object, uid) = match self.schema.layout {
            Layout::Value => (json!({"value": value}), format!("{}-{identity}", self.resource())),
            Layout::Fields(prefix) => (json!(value), format!("{prefix}{identity}")),
        };
        object["metadata"] = json!({"name": name, "uid": uid});
        let object = Object::from_value(object).expect("it has a member, and so is an object");
        Op::Put(self.key(name), Draft::encode(&object))
    }
}

impl<T: DeserializeOwned> Table<T> {
    /// The value in one of the table's records. Nothing decoded is kept.
    pub fn decode(&self, record: &Record) -> Result<T, DecodeError> {
        let value = match self.schema.layout {
            Layout::Value => record.object_once().get(&["value"]).and_then(|value| T::deserialize(value).ok()),
            Layout::Fields(_) => serde_json::from_slice(record.bytes()).ok(),
        };
        value.ok_or_else(|| DecodeError::new(record.key().clone()))
    }

    /// The value of a name; `None` only if there is no such record.
    pub fn get(&self, snapshot: &Snapshot, name: &str) -> Result<Option<T>, DecodeError> {
        self.record(snapshot, name).map(|record| self.decode(record)).transpose()
    }

    /// All names and values, by name.
    pub fn all<'a>(&self, snapshot: &'a Snapshot) -> Result<Vec<(&'a str, T)>, DecodeError> {
        self.records(snapshot).map(|record| Ok((&*record.key().object.name, self.decode(record)?))).collect()
    }
}
