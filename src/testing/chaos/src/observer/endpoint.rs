//! One address of the API, with whatever HTTP client and credentials the caller has.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use http::Method;
use serde_json::Value;

/// The outcome of one request, without any retry.
#[derive(Debug)]
pub enum Attempt {
    /// The status code, and the body; null if that is not JSON.
    Answered(u16, Value),
    /// Nothing was sent, for this reason.
    Unsent(String),
    /// No whole response came, for this reason.
    Unanswered(String),
}

/// A master, or a load balancer.
#[async_trait::async_trait]
pub trait Endpoint: Send + Sync {
    /// For reports.
    fn name(&self) -> String;

    /// Sends one request.
    async fn attempt(&self, method: Method, path: &str, body: Option<&Value>, timeout: Duration) -> Attempt;

    /// The body of a watch, which ends when the watch ends or breaks. `None` if it is not accepted.
    async fn stream(&self, path: &str) -> Option<BoxStream<'static, Bytes>>;
}

/// The revision of an object; 0 without one.
pub fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}
