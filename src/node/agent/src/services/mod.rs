//! Services on a node: their variables in containers, the way of packets to
//! their endpoints, and their names.
//!
//! All of it is made from one table, [`Services`](barque_network::services::Services), which comes with the node's
//! assignment. The rules for packets are those of [`barque_network`].

pub mod dns;
pub mod health;
mod names;
pub mod proxy;
pub mod rules;
mod variables;

use barque_network::services::is_ready;

pub use self::variables::variables;

#[cfg(test)]
pub(crate) mod testing {
    use std::sync::Arc;

    use barque_api::typed;
    use barque_network::services::{SERVICE_NAME, Services};
    use serde_json::{Value, json};

    /// Services from `{"name", "spec", "endpoints": [...], "ports": [...]}` in
    /// the namespace `ns`, or another one that is given, as labels and annotations may be.
    pub fn services(all: Value) -> Services {
        let all: Vec<Value> = serde_json::from_value(all).expect("a list");
        let metadata = |entry: &Value| {
            let mut labels = entry["labels"].as_object().cloned().unwrap_or_default();
            labels.insert(SERVICE_NAME.to_owned(), entry["name"].clone());
            json!({"name": entry["name"], "namespace": entry["namespace"].as_str().unwrap_or("ns"), "labels": labels,
                "annotations": entry.get("annotations").cloned().unwrap_or_else(|| json!({}))})
        };
        let service = |entry: &Value| {
            let service = json!({"metadata": metadata(entry), "spec": entry["spec"]});
            Arc::new(typed::from_value(service).expect("a Service"))
        };
        let slice = |entry: &Value| {
            let slice = json!({
                "metadata": metadata(entry), "addressType": "IPv4", "endpoints": entry.get("endpoints")?,
                "ports": entry.get("ports").cloned().unwrap_or_default(),
            });
            Some(Arc::new(typed::from_value(slice).expect("an EndpointSlice")))
        };
        Services::new(all.iter().map(service), all.iter().filter_map(slice))
    }
}
