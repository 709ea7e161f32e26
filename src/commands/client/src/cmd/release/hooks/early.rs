//! Objects that an apply has created before its transaction, and that no revision has recorded.
//!
//! Labels name their release until one does. The masters prune only members, so the command deletes these itself.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::escape;
use barque_admin::routes::releases::{GetRevision, ListReleases, RevisionId};
use barque_api::Object;
use barque_api::hooks::name;
use barque_api::manifest::runs_first;
use barque_api::validation::Fields as _;
use barque_pipeline::pipeline::releases::references;
use barque_store::Key;
use futures::future::try_join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::HookError;
use super::plan::{State, state};
use crate::cmd::release::update::update;

const RELEASE: &str = "barque.dev/created-for";
const NAMESPACE: &str = "barque.dev/created-for-namespace";
/// Not the apply's own, whose next request would remove the labels and count as a change.
const MANAGER: &str = "barque-early";

/// A kind's `apiVersion`, name and resource.
type Kind = (&'static str, &'static str, &'static str);

/// No claim or Namespace is among them. Workloads are deleted first.
const KINDS: [Kind; 12] = [
    ("apps/v1", "Deployment", "deployments"),
    ("apps/v1", "StatefulSet", "statefulsets"),
    ("apps/v1", "DaemonSet", "daemonsets"),
    ("batch/v1", "CronJob", "cronjobs"),
    ("batch/v1", "Job", "jobs"),
    ("v1", "Service", "services"),
    ("v1", "ConfigMap", "configmaps"),
    ("v1", "Secret", "secrets"),
    ("v1", "ServiceAccount", "serviceaccounts"),
    ("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies"),
    ("rbac.authorization.k8s.io/v1", "RoleBinding", "rolebindings"),
    ("rbac.authorization.k8s.io/v1", "Role", "roles"),
];
const WORKLOADS: &[Kind] = KINDS.as_slice().split_at(5).0;

/// Labels an object that has just been created for a release, if its kind may be deleted.
pub async fn mark(client: Client<'_>, object: &Value, release: &RevisionId) -> Result<(), RemoteError> {
    if !KINDS.iter().any(|(version, kind, _)| object["apiVersion"] == *version && object["kind"] == *kind) {
        return Ok(());
    }
    let Some(path) = client.path(object).await? else { return Ok(()) };
    update(client.remote, &path, MANAGER, |live| {
        live["metadata"]["labels"][RELEASE] = json!(release.name);
        live["metadata"]["labels"][NAMESPACE] = json!(release.namespace);
    })
    .await
}

fn unmark(live: &mut Value) {
    let Some(metadata) = live["metadata"].as_object_mut() else { return };
    let Some(labels) = metadata.get_mut("labels").and_then(Value::as_object_mut) else { return };
    labels.retain(|label, _| label != RELEASE && label != NAMESPACE);
    if labels.is_empty() {
        metadata.remove("labels");
    }
}

/// The command that has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    Apply,
    Prune,
    Remove,
}

/// Whether an object that no revision has goes. It keeps what the masters would keep of a member.
fn goes(live: &Value, release: &RevisionId, occasion: Occasion) -> bool {
    let (metadata, is_job) = (&live["metadata"], live["kind"] == "Job");
    let is_own = metadata["labels"][RELEASE] == release.name && metadata["labels"][NAMESPACE] == release.namespace;
    let is_kept = metadata["annotations"].text("helm.sh/resource-policy").trim().eq_ignore_ascii_case("keep")
        || live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete";
    let is_due = match occasion {
        Occasion::Apply => is_job && matches!(state(live), State::Failed(_)),
        Occasion::Prune => true,
        Occasion::Remove => !(is_job && runs_first(live) && state(live) == State::Complete),
    };
    is_own && is_due && !is_kept && metadata["deletionTimestamp"].is_null()
}

/// The objects of some kinds, as far as the user may list them.
async fn list(remote: &Remote, kinds: &[Kind], namespace: &str, query: &str) -> Result<Vec<(Key, Value)>, RemoteError> {
    let lists = kinds.iter().map(|&(version, kind, plural)| async move {
        let (root, resource) = match version.split_once('/') {
            Some((group, _)) => ("apis", format!("{plural}.{group}")),
            None => ("api", plural.to_owned()),
        };
        let path = format!("/{root}/{version}/namespaces/{}/{plural}{query}", escape(namespace));
        let all = match remote.json(Method::GET, &path, None).await {
            Err(RemoteError::Refused { code: 403 | 404, .. }) => return Ok(Vec::new()),
            all => all?,
        };
        let mut found = Vec::new();
        for mut live in all.list("items").iter().cloned() {
            (live["apiVersion"], live["kind"]) = (json!(version), json!(kind));
            found.push((Key::new(resource.as_str(), namespace, live["metadata"].text("name")), live));
        }
        Ok::<_, RemoteError>(found)
    });
    Ok(try_join_all(lists).await?.concat())
}

async fn members(remote: &Remote, id: &RevisionId) -> Result<BTreeSet<Key>, HookError> {
    let RevisionId { namespace, name, revision } = id.clone();
    if revision == 0 {
        return Ok(BTreeSet::new());
    }
    let objects = remote.call(GetRevision { namespace, name, revision }).await?.body.objects;
    let members = objects.iter();
    Ok(members
        .map(|member| Key::new(member.storage.as_str(), member.namespace.as_str(), member.name.as_str()))
        .collect())
}

