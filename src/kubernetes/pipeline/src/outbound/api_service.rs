//! Finds the `APIService` that delegates a group and version to an extension API server.

use barque_api::Object;
use barque_store::Snapshot;
use serde_json::Value;

/// Storage name of `APIService`.
pub const API_SERVICES: &str = "apiservices.apiregistration.k8s.io";

/// The `APIService` of a group and version, if it names a Service. The core group is never delegated.
#[must_use]
pub fn aggregated_by<'a>(snapshot: &'a Snapshot, group: &str, version: &str) -> Option<&'a Object> {
    if group.is_empty() || snapshot.count(API_SERVICES) == 0 {
        return None;
    }
    let object: &Object = snapshot.find(API_SERVICES, "", &format!("{version}.{group}"))?.object();
    object.get(&["spec", "service"]).is_some_and(Value::is_object).then_some(object)
}
