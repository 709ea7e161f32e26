//! Kinds that deviate: what only they do, as clients see it.

use std::sync::Arc;

use axum::body::Body;
use barque_api::{Object, StatusError, kinds};
use barque_pipeline::pipeline::{Door, Measurements};
use futures::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};

use crate::testing::{Cluster, parse, pod, request};

const NAMESPACE: &str = "namespaces/default";
const NUMBER: &str = "deprecated.daemonset.template.generation";

async fn merge(cluster: &Cluster, path: &str, body: Value) -> Value {
    let headers = [("content-type", "application/merge-patch+json")];
    cluster.send(request(Method::PATCH, path, &headers, Body::from(body.to_string()))).await.expect(200)
}

#[tokio::test]
async fn jobs_select_their_pods_by_uid() {
    let cluster = Cluster::start().await;
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    let job =
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "a"}, "spec": {"template": template}});
    let base = format!("/apis/batch/v1/{NAMESPACE}/jobs");
    let made = cluster.post(&base, job).await.expect(201);
    let uid = made["metadata"]["uid"].as_str().expect("a uid");
    assert_eq!(made["spec"]["selector"]["matchLabels"]["batch.kubernetes.io/controller-uid"], uid);
    assert_eq!(made["metadata"]["labels"]["job-name"], "a");
    assert_eq!(made["metadata"]["generation"], 1);
    let resumed = merge(&cluster, &format!("{base}/a"), json!({"spec": {"suspend": true}})).await;
    assert_eq!(resumed["metadata"]["generation"], 2);
    // Status comes with whatever metadata its writer cares for.
    let status =
        json!({"metadata": {"annotations": {"seen": "yes"}}, "spec": {"suspend": false}, "status": {"active": 1}});
    let patched = merge(&cluster, &format!("{base}/a/status"), status).await;
    assert_eq!(patched["metadata"]["annotations"]["seen"], "yes");
    assert_eq!((&patched["spec"]["suspend"], &patched["status"]["active"]), (&json!(true), &json!(1)));
    assert_eq!(patched["metadata"]["generation"], 2);
}

