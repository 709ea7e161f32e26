//! `serviceaccounts/NAME/token`, and the documents by which others verify such
//! tokens.

use std::sync::Arc;

use axum::body::Body;
use barque_api::StatusError;
use barque_pipeline::audit;
use barque_pipeline::auth::token::service_account::ServiceAccountTokens;
use barque_pipeline::pipeline::Target;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};

use super::Api;
use super::handle::{Call, no_such_resource};
use super::negotiate::Accepted;
use super::present::encode_unstored;
use super::resource::note;
use super::respond::{add_warnings, json_response, text_response};

/// Audit annotation that names the token.
const ISSUED: &str = "authentication.kubernetes.io/issued-credential-id";
/// How long verifiers may keep the documents.
const DOCUMENTS_CACHE: &str = "public, max-age=3600";

impl Api {
    fn service_accounts(&self) -> Result<&Arc<ServiceAccountTokens>, StatusError> {
        self.service_accounts.as_ref().ok_or_else(no_such_resource)
    }

    pub(super) async fn token_request(
        &self,
        call: &Call,
        target: Target,
        accepted: &Accepted,
    ) -> Result<Response<Body>, StatusError> {
        let tokens = Arc::clone(self.service_accounts()?);
        let context = call.writer("CreateOptions", false)?;
        let (request, complaints) = call.read_unstored(self, &context, "authentication.k8s.io", "TokenRequest").await?;
        let issued = self.pipeline.request_token(&context, &target, &tokens, request).await?;
        audit::annotate(ISSUED, issued.credential_id.as_str());
        let answer = encode_unstored(issued.answer);
        let mut response = json_response(StatusCode::CREATED, accepted, self.options.gzip_threshold_bytes, answer)?;
        add_warnings(&mut response, &complaints);
        note(&mut response, &issued.warnings, &issued.annotations);
        Ok(response)
    }

    /// The issuer's discovery document, or its key set.
    pub(super) fn issuer_document(&self, keys: bool) -> Result<Response<Body>, StatusError> {
        let tokens = self.service_accounts()?;
        let (document, kind) = if keys {
            (tokens.key_set(), "application/jwk-set+json")
        } else {
            (tokens.discovery(), "application/json")
        };
        let mut response = text_response(StatusCode::OK, document.to_string());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(DOCUMENTS_CACHE));
        Ok(response)
    }
}
