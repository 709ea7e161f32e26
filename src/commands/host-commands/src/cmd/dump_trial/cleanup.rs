//! Deletes scratch objects. It finds them by their label, so it needs no record of what a drill has created.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_api::Object;
use barque_operations::volume::api;
use reqwest::Method;
use serde_json::{Value, json};

use super::error::CleanupError;
use super::scratch::MARK;

/// For one object to disappear.
const DELETION_TIMEOUT: Duration = Duration::from_mins(1);

/// A kind of scratch object.
#[derive(Clone, Copy)]
pub struct Resource {
    kind: &'static str,
    prefix: &'static str,
    plural: &'static str,
}

pub const POLICIES: Resource =
    Resource { kind: "NetworkPolicy", prefix: "/apis/networking.k8s.io/v1", plural: "networkpolicies" };
pub const PODS: Resource = Resource { kind: "Pod", prefix: "/api/v1", plural: "pods" };
pub const CLAIMS: Resource =
    Resource { kind: "PersistentVolumeClaim", prefix: "/api/v1", plural: "persistentvolumeclaims" };

impl Resource {
    pub fn path(self, namespace: &str) -> String {
        format!("{}/namespaces/{namespace}/{}", self.prefix, self.plural)
    }

    async fn list(self, remote: &Remote, selector: &str) -> Result<Vec<Object>, CleanupError> {
        let query: String = url::form_urlencoded::byte_serialize(selector.as_bytes()).collect();
        Ok(api::list(remote, &format!("{}/{}?labelSelector={query}", self.prefix, self.plural)).await?)
    }

    /// Returns when the object is gone.
    async fn delete(self, remote: &Remote, object: &Object) -> Result<(), CleanupError> {
        let path = format!("{}/{}", self.path(object.namespace()), object.name());
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": object.uid()}});
        match remote.json(Method::DELETE, &path, Some(&options)).await {
            Ok(_) | Err(RemoteError::Refused { code: 404 | 409, .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let mut pace = Pace::quick();
        while api::get(remote, &path).await?.is_some_and(|found| found.uid() == object.uid()) {
            if pace.paused() >= DELETION_TIMEOUT {
                return Err(CleanupError::Terminating { kind: self.kind, name: api::full_name(object) });
            }
            pace.pause().await;
        }
        Ok(())
    }
}

/// Has a claim's volume deleted with it. A class that retains volumes would keep a copy of the database for each drill.
async fn reclaim(remote: &Remote, claim: &Object) -> Result<(), CleanupError> {
    const POLICY: [&str; 2] = ["spec", "persistentVolumeReclaimPolicy"];
    let Some(name) = claim.get(&["spec", "volumeName"]).and_then(Value::as_str) else { return Ok(()) };
    let (path, mut conflicts) = (format!("{}/{name}", api::VOLUMES), 0);
    while let Some(mut volume) = api::get(remote, &path).await? {
        if volume.text(&["spec", "claimRef", "uid"]) != claim.uid() || volume.text(&POLICY) == "Delete" {
            break;
        }
        volume.set(&POLICY, json!("Delete"));
        match remote.json(Method::PUT, &path, Some(&Value::Object(volume.0))).await {
            Ok(_) => break,
            Err(RemoteError::Refused { code: 409, .. }) if conflicts < Pace::MAX_CONFLICTS => conflicts += 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Deletes the scratch objects with this name, or all of them, and returns how many there were.
pub async fn remove(remote: &Remote, name: Option<&str>) -> Result<usize, CleanupError> {
    let selector = name.map_or_else(|| MARK.to_owned(), |name| format!("{MARK}={name}"));
    // A policy is listed before its Pod and deleted after it, so that the Pod is isolated for as long as it runs.
    let policies = POLICIES.list(remote, &selector).await?;
    let claims = CLAIMS.list(remote, &selector).await?;
    let pods = PODS.list(remote, &selector).await?;
    for pod in &pods {
        PODS.delete(remote, pod).await?;
    }
    for claim in &claims {
        reclaim(remote, claim).await?;
        CLAIMS.delete(remote, claim).await?;
    }
    for policy in &policies {
        POLICIES.delete(remote, policy).await?;
    }
    Ok(pods.len() + claims.len() + policies.len())
}
