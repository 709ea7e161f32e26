//! The requests that the volume commands share. They act with the user's own rights.
#![allow(missing_docs, reason = "the names say it")]

use barque_admin::remote::{Remote, RemoteError};
use barque_api::Object;
use http::Method;
use serde_json::{Map, Value};

use super::error::VolumeError;

pub const VOLUMES: &str = "/api/v1/persistentvolumes";

pub fn claim_path(namespace: &str, name: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")
}

pub fn pod_path(pod: &Object) -> String {
    format!("/api/v1/namespaces/{}/pods/{}", pod.namespace(), pod.name())
}

pub fn full_name(object: &Object) -> String {
    format!("{}/{}", object.namespace(), object.name())
}

/// `None` if there is no such object.
pub async fn get(remote: &Remote, path: &str) -> Result<Option<Object>, VolumeError> {
    match remote.json(Method::GET, path, None).await {
        Err(RemoteError::Refused { code: 404, .. }) => Ok(None),
        value => Ok(Some(Object(serde_json::from_value(value?)?))),
    }
}

pub async fn list(remote: &Remote, path: &str) -> Result<Vec<Object>, VolumeError> {
    let mut list = remote.json(Method::GET, path, None).await?;
    let items: Vec<Map<String, Value>> =
        serde_json::from_value(list.get_mut("items").map(Value::take).unwrap_or_default())?;
    Ok(items.into_iter().map(Object).collect())
}

/// Whether a Pod mounts a claim, by name or as a generic ephemeral volume.
pub fn mounts(pod: &Object, claim: &Object) -> bool {
    let is_claim = |volume: &Value| {
        let own = format!("{}-{}", pod.name(), volume["name"].as_str().unwrap_or_default());
        volume["persistentVolumeClaim"]["claimName"] == claim.name()
            || (volume["ephemeral"].is_object() && own == claim.name())
    };
    let volumes = pod.get(&["spec", "volumes"]).and_then(Value::as_array);
    pod.namespace() == claim.namespace() && volumes.is_some_and(|volumes| volumes.iter().any(is_claim))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_mount_claims_of_their_own_namespace() {
        let volumes = json!([{"name": "a", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "scratch", "ephemeral": {}}, {"name": "tmp", "emptyDir": {}}]);
        let pod = json!({"metadata": {"namespace": "shop", "name": "db"}, "spec": {"volumes": volumes}});
        let pod = Object::from_value(pod).unwrap();
        let claims = [("shop", "data"), ("shop", "db-scratch"), ("shop", "db-tmp"), ("other", "data")];
        let found = claims.map(|(namespace, name)| {
            mounts(&pod, &Object::from_value(json!({"metadata": {"namespace": namespace, "name": name}})).unwrap())
        });
        assert_eq!(found, [true, true, false, false]);
    }
}
