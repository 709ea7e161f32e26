//! A [`Client`] for the observers of `barque_chaos`.

use std::time::Duration;

use barque_chaos::observer::{Attempt, Endpoint};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{BoxStream, unfold};
use http::Method;
use serde_json::Value;

use crate::client::Client;
use crate::watch::Watch;

#[async_trait::async_trait]
impl Endpoint for Client {
    fn name(&self) -> String {
        self.address()
    }

    async fn attempt(&self, method: Method, path: &str, body: Option<&Value>, timeout: Duration) -> Attempt {
        let request = body.into_iter().fold(self.request(method, path), |request, body| request.json(body));
        match request.timeout(timeout).send().await {
            Ok(response) => {
                Attempt::Answered(response.status.as_u16(), serde_json::from_slice(&response.body).unwrap_or_default())
            }
            Err(error) if error.sent => Attempt::Unanswered(error.reason),
            Err(error) => Attempt::Unsent(error.reason),
        }
    }

    async fn stream(&self, path: &str) -> Option<BoxStream<'static, Bytes>> {
        let next = |mut watch: Watch| async { Some((watch.next_line().await.ok()??, watch)) };
        Some(unfold(self.watch(path).await.ok()?, next).boxed())
    }
}
