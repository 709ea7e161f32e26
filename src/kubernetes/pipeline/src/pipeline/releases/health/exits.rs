//! Which Compose services may end with code 0. Pure.
//!
//! `docker compose up --wait` fails every service that ends, unless another one awaits it. Barque makes an exception
//! for one-time services: those that do not look like a server, and were not running before.

use std::collections::BTreeSet;

use barque_api::Object;
use barque_api::compose::Image;
use barque_api::validation::Fields as _;
use barque_store::tables::DecodeError;
use barque_store::{Record, Snapshot};
use serde_json::Value;

use super::{LASTING, Rollout, is_available};
use crate::admission::NAMESPACES;
use crate::pipeline::releases::record::{Changed, Phase, Release, identity, read_head, with_prefix};

/// The restart policy in a workload's spec. Empty if its containers are always restarted.
pub(super) fn restart_policy(spec: &Value) -> &str {
    spec.at("template").at("metadata").at("annotations").text("barque.dev/restart")
}

/// Why a service must not end, if so.
pub(super) fn against_ending(snapshot: &Snapshot, workload: &Record) -> Option<&'static str> {
    if is_server(workload.object()) {
        return Some("a service with a port or a health check must keep running");
    }
    is_recorded(snapshot, workload).then_some("the service was running before the update, so it must keep running")
}

/// Whether its file gives it a port or a health check. A one-time service that shares a server's image inherits that
/// image's check, which therefore does not count.
fn is_server(workload: &Object) -> bool {
    let image = workload.annotation("barque.dev/image").and_then(|json| serde_json::from_str::<Image>(json).ok());
    let is_inherited = image.is_some_and(|image| image.healthcheck.is_some());
    let mut containers = workload.at("spec").at("template").at("spec").list("containers").iter();
    containers.any(|it| !it.list("ports").is_empty() || (it.given("readinessProbe").is_some() && !is_inherited))
}

/// Whether the newest revision of a release in its namespace says that it must keep running.
fn is_recorded(snapshot: &Snapshot, workload: &Record) -> bool {
    let Some(namespace) = snapshot.find(NAMESPACES, "", &workload.key().object.namespace) else { return false };
    let revisions = with_prefix(snapshot, &format!("{}.", namespace.uid()));
    let heads = revisions.chunk_by(|one, next| identity(one) == identity(next)).filter_map(|release| release.last());
    // A revision that cannot be decoded gets no verdict, and its controller reports it.
    let mut heads = heads.flat_map(|head| Release::decode(head));
    heads.any(|head| head.details.must_keep_running.iter().any(|uid| uid == workload.uid()))
}

/// The uids of the services that must not end after a revision with these `contents`. They are recorded with it,
/// because nothing tells later how a deleted Pod did. `before` is the state without the revision.
pub fn must_keep_running(
    before: &Snapshot,
    release: &Release,
    contents: &[Changed],
) -> Result<Vec<String>, DecodeError> {
    // A rollback may return to a one-time service.
    if release.undoes.is_some() {
        return Ok(Vec::new());
    }
    let mut uids: BTreeSet<String> = BTreeSet::new();
    // The revision that it supersedes may have stopped the Pods that ran.
    if let Some(head) = read_head(before, &release.namespace, &release.name)?
        && head.phase == Phase::Progressing
    {
        uids.extend(head.details.must_keep_running);
        uids.retain(|uid| release.objects.iter().any(|it| it.uid == *uid));
    }
    for change in contents.iter().filter(|it| LASTING.contains(&it.member.storage.as_str())) {
        let (Some(old), Some(new)) = (&change.before, &change.after) else { continue };
        let (old, new) = (old.at("spec"), new.at("spec"));
        if !restart_policy(new).is_empty()
            && new.at("template") != old.at("template")
            && before.get(&change.member.key()).is_some_and(|workload| is_running(before, workload))
        {
            uids.insert(change.member.uid.clone());
        }
    }
    Ok(uids.into_iter().collect())
}

fn is_running(snapshot: &Snapshot, workload: &Record) -> bool {
    is_available(workload) || Rollout::of(snapshot, workload).pods.iter().any(super::pods::Pod::is_running)
}
