//! Follows a revision until the leader has decided about it. The command only looks on: ending it
//! changes nothing in the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::routes::releases::{GetRevision, Phase, Revision, RevisionId};
use barque_api::failure_output::FailureOutput;
use barque_api::manifest::RevisionDetails;
use barque_process::errors::chain;
use reqwest::Method;
use serde::Deserialize as _;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::error::ReleaseError;
use super::hooks::stored::Summary;
use super::poll::Poll;

const ONE_ROUND: Options<'static> = Options::new(Duration::from_secs(15), Duration::ZERO);
/// A new leader takes a moment to begin watching, which is not worth a warning.
const UNWATCHED_GRACE: Duration = Duration::from_secs(10);
/// Beyond the revision's own timeout. The leader retries a rollback for five minutes.
const GRACE: Duration = Duration::from_mins(6);

/// Succeeds if the revision becomes healthy. If it is rolled back, waits for that rollout too.
pub async fn until_healthy(cluster: &Cluster, id: &RevisionId) -> Result<Revision, ReleaseError> {
    let (decided, details) = until_decided(cluster, id).await?;
    if decided.phase != Phase::RolledBack {
        return verdict(cluster, decided, &details);
    }
    let (revision, message) = (id.revision, decided.message);
    cluster.relay(format!("Rolling back revision {revision}: {message}"));
    let undo = until_decided(cluster, &RevisionId { revision: revision + 1, ..id.clone() }).await;
    let kept: BTreeSet<&String> = decided.kept.iter().chain(undo.iter().flat_map(|(undo, _)| &undo.kept)).collect();
    for object in kept {
        cluster.relay(format!("Kept {object}"));
    }
    Err(match undo.and_then(|(undo, details)| verdict(cluster, undo, &details)) {
        Ok(_) => ReleaseError::RolledBack { revision, message },
        Err(error) => ReleaseError::UnhealthyRollback { revision, message, source: Box::new(error) },
    })
}

fn verdict(cluster: &Cluster, decided: Revision, details: &RevisionDetails) -> Result<Revision, ReleaseError> {
    let revision = decided.id.revision;
    match decided.phase {
        Phase::Healthy => {
            for warning in &details.warnings {
                cluster.relay(format!("Warning: {warning}"));
            }
            cluster.note(format!("Revision {revision} is healthy."));
            Ok(decided)
        }
        Phase::Failed => {
            Err(ReleaseError::Failed { revision, message: decided.message, is_preexisting: details.is_preexisting })
        }
        Phase::RolledBack => Err(ReleaseError::RolledBack { revision, message: decided.message }),
        Phase::Superseded => Err(ReleaseError::Superseded { id: decided.id }),
        Phase::Progressing => Err(ReleaseError::GaveUp { id: decided.id }),
    }
}

/// Prints each line of progress when it changes, and then any failed container's output. Rides out failures of masters.
async fn until_decided(cluster: &Cluster, id: &RevisionId) -> Result<(Revision, RevisionDetails), ReleaseError> {
    let (mut poll, mut unwatched_since) = (Poll::new(GRACE), None::<Instant>);
    let mut stopped = BTreeMap::new();
    while poll.again().await {
        let request = GetRevision { namespace: id.namespace.clone(), name: id.name.clone(), revision: id.revision };
        let lines = match cluster.remote.call_with(request, ONE_ROUND).await {
            Ok(reply) => {
                let summary = Summary::deserialize(&reply.json).map_err(|error| cluster.remote.malformed(error))?;
                let (revision, details) = (reply.body, summary.details);
                if revision.phase != Phase::Progressing {
                    // Not relayed, which would rewrite the commands in a log.
                    for line in summary.output.iter().flat_map(FailureOutput::lines) {
                        cluster.note(line);
                    }
                    return Ok((revision, details));
                }
                let own = revision.policy.timeout_seconds.saturating_add(revision.policy.stable_seconds);
                poll.timeout = GRACE.saturating_add(Duration::from_secs(own));
                unwatched_since = details.is_unwatched.then(|| unwatched_since.unwrap_or_else(Instant::now));
                let is_overdue = unwatched_since.is_some_and(|since| since.elapsed() >= UNWATCHED_GRACE);
                find_stopped(cluster, &revision, &mut stopped).await;
                let mut lines = progress(&revision, &stopped);
                lines.extend(is_overdue.then(|| format!("Warning: {}", revision.message)));
                lines
            }
            Err(error @ CallError::Refused { code: 401 | 404, .. }) => return Err(error.into()),
            Err(error) => {
                unwatched_since = None;
                vec![format!("Warning: {}; retrying", chain(&error))]
            }
        };
        poll.show(lines, |line| cluster.relay(line));
    }
    Err(ReleaseError::GaveUp { id: id.clone() })
}

/// Records for each healthy workload, once, whether it has no replicas. To a rollout, such a one is complete.
async fn find_stopped(cluster: &Cluster, revision: &Revision, stopped: &mut BTreeMap<String, bool>) {
    for member in &revision.objects {
        let Some(kind @ ("deployment" | "statefulset")) = member.storage.strip_suffix("s.apps") else { continue };
        let name = format!("{kind}.apps/{}", member.name);
        let is_healthy = revision.workloads.iter().any(|workload| workload.name == name && workload.state == "Healthy");
        if !is_healthy || stopped.contains_key(&name) {
            continue;
        }
        let path = format!("/apis/apps/v1/namespaces/{}/{kind}s/{}", member.namespace, member.name);
        // Without a response, the masters' word stands.
        if let Ok(live) = cluster.remote.json_with(Method::GET, &path, None, ONE_ROUND).await {
            stopped.insert(name, live["spec"]["replicas"] == 0);
        }
    }
}

fn progress(revision: &Revision, stopped: &BTreeMap<String, bool>) -> Vec<String> {
    let mut lines = Vec::new();
    for workload in &revision.workloads {
        let is_stopped = workload.state == "Healthy" && stopped.get(&workload.name) == Some(&true);
        let state = if is_stopped {
            "stopped".to_owned()
        } else if workload.message.is_empty() {
            workload.state.to_lowercase()
        } else {
            workload.message.clone()
        };
        lines.push(format!("{}: {state}", workload.name));
    }
    if !lines.is_empty() && revision.workloads.iter().all(|workload| workload.state == "Healthy") {
        lines.push(format!("Checking that the workloads stay healthy for {} s.", revision.policy.stable_seconds));
    }
    lines
}
