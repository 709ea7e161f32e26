//! The Secrets of ACME: the controller's own in `kube-system`, and the TLS Secrets that Ingresses name.

use barque_api::{Object, StatusError, hex};
use barque_runtime::{DeleteOptions, DutyContext, EventSource, Write, WriteKind};
use barque_store::{Record, Revision};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The controller's name, also as the source of its writes and Events.
pub const NAME: &str = "acme";
/// Where the controller's own Secrets are.
pub const SYSTEM: &str = "kube-system";
const OWN_TYPE: &str = "barque.dev/acme";
const OWN_KEY: &str = "state.json";
const TLS_TYPE: &str = "kubernetes.io/tls";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const MANAGER: &str = "barque-acme";

/// A Secret's name that differs for any two lists of parts.
pub fn name(prefix: &str, parts: &Value) -> String {
    format!("{prefix}{}", hex::encode(&Sha256::digest(parts.to_string())[..20]))
}

/// One value of a Secret, if it is text.
pub fn text(secret: &Object, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret.text(&["data", key])).ok()?).ok()
}

/// The value in one of the controller's own Secrets; `None` for any other Secret.
pub fn read<T: DeserializeOwned>(record: &Record) -> Option<T> {
    let secret = record.object_once();
    let json = text(&secret, OWN_KEY).filter(|_| secret.text(&["type"]) == OWN_TYPE)?;
    serde_json::from_str(&json).ok()
}

/// The fields of one of the controller's own Secrets.
pub fn own(value: &impl Serialize) -> Value {
    json!({"type": OWN_TYPE, "data": {OWN_KEY: STANDARD.encode(json!(value).to_string())}})
}

/// The fields of a TLS Secret.
pub fn tls(chain: &str, key: &str) -> Value {
    json!({
        "metadata": {"labels": {MANAGED_BY: MANAGER}},
        "type": TLS_TYPE,
        "data": {"tls.crt": STANDARD.encode(chain), "tls.key": STANDARD.encode(key)},
    })
}

/// Whether the controller may replace a Secret's certificate.
pub fn is_managed(secret: &Object) -> bool {
    secret.label(MANAGED_BY) == Some(MANAGER) && secret.text(&["type"]) == TLS_TYPE
}

/// Merges fields into exactly that revision of a Secret, or creates it if there is none.
pub async fn put(
    context: &DutyContext,
    namespace: &str,
    name: &str,
    revision: Option<Revision>,
    mut fields: Value,
) -> Result<(), StatusError> {
    let kind = if let Some(revision) = revision {
        fields["metadata"]["resourceVersion"] = json!(revision.0.to_string());
        WriteKind::Patch(fields)
    } else {
        fields["apiVersion"] = json!("v1");
        fields["kind"] = json!("Secret");
        fields["metadata"]["namespace"] = json!(namespace);
        fields["metadata"]["name"] = json!(name);
        WriteKind::Create(Object::from_value(fields).unwrap_or_default())
    };
    write(context, namespace, name, kind).await
}

/// Deletes that revision of one of the controller's own Secrets.
pub async fn delete(context: &DutyContext, name: &str, revision: Option<Revision>) -> Result<(), StatusError> {
    let resource_version = revision.map(|revision| revision.0.to_string());
    write(context, SYSTEM, name, WriteKind::Delete(DeleteOptions { resource_version, ..DeleteOptions::default() }))
        .await
}

async fn write(context: &DutyContext, namespace: &str, name: &str, kind: WriteKind) -> Result<(), StatusError> {
    let write = Write { resource: "secrets", namespace: namespace.to_owned(), name: name.to_owned(), kind };
    context.client.write(context.token.term(), EventSource(NAME), write).await.map(drop)
}