/// The members of the other releases of a namespace.
async fn of_others(remote: &Remote, namespace: &str, own: &RevisionId) -> Result<BTreeSet<Key>, HookError> {
    let revisions = remote.call(ListReleases { namespace: namespace.to_owned() }).await?.body.items;
    let heads: BTreeMap<&str, &RevisionId> = revisions.iter().map(|entry| (&*entry.id.name, &entry.id)).collect();
    let mut found = BTreeSet::new();
    for head in heads.into_values().filter(|head| head.name != own.name || head.namespace != own.namespace) {
        found.extend(members(remote, head).await?);
    }
    Ok(found)
}

/// Settles what was created early, in the namespaces of a release.
pub struct Sweep<'a> {
    pub remote: &'a Remote,
    /// The revision whose members are the masters' business.
    pub head: &'a RevisionId,
    pub occasion: Occasion,
    pub dry_run: bool,
    /// The names of the objects in the files, which a dry run has not recorded.
    pub applied: Vec<&'a str>,
}

impl Sweep<'_> {
    /// Removes the labels from members, and deletes what is left over. Returns a line for each deletion.
    pub async fn run(&self) -> Result<Vec<String>, HookError> {
        let (remote, head) = (self.remote, self.head);
        let recorded = members(remote, head).await?;
        let mut namespaces: BTreeSet<&str> = recorded.iter().map(|key| &*key.object.namespace).collect();
        namespaces.insert(&head.namespace);
        namespaces.remove("");
        let (query, mut lines) = (format!("?labelSelector={}", RELEASE.replace('/', "%2F")), Vec::new());
        for namespace in namespaces {
            let (client, mut left) = (Client { remote, namespace, manager: MANAGER, force: false }, Vec::new());
            for (key, live) in list(remote, &KINDS, namespace, &query).await? {
                if !recorded.contains(&key) {
                    let is_in_files = self.dry_run && self.applied.contains(&name(&live).as_str());
                    left.extend((!is_in_files && goes(&live, head, self.occasion)).then_some((key, live)));
                } else if !self.dry_run
                    && live["metadata"]["deletionTimestamp"].is_null()
                    && let Some(path) = client.path(&live).await?
                {
                    update(remote, &path, MANAGER, unmark).await?;
                }
            }
            for live in self.unneeded(namespace, left).await? {
                if !self.dry_run {
                    client.delete(&live, "Background").await?;
                }
                let suffix = if self.dry_run { " (dry run)" } else { "" };
                lines.push(format!("{} of an unfinished apply pruned{suffix}", name(&live)));
            }
        }
        Ok(lines)
    }

    /// Leaves out what another release has applied, and what a remaining workload needs.
    async fn unneeded(&self, namespace: &str, mut left: Vec<(Key, Value)>) -> Result<Vec<Value>, HookError> {
        if left.is_empty() {
            return Ok(Vec::new());
        }
        let foreign = of_others(self.remote, namespace, self.head).await?;
        left.retain(|(key, _)| !foreign.contains(key));
        let mut needed = BTreeSet::new();
        for (key, workload) in list(self.remote, WORKLOADS, namespace, "").await? {
            if workload["metadata"]["deletionTimestamp"].is_null() && left.iter().all(|(other, _)| *other != key) {
                needed.extend(references(&key, &Object::from_value(workload).unwrap_or_default()));
            }
        }
        Ok(left.into_iter().filter(|(key, _)| !needed.contains(key)).map(|(_, live)| live).collect())
    }
}

#[cfg(test)]
mod tests {
    use barque_api::manifest::RUN_FIRST;

    use super::*;

    fn marked(kind: &str, release: &str, condition: &str, annotations: &Value) -> Value {
        let metadata = json!({"labels": {RELEASE: release, NAMESPACE: "n"}, "annotations": annotations});
        json!({"kind": kind, "metadata": metadata, "status": {"conditions": [{"type": condition, "status": "True"}]}})
    }

    #[test]
    fn a_failed_job_goes_with_any_apply_and_the_rest_only_on_request() {
        let release = RevisionId { namespace: "n".to_owned(), name: "shop".to_owned(), revision: 1 };
        let (none, first, keep) = (json!({}), json!({RUN_FIRST: "true"}), json!({"helm.sh/resource-policy": "keep"}));
        let mut set = marked("StatefulSet", "shop", "", &none);
        set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] = json!("Delete");
        for (live, expected) in [
            (marked("Job", "shop", "Failed", &first), [true, true, true]),
            (marked("Job", "shop", "Complete", &first), [false, true, false]),
            (marked("Deployment", "shop", "", &none), [false, true, true]),
            (marked("Job", "blog", "Failed", &none), [false; 3]),
            (marked("Secret", "shop", "", &keep), [false; 3]),
            (set, [false; 3]),
        ] {
            let occasions = [Occasion::Apply, Occasion::Prune, Occasion::Remove];
            assert_eq!(occasions.map(|occasion| goes(&live, &release, occasion)), expected, "{live}");
        }
    }

    #[test]
    fn a_member_keeps_no_trace_of_the_labels() {
        let mut live = marked("Secret", "shop", "", &json!({}));
        unmark(&mut live);
        assert_eq!(live["metadata"], json!({"annotations": {}}));
    }
}
