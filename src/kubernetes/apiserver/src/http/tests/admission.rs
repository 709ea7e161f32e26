//! Admission of reviews and token requests, which are not stored.

use std::sync::Arc;

use barque_api::world::World;
use barque_pipeline::auth::token::jwt::SigningKey;
use barque_pipeline::auth::token::service_account::{ServiceAccountOptions, ServiceAccountTokens};
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{Pipeline, RequestContext};
use barque_store::{Limits, MemoryStore};
use serde_json::json;

use crate::http::Api;
use crate::testing::{Cluster, Recorder};

#[tokio::test]
async fn what_is_answered_and_not_stored_passes_the_plugins_too() {
    let store = Arc::new(MemoryStore::new(Limits::default()));
    let recorder = Arc::new(Recorder::default());
    let registry = Arc::new(barque_api::kinds::builtin());
    let pipeline = Pipeline::new(Arc::clone(&store) as _, registry, World::system(), PipelineOptions::default())
        .with_admission(Arc::clone(&recorder) as _);
    let pipeline = Arc::new(pipeline);
    pipeline.bootstrap(&RequestContext::internal("test", None), None).await.expect("bootstrap");
    let key = SigningKey::from_pem(
        &rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem(),
    )
    .expect("a key");
    let tokens = Arc::new(ServiceAccountTokens::new(ServiceAccountOptions::default(), Some(key), Vec::new()));
    let api = Api::builder(Arc::clone(&pipeline)).service_accounts(tokens).build();
    let cluster = Cluster { store, pipeline, api };
    cluster.create("serviceaccounts", json!({"metadata": {"name": "robot"}})).await.expect("created");
    let access =
        json!({"user": "jane", "resourceAttributes": {"verb": "get", "resource": "pods", "namespace": "lost"}});
    let asks = [
        ("authentication.k8s.io", "selfsubjectreviews", "", json!({})),
        ("authentication.k8s.io", "tokenreviews", "", json!({"token": "x"})),
        ("authorization.k8s.io", "selfsubjectaccessreviews", "", access.clone()),
        ("authorization.k8s.io", "selfsubjectrulesreviews", "", json!({"namespace": "default"})),
        ("authorization.k8s.io", "subjectaccessreviews", "", access.clone()),
        // Whether there is such a namespace is nobody's business.
        ("authorization.k8s.io", "localsubjectaccessreviews", "namespaces/lost/", access),
    ];
    for (group, plural, namespace, spec) in asks {
        cluster.post(&format!("/apis/{group}/v1/{namespace}{plural}"), json!({"spec": spec})).await.expect(201);
        let seen = (format!("{plural}.{group}"), String::new(), "create");
        assert!(recorder.0.lock().contains(&seen), "{plural}");
    }
    let token = cluster.post("/api/v1/namespaces/default/serviceaccounts/robot/token", json!({})).await.expect(201);
    assert_eq!((&token["kind"], &token["spec"]["expirationSeconds"]), (&json!("TokenRequest"), &json!(3600)));
    assert!(recorder.0.lock().contains(&("serviceaccounts".to_owned(), "token".to_owned(), "create")));
}
