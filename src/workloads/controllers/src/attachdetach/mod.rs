//! Attach and detach: makes a `VolumeAttachment` for each CSI volume that Pods
//! on a node need, tells the node which volumes are attached, and deletes the
//! attachment when nobody needs it there any more. The external attacher of
//! the driver does the work.
//!
//! Source: `pkg/controller/volume/attachdetach`. A kubelet mounts only what
//! `status.volumesAttached` of its node lists, and says in
//! `status.volumesInUse` what it may have mounted. So a volume leaves the first
//! list, under a version of the node whose second list lacks it, before its
//! attachment is deleted.

mod needs;
mod pass;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_runtime::{Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext};
use parking_lot::Mutex;

use crate::indexes::Indexes;
use crate::pods;

use needs::Needs;
use pass::Pass;

const NODES: &str = "nodes";
const PODS: &str = "pods";
const DRIVERS: &str = "csidrivers.storage.k8s.io";
/// Storage name of `VolumeAttachment`s.
pub const ATTACHMENTS: &str = "volumeattachments.storage.k8s.io";
/// Annotation of a node whose kubelet leaves attaching to this controller.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// See the module's documentation.
pub struct AttachDetachController {
    indexes: Arc<Indexes>,
    /// By node. Only a cache: a new leader waits and tells anew.
    memory: Mutex<HashMap<Arc<str>, Memory>>,
}

/// What a leader remembers about the attachments to a node.
#[derive(Default)]
struct Memory {
    /// Since when nobody has needed those that may still be mounted, on the
    /// controller's own clock.
    unneeded: HashMap<String, Duration>,
    /// The last failure that was told.
    told: HashMap<String, String>,
}

impl AttachDetachController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes, memory: Mutex::default() }
    }
}

impl Controller for AttachDetachController {
    fn name(&self) -> &'static str {
        "attachdetach"
    }

    fn source(&self) -> EventSource {
        EventSource("attachdetach-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[NODES, PODS, ATTACHMENTS, DRIVERS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[NODES, ATTACHMENTS]
    }

    /// Two nodes must not be given the same volume.
    fn concurrency(&self) -> usize {
        1
    }

    /// Keys are names of nodes.
    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        let node = match &*key.resource {
            NODES => return vec![key.object.clone()],
            DRIVERS => return snapshot.list(NODES, None).map(|node| node.key().object.clone()).collect(),
            PODS => pods::with_claims(&event.record).map(|pod| pods::node_name(&pod).to_owned()).unwrap_or_default(),
            _ => event.record.object().text(&["spec", "nodeName"]).to_owned(),
        };
        if node.is_empty() { Vec::new() } else { vec![ObjectName::new("", node)] }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let before = self.memory.lock().remove(&key.name).unwrap_or_default();
        let node = context.snapshot.find(NODES, "", &key.name);
        // What `object` decodes is kept, so it is asked only of nodes that have to do with volumes.
        let Ok(typed) = node.map(|node| node.typed::<Node>()).transpose() else { return Reconcile::done() };
        let is_managed = |node: &Node| node.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(MANAGED));
        if typed.as_deref().is_some_and(|node| !is_managed(node)) {
            return Reconcile::done();
        }
        let pods = self.indexes.pods_with_claims_on(context, &key.name);
        let attachments = self.indexes.attachments_to(context, &key.name);
        let reported = typed.as_deref().and_then(|node| node.status.as_ref()?.volumes_attached.as_ref());
        if pods.is_empty() && attachments.is_empty() && reported.is_none_or(Vec::is_empty) {
            return Reconcile::done();
        }
        let needs = node.map_or_else(Needs::default, |node| Needs::of(&context.snapshot, node.object(), &pods));
        let pass = Pass { context, indexes: &self.indexes, node, attachments: &attachments, needs: &needs, before };
        let (reconcile, after) = pass.run();
        if !after.unneeded.is_empty() || !after.told.is_empty() {
            self.memory.lock().insert(Arc::clone(&key.name), after);
        }
        reconcile
    }
}

#[cfg(test)]
mod tests;