#[tokio::test]
async fn autoscalers_have_two_shapes() {
    let cluster = Cluster::start().await;
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let v1 = json!({
        "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "a"},
        "spec": {"maxReplicas": 3, "scaleTargetRef": target, "targetCPUUtilizationPercentage": 50}
    });
    let path = |version: &str| format!("/apis/autoscaling/{version}/{NAMESPACE}/horizontalpodautoscalers");
    let made = cluster.post(&path("v1"), v1).await.expect(201);
    assert_eq!(made["spec"]["targetCPUUtilizationPercentage"], 50);
    let shown = cluster.get(&format!("{}/a", path("v2"))).await.expect(200);
    assert_eq!(shown["apiVersion"], "autoscaling/v2");
    assert_eq!(shown["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 50);
    let behavior = json!({"spec": {"behavior": {"scaleDown": {"stabilizationWindowSeconds": 60}}}});
    merge(&cluster, &format!("{}/a", path("v2")), behavior).await;
    // A write of the old shape takes nothing away that it cannot say.
    merge(&cluster, &format!("{}/a", path("v1")), json!({"spec": {"maxReplicas": 5}})).await;
    let shown = cluster.get(&format!("{}/a", path("v2"))).await.expect(200);
    assert_eq!(shown["spec"]["maxReplicas"], 5);
    assert_eq!(shown["spec"]["behavior"]["scaleDown"]["stabilizationWindowSeconds"], 60);
}

#[tokio::test]
async fn pods_get_containers_and_resources_through_doors_of_their_own() {
    let cluster = Cluster::start().await;
    let base = format!("/api/v1/{NAMESPACE}/pods");
    cluster.post(&base, pod("a")).await.expect(201);
    let debug = json!({"spec": {"ephemeralContainers": [{"name": "debug", "image": "busybox"}]}, "metadata": {"labels": {"x": "y"}}});
    let patched = merge(&cluster, &format!("{base}/a/ephemeralcontainers"), debug).await;
    assert_eq!(patched["spec"]["ephemeralContainers"][0]["imagePullPolicy"], "Always");
    assert!(patched["metadata"]["labels"]["x"].is_null());
    assert_eq!(patched["metadata"]["generation"], 2);
    let refused = cluster.send(request(
        Method::PATCH,
        &format!("{base}/a"),
        &[("content-type", "application/merge-patch+json")],
        Body::from(json!({"spec": {"ephemeralContainers": null}}).to_string()),
    ));
    assert_eq!(refused.await.code, 422, "the main door does not touch them");
}

#[tokio::test]
async fn components_are_computed() {
    let cluster = Cluster::start().await;
    let answer = cluster.get("/api/v1/componentstatuses").await;
    assert_eq!(answer.headers["warning"], "299 - \"v1 ComponentStatus is deprecated in v1.19+\"");
    let list = answer.expect(200);
    assert_eq!(list["kind"], "ComponentStatusList");
    assert_eq!(list["items"].as_array().map(Vec::len), Some(3));
    let one = cluster.get("/api/v1/componentstatuses/etcd-0").await.expect(200);
    assert_eq!(one["conditions"][0]["type"], "Healthy");
    assert_eq!(cluster.get("/api/v1/componentstatuses/nobody").await.code, 404);
    assert_eq!(cluster.get("/api/v1/watch/componentstatuses").await.code, 404);
    let watch = cluster.get("/api/v1/componentstatuses?watch=true").await;
    assert_eq!(watch.message(), "watch is not supported on resources of kind \"componentstatuses\"");
    assert_eq!(cluster.post("/api/v1/componentstatuses", json!({})).await.code, 405);
}

#[tokio::test]
async fn templates_of_daemon_sets_are_numbered() {
    let cluster = Cluster::start().await;
    let base = format!("/apis/apps/v1/{NAMESPACE}/daemonsets");
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}});
    let set = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "a"},
        "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    });
    let made = cluster.post(&base, set).await.expect(201);
    assert_eq!(made["metadata"]["annotations"][NUMBER], "1");
    let containers = json!([{"name": "c", "image": "i:2"}]);
    let changed =
        merge(&cluster, &format!("{base}/a"), json!({"spec": {"template": {"spec": {"containers": containers}}}}))
            .await;
    assert_eq!(changed["metadata"]["annotations"][NUMBER], "2");
    let same = merge(&cluster, &format!("{base}/a"), json!({"spec": {"minReadySeconds": 1}})).await;
    assert_eq!((&same["metadata"]["annotations"][NUMBER], &same["metadata"]["generation"]), (&json!("2"), &json!(3)));
}

struct Scales;

impl Measurements for Scales {
    fn objects<'a>(&'a self, storage: &'a str, _: &'a str) -> BoxFuture<'a, Result<Vec<Object>, StatusError>> {
        assert_eq!(storage, "pods.metrics.k8s.io");
        let usage = json!({"cpu": "5m", "memory": "1Mi"});
        let pod = |namespace: &str| {
            parse(json!({
                "apiVersion": "metrics.k8s.io/v1beta1", "kind": "PodMetrics", "window": "10s",
                "metadata": {"name": "p", "namespace": namespace, "labels": {"in": namespace}},
                "containers": [{"name": "a", "usage": usage}, {"name": "b", "usage": usage}],
            }))
        };
        Box::pin(std::future::ready(Ok(["default", "other"].map(pod).into())))
    }

    fn node_summary<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Value, StatusError>> {
        Box::pin(std::future::ready(Err(StatusError::not_found("", "nodes", node))))
    }
}

