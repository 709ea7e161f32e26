//! Where a volume's data really is. A restored cluster may not know of a move, or of its end.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::node_volumes::{self, DIRECTORY, UNUSED};
use barque_api::volume_move::Move;
use barque_api::volume_restore::Restore;
use barque_api::{Object, Reason, StatusError};
use barque_master::nodes::NodeStreams;
use barque_proto::v1::{LocateRequest, Presence, VolumeLocation};
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use barque_volume_backups::RecoveryAdvice;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout_at};

use super::agents::{connect, refused};

/// For one round over the agents.
const TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_NODES: usize = 64;
/// Volumes that get a finding each.
const MAX_FINDINGS: usize = 10;

type Located = Result<Vec<VolumeLocation>, StatusError>;

async fn locate(nodes: &NodeStreams, node: &str, names: Vec<String>) -> Located {
    let response = connect(nodes, node).await?.locate(LocateRequest { names }).await;
    Ok(response.map_err(|status| refused(node, &status))?.into_inner().locations)
}

/// What a node has of a volume. That is unknown if it does not respond, or is too old to say.
pub async fn on_node(nodes: &NodeStreams, node: &str, volume: &Object) -> VolumeLocation {
    let located = locate(nodes, node, vec![volume.name().to_owned()]).await;
    located.ok().and_then(|mut all| all.pop()).unwrap_or_default()
}

/// Whether a move's target has the data already, so that nothing may be copied over it. `begun_with` is the
/// identity of the source's directory, once the move is recorded: its target was vacant then.
pub fn has_arrived(source: &VolumeLocation, target: Presence, begun_with: Option<&str>) -> bool {
    match (source.presence(), target) {
        (Presence::Moved, Presence::Copy | Presence::Used) | (Presence::Absent, Presence::Used) => true,
        (Presence::Absent, Presence::Copy) => begun_with.is_some(),
        // Unless the volume has come back to the source since.
        (_, Presence::Used) => begun_with.is_some_and(|first| source.identity.is_empty() || source.identity == first),
        _ => false,
    }
}

async fn ask_all(nodes: &NodeStreams, asked: BTreeMap<String, Vec<String>>) -> BTreeMap<String, Located> {
    let deadline = Instant::now() + TIMEOUT;
    let mut requests: Vec<BoxFuture<'_, (String, Located)>> = Vec::new();
    for (node, names) in asked {
        let request = async move {
            let late = |_| Err(StatusError::new(Reason::Timeout, "timed out"));
            let located = timeout_at(deadline, locate(nodes, &node, names)).await.unwrap_or_else(late);
            (node, located)
        };
        requests.push(request.boxed());
    }
    all_of(requests).collect().await
}

