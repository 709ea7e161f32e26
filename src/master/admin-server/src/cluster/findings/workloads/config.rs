//! Whether the ConfigMaps and Secrets that a Pod mounts exist.

use barque_api::validation::Fields as _;
use barque_store::{Record, Snapshot};
use serde_json::Value;

/// Whether a volume requires a ConfigMap, a Secret or a key that does not exist.
pub fn is_missing(snapshot: &Snapshot, pod: &Record) -> bool {
    let lacks = |resource: &str, source: &Value| {
        if source.is_null() || source.flag("optional") {
            return false;
        }
        let name = source.at("secretName").as_str().unwrap_or_else(|| source.text("name"));
        let Some(record) = snapshot.find(resource, &pod.key().object.namespace, name) else { return true };
        let object = record.object_once();
        let has = |key: &str| object.get(&["data", key]).is_some() || object.get(&["binaryData", key]).is_some();
        !source.list("items").iter().all(|item| has(item.text("key")))
    };
    let spec = pod.field(&["spec"]).unwrap_or_default();
    let volumes = spec.list("volumes");
    let mut sources = volumes.iter().chain(volumes.iter().flat_map(|it| it.at("projected").list("sources")));
    sources.any(|it| lacks("configmaps", it.at("configMap")) || lacks("secrets", it.at("secret")))
}
