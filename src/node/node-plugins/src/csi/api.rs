//! What the manager needs from the agent, and the API objects it reads for a mount.

use std::io;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::{Pod, SecretReference};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::volume_properties::credential_fingerprint;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::csi::{Error, Strings, Volume};

pub const STORAGE: &str = "/apis/storage.k8s.io/v1";
/// Tokens are replaced after this time at the latest.
const MAX_TOKEN_AGE: Duration = Duration::from_hours(24);

/// The method and body of an API request.
pub enum Request {
    /// `GET`.
    Get,
    /// `POST`.
    Create(Value),
    /// `PATCH` with a JSON merge patch.
    Patch(Value),
}

/// The agent, as the manager sees it.
#[async_trait]
pub trait Host: Send + Sync + 'static {
    /// Sends an API request as the node. Fails with [`Error::Api`].
    async fn request(&self, path: &str, request: Request) -> Result<Value, Error>;

    /// Records an event of type `Normal` or `Warning`.
    fn event(&self, pod: &Pod, kind: &str, reason: &str, message: &str);

    /// A volume of the Pod was mounted or unmounted.
    fn changed(&self, pod_uid: &str);

    /// Gives a volume's files to the Pod's `fsGroup`.
    async fn apply_fs_group(&self, pod: &Pod, volume: &Path) -> io::Result<()>;

    /// The wall clock.
    fn now(&self) -> Timestamp;
}

/// An object, or null if it does not exist.
pub async fn find(host: &dyn Host, path: &str) -> Result<Value, Error> {
    match host.request(path, Request::Get).await {
        Err(Error::Api { code: Some(404), .. }) => Ok(Value::Null),
        other => other,
    }
}

/// Patches an object, unless it has changed since `read` was read.
pub async fn update(host: &dyn Host, path: &str, read: &Value, mut patch: Value) -> Result<Value, Error> {
    patch["metadata"]["resourceVersion"] = read["metadata"]["resourceVersion"].clone();
    host.request(path, Request::Patch(patch)).await
}

/// The `spec` of a CSIDriver, or null if the driver has no such object.
pub async fn driver_spec(host: &dyn Host, name: &str) -> Result<Value, Error> {
    Ok(find(host, &format!("{STORAGE}/csidrivers/{name}")).await?["spec"].take())
}

/// The content of a Secret; empty without a reference.
pub async fn secret(host: &dyn Host, reference: &Option<SecretReference>) -> Result<Strings, Error> {
    Ok(credential(host, reference).await?.0)
}

/// As [`secret`], with its [fingerprint](credential_fingerprint).
pub async fn credential(
    host: &dyn Host,
    reference: &Option<SecretReference>,
) -> Result<(Strings, Option<String>), Error> {
    let Some(SecretReference { name: Some(name), namespace: Some(namespace) }) = reference else {
        return Ok((Strings::new(), None));
    };
    // The name comes from a Pod's author, and the node may read other namespaces' Secrets.
    if ![name, namespace].iter().all(|part| is_name(part)) {
        return Err(Error::Invalid(format!("{name:?} in namespace {namespace:?} is not a valid Secret name")));
    }
    let secret = host.request(&format!("/api/v1/namespaces/{namespace}/secrets/{name}"), Request::Get).await?;
    let decode = |(key, value): (&String, &Value)| {
        let bytes = BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).ok();
        match bytes.and_then(|bytes| String::from_utf8(bytes).ok()) {
            Some(text) => Ok((key.clone(), text)),
            None => {
                Err(Error::Invalid(format!("key {key:?} of Secret {namespace}/{name} is not UTF-8, as CSI requires")))
            }
        }
    };
    let content = secret.map("data").into_iter().flatten().map(decode).collect::<Result<Strings, Error>>()?;
    Ok((content, Some(credential_fingerprint(secret["metadata"].text("uid"), secret["data"].as_object()))))
}

/// Whether a name is safe as one segment of a URL or file path.
pub fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// The ServiceAccount tokens for a CSIDriver's `tokenRequests`, reused for 80% of their lifetime.
#[derive(Default)]
pub struct Tokens {
    requests: Vec<Value>,
    json: String,
    renew_at: Option<Instant>,
}

impl Tokens {
    /// A JSON object with the token and expiry for each audience.
    pub async fn get(&mut self, host: &dyn Host, volume: &Volume, requests: &[Value]) -> Result<String, Error> {
        let now = Instant::now();
        if self.requests != requests || self.renew_at.is_none_or(|at| at <= now) {
            let path = format!("/api/v1/namespaces/{}/serviceaccounts/{}/token", volume.namespace(), volume.account());
            let pod =
                json!({"apiVersion": "v1", "kind": "Pod", "name": volume.pod.metadata.name, "uid": volume.pod_uid()});
            let (mut tokens, mut age) = (json!({}), MAX_TOKEN_AGE);
            for request in requests {
                let audience = request.text("audience");
                let audiences = if audience.is_empty() { Vec::new() } else { vec![audience] };
                let spec = json!({"audiences": audiences, "expirationSeconds": request["expirationSeconds"], "boundObjectRef": pod});
                let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
                let mut issued = host.request(&path, Request::Create(body)).await?;
                age = age.min(Duration::from_secs(issued["spec"]["expirationSeconds"].as_u64().unwrap_or(0) / 5 * 4));
                tokens[audience] = issued["status"].take();
            }
            *self = Self { requests: requests.to_vec(), json: tokens.to_string(), renew_at: Some(now + age) };
        }
        Ok(self.json.clone())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_is_one_path_segment() {
        assert!(super::is_name("rbd.csi-1.example.com"));
        for name in ["", "..", "a/../../b", "a?watch", "a%2fb"] {
            assert!(!super::is_name(name), "{name}");
        }
    }
}
