//! The requests and errors that the access commands share. Every request is safe to repeat.

use std::path::PathBuf;

use barque_admin::call::{CallError, Options};
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::ListRevocations;
use barque_api::validation::Fields as _;
use barque_pki::PkiError;
use barque_process::errln;
use barque_process::files::FileError;
use reqwest::Method;
use serde_json::Value;

use super::inventory::{Binding, Grant, Inventory};
use crate::cmd::remedy::Remedy;

pub const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// Where grants are recorded.
pub const RECORDS: &str = "/api/v1/namespaces/kube-system/configmaps";
/// Marks the records and bindings of grants.
pub const LABEL: &str = "barque.dev/access";

/// Why an access command failed.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error("the cluster cannot revoke certificates yet; upgrade all members, and unset storage.maxFeatureLevel")]
    NoRevocation,
    #[error("{} already exists; name another file with --to", .0.display())]
    FileExists(PathBuf),
    #[error("there is no namespace {0:?}")]
    NoNamespace(String),
    #[error(
        "there is no role {0:?}; `{remedy}` lists them, and a Role needs its --namespace",
        remedy = Remedy::new("kubectl get clusterroles,roles", &[])
    )]
    NoRole(String),
    #[error("both a Role and a ClusterRole have this name; use --role role/{0} or --role clusterrole/{0}")]
    AmbiguousRole(String),
    #[error("the kubeconfig would also get the roles of {0}; choose another name, or pass --force")]
    AlreadyBound(String),
    #[error("the certificate was not issued: {0}")]
    NotIssued(String),
    #[error(
        "there is no such grant for {0:?}; see `{remedy}`",
        remedy = Remedy::new("barque cluster access list", &[])
    )]
    NoGrant(String),
    #[error(
        "there is no account {0:?}; see `{remedy}`",
        remedy = Remedy::new("barque cluster team account list", &[])
    )]
    NoAccount(String),
    #[error(
        "the account {0} exists; choose another name, or run `{remedy}`",
        remedy = Remedy::new("barque cluster team account revoke {}", &[.0])
    )]
    AccountExists(String),
    #[error(
        "{0}; a team's administrator uses `{remedy}` instead",
        remedy = Remedy::new("barque cluster team account", &[])
    )]
    NoClusterRights(String),
    #[error(
        "not revoked, because no CA of your kubeconfig signed it: {0}; see docs/operate/access.md#untrusted-grants"
    )]
    Untrusted(String),
}

/// The collection of a namespace's RoleBindings, or of ClusterRoleBindings.
pub fn bindings(namespace: Option<&str>) -> String {
    match namespace {
        Some(namespace) => format!("{RBAC}/namespaces/{namespace}/rolebindings"),
        None => format!("{RBAC}/clusterrolebindings"),
    }
}

/// Sends a request, and retries temporary failures.
pub async fn send(remote: &Remote, method: Method, path: &str, body: Option<&Value>) -> Result<Value, CallError> {
    remote.json_with(method, path, body, Options::DEFAULT.repeatable()).await
}

/// Turns one status code into `None`.
pub fn tolerate(status: u16, response: Result<Value, CallError>) -> Result<Option<Value>, CallError> {
    match response {
        Err(CallError::Refused { code, .. }) if code == status => Ok(None),
        other => other.map(Some),
    }
}

/// Reads what may not exist.
pub async fn find(remote: &Remote, path: &str) -> Result<Option<Value>, CallError> {
    tolerate(404, send(remote, Method::GET, path, None).await)
}

/// Creates an object with a random name, so a conflict means that an earlier attempt succeeded.
pub async fn create(remote: &Remote, collection: &str, object: &Value) -> Result<(), CallError> {
    tolerate(409, send(remote, Method::POST, collection, Some(object)).await).map(drop)
}

/// Deletes an object, if it exists.
pub async fn delete(remote: &Remote, collection: &str, name: &str) -> Result<(), CallError> {
    tolerate(404, send(remote, Method::DELETE, &format!("{collection}/{name}"), None).await).map(drop)
}

/// The CA bundle of the caller's kubeconfig, PEM.
pub fn ca(remote: &Remote) -> &str {
    remote.certificates().text("authority")
}

/// Reads all grants, bindings and revocations.
pub async fn inventory(remote: &Remote) -> Result<Inventory, AccessError> {
    let revocations = match remote.call(ListRevocations {}).await {
        Err(CallError::Refused { code: 403, message, .. }) => return Err(AccessError::NoClusterRights(message)),
        reply => reply?.body,
    };
    let mut inventory = Inventory { grants: Vec::new(), bindings: Vec::new(), revocations };
    let records = send(remote, Method::GET, &format!("{RECORDS}?labelSelector={LABEL}"), None).await?;
    for record in records.list("items") {
        let id = record.at("metadata").text("name");
        match Grant::new(id, record.at("data").text("certificate"), ca(remote)) {
            Some(grant) => inventory.grants.push(grant),
            None => {
                errln!("barque: warning: ignoring the ConfigMap kube-system/{id}: it has no grant's certificate");
            }
        }
    }
    for resource in ["clusterrolebindings", "rolebindings"] {
        let list = send(remote, Method::GET, &format!("{RBAC}/{resource}"), None).await?;
        inventory.bindings.extend(list.list("items").iter().map(Binding::of));
    }
    Ok(inventory)
}
