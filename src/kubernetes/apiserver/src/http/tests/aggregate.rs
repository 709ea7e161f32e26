//! What extensions say of themselves, in our own documents.

use axum::body::Body;
use http::Method;
use serde_json::json;

use crate::testing::server::server;
use crate::testing::{Cluster, request};

#[tokio::test]
async fn openapi_has_what_extensions_serve() {
    let cluster = Cluster::start().await;
    let server = server(&["ext.default.svc"], true).await;
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "ext"},
        "spec": {"selector": {"app": "ext"}, "ports": [{"name": "https", "port": 443}]},
    });
    cluster.create("services", service).await.expect("created");
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"namespace": "default", "uid": "1", "name": "ext-1", "labels": {"kubernetes.io/service-name": "ext"}},
        "ports": [{"name": "https", "port": server.address.port(), "protocol": "TCP"}],
        "endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": true}}],
    });
    // Past validation, which keeps loopback addresses out.
    cluster.put("endpointslices.discovery.k8s.io", "default", slice).await;
    let paths = |document: &serde_json::Value| {
        let paths = document["paths"].as_object().expect("paths");
        paths.keys().filter(|path| path.contains("example.com")).cloned().collect::<Vec<_>>()
    };
    let before = cluster.get("/openapi/v2").await;
    assert!(paths(&before.expect(200)).is_empty());
    let service = |available: &str| {
        json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": {"name": "v1.ext.example.com", "uid": "2"},
            "spec": {
                "group": "ext.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10,
                "caBundle": server.bundle, "service": {"namespace": "default", "name": "ext", "port": 443},
            },
            "status": {"conditions": [{"type": "Available", "status": available}]},
        })
    };
    cluster.put(crate::aggregate::STORAGE, "", service("True")).await;

    let answer = cluster.get("/openapi/v2").await;
    let document = answer.expect(200);
    assert_eq!(paths(&document), ["/apis/ext.example.com/v1/things"], "and nothing that others serve");
    assert!(document["definitions"]["com.example.Thing"].is_object());
    assert!(document["definitions"]["com.example.Other"].is_null());
    assert!(document["paths"]["/api/v1/pods/"].is_object() || document["paths"]["/api/v1/pods"].is_object());
    let (old, tag) = (&before.headers["etag"], answer.headers["etag"].clone());
    assert_ne!(*old, tag);
    let header = [("if-none-match", tag.to_str().expect("text"))];
    let again = cluster.send(request(Method::GET, "/openapi/v2", &header, Body::empty())).await;
    assert_eq!(again.code, 304);

    let root = cluster.get("/").await.expect(200);
    for path in ["/apis/ext.example.com", "/apis/ext.example.com/v1"] {
        assert!(root["paths"].as_array().expect("a list").contains(&json!(path)), "{path}");
    }
    let index = cluster.get("/openapi/v3").await.expect(200);
    assert_eq!(paths(&index), ["apis/ext.example.com/v1"]);
    let at = index["paths"]["apis/ext.example.com/v1"]["serverRelativeURL"].as_str().expect("an address").to_owned();
    assert_eq!(at, "/openapi/v3/apis/ext.example.com/v1?hash=7");
    let document = cluster.get(&at).await.expect(200);
    assert!(document["components"]["schemas"]["com.example.Thing"].is_object());
}
