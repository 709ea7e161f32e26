//! A client that keeps creating objects, and remembers which ones the cluster has acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;

use super::endpoint::{Attempt, Endpoint, revision};

const MAX_FAILURES: usize = 1_000;

/// What a [`Writer`] has seen.
#[derive(Debug, Clone, Default)]
pub struct Writes {
    /// The objects that the cluster must have, with their revisions.
    pub acknowledged: BTreeMap<String, u64>,
    /// How many were ever acknowledged.
    pub total: usize,
    /// Why the first thousand failed.
    pub failures: Vec<String>,
}

/// It takes the endpoints in turn, and never repeats a request that was sent. An endpoint that takes
/// no connection is skipped, as by a load balancer. Dropping it stops it.
pub struct Writer {
    writes: Arc<Mutex<Writes>>,
    /// Locked during a write.
    is_paused: Arc<tokio::sync::Mutex<bool>>,
    _task: AbortOnDropHandle<()>,
}

impl Writer {
    /// The collection that it writes to.
    pub const PATH: &str = "/api/v1/namespaces/default/configmaps";

    /// `endpoints` is called again after each failure, because masters and credentials may change.
    pub fn start(
        period: Duration,
        timeout: Duration,
        endpoints: impl Fn() -> Vec<Arc<dyn Endpoint>> + Send + 'static,
    ) -> Self {
        let (writes, is_paused) = (Arc::<Mutex<Writes>>::default(), Arc::<tokio::sync::Mutex<bool>>::default());
        let (seen, gate) = (Arc::clone(&writes), Arc::clone(&is_paused));
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut known = Vec::new();
            for turn in 0_usize.. {
                ticks.tick().await;
                let is_paused = gate.lock().await;
                if *is_paused {
                    known.clear();
                    continue;
                }
                if known.is_empty() {
                    known = endpoints();
                }
                let outcome = write(&known, turn, timeout).await;
                let mut seen = seen.lock();
                match outcome {
                    Ok((name, revision)) => {
                        seen.acknowledged.insert(name, revision);
                        seen.total += 1;
                    }
                    Err(why) => {
                        known.clear();
                        seen.failures.push(why);
                        seen.failures.truncate(MAX_FAILURES);
                    }
                }
            }
        });
        Self { writes, is_paused, _task: AbortOnDropHandle::new(task) }
    }

    /// What it has seen so far.
    pub fn writes(&self) -> Writes {
        self.writes.lock().clone()
    }

    /// Waits for the current write, and sends no further one.
    pub async fn pause(&self) -> Writes {
        *self.is_paused.lock().await = true;
        self.writes()
    }

    /// Goes on, with a cluster that must have these objects.
    pub async fn resume(&self, acknowledged: BTreeMap<String, u64>) {
        self.writes.lock().acknowledged = acknowledged;
        *self.is_paused.lock().await = false;
    }
}

/// Returns the new object's name and revision, or the text of a failure.
async fn write(endpoints: &[Arc<dyn Endpoint>], turn: usize, timeout: Duration) -> Result<(String, u64), String> {
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "write-"}});
    let mut failure = "there is no master".to_owned();
    for offset in 0..endpoints.len() {
        let endpoint = &endpoints[(turn + offset) % endpoints.len()];
        match endpoint.attempt(Method::POST, Writer::PATH, Some(&object), timeout).await {
            Attempt::Answered(201, created) => {
                return Ok((created["metadata"]["name"].as_str().unwrap_or_default().to_owned(), revision(&created)));
            }
            Attempt::Unsent(why) => failure = format!("{}: {why}", endpoint.name()),
            Attempt::Unanswered(why) => return Err(format!("{}: {why}", endpoint.name())),
            Attempt::Answered(code, body) => return Err(format!("{}: {code} {body}", endpoint.name())),
        }
    }
    Err(failure)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::stream::BoxStream;
    use serde_json::Value;

    use super::*;

    struct Fixed(fn() -> Attempt);

    #[async_trait::async_trait]
    impl Endpoint for Fixed {
        fn name(&self) -> String {
            "m".to_owned()
        }

        async fn attempt(&self, _: Method, _: &str, _: Option<&Value>, _: Duration) -> Attempt {
            self.0()
        }

        async fn stream(&self, _: &str) -> Option<BoxStream<'static, Bytes>> {
            None
        }
    }

    #[tokio::test]
    async fn only_a_request_that_was_not_sent_goes_to_the_next_endpoint() {
        let serves = || Attempt::Answered(201, json!({"metadata": {"name": "a", "resourceVersion": "7"}}));
        let (down, silent) = (|| Attempt::Unsent("refused".to_owned()), || Attempt::Unanswered("timeout".to_owned()));
        let through = async |attempts: [fn() -> Attempt; 2]| {
            write(&attempts.map(|attempt| Arc::new(Fixed(attempt)) as Arc<dyn Endpoint>), 0, Duration::ZERO).await
        };
        assert_eq!(through([down, serves]).await, Ok(("a".to_owned(), 7)));
        assert_eq!(through([silent, serves]).await, Err("m: timeout".to_owned()));
        assert_eq!(through([down, down]).await, Err("m: refused".to_owned()));
    }
}
