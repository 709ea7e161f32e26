//! Protobuf responses share one encoding of each version, and show what JSON shows.

use std::time::Duration;

use axum::body::Body;
use barque_pipeline::pipeline::{DeleteOptions, Door};
use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::http::protobuf::{MEDIA_TYPE, watch_frame};
use crate::http::{decode_protobuf, encode_protobuf};
use crate::testing::{Cluster, pod, request};

const PODS: &str = "/api/v1/namespaces/default/pods";
const JSON: &str = "application/json";
const CLIENT_GO: &str = "application/vnd.kubernetes.protobuf,application/json";

async fn open(cluster: &Cluster, path: &str, accept: &str) -> Body {
    let response = cluster.open(request(Method::GET, path, &[("accept", accept)], Body::empty())).await;
    assert_eq!(response.status(), 200, "{path}");
    response.into_body()
}

async fn next(body: &mut Body) -> Bytes {
    let frame = tokio::time::timeout(Duration::from_mins(1), body.frame()).await;
    frame.unwrap().unwrap().unwrap().into_data().unwrap()
}

/// Compares a response with the uncached encoding of the same response in JSON.
async fn check(cluster: &Cluster, path: &str, shape: &str) {
    let json = next(&mut open(cluster, path, &format!("{JSON}{shape}")).await).await;
    let expected = encode_protobuf(&serde_json::from_slice(&json).unwrap()).unwrap();
    for _ in 0..2 {
        let found = next(&mut open(cluster, path, &format!("{MEDIA_TYPE}{shape}")).await).await;
        assert_eq!(found, expected, "{path} {shape}");
    }
}

async fn encodings(cluster: &Cluster) -> u64 {
    let page = cluster.get("/metrics").await;
    let mut lines = std::str::from_utf8(&page.bytes).unwrap().lines();
    lines.find_map(|line| line.strip_prefix("barque_apiserver_protobuf_encodings_total ")).unwrap().parse().unwrap()
}

#[tokio::test]
async fn client_go_gets_protobuf_wherever_there_is_such_a_form() {
    let cluster = Cluster::start().await;
    cluster.post(PODS, pod("a")).await.expect(201);
    let headers = [("content-type", JSON), ("accept", CLIENT_GO)];
    for (method, path, kind) in [
        (Method::GET, PODS, "PodList"),
        (Method::GET, "/api/v1/namespaces/default/pods/a/status", "Pod"),
        (Method::GET, "/api/v1/namespaces/default/pods/missing", "Status"),
        (Method::GET, "/api", "APIVersions"),
        (Method::GET, "/api/v1", "APIResourceList"),
        (Method::GET, "/apis", "APIGroupList"),
        (Method::POST, "/apis/authentication.k8s.io/v1/selfsubjectreviews", "SelfSubjectReview"),
    ] {
        let body = if method == Method::POST { Body::from("{}") } else { Body::empty() };
        let answer = cluster.send(request(method, path, &headers, body)).await;
        assert_eq!(answer.headers["content-type"], MEDIA_TYPE, "{path}");
        assert_eq!(decode_protobuf(&answer.bytes).unwrap()["kind"], kind, "{path}");
    }
    for path in ["/version", "/openapi/v3", "/openapi/v3/apis/coordination.k8s.io/v1"] {
        let answer = cluster.send(request(Method::GET, path, &headers, Body::empty())).await;
        assert_eq!(answer.code, 200, "{path}");
        assert_eq!(answer.headers["content-type"], JSON, "{path}");
    }
    let expired = next(&mut open(&cluster, &format!("{PODS}?watch=1&resourceVersion=9999999"), CLIENT_GO).await).await;
    let status = expired.windows(4).position(|window| window == b"k8s\0").unwrap();
    assert_eq!(decode_protobuf(&expired[status..]).unwrap()["code"], 410);
    assert_eq!(expired, watch_frame("ERROR", &expired[status..]));
}

#[tokio::test]
async fn a_write_and_all_its_readers_share_one_encoding() {
    let cluster = Cluster::start().await;
    let headers = [("content-type", JSON), ("accept", MEDIA_TYPE)];
    for name in ["a", "b"] {
        let created = cluster.send(request(Method::POST, PODS, &headers, Body::from(pod(name).to_string()))).await;
        assert_eq!(created.bytes, encode_protobuf(&cluster.find("pods", "default", name).unwrap()).unwrap());
    }
    for path in ["", "/a", "/b/status"] {
        check(&cluster, &format!("{PODS}{path}"), "").await;
    }
    next(&mut open(&cluster, &format!("{PODS}?limit=1"), MEDIA_TYPE).await).await;
    let initial = next(&mut open(&cluster, &format!("{PODS}?watch=1"), MEDIA_TYPE).await).await;
    let first = encode_protobuf(&cluster.find("pods", "default", "a").unwrap()).unwrap();
    assert_eq!(initial, watch_frame("ADDED", &first));
    assert_eq!(encodings(&cluster).await, 2);
}

#[tokio::test]
async fn watchers_share_events_also_of_objects_that_leave() {
    let cluster = Cluster::start().await;
    let start = cluster.create("pods", pod("a")).await.unwrap().record.revision();
    for team in ["red", "blue", "red"] {
        cluster.merge("pods", "a", Door::Main, json!({"metadata": {"labels": {"team": team}}})).await.unwrap();
    }
    assert!(cluster.delete("pods", "a", DeleteOptions::default()).await.unwrap().removed);
    let mut after_first = None;
    for _ in 0..3 {
        for query in ["", "&labelSelector=team%3Dred"] {
            let path = format!("{PODS}?watch=1&resourceVersion={start}{query}");
            let (mut json, mut binary) = (open(&cluster, &path, JSON).await, open(&cluster, &path, MEDIA_TYPE).await);
            for _ in 0..5 {
                let event: Value = serde_json::from_slice(&next(&mut json).await).unwrap();
                let expected =
                    watch_frame(event["type"].as_str().unwrap(), &encode_protobuf(&event["object"]).unwrap());
                assert_eq!(next(&mut binary).await, expected, "{event}");
            }
        }
        let count = encodings(&cluster).await;
        assert_eq!(*after_first.get_or_insert(count), count);
    }
}

#[tokio::test]
async fn api_versions_and_metadata_have_encodings_of_their_own() {
    let cluster = Cluster::start().await;
    let path = |version: &str| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let autoscaler = json!({
        "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "a"},
        "spec": {"scaleTargetRef": target, "maxReplicas": 3, "targetCPUUtilizationPercentage": 50},
    });
    cluster.post(&path("v1"), autoscaler).await.expect(201);
    for path in ["v1", "v2"].map(path) {
        check(&cluster, &path, "").await;
        check(&cluster, &format!("{path}/a"), "").await;
        for version in ["v1", "v1beta1"] {
            check(&cluster, &path, &format!(";as=PartialObjectMetadataList;g=meta.k8s.io;v={version}")).await;
            check(&cluster, &format!("{path}/a"), &format!(";as=PartialObjectMetadata;g=meta.k8s.io;v={version}"))
                .await;
        }
    }
    assert_eq!(encodings(&cluster).await, 4);
}
