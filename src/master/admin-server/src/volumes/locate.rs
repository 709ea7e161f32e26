//! Asks nodes whether they have a volume's directory. Which copy that is, only its identity says.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::node_volumes::{self, UNUSED};
use barque_api::{Object, Reason, StatusError};
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::{LocateRequest, Presence, VolumeLocation};
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout_at};

use super::agents::{connect, refused};

/// For one round over the agents.
const TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_NODES: usize = 64;

type Located = Result<Vec<VolumeLocation>, StatusError>;

async fn locate(nodes: &NodeStreams, node: &str, names: Vec<String>) -> Located {
    let response = connect(nodes, node).await?.locate(LocateRequest { names }).await;
    Ok(response.map_err(|status| refused(node, &status))?.into_inner().locations)
}

/// What a node has of a volume. That is unknown if it does not respond.
pub async fn on_node(nodes: &NodeStreams, node: &str, volume: &Object) -> VolumeLocation {
    let located = locate(nodes, node, vec![volume.name().to_owned()]).await;
    located.ok().and_then(|mut all| all.pop()).unwrap_or_default()
}

/// For directories without identities: whether a move has left proof that it has put the data on this target.
/// `begun_with` is the identity of the source's directory, once the move is recorded: its target was vacant then.
pub fn was_moved(source: &VolumeLocation, target: Presence, begun_with: Option<&str>) -> bool {
    match (source.presence(), target) {
        (Presence::Moved, Presence::Copy | Presence::Used) => true,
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

/// The bound volumes whose nodes are ready and have no directory for them, and the finding about nodes that did not say.
pub async fn absent(nodes: &NodeStreams, snapshot: &Snapshot) -> (BTreeSet<String>, Option<Finding>) {
    let mut volumes = BTreeMap::<String, Vec<&Object>>::new();
    for volume in snapshot.list("persistentvolumes", None).map(|record| &**record.object()) {
        let is_up = |node: &&str| snapshot.find("nodes", "", node).is_some_and(|record| is_ready(record));
        if let Some(node) =
            node_volumes::node(volume).filter(is_up).filter(|_| volume.text(&["status", "phase"]) == "Bound")
        {
            volumes.entry(node.to_owned()).or_default().push(volume);
        }
    }
    let names = |volumes: &[&Object]| volumes.iter().map(|it| it.name().to_owned()).collect::<Vec<_>>();
    let asked = volumes.iter().map(|(node, own)| (node.clone(), names(own))).collect();
    let (mut absent, mut silent) = (BTreeSet::new(), Vec::new());
    for (node, located) in ask_all(nodes, asked).await {
        match located {
            Err(error) if error.reason == Reason::NotImplemented => {}
            Err(_) => silent.push(node),
            Ok(locations) => {
                for (volume, location) in volumes[&node].iter().zip(locations) {
                    let is_new = location.presence() == Presence::Absent && volume.annotation(UNUSED).is_some();
                    if !is_new && matches!(location.presence(), Presence::Absent | Presence::Moved | Presence::Lost) {
                        absent.insert(volume.name().to_owned());
                    }
                }
            }
        }
    }
    let unchecked = (!silent.is_empty()).then(|| {
        let problem = format!("the volumes on {} were not checked: no agent responds there", abridged(silent.clone()));
        Finding::new(Area::Storage, problem, "run `barque doctor` there")
            .coded(Finding::NOT_CHECKED, Severity::Info)
            .shared_by(silent)
    });
    (absent, unchecked)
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
            // The target may be a machine that was given up long ago.
            (Absent, "", Used, None, false),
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
            assert_eq!(was_moved(&location, target, begun_with), expected, "{location:?} {target:?} {begun_with:?}");
        }
    }
}
