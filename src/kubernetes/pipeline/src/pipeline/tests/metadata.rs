//! `managedFields` and `generation` in responses, as Kubernetes sets them.

use std::sync::Arc;

use barque_api::Object;
use barque_api::patch::PatchType;
use barque_runtime::{Client as _, EventSource, Write, WriteKind};
use barque_store::Term;
use serde_json::{Value, json};

use crate::pipeline::{DeleteOptions, Door, Patch, PipelineClient};
use crate::shape::scale_managers;
use crate::testing::{Cluster, config_map, deployment, parse, pod};

fn entries(object: &Object) -> &[Value] {
    object.get(&["metadata", "managedFields"]).and_then(Value::as_array).expect("managed")
}

#[tokio::test]
async fn a_review_has_a_manager() {
    let cluster = Cluster::start().await;
    let registry = cluster.pipeline.registry();
    let row = registry.by_path("authentication.k8s.io", "v1", "tokenreviews").expect("a row");
    let target = crate::pipeline::Target::new(row, "", "");
    let review = parse(json!({"apiVersion": row.api_version(), "kind": "TokenReview", "spec": {"token": "a"}}));
    let heard = cluster.pipeline.admit_question(&Cluster::context(), &target, &review, &|_, _| Ok(())).await;
    assert_eq!(entries(&heard.expect("admitted").object)[0]["fieldsV1"], json!({"f:spec": {"f:token": {}}}));
}

#[tokio::test]
async fn a_scale_has_the_managers_of_the_replicas() {
    let cluster = Cluster::start().await;
    cluster.create("deployments.apps", deployment("a")).await.expect("created");
    let target = cluster.target("deployments.apps", "default", "a");
    let patch = Patch { kind: PatchType::Merge, body: json!({"spec": {"replicas": 7}}) };
    let scaled = cluster.pipeline.patch_scale(&Cluster::context(), &target, &patch).await.expect("scaled");
    let expected = json!({
        "apiVersion": "autoscaling/v1", "manager": "test", "operation": "Update", "subresource": "scale",
        "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:replicas": {}}},
    });
    assert_eq!(scale_managers(&target.resource, scaled.record.object()), [expected]);
}

#[tokio::test]
async fn a_quota_charge_has_a_manager() {
    let cluster = Cluster::start().await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"configmaps": "9"}}});
    cluster.create("resourcequotas", quota).await.expect("created");
    let status = json!({"status": {"hard": {"configmaps": "9"}, "used": {"configmaps": "0"}}});
    cluster.merge("resourcequotas", "q", Door::Status, status).await.expect("counted");
    cluster.create("configmaps", config_map("a")).await.expect("charged");
    let charged = parse(cluster.find("resourcequotas", "default", "q").expect("there"));
    let entry = entries(&charged).iter().find(|entry| entry["manager"] == "kube-apiserver").expect("an entry");
    assert_eq!(entry["fieldsV1"], json!({"f:status": {"f:used": {"f:configmaps": {}}}}));
}

#[tokio::test]
async fn the_dangling_condition_is_applied() {
    let cluster = Cluster::start().await;
    let resource = "flowschemas.flowcontrol.apiserver.k8s.io";
    let schema = json!({"metadata": {"name": "s"}, "spec": {"priorityLevelConfiguration": {"name": "l"}}});
    cluster.create(resource, schema).await.expect("created");
    let kind = WriteKind::PatchStatus(json!({"status": {"conditions": [{"type": "Dangling", "status": "True"}]}}));
    let write = Write { resource, namespace: String::new(), name: "s".to_owned(), kind };
    let client = PipelineClient::new(Arc::clone(&cluster.pipeline));
    let record = client.write(Term(1), EventSource("flowschema"), write).await.expect("written");
    let entry = &entries(record.object())[0];
    assert_eq!(entry["manager"], "api-priority-and-fairness-config-consumer-v1");
    assert_eq!(entry["operation"], "Apply");
}

#[tokio::test]
async fn an_applied_empty_namespace_dates_the_entry_once() {
    let cluster = Cluster::start().await;
    let mut body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"a": "1"}});
    cluster.create("configmaps", body.clone()).await.expect("created");
    body["metadata"]["namespace"] = json!("");
    let (context, target) = (Cluster::context(), cluster.target("configmaps", "default", "a"));
    let patch = Patch { kind: PatchType::Apply, body };
    let first = cluster.pipeline.patch(&context, &target, Door::Main, &patch).await.expect("applied").record;
    assert_eq!(first.object().namespace(), "default");
    assert!(entries(first.object())[0]["time"].is_string());
    let again = cluster.pipeline.patch(&context, &target, Door::Main, &patch).await.expect("applied").record;
    assert_eq!(again.revision(), first.revision());
}

#[tokio::test]
async fn only_a_kind_without_generations_keeps_the_given_one() {
    let cluster = Cluster::start().await;
    for (storage, mut body, given, kept) in
        [("configmaps", config_map("a"), 5, 5), ("configmaps", config_map("b"), -1, 0), ("pods", pod("a"), 5, 1)]
    {
        body["metadata"]["generation"] = json!(given);
        assert_eq!(cluster.create(storage, body).await.expect("created").record.object().generation(), kept);
    }
}

#[tokio::test]
async fn a_pod_that_is_removed_at_once_is_returned_as_terminating() {
    let cluster = Cluster::start().await;
    cluster.create("pods", pod("a")).await.expect("created");
    let deleted = cluster.delete("pods", "a", DeleteOptions::default()).await.expect("deleted");
    let last = deleted.record.object();
    assert!(deleted.removed && last.is_terminating());
    assert_eq!((last.generation(), last.integer(&["metadata", "deletionGracePeriodSeconds"])), (2, Some(0)));
}
