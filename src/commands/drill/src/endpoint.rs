//! A master as the observer sees it, with the user's credentials.

use std::future::ready;
use std::time::Duration;

use barque_admin::remote::{self, Remote};
use barque_chaos::observer::{Attempt, Endpoint};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use reqwest::Method;
use serde_json::Value;

pub struct MasterEndpoint(pub Remote);

#[async_trait::async_trait]
impl Endpoint for MasterEndpoint {
    fn name(&self) -> String {
        self.0.server().to_owned()
    }

    async fn attempt(&self, method: Method, path: &str, body: Option<&Value>, timeout: Duration) -> Attempt {
        match self.0.attempt(method, path, body, timeout).await {
            remote::Attempt::Answered(code, body) => Attempt::Answered(code, body),
            remote::Attempt::Unsent => Attempt::Unsent("no connection".to_owned()),
            remote::Attempt::Unanswered => Attempt::Unanswered("no response".to_owned()),
        }
    }

    async fn stream(&self, path: &str) -> Option<BoxStream<'static, Bytes>> {
        let Ok(response) = self.0.send(Method::GET, path, None).await else { return None };
        Some(response.bytes_stream().scan((), |(), chunk| ready(chunk.ok())).boxed())
    }
}
