//! What requests leave in the audit log.

use std::sync::Arc;

use axum::body::Body;
use barque_pipeline::audit::{Audit, Policy, Sink};
use http::Method;
use serde_json::json;

use crate::http::Api;
use crate::testing::{Cluster, Kept, config_map};

#[tokio::test]
async fn who_asks_counts_whomever_they_act_as_and_strangers_are_noted() {
    let kept = Arc::new(Kept::default());
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
                  rules: [{level: None, users: [jane]}, {level: Metadata}]}";
    let audit = Audit::new(Policy::parse(policy).expect("valid"), Arc::clone(&kept) as Arc<dyn Sink>);
    let cluster = Cluster::start().await;
    let registry = crate::http::SharedRegistry::default();
    let api = Api::builder(Arc::clone(&cluster.pipeline)).audit(audit).metrics(Arc::clone(&registry)).build();
    let cluster = Cluster { api, ..cluster };
    let ask = |method: Method, headers: &[(&str, &str)], body: String| {
        let path = "/api/v1/namespaces/default/configmaps";
        cluster.send(crate::testing::request(method, path, headers, Body::from(body)))
    };
    let acting = [
        ("content-type", "application/json"),
        ("impersonate-user", "jane"),
        ("impersonate-group", barque_pipeline::auth::MASTERS),
    ];
    assert_eq!(ask(Method::POST, &acting, config_map("c").to_string()).await.code, 201);
    assert_eq!(ask(Method::GET, &[("authorization", "Bearer x")], String::new()).await.code, 401);
    assert_eq!(cluster.get("/api/v1/namespaces/default/endpoints/x").await.code, 404);
    let entries = kept.0.lock();
    let [created, refused, old] = entries.as_slice() else { panic!("{entries:?}") };
    assert_eq!(old["annotations"]["k8s.io/deprecated"], "true");
    assert_eq!((&created["user"]["username"], &created["stage"]), (&json!("admin"), &json!("ResponseComplete")));
    assert_eq!(created["impersonatedUser"]["username"], "jane");
    let about = json!({"resource": "configmaps", "namespace": "default", "name": "c", "apiVersion": "v1"});
    assert_eq!(created["objectRef"], about, "the name stands in the body only");
    assert_eq!((&refused["user"], &refused["stage"]), (&json!({}), &json!("ResponseStarted")));
    let message = "Authentication failed, attempted: bearer";
    let status = json!({"metadata": {}, "status": "Failure", "message": message, "code": 401});
    assert_eq!(refused["responseStatus"], status);
    let mut page = String::new();
    prometheus_client::encoding::text::encode(&mut page, &registry.lock()).expect("text");
    let series = "apiserver_requested_deprecated_apis{group=\"\",version=\"v1\",resource=\"endpoints\"";
    assert!(page.contains(series), "{page}");
}

#[tokio::test]
async fn protobuf_responses_are_recorded_as_json() {
    let kept = Arc::new(Kept::default());
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
                  rules: [{level: RequestResponse}]}";
    let audit = Audit::new(Policy::parse(policy).expect("valid"), Arc::clone(&kept) as Arc<dyn Sink>);
    let cluster = Cluster::start().await;
    let cluster = Cluster { api: Api::builder(Arc::clone(&cluster.pipeline)).audit(audit).build(), ..cluster };
    let headers = [("content-type", "application/json"), ("accept", "application/vnd.kubernetes.protobuf, */*")];
    for code in [201, 409] {
        let (path, body) = ("/api/v1/namespaces/default/configmaps", Body::from(config_map("c").to_string()));
        let answer = cluster.send(crate::testing::request(Method::POST, path, &headers, body)).await;
        assert_eq!(answer.code, code);
        assert!(answer.bytes.starts_with(b"k8s\0"));
    }
    let entries = kept.0.lock();
    let [created, refused] = entries.as_slice() else { panic!("{entries:?}") };
    assert_eq!(created["responseObject"]["metadata"]["name"], "c");
    assert_eq!(refused["responseStatus"]["reason"], "AlreadyExists");
}
