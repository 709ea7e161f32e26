//! Has the cluster's nodes describe the images of a Compose project.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_api::compose::{INSPECTED, Image};
use barque_api::stuck::Stuck;
use barque_compose::{Images, Inspection};
use barque_process::errln;
use futures::StreamExt as _;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

/// For a node's first report about the Pod.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
const PULL_TIMEOUT: Duration = Duration::from_mins(5);
/// A wait that deserves an explanation.
const SLOW: Duration = Duration::from_secs(5);
const CONCURRENCY: usize = 8;

#[derive(Debug, PartialEq)]
enum Outcome {
    Described(Image),
    /// A node could not get the image.
    Unreadable(String),
    /// No node has tried.
    Untried(String),
    /// The Pod was not admitted.
    Refused(String),
}

/// Adds to `images` what the nodes say. An image that cannot be read gets a warning, and does not stop the apply:
/// the rollout reports it too, and a rollback may be asked for.
pub async fn inspect(
    remote: &Remote,
    namespace: &str,
    inspections: &[Inspection],
    images: &mut Images,
) -> Result<(), RemoteError> {
    let pods_of = |namespace: &str| {
        format!("/api/v1/namespaces/{}", url::form_urlencoded::byte_serialize(namespace.as_bytes()).collect::<String>())
    };
    // A new project's namespace is created with the rest, or not at all.
    let pods = match remote.json(Method::GET, &pods_of(namespace), None).await {
        Err(RemoteError::Refused { code: 404, .. }) => pods_of(remote.namespace()),
        _ => pods_of(namespace),
    } + "/pods";
    delete(remote, &format!("{pods}?labelSelector={}&fieldSelector=status.phase%3DFailed", Inspection::LABEL)).await;
    let runs: Vec<_> = inspections.iter().map(|inspection| run(remote, &pods, inspection)).collect();
    let outcomes: Vec<_> = futures::stream::iter(runs).buffered(CONCURRENCY).collect().await;
    for (inspection, outcome) in inspections.iter().zip(outcomes) {
        let outcome = match outcome? {
            // The others may have used up a quota, which takes a moment to notice that they are gone.
            Outcome::Refused(_) if inspections.len() > 1 => {
                Pace::slow().pause().await;
                run(remote, &pods, inspection).await?
            }
            outcome => outcome,
        };
        let why = match outcome {
            Outcome::Described(image) => {
                images.learn(inspection, image);
                continue;
            }
            Outcome::Unreadable(why) => {
                images.learn_unreadable(inspection);
                why
            }
            Outcome::Untried(why) | Outcome::Refused(why) => {
                images.learn_nothing(inspection);
                why
            }
        };
        let (image, why) = (&inspection.image, why.replace(char::is_control, " "));
        errln!("Warning: cannot read the VOLUME and HEALTHCHECK of {image}: {why}. Apply again once that is fixed.");
    }
    Ok(())
}

async fn run(remote: &Remote, pods: &str, inspection: &Inspection) -> Result<Outcome, RemoteError> {
    let mut pod = inspection.pod.clone();
    let mut created = remote.json(Method::POST, pods, Some(&pod)).await;
    if matches!(created, Err(RemoteError::Refused { code: 403, .. })) && inspection.resources.is_object() {
        pod["spec"]["containers"][0]["resources"] = inspection.resources.clone();
        created = remote.json(Method::POST, pods, Some(&pod)).await;
    }
    let path = match created {
        Err(RemoteError::Refused { message, .. }) => {
            return Ok(Outcome::Refused(format!("that takes the right and the quota for one more Pod: {message}")));
        }
        created => format!("{pods}/{}", created?["metadata"]["name"].as_str().unwrap_or("-")),
    };
    let outcome = wait(remote, &path, &inspection.image).await;
    delete(remote, &path).await;
    outcome
}

async fn wait(remote: &Remote, path: &str, image: &str) -> Result<Outcome, RemoteError> {
    let (started, mut is_explained) = (Instant::now(), false);
    let mut pace = Pace::quick();
    loop {
        match remote.json(Method::GET, path, None).await {
            Ok(pod) => {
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
            errln!("Waiting for a node to pull {image}.");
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
        return Some(Outcome::Untried(format!("no node with a current agent is available ({})", message(condition))));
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

/// A Pod that remains ends by its deadline, and the next inspection deletes it.
async fn delete(remote: &Remote, path: &str) {
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0});
    drop(remote.json(Method::DELETE, path, Some(&options)).await);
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
        assert!(matches!(at(&json!({"conditions": [{"reason": "Unschedulable"}]}), 0), Some(Outcome::Untried(_))));
    }
}
