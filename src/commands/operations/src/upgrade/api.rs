//! The requests of an upgrade. Masters restart under them, so they are retried.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::messages::UpgradeState;
use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{Bytes, GetStatus, Raw, RecordUpgrade, TakeBackup, UpgradeAction, escape};
use barque_admin::status::ClusterStatus;
use barque_process::errors;
use barque_upgrade::{Action, Report};
use http::Method;
use serde_json::Value;
use tokio::time::Instant;

use super::error::UpgradeError;
use super::plan::{self, Service};

/// How long a request is retried, and how long the cluster may take to become healthy.
const RETRY_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than an election, and short enough to say soon what an upgrade waits for.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
const RETRIED: Options<'static> = Options::new(Duration::from_secs(75), RETRY_TIMEOUT);
const POLLED: Options<'static> = Options::new(POLL_TIMEOUT, Duration::ZERO);

/// Whether the request may or may not have arrived.
pub fn is_lost(error: &CallError) -> bool {
    error.is_outcome_unknown() || matches!(error, CallError::Http { .. } | CallError::Refused { code: 408 | 503, .. })
}

/// What a failed request says about a service.
pub fn explain(error: &CallError) -> String {
    const BY_HAND: &str = "see docs/operate/upgrades.md#upgrade-by-hand";
    match error {
        CallError::Refused { code: 501, message, .. } => format!("{message}; {BY_HAND}"),
        other => errors::chain(other),
    }
}

/// Names the service that a request was for.
pub fn failed(service: &Service, error: &CallError) -> UpgradeError {
    UpgradeError::Member { member: service.to_string(), reason: explain(error) }
}

/// Whether a Node's `Ready` condition is true.
pub fn is_ready(node: &Value) -> bool {
    let conditions = node["status"]["conditions"].as_array();
    conditions.is_some_and(|all| all.iter().any(|it| it["type"] == "Ready" && it["status"] == "True"))
}

fn request(service: &Service, action: &Action, chunk: &[u8]) -> UpgradeAction {
    let text = action.to_string();
    let (action, query) = text.split_once('?').unwrap_or((text.as_str(), ""));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let parameters = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let (kind, name) = (format!("{}s", service.kind.as_str()), service.name.clone());
    UpgradeAction { kind, name, action: action.to_owned(), parameters, body: Raw(Bytes::copy_from_slice(chunk)) }
}

/// The cluster that is upgraded.
pub struct Api(pub Remote);

impl Api {
    /// Carries out an action.
    pub async fn act(&self, service: &Service, action: &Action) -> Result<Report, CallError> {
        self.upload(service, action, &[]).await
    }

    /// One attempt to get a service's report.
    pub async fn poll(&self, service: &Service) -> Result<Report, CallError> {
        Ok(self.0.call_with(request(service, &Action::Status, &[]), POLLED).await?.body)
    }

    /// Sends a chunk of the binary.
    pub async fn upload(&self, service: &Service, action: &Action, chunk: &[u8]) -> Result<Report, CallError> {
        Ok(self.0.call_with(request(service, action, chunk), RETRIED).await?.body)
    }

    /// One attempt to get the cluster's status.
    pub async fn status(&self) -> Result<ClusterStatus, CallError> {
        Ok(self.0.call_with(GetStatus {}, POLLED).await?.body)
    }

    /// Tells the masters how far the upgrade is.
    pub async fn record(&self, body: UpgradeState) -> Result<(), CallError> {
        self.0.call_with(RecordUpgrade { body }, Options::new(POLL_TIMEOUT, RECORD_TIMEOUT)).await.map(drop)
    }

    /// Waits until a member may restart.
    pub async fn healthy(&self) -> Result<ClusterStatus, UpgradeError> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut pace = Pace::quick();
        loop {
            let status = self.0.call_with(GetStatus {}, Options::new(POLL_TIMEOUT, RETRY_TIMEOUT)).await?.body;
            match plan::health_problem(&status) {
                None => return Ok(status),
                Some(problem) if Instant::now() >= deadline => return Err(UpgradeError::Unhealthy(problem)),
                Some(_) => pace.pause().await,
            }
        }
    }

    /// The names of all Nodes, each with its architecture if it has reported one.
    pub async fn nodes(&self) -> Result<BTreeMap<String, Option<String>>, CallError> {
        let list = self.0.json_with(Method::GET, "/api/v1/nodes", None, RETRIED).await?;
        let items = list["items"].as_array().into_iter().flatten();
        let entry = |node: &Value| {
            let architecture = node["status"]["nodeInfo"]["architecture"].as_str().filter(|name| !name.is_empty());
            Some((node["metadata"]["name"].as_str()?.to_owned(), architecture.map(str::to_owned)))
        };
        Ok(items.filter_map(entry).collect())
    }

    /// One attempt to get a Node.
    pub async fn node(&self, name: &str) -> Result<Value, CallError> {
        self.0.json_with(Method::GET, &format!("/api/v1/nodes/{}", escape(name)), None, POLLED).await
    }

    /// Has a master write a backup, and says where it is.
    pub async fn back_up(&self) -> Result<String, CallError> {
        let options = Options::new(Duration::from_mins(2), RETRY_TIMEOUT).repeatable();
        let taken = self.0.call_with(TakeBackup { upload: Some(false) }, options).await?.body;
        Ok(format!("{} on {}", taken.file, taken.master))
    }
}