/// Boxed, so that the compiler sees that the stream can be sent to another thread.
fn all_of(requests: Vec<BoxFuture<'_, (String, Located)>>) -> BoxStream<'_, (String, Located)> {
    futures::stream::iter(requests).buffer_unordered(CONCURRENT_NODES).boxed()
}

fn misplaced(volume: &Object, node: &str, is_deleted: bool, found_on: Option<&str>) -> Finding {
    let [namespace, claim] = ["namespace", "name"].map(|field| volume.text(&["spec", "claimRef", field]));
    let (place, remedy) = match found_on {
        Some(other) => {
            (format!(", but on {other}"), format!("run `barque volume move {claim} -n {namespace} --to {other}`"))
        }
        None if is_deleted => (
            ", which is deleted".to_owned(),
            format!("let the machine join again, or see `barque volume abandon --node {node}`"),
        ),
        None => (
            String::new(),
            "start the node that it was moved to, or mount its disk; see docs/applications/persistent-volumes.md"
                .to_owned(),
        ),
    };
    Finding::new(
        Area::Storage,
        format!("the data of claim {namespace}/{claim} is not on its node {node}{place}"),
        remedy,
    )
    .coded("VolumeMissing", Severity::Critical)
    .about(format!("{namespace}/{claim}"))
    .shared_by([node])
}

/// The bound volumes whose nodes are deleted, or ready and without their data.
pub async fn findings(nodes: &NodeStreams, snapshot: &Snapshot, advice: &RecoveryAdvice) -> Vec<Finding> {
    let (mut volumes, mut missing) = (BTreeMap::<String, Vec<&Object>>::new(), Vec::new());
    for volume in snapshot.list("persistentvolumes", None).map(|record| &**record.object()) {
        let is_settled =
            volume.text(&["status", "phase"]) == "Bound" && !volume.is_terminating() && Move::of(volume).is_none();
        // Its restore is a finding of its own.
        let is_settled = is_settled && !Restore::of(volume).is_some_and(|restore| restore.phase.holds_pods());
        let Some(node) = node_volumes::node(volume).filter(|_| is_settled) else { continue };
        match snapshot.find("nodes", "", node) {
            Some(record) if is_ready(record) => volumes.entry(node.to_owned()).or_default().push(volume),
            None if Restore::of(volume).is_none() => {
                let absent = VolumeLocation { presence: Presence::Absent.into(), identity: String::new() };
                missing.push((volume, node.to_owned(), absent));
            }
            _ => {}
        }
    }
    let names = |volumes: &[&Object]| volumes.iter().map(|it| it.name().to_owned()).collect::<Vec<_>>();
    let asked = volumes.iter().map(|(node, own)| (node.clone(), names(own))).collect();
    let mut silent = Vec::new();
    for (node, located) in ask_all(nodes, asked).await {
        match located {
            Err(error) if error.reason == Reason::NotImplemented => {}
            Err(_) => silent.push(node),
            Ok(locations) => {
                for (volume, location) in volumes[&node].iter().zip(locations) {
                    let is_new = location.presence() == Presence::Absent && volume.annotation(UNUSED).is_some();
                    if !is_new && matches!(location.presence(), Presence::Absent | Presence::Moved | Presence::Lost) {
                        missing.push((*volume, node.clone(), location));
                    }
                }
            }
        }
    }
    let mut found = Vec::new();
    if !silent.is_empty() {
        let problem = format!("the volumes on {} were not checked: no agent responds there", abridged(silent.clone()));
        found.push(
            Finding::new(Area::Storage, problem, "run `barque doctor` there")
                .coded(Finding::NOT_CHECKED, Severity::Info)
                .shared_by(silent),
        );
    }
    if missing.len() > MAX_FINDINGS {
        let problem = format!("{} more volumes are not on their nodes", missing.len() - MAX_FINDINGS);
        let claim = |volume: &Object| ["namespace", "name"].map(|it| volume.text(&["spec", "claimRef", it])).join("/");
        let rest = missing.drain(MAX_FINDINGS..).map(|(volume, ..)| claim(volume));
        let finding = Finding::new(Area::Storage, problem, "see `barque volume list`");
        found.push(finding.coded("VolumeMissing", Severity::Critical).shared_by(rest));
    }
    if !missing.is_empty() {
        let wanted: Vec<String> = missing.iter().map(|(volume, ..)| volume.name().to_owned()).collect();
        let others =
            snapshot.list("nodes", None).filter(|it| is_ready(it) && it.object().annotation(DIRECTORY).is_some());
        let asked = others.map(|it| (it.key().object.name.to_string(), wanted.clone())).collect();
        let everywhere = ask_all(nodes, asked).await;
        for (index, (volume, node, source)) in missing.iter().enumerate() {
            let has_it = |located: &Located| {
                let location = located.as_ref().ok().and_then(|all| all.get(index));
                location.is_some_and(|it| has_arrived(source, it.presence(), None))
            };
            let other = everywhere.iter().find(|(_, located)| has_it(located));
            let is_deleted = snapshot.find("nodes", "", node).is_none();
            let mut finding = misplaced(volume, node, is_deleted, other.map(|(name, _)| name.as_str()));
            if is_deleted && other.is_none() {
                advice.add_to(&mut finding);
            }
            found.push(finding);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use Presence::{Absent, Copy, Lost, Moved, Unknown, Used};

    use super::*;

    #[test]
    fn only_what_a_move_has_completed_counts_as_arrived() {
        for (source, identity, target, begun_with, expected) in [
            // The backup is from before the move.
            (Moved, "", Used, None, true),
            (Moved, "", Copy, None, true),
            (Absent, "", Used, None, true),
            // A cancelled move's copy is stale, and a lost disk may come back.
            (Absent, "", Copy, None, false),
            (Lost, "", Used, None, false),
            (Used, "1", Used, None, false),
            // It is from the middle of the move, whose source was not deleted, or is down.
            (Used, "1", Used, Some("1"), true),
            (Unknown, "", Used, Some("1"), true),
            (Used, "2", Used, Some("1"), false),
            // An earlier attempt, or somebody's directory.
            (Used, "1", Copy, Some("1"), false),
            (Moved, "", Unknown, Some("1"), false),
        ] {
            let location = VolumeLocation { presence: source.into(), identity: identity.to_owned() };
            assert_eq!(has_arrived(&location, target, begun_with), expected, "{location:?} {target:?} {begun_with:?}");
        }
    }
}
