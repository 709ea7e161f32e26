//! `meta.k8s.io/v1` Tables: what `kubectl get` prints is decided here, on the
//! server, for every kind.
//!
//! Source: `pkg/printers/internalversion/printers.go`.

pub(crate) mod admission;
pub(crate) mod cluster;
pub(crate) mod columns;
mod duration;
pub(crate) mod metrics;
pub(crate) mod networking;
pub(crate) mod pod;
pub(crate) mod rows;
pub(crate) mod storage;
pub(crate) mod volumes;
pub(crate) mod workloads;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::object::Object;
use crate::resource::Resource;

pub use duration::{human_duration, since};

/// The condition by which clients tell a row of something finished: of a Pod
/// that has ended.
#[must_use]
pub fn condition(resource: &Resource, object: &Object) -> Option<Value> {
    let is_pod = resource.group.is_empty() && resource.kind == "Pod";
    if is_pod { pod::completed(object) } else { None }
}

/// The row of a kind without columns of its own: its name and when it was
/// created.
#[must_use]
pub fn default_row(object: &Object, _: Timestamp) -> Vec<Value> {
    vec![json!(object.name()), json!(object.text(&["metadata", "creationTimestamp"]))]
}

/// The columns that go with [`default_row`].
#[must_use]
pub fn default_columns() -> Vec<crate::resource::Column> {
    columns::default_columns()
}

#[cfg(test)]
mod tests;
