//! Runs a Pod with which a node gets an image and describes it. The Pod starts nothing.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_api::compose::{INSPECTED, Image};
use barque_api::stuck::Stuck;
use barque_api::validation::Fields as _;
use barque_compose::Inspection;
use barque_process::errln;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cleanup::{delete, register};

/// For a node's first report about the Pod.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
const PULL_TIMEOUT: Duration = Duration::from_mins(5);
/// A wait that deserves an explanation.
pub const SLOW: Duration = Duration::from_secs(5);
/// Pods at a time.
pub const CONCURRENCY: usize = 8;

#[derive(Debug, PartialEq)]
pub enum Outcome {
    Described(Image),
    /// A node could not get the image.
    Unreadable(String),
    /// No node can take the Pod.
    Unschedulable(String),
    /// No node has tried.
    Untried(String),
    /// The Pod was not admitted.
    Refused(String),
}

pub struct Report {
    pub outcome: Outcome,
    /// Empty if the Pod has none.
    pub node: String,
    /// The Pod requests resources, perhaps by its namespace's defaults.
    pub has_requests: bool,
    /// The Pod's path, if it still exists.
    pub kept: Option<String>,
}

/// Creates `pod` in the collection `pods`, with `resources` if the namespace demands some. With `keeps`, it stays if it
/// has succeeded and takes nobody's room.
pub async fn run(
    remote: &Remote,
    pods: &str,
    mut pod: Value,
    resources: &Value,
    keeps: bool,
) -> Result<Report, RemoteError> {
    let mut created = remote.json(Method::POST, pods, Some(&pod)).await;
    // It starts nothing, so it needs no part of a quota. A namespace may still demand a minimum.
    let nothing = json!({"cpu": "0", "memory": "0"});
    for resources in [&json!({"requests": nothing, "limits": nothing}), resources] {
        if matches!(created, Err(RemoteError::Refused { code: 403, .. })) && resources.is_object() {
            pod["spec"]["containers"][0]["resources"] = resources.clone();
            created = remote.json(Method::POST, pods, Some(&pod)).await;
        }
    }
    let mut pod = match created {
        Err(RemoteError::Refused { message, .. }) => {
            let outcome = Outcome::Refused(format!("that takes the right and the quota for one more Pod: {message}"));
            return Ok(Report { outcome, node: String::new(), has_requests: false, kept: None });
        }
        created => created?,
    };
    let path = format!("{pods}/{}", pod["metadata"]["name"].as_str().unwrap_or("-"));
    register(remote, &path);
    let outcome = wait(remote, &path, &mut pod).await;
    let has_requests = pod["spec"]["containers"][0]["resources"].entries("requests").any(|(_, amount)| amount != "0");
    let stays = keeps && !has_requests && matches!(outcome, Ok(Outcome::Described(_)));
    if !stays {
        delete(remote, &path).await;
    }
    let node = pod["spec"].text("nodeName").to_owned();
    Ok(Report { outcome: outcome?, node, has_requests, kept: stays.then_some(path) })
}

/// Keeps `pod` up to date.
async fn wait(remote: &Remote, path: &str, pod: &mut Value) -> Result<Outcome, RemoteError> {
    let (started, mut is_explained) = (Instant::now(), false);
    let mut pace = Pace::quick();
    loop {
        match remote.json(Method::GET, path, None).await {
            Ok(current) => {
                *pod = current;
                if let Some(outcome) = outcome(&pod["status"], started.elapsed()) {
                    return Ok(outcome);
                }
            }
            Err(RemoteError::Http { .. } | RemoteError::Refused { code: 429 | 500.., .. })
                if started.elapsed() < PULL_TIMEOUT => {}
            Err(RemoteError::Refused { message, .. }) => return Ok(Outcome::Untried(message)),
            Err(error) => return Err(error),
        }
        if started.elapsed() >= SLOW && !std::mem::replace(&mut is_explained, true) {
            errln!("Waiting for a node to pull {}.", pod["spec"]["containers"][0].text("image"));
        }
        pace.pause().await;
    }
}

/// `None` while it is worth waiting.
fn outcome(status: &Value, waited: Duration) -> Option<Outcome> {
    let message = |of: &Value| of["message"].as_str().unwrap_or_default().to_owned();
    let waiting = &status["containerStatuses"][0]["state"]["waiting"];
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    if let Some(condition) = conditions.find(|it| it["reason"] == "Unschedulable") {
        return Some(Outcome::Unschedulable(message(condition)));
    }
    let stuck = Stuck::of_container(&status["containerStatuses"][0]);
    match waiting["reason"].as_str() {
        Some(INSPECTED) => Some(match serde_json::from_str(&message(waiting)) {
            Ok(image) => Outcome::Described(image),
            Err(error) => Outcome::Untried(format!("the node's response is invalid: {error}")),
        }),
        _ if stuck.is_some_and(Stuck::is_image) => Some(Outcome::Unreadable(message(waiting))),
        _ if status["phase"] == "Failed" => Some(Outcome::Untried(message(status))),
        _ if stuck == Some(Stuck::FailedCreatePodSandBox) && waited >= NODE_TIMEOUT => {
            Some(Outcome::Unreadable(message(waiting)))
        }
        Some(_) => (waited >= PULL_TIMEOUT).then(|| Outcome::Unreadable("the pull has not finished".to_owned())),
        None => (waited >= NODE_TIMEOUT).then(|| Outcome::Untried("no node has responded".to_owned())),
    }
}

/// Deletes those that killed commands have left.
pub async fn delete_ended(remote: &Remote, pods: &str) {
    delete(remote, &format!("{pods}?labelSelector={}&fieldSelector=status.phase%3DFailed", Inspection::LABEL)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pull_is_waited_for_long() {
        let waiting =
            |reason: &str| json!({"containerStatuses": [{"state": {"waiting": {"reason": reason, "message": "{}"}}}]});
        let at = |status: &Value, seconds: u64| outcome(status, Duration::from_secs(seconds));
        assert_eq!(at(&waiting(INSPECTED), 0), Some(Outcome::Described(Image::default())));
        assert_eq!(at(&waiting("ContainerCreating"), 299), None);
        assert!(matches!(at(&waiting("ContainerCreating"), 300), Some(Outcome::Unreadable(_))));
        assert!(matches!(at(&waiting("ErrImagePull"), 0), Some(Outcome::Unreadable(_))));
        assert_eq!(at(&json!({}), 29), None);
        assert!(matches!(at(&json!({}), 30), Some(Outcome::Untried(_))));
        assert!(matches!(
            at(&json!({"conditions": [{"reason": "Unschedulable"}]}), 0),
            Some(Outcome::Unschedulable(_))
        ));
    }
}
