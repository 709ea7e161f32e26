//! One move of `barque schedule rebalance`. The command evicts the Pod, or creates a surge Pod and leaves the rest
//! to the leader.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_api::Object;
use barque_api::pod_move::REPLACES;
use barque_scheduler::moves::TIMEOUT;
use barque_scheduler::rebalance::Move;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

/// The leader's own timeout comes first.
const MARGIN: Duration = Duration::from_mins(1);

/// Begins a move, waits for its end, and says what became of the old Pod. Without a surge Pod, it only evicts.
pub async fn run(remote: &Remote, proposed: &Move, surge: Option<Object>) -> Result<&'static str, RemoteError> {
    let Some(surge) = surge else { return evict(remote, proposed).await };
    let pods = format!("/api/v1/namespaces/{}/pods", proposed.namespace);
    let old = format!("{pods}/{}", proposed.pod);
    if metadata(remote, &old).await?.is_none() {
        return Ok("already gone");
    }
    let created = remote.json(Method::POST, &pods, Some(&Value::Object(surge.0))).await?;
    let Some(name) = created["metadata"]["name"].as_str() else { return Ok("unknown: the response names no Pod") };
    let (new, deadline) = (format!("{pods}/{name}"), Instant::now() + TIMEOUT + MARGIN);
    let mut pace = Pace::quick();
    while Instant::now() < deadline {
        pace.pause().await;
        // In this order, because the leader deletes the old Pod before it removes the label.
        match (metadata(remote, &new).await?, metadata(remote, &old).await?) {
            (_, None) => return Ok("evicted"),
            (None, _) => return Ok("kept: the new Pod was removed; see `kubectl events`"),
            (Some(new), _) if new["labels"][REPLACES].is_null() => return Ok("kept: the workload needs both Pods"),
            _ => {}
        }
    }
    remote.json(Method::DELETE, &new, None).await?;
    Ok("kept: the move timed out; check that the controller pod-moves runs")
}

async fn evict(remote: &Remote, proposed: &Move) -> Result<&'static str, RemoteError> {
    let (namespace, pod) = (&proposed.namespace, &proposed.pod);
    let body =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": namespace}});
    remote.json(Method::POST, &format!("/api/v1/namespaces/{namespace}/pods/{pod}/eviction"), Some(&body)).await?;
    Ok("evicted")
}

/// Whether the user is known to lack the right to create Pods. A 403 would not tell: a full quota causes one too.
pub async fn is_denied_pods(remote: &Remote, namespace: &str) -> bool {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": {"verb": "create", "resource": "pods", "namespace": namespace}},
    });
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let response = remote.json(Method::POST, path, Some(&review)).await;
    response.is_ok_and(|it| it["status"]["allowed"] == false && it["status"]["evaluationError"].is_null())
}

/// `None` if the Pod is gone or terminating.
async fn metadata(remote: &Remote, path: &str) -> Result<Option<Value>, RemoteError> {
    match remote.json(Method::GET, path, None).await {
        Ok(pod) => Ok(pod.get("metadata").filter(|it| it["deletionTimestamp"].is_null()).cloned()),
        Err(RemoteError::Refused { code: 404, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
