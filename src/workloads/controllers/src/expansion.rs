//! Tells who waits for a larger volume that somebody else has to enlarge it.
//!
//! Rules and texts are those of upstream's `pkg/controller/volume/expand`,
//! without the drivers that are built into it. Volumes on nodes grow by
//! themselves; see [`crate::node_volumes`].

use barque_api::Object;
use barque_api::quantity::Quantity;
use barque_api::{nfs_volumes, node_volumes, rbd};
use barque_runtime::{Controller, Event, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext};

use crate::binder::{CLAIMS, VOLUMES};
use crate::patch;

/// See the module's documentation.
pub struct ExpansionController;

fn amount(object: &Object, path: &[&str]) -> Option<Quantity> {
    Quantity::from_json(object.get(path)?).ok()
}

/// What a claim asks for.
fn wanted(claim: &Object) -> Option<Quantity> {
    amount(claim, &["spec", "resources", "requests", "storage"])
}

impl Controller for ExpansionController {
    fn name(&self) -> &'static str {
        "persistentvolume-expander"
    }

    fn source(&self) -> EventSource {
        EventSource("volume_expand")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CLAIMS]
    }

    /// A claim is told once for each time that it asks for more, not with every
    /// change that its resizer makes.
    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        let now = wanted(event.record.object());
        let grows = event.previous.as_ref().is_none_or(|previous| wanted(previous.object()) < now);
        grows.then(|| event.record.key().object.clone()).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(CLAIMS, &key.namespace, &key.name) else { return Reconcile::done() };
        let claim = record.object();
        let waits = claim.text(&["status", "phase"]) == "Bound"
            && wanted(claim) > amount(claim, &["status", "capacity", "storage"]);
        let volume = context.snapshot.find(VOLUMES, "", claim.text(&["spec", "volumeName"]));
        let is_foreign = volume.is_some_and(|volume| {
            let volume = volume.object();
            volume.text(&["spec", "claimRef", "uid"]) == record.uid()
                && node_volumes::node(volume).is_none()
                && !nfs_volumes::is_provisioned(volume)
                && !rbd::is_provisioned(volume)
        });
        if !waits || !is_foreign {
            return Reconcile::done();
        }
        let text = "waiting for an external controller to expand this PVC";
        let note = patch::note(CLAIMS, record, EventType::Normal, "ExternalExpanding", text);
        Reconcile { events: vec![note], ..Reconcile::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::Cluster;
    use serde_json::{Value, json};

    /// A claim that is bound to a volume of 1 GiB.
    fn cluster(annotations: Value) -> Cluster {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ExpansionController) as _]);
        let size = json!({"storage": "1Gi"});
        let spec = json!({"volumeName": "v", "resources": {"requests": size}});
        let status = json!({"phase": "Bound", "capacity": size});
        let metadata = json!({"name": "data", "namespace": "default"});
        cluster.create(CLAIMS, json!({"metadata": metadata, "spec": spec, "status": status}));
        let uid = cluster.object(CLAIMS, "default", "data").unwrap().uid().to_owned();
        let metadata = json!({"name": "v", "annotations": annotations});
        cluster.create(VOLUMES, json!({"metadata": metadata, "spec": {"claimRef": {"uid": uid}}}));
        cluster.settle();
        cluster
    }

    fn ask(cluster: &mut Cluster, size: &str) {
        let requests = json!({"storage": size});
        cluster.patch(CLAIMS, "default", "data", json!({"spec": {"resources": {"requests": requests}}}));
        cluster.settle();
    }

    #[test]
    fn who_asks_for_more_hears_who_has_to_act() {
        let mut cluster = cluster(json!({}));
        assert!(cluster.told().is_empty());
        ask(&mut cluster, "2Gi");
        let text = "ExternalExpanding: waiting for an external controller to expand this PVC";
        assert_eq!(cluster.told(), [text]);
        cluster.patch(CLAIMS, "default", "data", json!({"metadata": {"labels": {"a": "b"}}}));
        cluster.patch_status(CLAIMS, "default", "data", json!({"capacity": {"storage": "2Gi"}}));
        cluster.settle();
        assert_eq!(cluster.told(), [text]);
        ask(&mut cluster, "3Gi");
        assert_eq!(cluster.told(), [text; 2]);
        assert_eq!(cluster.writes(), 0);
    }

    #[test]
    fn volumes_on_nodes_need_nobody_else() {
        let mut cluster = cluster(json!({node_volumes::NODE: "n1"}));
        ask(&mut cluster, "2Gi");
        assert!(cluster.told().is_empty());
    }
}
