//! The Jobs that changed Compose tasks leave behind. Each is named `SERVICE-CHECKSUM`, so a change makes a new one.

use std::collections::HashSet;
use std::sync::Arc;

use barque_api::Object;
use barque_store::{Record, Snapshot};
use serde_json::Value;

use super::health::JOBS;
use super::protect::{against_deleting, has_finished};
use super::record::{Member, Release, all_heads, read_list};

const PROJECT_LABEL: &str = "app.kubernetes.io/part-of";

/// The finished Jobs of Compose tasks that a later Job has replaced, and that no kept revision has applied.
/// A revision that cannot be decoded keeps all that it may have applied.
pub fn replaced_jobs(snapshot: &Snapshot) -> Vec<Arc<Record>> {
    let Ok(heads) = all_heads(snapshot) else { return Vec::new() };
    let current = applied_jobs(&heads);
    let mut jobs = Vec::new();
    for head in &heads {
        let mut replaced: Vec<&Member> = head.objects.iter().filter(|member| is_replaced(head, member)).collect();
        if replaced.is_empty() {
            continue;
        }
        let Ok(revisions) = read_list(snapshot, &head.namespace, Some(head.name.as_str())) else { continue };
        let kept = applied_jobs(&revisions);
        replaced.retain(|member| !current.contains(member.uid.as_str()) && !kept.contains(member.uid.as_str()));
        let live = replaced.into_iter().filter_map(|it| snapshot.get(&it.key()).filter(|job| job.uid() == it.uid));
        jobs.extend(live.filter(|job| is_finished_task(&job.object_once())).cloned());
    }
    jobs
}

/// Their uids.
fn applied_jobs(revisions: &[Release]) -> HashSet<&str> {
    let members = revisions.iter().flat_map(|revision| &revision.objects);
    members.filter(|member| member.applied && member.storage == JOBS).map(|member| member.uid.as_str()).collect()
}

fn task(member: &Member) -> Option<(&str, &str)> {
    let (service, _checksum) = member.name.rsplit_once('-').filter(|_| member.storage == JOBS)?;
    Some((member.namespace.as_str(), service))
}

/// The task of a profile that is not active has no successor, and must not run again when it returns.
fn is_replaced(head: &Release, member: &Member) -> bool {
    let own = task(member);
    !member.applied && own.is_some() && head.objects.iter().any(|other| other.applied && task(other) == own)
}

/// The Jobs of manifests are left to `--prune`.
fn is_finished_task(job: &Object) -> bool {
    let is_off = |field: &str| job.get(&["spec", "template", "spec", field]) == Some(&Value::Bool(false));
    let is_converted = job.get(&["spec", "template", "metadata", "labels", PROJECT_LABEL]).is_some()
        && is_off("enableServiceLinks")
        && is_off("automountServiceAccountToken");
    is_converted && has_finished(job) && !job.is_terminating() && against_deleting(JOBS, job).is_none()
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;
    use crate::admission::NAMESPACES;

    /// Revisions, each with its release's name and its Jobs. Those that begin with `+` are applied.
    fn goes(revisions: &[(&str, &str)], edit: Option<(&[&str], Value)>) -> bool {
        let mut snapshot = Snapshot::default();
        let namespace = Object::from_value(json!({"metadata": {"name": "shop", "uid": "n"}})).unwrap();
        snapshot.stage(&Op::Put(Key::new(NAMESPACES, "", "shop"), Draft::encode(&namespace)));
        let pod = json!({"enableServiceLinks": false, "automountServiceAccountToken": false});
        let mut job = Object::from_value(json!({
            "metadata": {"name": "task-1", "namespace": "shop", "uid": "task-1", "annotations": {}},
            "spec": {"template": {"metadata": {"labels": {PROJECT_LABEL: "shop"}}, "spec": pod}},
            "status": {"conditions": [{"type": "Complete", "status": "True"}]},
        }))
        .unwrap();
        if let Some((path, value)) = edit {
            job.set(path, value);
        }
        snapshot.stage(&Op::Put(Key::new(JOBS, "shop", "task-1"), Draft::encode(&job)));
        let member = |word: &str| Member {
            storage: JOBS.to_owned(),
            namespace: "shop".to_owned(),
            name: word.trim_start_matches('+').to_owned(),
            uid: word.trim_start_matches('+').to_owned(),
            applied: word.starts_with('+'),
            ..Member::default()
        };
        for (&(name, jobs), revision) in revisions.iter().zip(1..) {
            let release = Release {
                namespace: "shop".to_owned(),
                namespace_uid: "n".to_owned(),
                name: name.to_owned(),
                revision,
                objects: jobs.split(' ').map(member).collect(),
                ..Release::default()
            };
            snapshot.stage(&release.put());
        }
        !replaced_jobs(&snapshot).is_empty()
    }

    #[test]
    fn a_replaced_job_goes_with_the_last_revision_that_applied_it() {
        let head = ("shop", "task-1 +task-2");
        assert!(goes(&[head], None));
        assert!(!goes(&[("shop", "+task-1"), head], None));
        assert!(!goes(&[("other", "+task-1"), head], None));
        assert!(!goes(&[("shop", "task-1 task-2 +another-1")], None));
    }

    #[test]
    fn only_a_finished_compose_task_goes() {
        for (path, value) in [
            ("status conditions", json!([])),
            ("metadata uid", json!("another")),
            ("metadata annotations helm.sh/resource-policy", json!("keep")),
            ("spec template metadata labels", json!({})),
            ("spec template spec enableServiceLinks", json!(true)),
        ] {
            let path: Vec<&str> = path.split(' ').collect();
            assert!(!goes(&[("shop", "task-1 +task-2")], Some((path.as_slice(), value))), "{path:?}");
        }
    }
}
