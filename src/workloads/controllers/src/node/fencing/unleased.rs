//! Releases the opted-in Pods that were bound to a node after its last renewal. They are in no lease, so they
//! cannot have started, and the write that marks them as fenced keeps a late renewal from covering them.

use std::time::Duration;

use barque_api::fencing::{WATCHDOG_CONDITION, opts_in};
use barque_api::k8s_openapi::api::apps::v1::ControllerRevision;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec};
use barque_api::tolerations::tolerates;
use barque_api::volume_properties::{NodeStorage, fenced_data};
use barque_model::backoff::Backoff;
use barque_runtime::epoch::Standing;
use barque_runtime::fencing::{self, Facts, LEASES, Lease, PodRef, Step};
use barque_runtime::{Loop, LoopError, Pass, Picture, Snapshot, twins};

use super::fenced_pods::attachments_to_release;
use super::{Fencing, LeaseWrite, RETRY, commit};
use crate::indexes::Typed;
use crate::node::replacement::template;
use crate::node::{NODES, all_nodes, condition, node_taints, ready};
use crate::owners::controller_of;

/// Between two passes, while a node that fences is not ready or Nodes keep changing.
const PERIOD: Duration = Duration::from_secs(1);

/// The template that a Pod was created from.
fn origin(pod: &Pod, snapshot: &Snapshot) -> Option<PodTemplateSpec> {
    if controller_of(&pod.metadata)?.kind != "StatefulSet" {
        return template(pod, snapshot);
    }
    let name = pod.metadata.labels.as_ref()?.get("controller-revision-hash")?;
    let revision = snapshot.find("controllerrevisions.apps", pod.metadata.namespace.as_deref()?, name)?;
    let revision = revision.typed::<ControllerRevision>().ok()?;
    serde_json::from_value(revision.data.as_ref()?.0.get("spec")?.get("template")?.clone()).ok()
}

/// An agent takes a Pod out of its lease when it finds a host path on its own disk, and reports that only afterwards.
fn may_have_left_lease(pod: &Pod, node: &Node, snapshot: &Snapshot) -> bool {
    let Some(storage) = NodeStorage::of(node) else { return false };
    let volumes = twins::volumes(snapshot, pod);
    let paths = fenced_data(pod, volumes.iter().map(|(claim, volume)| (*claim, &**volume)));
    paths.into_iter().any(|path| !storage.data.contains_key(path))
}

/// Whether a Pod starts only under a lease, and its replacement would go to another node.
fn needs_lease_and_can_leave(pod: &Pod, node: &Node, snapshot: &Snapshot) -> bool {
    let tolerations = || pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    let mut repelling = node_taints(node).iter().filter(|taint| taint.effect == "NoSchedule");
    // Its node may not have heard of an annotation that was added later.
    let was_created_so = |template: PodTemplateSpec| {
        opts_in(template.metadata.as_ref().and_then(|metadata| metadata.annotations.as_ref()))
            && template.spec.is_some_and(|spec| spec.node_name.is_none_or(|name| name.is_empty()))
    };
    opts_in(pod.metadata.annotations.as_ref())
        && pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending")
        && twins::tie(snapshot, pod).is_none()
        && !may_have_left_lease(pod, node, snapshot)
        && repelling.any(|taint| !tolerations().any(|toleration| tolerates(toleration, taint)))
        && origin(pod, snapshot).is_some_and(was_created_so)
}

impl Fencing {
    /// `None` while all nodes that fence are ready.
    pub(super) fn plan_unleased(&self, picture: &Picture, epoch: u32) -> Option<Vec<LeaseWrite>> {
        let (well, mut failed): (Vec<_>, Vec<_>) =
            all_nodes(picture).into_iter().partition(|it| ready(&it.value) == "True");
        // Other agents ignore the annotation.
        failed.retain(|node| condition(&node.value, WATCHDOG_CONDITION).is_some());
        // A backup does not know of the leases that were granted after it.
        failed.retain(|node| Standing::of(&node.record, epoch) == Standing::Settled);
        let writes =
            failed.iter().filter(|_| !well.is_empty()).filter_map(|node| self.unleased_on(picture, node, epoch));
        (!failed.is_empty()).then(|| writes.collect())
    }

    fn unleased_on(&self, picture: &Picture, node: &Typed<Node>, epoch: u32) -> Option<LeaseWrite> {
        let name = &node.record.key().object.name;
        let mut pods = self.indexes.pods_on(picture, name);
        pods.retain(|pod| needs_lease_and_can_leave(&pod.value, &node.value, picture));
        let pods: Vec<PodRef> = pods.iter().map(|pod| PodRef::of(&pod.record)).collect();
        let record = picture.find(LEASES, "", name);
        let current = match record {
            Some(record) => Some(Lease::of(record)?),
            None => None,
        };
        let facts = Facts::read(picture, name, epoch, current.iter().flat_map(|lease| lease.pods()).chain(&pods));
        let (mut next, released) = fencing::release_unleased(current.as_deref(), &facts, &pods)?;
        next.fenced_attachments = attachments_to_release(picture, &self.indexes, name, &next);
        let revision = record.map(|record| record.revision());
        Some(LeaseWrite { node: name.clone(), revision, step: Step::Release(next), pods: released })
    }
}

/// See the module's documentation.
pub(super) struct Unleased<'a>(pub &'a Fencing);

impl Loop for Unleased<'_> {
    const NAME: &'static str = "fencing-unleased";
    const WATCHES: &'static [&'static str] = &[NODES];
    const REST: Duration = PERIOD;
    const BACKOFF: Backoff = RETRY;

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        let epoch = (self.0.options.epoch_of)(context.token.term());
        let Some(writes) = self.0.plan_unleased(&Picture::of(context.store.view()), epoch) else { return Ok(()) };
        pass.again_after(PERIOD);
        for write in &writes {
            commit(context, write).await?;
        }
        Ok(())
    }
}
