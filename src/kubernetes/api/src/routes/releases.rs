//! The routes of atomic applies and releases, and their responses.
#![allow(missing_docs, reason = "docs/reference/admin-api.md describes the fields")]

pub mod status;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::routes::Pairs;

/// No release has this name. Its [`ListRevisions`] has a `ticket`, which says when an apply began.
pub const TICKET_NAME: &str = "-";
/// Carries that ticket in an [`Apply`]. It is no parameter, because it differs when a command is repeated.
pub const TICKET_HEADER: &str = "barque-ticket";

crate::routes! {
    /// Applies the objects of a `List`, all or none.
    Apply { options: Pairs } body: Value = POST "/apply" => 200 Applied, PerObject, WithKey;
    /// The revisions of all releases of a namespace.
    ListReleases { namespace: String } = GET "/releases/{namespace}" => 200 Revisions, PerObject, Always;
    /// The revisions of one release.
    ListRevisions { namespace: String, name: String } =
        GET "/releases/{namespace}/{name}" => 200 Revisions, PerObject, Always;
    /// One revision, with the present state of its workloads.
    GetRevision { namespace: String, name: String, revision: u64 } =
        GET "/releases/{namespace}/{name}" if "revision" => 200 Revision, PerObject, Always;
    /// What `barque ps` prints.
    GetReleaseStatus { namespace: String, name: String } =
        GET "/releases/{namespace}/{name}/status" => 200 status::Status, PerObject, Always;
    /// Undoes the revisions after `to`, provided that `revision` still is the newest.
    RollBack { namespace: String, name: String, revision: u64, to: u64, dry_run: Option<String> } =
        POST "/releases/{namespace}/{name}/rollback" => 200 Applied, PerObject, WithKey;
    /// Deletes the objects of a release but those that hold data, provided that `revision` still is the newest.
    Remove { namespace: String, name: String, revision: u64, dry_run: Option<String> } =
        POST "/releases/{namespace}/{name}/remove" => 200 Applied, PerObject, WithKey;
    /// The manifests and runs of a revision's hooks.
    GetHooks { namespace: String, name: String, revision: u64 } =
        GET "/releases/{namespace}/{name}/hooks" => 200 Value, PerObject, Always;
    /// Records the outcomes in the body's `runs`, and the `output` of a failed one.
    ReportHooks { namespace: String, name: String, revision: u64 } body: Value =
        POST "/releases/{namespace}/{name}/hooks" => 200 Value, PerObject, Always;
}

/// Oldest first.
#[derive(Debug, Deserialize)]
pub struct Revisions {
    pub items: Vec<Revision>,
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

#[derive(Debug, Serialize, Deserialize)]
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
    /// Empty in a list of revisions.
    #[serde(default)]
    pub objects: Vec<Member>,
}

/// An object of a release.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Member {
    /// Its resource: `deployments.apps`.
    pub storage: String,
    pub namespace: String,
    pub name: String,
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
#[serde(rename_all = "camelCase")]
pub struct Applied {
    pub dry_run: bool,
    pub items: Vec<Item>,
    #[serde(default)]
    pub pruned: Vec<String>,
    #[serde(default)]
    pub kept: Vec<String>,
    #[serde(default)]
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn responses_with_and_without_a_release_are_read() {
        let old = json!({"dryRun": true, "items": [{"name": "configmap/a", "result": "created", "warnings": ["w"]}]});
        let old: Applied = serde_json::from_value(old).unwrap();
        assert_eq!(old.lines("eu: "), "eu: configmap/a created (dry run)\n");
        assert_eq!(old.notes(), ["Warning: configmap/a: w"]);
        let release = json!({"namespace": "n", "name": "shop", "revision": 7, "created": true});
        let new = json!({"dryRun": false, "items": [], "pruned": ["secret/b"], "release": release});
        let new: Applied = serde_json::from_value(new).unwrap();
        assert_eq!(new.lines(""), "secret/b pruned\n");
        assert_eq!(new.release.unwrap().id.revision, 7);
    }
}
