//! Tokens for Pods, as agents ask for them: TokenRequests in the name of the
//! node, bound to the Pod.

use std::sync::Arc;

use async_trait::async_trait;
use barque_api::{Object, StatusError};
use barque_pipeline::auth::token::service_account::ServiceAccountTokens;
use barque_pipeline::auth::{AUTHENTICATED, NODE_USER_PREFIX, NODES, User};
use barque_pipeline::pipeline::{Pipeline, RequestContext};
use barque_sessions::{IssuedToken, TokenAsk, TokenIssuer};
use serde_json::json;

/// See the module's documentation.
pub struct PodTokenIssuer {
    pipeline: Arc<Pipeline>,
    tokens: Arc<ServiceAccountTokens>,
}

impl PodTokenIssuer {
    /// An issuer over the keys of the API server.
    pub fn new(pipeline: Arc<Pipeline>, tokens: Arc<ServiceAccountTokens>) -> Self {
        Self { pipeline, tokens }
    }
}

/// The node as it would ask the API itself. The session has found that the
/// Pod may have such a token, so that nobody asks for permission again.
fn context(node: &str) -> RequestContext {
    let user = User {
        name: format!("{NODE_USER_PREFIX}{node}"),
        groups: vec![NODES.to_owned(), AUTHENTICATED.to_owned()],
        ..User::default()
    };
    let mut context = RequestContext::for_user(Arc::new(user));
    context.trusted = true;
    context
}

#[async_trait]
impl TokenIssuer for PodTokenIssuer {
    async fn issue(&self, ask: TokenAsk) -> Result<IssuedToken, StatusError> {
        let audiences: Vec<&str> = Some(ask.audience.as_str()).filter(|name| !name.is_empty()).into_iter().collect();
        let request = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {
                "audiences": audiences, "expirationSeconds": ask.expiration_seconds,
                "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": ask.pod, "uid": ask.uid},
            },
        });
        let request = Object::from_value(request).unwrap_or_default();
        let target = self.pipeline.target("serviceaccounts", &ask.namespace, &ask.account)?;
        let issued = self.pipeline.request_token(&context(&ask.node), &target, &self.tokens, request).await?;
        let seconds = issued.answer.integer(&["spec", "expirationSeconds"]).unwrap_or(ask.expiration_seconds);
        Ok(IssuedToken { token: issued.token, lives_seconds: seconds.unsigned_abs() })
    }
}
