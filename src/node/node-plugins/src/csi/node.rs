//! What the cluster is told: drivers in the CSINode, their topology in the Node's
//! labels, and the Node's `volumesInUse`. Nothing is written that is already so.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use barque_api::validation::Fields as _;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::csi::api::{self, STORAGE};
use crate::csi::proto::NodeInfo;
use crate::csi::{Error, Manager, Request, Strings};

/// Node IDs by driver, as JSON. Older attachers read this instead of the CSINode.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
pub const RESYNC_PERIOD: Duration = Duration::from_mins(1);
const RETRY: Duration = Duration::from_secs(2);
/// Time for drivers to register again after they or the agent restarted.
const PRUNE_DELAY: Duration = Duration::from_secs(3);

/// Logs a failed update, and returns the pause before the next attempt.
pub fn retry_after(error: &Error) -> Duration {
    // A new Node does not exist until its session has opened.
    if error.is_waiting() || matches!(error, Error::Api { code: Some(404), .. }) {
        tracing::debug!(error = error.text(), "cannot report CSI state yet");
        return RETRY;
    }
    tracing::warn!(error = error.text(), "cannot report CSI state");
    RESYNC_PERIOD
}

pub fn node_path(manager: &Manager) -> String {
    format!("/api/v1/nodes/{}", manager.settings.node)
}

/// Whether a Node lists a volume in `volumesAttached`.
pub fn is_attached(node: &Value, unique_name: &str) -> bool {
    node["status"].list("volumesAttached").iter().any(|entry| entry.text("name") == unique_name)
}

/// Returns a version of the Node whose `volumesInUse` is up to date.
pub async fn report_volumes_in_use(manager: &Manager) -> Result<Value, Error> {
    let _update = manager.node_update.lock().await;
    let path = node_path(manager);
    let node = manager.host.request(&path, Request::Get).await?;
    let in_use: BTreeSet<String> = manager
        .mounts
        .lock()
        .values()
        .filter(|mount| mount.record.in_use)
        .map(|mount| mount.record.unique_name())
        .collect();
    if node["status"].texts("volumesInUse").eq(in_use.iter().map(String::as_str)) {
        return Ok(node);
    }
    let patch = json!({"status": {"volumesInUse": (!in_use.is_empty()).then_some(in_use)}});
    api::update(&*manager.host, &format!("{path}/status"), &node, patch).await
}

pub async fn keep_volumes_in_use(manager: Arc<Manager>) {
    loop {
        let result = report_volumes_in_use(&manager).await;
        let pause = result.as_ref().map_or_else(retry_after, |_| RESYNC_PERIOD);
        // A node without CSI volumes sends no requests.
        let idle = || result.is_ok() && manager.mounts.lock().is_empty();
        while timeout(pause, manager.released.notified()).await.is_err() && idle() {}
    }
}

/// Creates the CSINode, and removes drivers that are no longer registered. Their labels stay.
pub async fn keep_drivers_pruned(manager: Arc<Manager>) {
    loop {
        sleep(PRUNE_DELAY).await;
        match prune(&manager).await {
            Ok(()) => manager.registry.removed.notified().await,
            Err(error) => sleep(retry_after(&error)).await,
        }
    }
}

async fn prune(manager: &Manager) -> Result<(), Error> {
    let _update = manager.node_update.lock().await;
    let registered = |name: &str| manager.registry.endpoint(name).is_ok();
    let node = manager.host.request(&node_path(manager), Request::Get).await?;
    let mut ids = node_ids(&node);
    ids.retain(|name, _| registered(name));
    update_node(manager, &node, &ids, &Strings::new()).await?;
    update_drivers(manager, &node, |drivers| drivers.retain(|driver| registered(driver.text("name")))).await
}

pub async fn add_driver(manager: &Manager, name: &str, info: &NodeInfo) -> Result<(), Error> {
    let _update = manager.node_update.lock().await;
    let topology = info.accessible_topology.clone().unwrap_or_default().segments;
    let node = manager.host.request(&node_path(manager), Request::Get).await?;
    let mut ids = node_ids(&node);
    ids.insert(name.to_owned(), info.node_id.clone());
    update_node(manager, &node, &ids, &missing_labels(&node, &topology)?).await?;

    // These fields are immutable, so an entry that differs is removed first.
    let current = |driver: &Value| {
        driver["nodeID"] == info.node_id && driver.texts("topologyKeys").eq(topology.keys().map(String::as_str))
    };
    update_drivers(manager, &node, |drivers| drivers.retain(|driver| driver["name"] != name || current(driver)))
        .await?;
    let limit = info.max_volumes_per_node.min(i32::MAX.into());
    let allocatable = if limit > 0 { json!({"count": limit}) } else { Value::Null };
    let keys: Vec<&String> = topology.keys().collect();
    update_drivers(manager, &node, |drivers| match drivers.iter_mut().find(|driver| driver["name"] == name) {
        Some(driver) if *driver.at("allocatable") == allocatable => {}
        Some(driver) => driver["allocatable"] = allocatable,
        None => drivers
            .push(json!({"name": name, "nodeID": info.node_id, "topologyKeys": keys, "allocatable": allocatable})),
    })
    .await
}

fn node_ids(node: &Value) -> Strings {
    serde_json::from_str(node["metadata"]["annotations"].text(NODE_IDS)).unwrap_or_default()
}

/// A label is never overwritten: existing volumes' node affinity depends on it.
fn missing_labels(node: &Value, topology: &Strings) -> Result<Strings, Error> {
    let mut missing = topology.clone();
    for (key, value) in topology {
        let Some(existing) = node["metadata"]["labels"][key].as_str() else { continue };
        if existing != value {
            return Err(Error::Invalid(format!(
                "topology value collision: the driver reports {key}={value}, but the node's label is {existing:?}"
            )));
        }
        missing.remove(key);
    }
    Ok(missing)
}

async fn update_node(manager: &Manager, node: &Value, ids: &Strings, labels: &Strings) -> Result<(), Error> {
    if labels.is_empty() && node_ids(node) == *ids {
        return Ok(());
    }
    let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
    let patch = json!({"metadata": {"labels": labels, "annotations": {NODE_IDS: ids}}});
    api::update(&*manager.host, &node_path(manager), node, patch).await.map(drop)
}

async fn update_drivers(manager: &Manager, node: &Value, change: impl FnOnce(&mut Vec<Value>)) -> Result<(), Error> {
    let (host, name) = (&*manager.host, &manager.settings.node);
    let path = format!("{STORAGE}/csinodes/{name}");
    let stored = api::find(host, &path).await?;
    let mut drivers = stored["spec"].list("drivers").to_vec();
    change(&mut drivers);
    let owners = json!([{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["metadata"]["uid"]}]);
    if drivers == stored["spec"].list("drivers") && stored["metadata"]["ownerReferences"] == owners {
        return Ok(());
    }
    let object = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "CSINode",
        "metadata": {"name": name, "ownerReferences": owners}, "spec": {"drivers": drivers},
    });
    if stored.is_null() {
        host.request(&format!("{STORAGE}/csinodes"), Request::Create(object)).await.map(drop)
    } else {
        api::update(host, &path, &stored, object).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topology_adds_labels_and_changes_none() {
        let topology = Strings::from([("zone".into(), "a".into()), ("rack".into(), "1".into())]);
        let in_zone = |zone: &str| missing_labels(&json!({"metadata": {"labels": {"zone": zone}}}), &topology);
        assert_eq!(json!(in_zone("a").unwrap()), json!({"rack": "1"}));
        assert!(in_zone("b").unwrap_err().text().contains("collision"));
    }
}
