//! Who owns the replicas after a scale. The owners are those that kube-apiserver 1.34.3 records.

use std::sync::Arc;

use barque_api::patch::PatchType;
use barque_api::{Object, StatusError};
use serde_json::{Value, json};

use crate::pipeline::atomic::{self, Item};
use crate::pipeline::{Door, Patch, RequestContext};
use crate::shape::scale_managers;
use crate::testing::{Cluster, deployment, parse};

const DEPLOYMENTS: &str = "deployments.apps";

fn context(manager: &str) -> RequestContext {
    RequestContext { field_manager: Arc::from(manager), ..Cluster::context() }
}

fn manifest(replicas: Option<u32>) -> Value {
    let mut manifest = parse(deployment("web"));
    manifest.remove(&["spec", "replicas"]);
    if let Some(replicas) = replicas {
        manifest.set(&["spec", "replicas"], json!(replicas));
    }
    Value::Object(manifest.0)
}

fn live(cluster: &Cluster) -> Object {
    parse(cluster.find(DEPLOYMENTS, "default", "web").expect("exists"))
}

async fn apply(cluster: &Cluster, replicas: Option<u32>) -> Result<(), StatusError> {
    let patch = Patch { kind: PatchType::Apply, body: manifest(replicas) };
    let target = cluster.target(DEPLOYMENTS, "default", "web");
    cluster.pipeline.patch(&context("helm"), &target, Door::Main, &patch).await.map(drop)
}

/// As `barque apply`. Returns whether it had a conflict.
async fn conflicts_atomically(cluster: &Cluster, replicas: Option<u32>) -> bool {
    let (request, documents) = (context("kubectl"), vec![manifest(replicas)]);
    let snapshot = cluster.pipeline.store().view().snapshot();
    let addresses = atomic::resolve(&documents, "default", &cluster.pipeline.registry(), &snapshot);
    let mut items: Vec<Item> =
        documents.into_iter().zip(addresses).map(|(document, at)| Item::new(&request, document, at)).collect();
    cluster.pipeline.apply_release(&request, &mut items, None).await.expect("planned");
    items[0].error().is_some_and(|error| error.has_cause("FieldManagerConflict"))
}

/// Returns the owners of the replicas.
async fn scale(cluster: &Cluster, replicas: u32) -> Vec<Value> {
    let patch = Patch { kind: PatchType::Merge, body: json!({"spec": {"replicas": replicas}}) };
    let target = cluster.target(DEPLOYMENTS, "default", "web");
    cluster.pipeline.patch_scale(&context("scaler"), &target, &patch).await.expect("scaled");
    scale_managers(&target.resource, &live(cluster)).iter().map(|entry| entry["manager"].clone()).collect()
}

#[tokio::test]
async fn a_zero_has_no_owner_and_what_has_none_gets_none() {
    for (applied, steps) in [
        (Some(2), [(3, Some("scaler")), (0, None), (4, None)]),
        (None, [(3, None), (0, None), (4, None)]),
        (Some(0), [(0, Some("helm")), (1, Some("scaler")), (0, None)]),
    ] {
        let cluster = Cluster::start().await;
        apply(&cluster, applied).await.expect("created");
        for (replicas, owner) in steps {
            let expected: Vec<Value> = owner.into_iter().map(Value::from).collect();
            assert_eq!(scale(&cluster, replicas).await, expected, "{applied:?} to {replicas}");
        }
        apply(&cluster, Some(2)).await.expect("no conflict");
        assert_eq!(live(&cluster).integer(&["spec", "replicas"]), Some(2));
    }
}

#[tokio::test]
async fn the_owner_that_earlier_releases_gave_a_zero_is_no_conflict() {
    let cluster = Cluster::start().await;
    apply(&cluster, Some(2)).await.expect("created");
    scale(&cluster, 0).await;
    let mut entries = live(&cluster).get(&["metadata", "managedFields"]).expect("tracked").clone();
    entries.as_array_mut().expect("a list").push(json!({
        "apiVersion": "apps/v1", "manager": "kubectl", "operation": "Update", "subresource": "scale",
        "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:replicas": {}}},
    }));
    let patch = json!({"metadata": {"managedFields": entries}});
    cluster.merge(DEPLOYMENTS, "web", Door::Main, patch).await.expect("patched");
    assert_eq!(scale(&cluster, 0).await, [json!("kubectl")]);
    assert!(conflicts_atomically(&cluster, Some(2)).await);
    apply(&cluster, Some(2)).await.expect("no conflict");
}

#[tokio::test]
async fn an_atomic_apply_does_not_undo_a_scale() {
    for (first, scaled, second, conflicts, left) in [
        (Some(2), 0, Some(2), true, 0),
        (Some(2), 0, Some(0), false, 0),
        (Some(2), 0, None, false, 0),
        (None, 0, None, false, 0),
        (None, 3, Some(2), true, 3),
        (None, 1, Some(2), false, 2),
    ] {
        let cluster = Cluster::start().await;
        assert!(!conflicts_atomically(&cluster, first).await);
        scale(&cluster, scaled).await;
        assert_eq!(conflicts_atomically(&cluster, second).await, conflicts, "{first:?} {scaled} {second:?}");
        assert_eq!(live(&cluster).integer(&["spec", "replicas"]), Some(left));
    }
}