#[tokio::test]
async fn what_is_measured_is_served_like_anything_else() {
    let cluster = Cluster::start().await;
    assert_eq!(cluster.get("/apis/metrics.k8s.io/v1beta1/pods").await.code, 404, "nobody measures");
    cluster.pipeline.set_registry(Arc::new(kinds::builtin().with(kinds::measured())));
    let early = cluster.get("/apis/metrics.k8s.io/v1beta1/pods").await;
    assert_eq!((early.code.as_u16(), early.message().as_str()), (503, "metrics not available yet"));
    cluster.pipeline.take_measurements_from(Arc::new(Scales));
    let all = cluster.get("/apis/metrics.k8s.io/v1beta1/pods").await.expect(200);
    assert_eq!((&all["kind"], all["items"].as_array().map(Vec::len)), (&json!("PodMetricsList"), Some(2)));
    let base = format!("/apis/metrics.k8s.io/v1beta1/{NAMESPACE}/pods");
    assert_eq!(cluster.get(&base).await.expect(200)["items"].as_array().map(Vec::len), Some(1));
    let none = cluster.get(&format!("{base}?labelSelector=in%3Dother")).await.expect(200);
    assert_eq!(none["items"], json!([]));
    assert_eq!(cluster.get(&format!("{base}/p")).await.expect(200)["containers"][1]["usage"]["cpu"], "5m");
    assert_eq!(cluster.get(&format!("{base}/q")).await.code, 404);
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = cluster.send(request(Method::GET, &base, &accept, Body::empty())).await.expect(200);
    assert_eq!(table["rows"][0]["cells"], json!(["p", "10m", "2Mi", "10s"]));
    let resources = cluster.get("/apis/metrics.k8s.io/v1beta1").await.expect(200);
    assert_eq!(resources["resources"][0]["verbs"], json!(["get", "list"]));
}

/// Go has the structs that a client leaves out; so defaults reach into them.
#[tokio::test]
async fn what_is_left_out_is_defaulted_and_shown() {
    let cluster = Cluster::start().await;
    let named = |version: &str, kind: &str| json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a"}});
    let path = format!("/apis/networking.k8s.io/v1/{NAMESPACE}/networkpolicies");
    let policy = cluster.post(&path, named("networking.k8s.io/v1", "NetworkPolicy")).await;
    assert_eq!(policy.expect(201)["spec"], json!({"podSelector": {}, "policyTypes": ["Ingress"]}));
    let driver = named("storage.k8s.io/v1", "CSIDriver");
    let driver = cluster.post("/apis/storage.k8s.io/v1/csidrivers", driver).await.expect(201);
    assert_eq!(driver["spec"]["attachRequired"], true);
    let path = format!("/apis/resource.k8s.io/v1/{NAMESPACE}/resourceclaims");
    let claim = cluster.post(&path, named("resource.k8s.io/v1", "ResourceClaim")).await.expect(201);
    assert_eq!((&claim["spec"], &claim["status"]), (&json!({"devices": {"requests": null}}), &json!({})));
    assert!(claim["metadata"]["managedFields"].is_null(), "what was not given is nobody's");
    let path = format!("/apis/apps/v1/{NAMESPACE}/deployments");
    let refused = cluster.post(&path, named("apps/v1", "Deployment")).await;
    assert_eq!(refused.code, 422);
    assert_eq!(
        refused.message(),
        "Deployment.apps \"a\" is invalid: [spec.selector: Required value, spec.template.metadata.labels: Invalid value: \
         null: `selector` does not match template `labels`, spec.template.spec.containers: Required value]"
    );
}

#[tokio::test]
async fn the_status_of_a_pod_has_amounts_rounded_and_addresses_warned_of() {
    let cluster = Cluster::start().await;
    cluster.create("pods", pod("p")).await.expect("created");
    let container = json!({"name": "main", "allocatedResources": {"cpu": "100u"}});
    let body = json!({"status": {"podIPs": [{"ip": "2001:db8:0:0::1"}], "containerStatuses": [container]}});
    let written = cluster.merge("pods", "p", Door::Status, body).await.expect("changed");
    let containers = written.record.object().get(&["status", "containerStatuses"]).expect("a list");
    assert_eq!(containers[0]["allocatedResources"]["cpu"], "1m");
    assert!(written.warnings.iter().any(|text| text.starts_with("status.podIPs[0].ip: ")), "{:?}", written.warnings);
}
