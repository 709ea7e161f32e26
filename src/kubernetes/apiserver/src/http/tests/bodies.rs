//! The memory of request bodies: per request, in total, and while uploads stall.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use barque_pipeline::options::PipelineOptions;
use barque_store::Limits;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use http::Method;
use serde_json::{Value, json};

use crate::http::encode_protobuf;
use crate::options::ServerOptions;
use crate::testing::{Answer, Cluster, config_map, pod, request};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

async fn with_memory(body_memory_bytes: usize) -> Cluster {
    let options = ServerOptions { body_memory_bytes, body_timeout: Duration::from_secs(1), ..ServerOptions::default() };
    Cluster::with(PipelineOptions::default(), options, Limits::default()).await
}

async fn send(cluster: &Cluster, method: Method, path: &str, media: &str, body: impl Into<Body>) -> Answer {
    cluster.send(request(method, path, &[("content-type", media)], body.into())).await
}

/// Sends a Pod with many small maps in every format and as every type of patch.
async fn codes_for_small_maps(cluster: &Cluster, count: usize) -> Vec<u16> {
    let mut object = pod("a");
    object["spec"]["imagePullSecrets"] = Value::Array(vec![json!({"name": "s"}); count]);
    let text = Bytes::from(object.to_string());
    let embedded = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": object});
    let mut codes = Vec::new();
    for (media, body) in [
        ("application/json", text.clone()),
        ("application/yaml", text.clone()),
        (PROTOBUF, encode_protobuf(&object).unwrap()),
        (PROTOBUF, encode_protobuf(&embedded).unwrap()),
    ] {
        assert!(body.len() < ServerOptions::default().body_limit_bytes);
        codes.push(send(cluster, Method::POST, PODS, media, body).await.code.as_u16());
    }
    for media in barque_api::patch::PatchType::CONTENT_TYPES {
        codes.push(send(cluster, Method::PATCH, &format!("{PODS}/a"), media, text.clone()).await.code.as_u16());
    }
    codes
}

#[tokio::test]
async fn a_body_of_too_many_values_is_refused_in_every_format() {
    assert_eq!(codes_for_small_maps(&Cluster::start().await, 75_000).await, [413; 8]);
}

#[tokio::test]
async fn decoded_values_count_against_the_total_until_the_response() {
    let cluster = with_memory(1 << 20).await;
    assert_eq!(codes_for_small_maps(&cluster, 1_000).await, [429; 8]);
    let mut large = config_map("a");
    large["data"]["key"] = json!("x".repeat(150_000));
    cluster.post(CONFIG_MAPS, large).await.expect(201);
}

#[tokio::test]
async fn the_alias_limit_covers_all_documents() {
    let document =
        format!("---\na: &a [{}]\nb: &b [{}]\nc: [{}]\n", "1,".repeat(40), "*a,".repeat(40), "*b,".repeat(40));
    let cluster = Cluster::start().await;
    for (documents, message) in [(2, "holds 2 YAML documents"), (20, "excessive aliasing")] {
        let answer = send(&cluster, Method::POST, CONFIG_MAPS, "application/yaml", document.repeat(documents)).await;
        assert!(answer.message().contains(message), "{}", answer.message());
    }
}

#[tokio::test]
async fn a_json_patch_pays_for_the_keys_that_it_copies() {
    let cluster = Cluster::start().await;
    cluster.post(CONFIG_MAPS, config_map("a")).await.expect(201);
    let key = "k".repeat(1 << 20);
    let mut patch = vec![json!({"op": "add", "path": "/list", "value": [{key: 1}]})];
    patch.resize(30, json!({"op": "copy", "from": "/list/0", "path": "/list/-"}));
    let path = format!("{CONFIG_MAPS}/a");
    send(&cluster, Method::PATCH, &path, "application/json-patch+json", json!(patch).to_string()).await.expect(413);
}

#[tokio::test]
async fn a_response_lists_a_bounded_number_of_errors() {
    let mut object = pod("a");
    object["spec"]["containers"] = Value::Array(vec![json!({}); 6_000]);
    let status = Cluster::start().await.post(PODS, object).await.expect(422);
    assert_eq!(status["details"]["causes"].as_array().unwrap().len(), 1_000);
}

#[tokio::test]
async fn stalled_uploads_do_not_block_writes_even_of_the_same_user() {
    let cluster = with_memory(1 << 20).await;
    // A user's share of the half for uploads is 384 KiB.
    for (sent, kept) in [(0, 100), (64 << 10, 6)] {
        let upload = || {
            let first = stream::iter([Ok::<_, Infallible>(Bytes::from(vec![b' '; sent]))]);
            let body = Body::from_stream(first.chain(stream::pending()));
            Box::pin(cluster.send(request(Method::POST, CONFIG_MAPS, &[("content-length", "100000")], body)))
        };
        let mut uploads: Vec<_> = std::iter::repeat_with(upload).take(100).collect();
        assert!(uploads.iter_mut().all(|upload| upload.now_or_never().is_none()));
        cluster.post(CONFIG_MAPS, config_map(&format!("a{sent}"))).await.expect(201);
        let answers = futures::future::join_all(uploads).await;
        let count = |code: u16| answers.iter().filter(|answer| answer.code == code).count();
        assert_eq!((count(408), count(429)), (kept, 100 - kept));
    }
}
