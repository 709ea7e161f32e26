//! The steps of restores that need no task: asking nodes for a volume, and giving it a node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::node_volumes::{self, DIRECTORY};
use barque_api::quantity::Quantity;
use barque_api::volume_dumps::LOADING;
use barque_api::volume_restore::Phase;
use barque_api::{Object, StatusError};
use barque_proto::v1::agent_volumes_client::AgentVolumesClient;
use barque_proto::v1::{LocalVolume, LocateRequest, Presence};
use barque_runtime::{DeleteOptions, DutyContext, Pass, WriteKind};
use barque_store::Snapshot;
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::nodes::NodeError;
use super::{CALL_TIMEOUT, Controller, write};
use crate::claims::{Claim, VOLUMES, check_node};
use crate::placement::{self, Decision, Machine, WAIT_MINUTES};
use crate::{loads, restores};

/// No volume has this name, so a node finds its place vacant.
const PROBE: &str = "room-for-a-restore";

/// Whether a node can take Pods. One that has just joined keeps its taints for a moment.
fn is_open(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    !taints.any(|taint| taint.key.starts_with("node.kubernetes.io/"))
        && node.spec.as_ref().is_none_or(|spec| spec.unschedulable != Some(true))
}

impl Controller<'_> {
    pub(super) async fn advance_volumes(&mut self, pass: &mut Pass<'_>, snapshot: &Snapshot, claims: &[Claim]) {
        let (mut presences, mut decisions, mut free) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for claim in claims.iter().filter(|it| it.restore().is_some_and(|restore| restore.phase == Phase::Awaiting)) {
            let Some(volume) = &claim.volume else { continue };
            let presence = self.locate(snapshot, node_volumes::node(volume).unwrap_or_default(), volume).await;
            presences.insert(&claim.repository, presence);
            if restores::is_node_gone(snapshot, volume, presence) {
                match restores::against_refilling(&self.locate_elsewhere(snapshot, claim.epoch(), volume).await) {
                    Some(wait) => drop(decisions.insert(claim.repository.clone(), wait)),
                    None => free.extend(claim.state.placement.is_some().then_some(&claim.repository)),
                }
            }
        }
        if free.is_empty() {
            self.joined = None;
        } else {
            let machines = self.machines(snapshot).await;
            self.joined.take_if(|(most, _)| machines.len() > *most);
            let (_, since) = *self.joined.get_or_insert((machines.len(), Instant::now()));
            let has_waited = since.elapsed() >= Duration::from_mins(WAIT_MINUTES);
            decisions.extend(placement::decide(claims, |it| free.contains(&it.repository), &machines, has_waited));
        }
        for claim in claims {
            let presence = presences.remove(&claim.repository).flatten();
            let decision = decisions.remove(&claim.repository).unwrap_or(Decision::Scheduler);
            let next = restores::advanced(snapshot, claims, claim, presence, decision);
            if let Err(error) = apply(pass.context, snapshot, claim, next).await {
                pass.report(&error);
            }
        }
    }

    /// `None` if the node does not say. The restore's finding then names it.
    async fn locate(&self, snapshot: &Snapshot, node: &str, volume: &Object) -> Option<Presence> {
        let call = async {
            check_node(snapshot, node)?;
            let mut agent = AgentVolumesClient::new(self.master.nodes.channel(node).await?);
            let located = agent.locate(LocateRequest { names: vec![volume.name().to_owned()] }).await?;
            Ok(located.into_inner().locations.first().ok_or(NodeError::Incomplete)?.presence())
        };
        answer(node, call).await
    }

    /// Asks the other nodes that are ready, or have not been heard of since the cluster's restore.
    async fn locate_elsewhere(
        &self,
        snapshot: &Snapshot,
        epoch: u32,
        volume: &Object,
    ) -> Vec<(String, Option<Presence>)> {
        let names = snapshot.list("nodes", None).map(|node| node.key().object.name.to_string());
        let mut nodes: BTreeSet<String> = names.filter(|node| check_node(snapshot, node).is_ok()).collect();
        nodes.extend(barque_runtime::epoch::awaited(snapshot, epoch));
        nodes.remove(node_volumes::node(volume).unwrap_or_default());
        let mut calls = Vec::new();
        for node in &nodes {
            calls.push(self.locate(snapshot, node, volume));
        }
        let found = join_all(calls).await;
        nodes.into_iter().zip(found).collect()
    }

    async fn machines(&self, snapshot: &Snapshot) -> Vec<Machine> {
        let mut calls = Vec::new();
        for record in snapshot.list("nodes", None) {
            let (Ok(node), object) = (record.typed::<Node>(), record.object_once()) else { continue };
            if is_open(&node) && check_node(snapshot, object.name()).is_ok() {
                let node = Node::clone(&node);
                calls.push(
                    async move { Some(Machine { node, room: answer(object.name(), self.room(&object)).await? }) },
                );
            }
        }
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn room(&self, node: &Object) -> Result<u64, NodeError> {
        let path = format!("{}/{PROBE}", node.annotation(DIRECTORY).unwrap_or_default().trim_end_matches('/'));
        let mut agent = AgentVolumesClient::new(self.master.nodes.channel(node.name()).await?);
        let checked =
            agent.check_target(LocalVolume { name: PROBE.to_owned(), path, ..LocalVolume::default() }).await?;
        let storage = |field: &str| {
            u64::try_from(Quantity::from_json(node.get(&["status", field, "ephemeral-storage"])?).ok()?.value()).ok()
        };
        let reserved =
            storage("capacity").zip(storage("allocatable")).map_or(0, |(all, usable)| all.saturating_sub(usable));
        Ok(checked.into_inner().available_bytes.saturating_sub(reserved))
    }
}

async fn answer<T>(node: &str, call: impl Future<Output = Result<T, NodeError>>) -> Option<T> {
    let outcome = timeout(CALL_TIMEOUT, call).await.unwrap_or(Err(NodeError::Timeout));
    outcome.inspect_err(|error| debug!(node, %error, "a restore cannot ask a node")).ok()
}

async fn apply(
    context: &DutyContext,
    snapshot: &Snapshot,
    claim: &Claim,
    next: Option<Object>,
) -> Result<(), StatusError> {
    let unmarked = claim.volume.as_deref().filter(|volume| volume.annotation(LOADING) != claim.loading());
    if let Some(volume) = next.or_else(|| unmarked.cloned()) {
        return write(context, VOLUMES, &volume, WriteKind::Update(loads::marked(claim, volume.clone()))).await;
    }
    for pod in restores::pods_to_delete(snapshot, claim) {
        let options = DeleteOptions { uid: Some(pod.uid().to_owned()), ..DeleteOptions::default() };
        write(context, "pods", &pod, WriteKind::Delete(options)).await?;
    }
    Ok(())
}
