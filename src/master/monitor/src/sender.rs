//! This master's way to the receivers.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::notifications::Delivery;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_model::backoff::Backoff;
use barque_notify::{Message, Receiver, Receivers, SendError};
use futures::future::join_all;
use tokio::time::timeout;
use tracing::{info, warn};

/// Between the attempts to reach a receiver.
pub const RETRY: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_mins(1));
/// Less than one master waits for another.
const TEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The receivers, and the names under which this master writes to them.
#[derive(Clone)]
pub struct Sender {
    pub(crate) receivers: Arc<Receivers>,
    pub(crate) master: String,
    cluster: String,
}

impl Sender {
    /// The cluster goes by its id unless the receivers' file names it.
    pub fn new(receivers: Receivers, cluster_id: &str, master: &str) -> Self {
        let cluster = receivers.cluster().unwrap_or(cluster_id).to_owned();
        Self { receivers: Arc::new(receivers), master: master.to_owned(), cluster }
    }

    /// Whom it sends to.
    pub fn receivers(&self) -> &Receivers {
        &self.receivers
    }

    /// One attempt, which is logged.
    pub(crate) async fn send(&self, receiver: &Receiver, group: &str, mut message: Message) -> Result<(), SendError> {
        (message.cluster, message.group) = (self.cluster.clone(), group.to_owned());
        let result = receiver.send(&message).await;
        let (receiver, opened, resolved) = (receiver.name(), message.opened.len(), message.resolved.len());
        match &result {
            Ok(()) => info!(receiver, opened, resolved, "notification sent"),
            Err(error) => warn!(receiver, %error, "sending a notification failed"),
        }
        result
    }

    /// Sends a test problem to each receiver, and requests the heartbeat URL.
    pub async fn begin_test(&self, now: Timestamp) -> Vec<Delivery> {
        let mut message = Message::default();
        message.opened.push(test_finding(&format!("this is a test from {}", self.master), now));
        let heartbeat = self.receivers.has_heartbeat().then(|| self.attempt("heartbeat", self.receivers.heartbeat()));
        let (mut all, heartbeat) = tokio::join!(self.send_test(message), join_all(heartbeat));
        all.extend(heartbeat);
        all
    }

    /// Resolves the test problem, which a pager would otherwise keep open.
    pub async fn end_test(&self, start: Timestamp, now: Timestamp) -> Vec<Delivery> {
        let mut message = Message::default();
        message.resolved.push((test_finding("this was a test", start), now));
        self.send_test(message).await
    }

    async fn send_test(&self, message: Message) -> Vec<Delivery> {
        let mut attempts = Vec::new();
        for receiver in self.receivers.all() {
            attempts.push(self.attempt(receiver.name(), self.send(receiver, "test", message.clone())));
        }
        join_all(attempts).await
    }

    async fn attempt(&self, receiver: &str, sending: impl Future<Output = Result<(), SendError>>) -> Delivery {
        let error = match timeout(TEST_TIMEOUT, sending).await {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(_) => Some(format!("no response within {} s", TEST_TIMEOUT.as_secs())),
        };
        Delivery::new(&self.master, receiver, error)
    }
}

fn test_finding(text: &str, start: Timestamp) -> Finding {
    Finding::new(Area::Notifications, text, "nothing is wrong").coded("Test", Severity::Info).began(Some(start))
}
