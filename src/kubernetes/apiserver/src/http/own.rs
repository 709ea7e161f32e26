//! What a master serves besides the Kubernetes API, below `/barque/`. The
//! binary hooks it in: this crate knows neither members nor zones. The paths
//! are non-resource URLs, so roles decide who may use them.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use barque_api::StatusError;
use barque_pipeline::auth::User;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::Value;

use super::Api;
use super::handle::{Call, method_not_allowed, no_such_resource};
use super::negotiate::{Offer, accepted};
use super::path::Route;
use super::present::encode;
use super::respond::{json_response, text_response};

/// A request below `/barque/`.
pub struct OwnRequest {
    /// Who asks; nobody in particular on open paths.
    pub user: Arc<User>,
    /// The method.
    pub method: Method,
    /// The path's segments after `barque`, decoded.
    pub path: Vec<String>,
    /// The query, decoded.
    pub query: Vec<(String, String)>,
    /// The body.
    pub body: Bytes,
}

impl OwnRequest {
    /// A parameter of the query.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether a parameter says yes.
    ///
    /// # Errors
    /// 400 when it says neither yes nor no.
    pub fn flag(&self, name: &str) -> Result<bool, StatusError> {
        <bool as barque_api::routes::Parameter>::decode(name, &self.query)
    }
}

/// The answer to an [`OwnRequest`].
pub enum OwnAnswer {
    /// JSON, or YAML for who prefers it.
    Json(StatusCode, Value),
    /// Text as it is, with its content type.
    Text(&'static str, String),
    /// Bytes of any length.
    Stream(&'static str, BoxStream<'static, io::Result<Bytes>>),
    /// There is nothing at the path.
    NotFound,
    /// There is, but not for this method.
    WrongMethod,
}

/// A part of a master that serves paths below `/barque/`.
pub trait OwnPaths: Send + Sync + 'static {
    /// Whether it answers the path (segments after `barque`).
    fn serves(&self, path: &[String]) -> bool;

    /// Whether everybody may ask, known or not: then the answer must not
    /// depend on more than the request itself shows.
    fn is_open(&self, method: &Method, path: &[String]) -> bool {
        let _ = (method, path);
        false
    }

    /// Answers.
    fn answer(&self, request: OwnRequest) -> BoxFuture<'_, Result<OwnAnswer, StatusError>>;
}

impl Api {
    fn own(&self, path: &[String]) -> Option<&Arc<dyn OwnPaths>> {
        self.own.iter().find(|part| part.serves(path))
    }

    /// Whether everybody may go there.
    pub(super) fn is_open(&self, route: &Route, method: &Method) -> bool {
        match route {
            Route::Own(path) => self.own(path).is_some_and(|part| part.is_open(method, path)),
            _ => false,
        }
    }

    pub(super) async fn answer_own(&self, call: &Call, path: Vec<String>) -> Result<Response<Body>, StatusError> {
        let Some(part) = self.own(&path) else { return Err(no_such_resource()) };
        let request = OwnRequest {
            user: Arc::clone(&call.user),
            method: call.method.clone(),
            path,
            query: call.query.pairs(),
            body: call.body.clone(),
        };
        match part.answer(request).await? {
            OwnAnswer::Json(code, value) => {
                let accepted = accepted(&call.headers, &call.query, Offer::Any)?;
                json_response(code, &accepted, self.options.gzip_threshold_bytes, encode(&value))
            }
            OwnAnswer::Text(content_type, text) => Ok(with_type(text_response(StatusCode::OK, text), content_type)),
            OwnAnswer::Stream(content_type, bytes) => {
                Ok(with_type(Response::new(Body::from_stream(bytes)), content_type))
            }
            OwnAnswer::NotFound => Err(no_such_resource()),
            OwnAnswer::WrongMethod => Err(method_not_allowed()),
        }
    }
}

fn with_type(mut response: Response<Body>, content_type: &'static str) -> Response<Body> {
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
