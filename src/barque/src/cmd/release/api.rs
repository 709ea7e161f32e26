//! The requests and responses of `/barque/v1/releases`.

use barque_admin::remote::{Attempt, Remote, RemoteError};
use barque_api::names;
use barque_api::world::World;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ReleaseError;

/// How masters begin a message if the leader is of an earlier version, or has the controller switched off.
pub const UNWATCHED: &str = "the leader does not watch releases";

/// Accepts the name of a release or a namespace.
pub fn dns_label(text: &str) -> Result<String, &'static str> {
    if names::dns_label(text).is_empty() {
        Ok(text.to_owned())
    } else {
        Err("expected at most 63 lower-case letters, digits and '-', with no '-' at either end")
    }
}

/// Names one revision of a release.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct RevisionId {
    pub namespace: String,
    pub name: String,
    pub revision: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
pub enum Phase {
    #[default]
    Progressing,
    Healthy,
    Failed,
    RolledBack,
    Superseded,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    pub timeout_seconds: u64,
    pub stable_seconds: u64,
}

#[derive(Debug, Deserialize)]
pub struct Workload {
    pub name: String,
    pub state: String,
    pub message: String,
}

/// An entry of the history.
#[derive(Debug, Default, Deserialize)]
pub struct Revision {
    #[serde(flatten)]
    pub id: RevisionId,
    /// Unix time in seconds.
    pub created: i64,
    pub user: String,
    pub policy: Policy,
    pub phase: Phase,
    pub message: String,
    pub undoes: Option<u64>,
    pub changed: usize,
    pub kept: Vec<String>,
    #[serde(default)]
    pub workloads: Vec<Workload>,
}

/// The revision in the response to an apply or a rollback.
#[derive(Debug, Deserialize)]
pub struct Recorded {
    #[serde(flatten)]
    pub id: RevisionId,
    /// False if the request changed nothing, and this revision is an earlier request's.
    pub created: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Item {
    pub name: String,
    pub result: String,
    pub warnings: Vec<String>,
    pub object: Option<Value>,
    pub previous: Option<Value>,
}

/// The response to an apply or a rollback.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Applied {
    pub dry_run: bool,
    pub items: Vec<Item>,
    pub pruned: Vec<String>,
    pub kept: Vec<String>,
    pub warnings: Vec<String>,
    pub release: Option<Recorded>,
}

impl Applied {
    /// What became of each object.
    pub fn lines(&self, prefix: &str) -> String {
        let suffix = if self.dry_run { " (dry run)" } else { "" };
        let items = self.items.iter().map(|item| (&item.name, item.result.as_str()));
        let mut lines = String::new();
        for (name, result) in items.chain(self.pruned.iter().map(|name| (name, "pruned"))) {
            lines.push_str(&format!("{prefix}{name} {result}{suffix}\n"));
        }
        lines
    }

    /// The warnings, and the objects that were left alone.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for item in &self.items {
            notes.extend(item.warnings.iter().map(|warning| format!("Warning: {}: {warning}", item.name)));
        }
        notes.extend(self.warnings.iter().map(|warning| format!("Warning: {warning}")));
        notes.extend(self.kept.iter().map(|kept| format!("Kept {kept}")));
        notes
    }
}

fn path(namespace: &str, name: Option<&str>) -> String {
    let mut path = "/barque/v1/releases".to_owned();
    for segment in std::iter::once(namespace).chain(name) {
        path.push('/');
        path.extend(url::form_urlencoded::byte_serialize(segment.as_bytes()));
    }
    path
}

/// The error for a `Status`.
pub fn refusal(code: u16, status: &Value) -> RemoteError {
    let message = status["message"].as_str().map_or_else(|| format!("unexpected response ({code})"), str::to_owned);
    RemoteError::Refused { code, message }
}

/// Tells a missing revision from a master without the route.
fn of_route(error: RemoteError) -> ReleaseError {
    match error {
        RemoteError::Refused { code: 404, message } if message.starts_with("the server could not find") => {
            ReleaseError::Unsupported
        }
        RemoteError::Refused { code: 404, message } => ReleaseError::NoRevision(message),
        other => other.into(),
    }
}

/// The history of a namespace or of one release, as the server sent it. Without a namespace, a
/// release is looked for in the context's, and then in the one of its own name, as Compose projects have.
pub async fn history(remote: &Remote, namespace: Option<&str>, name: Option<&str>) -> Result<Value, ReleaseError> {
    let first = namespace.unwrap_or(remote.namespace());
    for candidate in std::iter::once(first).chain(name.filter(|_| namespace.is_none())) {
        let list = remote.json(Method::GET, &path(candidate, name), None).await.map_err(of_route)?;
        if name.is_none() || !list["items"][0].is_null() {
            return Ok(list);
        }
    }
    Err(ReleaseError::NoRelease { namespace: first.to_owned(), name: name.unwrap_or_default().to_owned() })
}

/// The entries of [`history`], oldest first.
pub fn revisions(history: &Value) -> Result<Vec<Revision>, ReleaseError> {
    Ok(Vec::deserialize(&history["items"])?)
}

/// One revision with the present state of its workloads.
pub async fn revision(remote: &Remote, id: &RevisionId) -> Result<Revision, ReleaseError> {
    let path = format!("{}?revision={}", path(&id.namespace, Some(&id.name)), id.revision);
    Ok(serde_json::from_value(remote.json(Method::GET, &path, None).await.map_err(of_route)?)?)
}

/// Undoes the revisions after `to`, provided that `newest` still is the newest.
pub async fn rollback(remote: &Remote, newest: &RevisionId, to: u64, dry_run: bool) -> Result<Applied, ReleaseError> {
    let (release, mode) = (path(&newest.namespace, Some(&newest.name)), if dry_run { "&dryRun=All" } else { "" });
    let path = format!("{release}/rollback?revision={}&to={to}{mode}", newest.revision);
    match remote.post_idempotent(&path, &json!({}), &World::system().new_uid()).await? {
        Attempt::Answered(200, response) if response["items"].is_array() => Ok(serde_json::from_value(response)?),
        Attempt::Answered(code, status) => Err(of_route(refusal(code, &status))),
        Attempt::Unsent | Attempt::Unanswered if dry_run => Err(remote.silent().into()),
        Attempt::Unsent | Attempt::Unanswered => Err(ReleaseError::UnknownOutcome),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_with_and_without_a_release_are_read() {
        let old = json!({"dryRun": true, "items": [{"name": "configmap/a", "result": "created", "warnings": ["w"]}]});
        let old: Applied = serde_json::from_value(old).unwrap();
        assert_eq!(old.lines("eu: "), "eu: configmap/a created (dry run)\n");
        assert_eq!(old.notes(), ["Warning: configmap/a: w"]);
        let release = json!({"namespace": "n", "name": "shop", "revision": 7, "created": true});
        let new: Applied = serde_json::from_value(json!({"pruned": ["secret/b"], "release": release})).unwrap();
        assert_eq!(new.lines(""), "secret/b pruned\n");
        assert_eq!(new.release.unwrap().id.revision, 7);
    }

    #[test]
    fn names_stay_inside_their_path() {
        assert_eq!(path("a/b?", Some("shop")), "/barque/v1/releases/a%2Fb%3F/shop");
    }
}
