//! A small cluster in memory for the tests of this crate.

// Test code is not exported across crates, so both crates compile these files.
#[path = "../../pipeline/src/testing/server.rs"]
pub(crate) mod server;
#[path = "../../pipeline/src/testing/shared.rs"]
mod shared;

use std::sync::Arc;

use axum::body::Body;
use barque_api::world::World;
use barque_pipeline::auth::token::service_account::{
    ServiceAccountAuthenticator, ServiceAccountOptions, ServiceAccountTokens,
};
use barque_pipeline::auth::{Authenticator, TokenFile};
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{Pipeline, RequestContext};
use barque_store::{Limits, MemoryStore, Store};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::BodyExt;
use serde_json::Value;
pub(crate) use shared::{Kept, Recorder, add_node, add_pod, config_map, deployment, gzip, parse, pod};

use crate::http::{Api, PeerUser};
use crate::options::ServerOptions;

pub(crate) struct Cluster {
    pub store: Arc<MemoryStore>,
    pub pipeline: Arc<Pipeline>,
    pub api: Arc<Api>,
}

/// An answer with its whole body.
pub(crate) struct Answer {
    pub code: StatusCode,
    pub headers: HeaderMap,
    pub bytes: Bytes,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.bytes).unwrap_or_else(|e| panic!("{e}: {:?}", self.bytes))
    }

    pub fn message(&self) -> String {
        let status = self.json();
        assert_eq!(status["kind"], "Status", "{status}");
        assert_eq!(status["code"], self.code.as_u16(), "{status}");
        status["message"].as_str().unwrap_or_default().to_owned()
    }

    /// Asserts on the code and gives the body.
    pub fn expect(&self, code: u16) -> Value {
        assert_eq!(self.code.as_u16(), code, "{:?}", self.bytes);
        self.json()
    }
}

impl Cluster {
    pub async fn start() -> Self {
        Self::with(PipelineOptions::default(), ServerOptions::default(), Limits::default()).await
    }

    pub async fn with(pipeline: PipelineOptions, server: ServerOptions, limits: Limits) -> Self {
        let (store, pipeline) = shared::bootstrapped(pipeline, limits).await;
        let tokens = TokenFile::parse("guest-token,guest,7").expect("valid");
        let api =
            Api::builder(Arc::clone(&pipeline)).identity(Arc::new(Authenticator::new(tokens))).options(server).build();
        Self { store, pipeline, api }
    }

    /// The same with the default roles and bindings, and tokens of service
    /// accounts.
    pub async fn with_roles(self) -> Self {
        let context = RequestContext::internal("test", None);
        barque_pipeline::reconcile_rbac(&self.pipeline, &context).await.expect("roles");
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem();
        let key = barque_pipeline::auth::token::jwt::SigningKey::from_pem(&key).expect("a key");
        let tokens = Arc::new(ServiceAccountTokens::new(ServiceAccountOptions::default(), Some(key), Vec::new()));
        let store: Arc<dyn Store> = Arc::clone(&self.store) as _;
        let accounts = ServiceAccountAuthenticator::new(Arc::clone(&tokens), store, World::system())
            .noting_uses(Arc::clone(&self.pipeline));
        let file = TokenFile::parse("guest-token,guest,7\nnode-token,system:node:n1,8,system:nodes").expect("valid");
        let identity = Authenticator::new(file).with_tokens(Arc::new(accounts));
        let api =
            Api::builder(Arc::clone(&self.pipeline)).identity(Arc::new(identity)).service_accounts(tokens).build();
        Self { api, ..self }
    }

    /// Sends a request as the admin and gives the response with its body
    /// still to come.
    pub async fn open(&self, request: Request<Body>) -> http::Response<Body> {
        let mut request = request;
        if !request.headers().contains_key("authorization") && !request.headers().contains_key("x-anonymous") {
            request.extensions_mut().insert(PeerUser(Self::admin()));
        }
        self.api.respond(request).await
    }

    pub async fn send(&self, request: Request<Body>) -> Answer {
        let response = self.open(request).await;
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.expect("a whole body").to_bytes();
        Answer { code: parts.status, headers: parts.headers, bytes }
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.send(request(Method::GET, path, &[], Body::empty())).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Answer {
        self.send(request(Method::POST, path, &[("content-type", "application/json")], Body::from(body.to_string())))
            .await
    }
}

pub(crate) fn request(method: Method, path: &str, headers: &[(&str, &str)], body: Body) -> Request<Body> {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body).expect("a request")
}
