//! Claims for volumes that live as long as their Pod: each `ephemeral` volume
//! has a claim that the Pod owns.
//!
//! Source: `pkg/controller/volume/ephemeral`.

use std::sync::Arc;

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_runtime::{
    Controller, Event, EventKind, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext,
};
use serde_json::{Value, json};

use crate::{patch, pods};

const PODS: &str = "pods";
const CLAIMS: &str = "persistentvolumeclaims";

/// See the module's documentation.
pub struct EphemeralVolumeController;

/// The ephemeral volumes of a Pod: the name of their claim, and its template.
fn claims(pod: &Object) -> impl Iterator<Item = (String, &str, &Value)> {
    pod.at("spec").list("volumes").iter().filter_map(move |volume| {
        let template = volume.given("ephemeral")?.at("volumeClaimTemplate");
        let name = volume.text("name");
        Some((format!("{}-{name}", pod.name()), name, template))
    })
}

impl Controller for EphemeralVolumeController {
    fn name(&self) -> &'static str {
        "ephemeral-volume"
    }

    fn source(&self) -> EventSource {
        EventSource("ephemeral_volume")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[PODS, CLAIMS]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == PODS {
            let pod = pods::with_claims(&event.record).filter(|_| event.kind != EventKind::Deleted);
            let volumes = pod.iter().flat_map(|pod| pod.spec.iter()).flat_map(|spec| spec.volumes.iter().flatten());
            let concerned = volumes.into_iter().any(|volume| volume.ephemeral.is_some());
            return concerned.then(|| key.object.clone()).into_iter().collect();
        }
        // Somebody has deleted the claim of a Pod that goes on.
        let owner =
            event.record.object().controller().filter(|owner| event.kind == EventKind::Deleted && owner.kind == "Pod");
        owner.map(|owner| ObjectName::new(Arc::clone(&key.object.namespace), owner.name)).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(PODS, &key.namespace, &key.name) else { return Reconcile::done() };
        let pod = record.object();
        if pod.is_terminating() {
            return Reconcile::done();
        }
        let mut reconcile = Reconcile::done();
        for (name, volume, template) in claims(pod) {
            if let Some(claim) = context.snapshot.find(CLAIMS, &key.namespace, &name) {
                if claim.object().controller().is_none_or(|owner| owner.uid != pod.uid()) {
                    let text = format!(
                        "ephemeral volume {volume}: PVC {0}/{name} was not created for pod {0}/{1} (pod is not owner)",
                        key.namespace, key.name
                    );
                    reconcile.events.push(patch::note(PODS, record, EventType::Warning, "FailedBinding", text));
                    break;
                }
                continue;
            }
            let metadata = template.at("metadata");
            let claim = json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {
                    "name": name, "namespace": &*key.namespace,
                    "labels": metadata.map("labels"), "annotations": metadata.map("annotations"),
                    "ownerReferences": [{
                        "apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid(),
                        "controller": true, "blockOwnerDeletion": true,
                    }],
                },
                "spec": template.at("spec"),
            });
            reconcile.writes.push(patch::create(CLAIMS, Object::from_value(claim).unwrap_or_default()));
        }
        reconcile
    }
}

#[cfg(test)]
mod tests {
    use barque_runtime::DeleteOptions;

    use super::*;
    use crate::testing::Cluster;

    #[test]
    fn each_ephemeral_volume_has_a_claim_of_its_pod() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(EphemeralVolumeController) as _]);
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"storageClassName": "x"}});
        let volumes =
            json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": template}}, {"name": "e", "emptyDir": {}}]);
        let pod = json!({"metadata": {"name": "p", "namespace": "default"}, "spec": {"volumes": volumes}});
        cluster.create(PODS, pod);
        cluster.settle();
        let claim = cluster.object(CLAIMS, "default", "p-v").unwrap();
        let pod = cluster.object(PODS, "default", "p").unwrap();
        assert_eq!(claim.controller().unwrap().uid, pod.uid());
        assert_eq!((claim.label("a"), claim.text(&["spec", "storageClassName"])), (Some("b"), "x"));
        assert_eq!(cluster.objects(CLAIMS).len(), 1);
        cluster.delete(CLAIMS, "default", "p-v", DeleteOptions::default());
        cluster.settle();
        assert!(cluster.object(CLAIMS, "default", "p-v").is_some(), "made anew");
    }

    #[test]
    fn a_claim_of_somebody_else_is_left_alone() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(EphemeralVolumeController) as _]);
        cluster.create(CLAIMS, json!({"metadata": {"name": "p-v", "namespace": "default"}}));
        let volumes = json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]);
        let pod = json!({"metadata": {"name": "p", "namespace": "default"}, "spec": {"volumes": volumes}});
        cluster.create(PODS, pod);
        cluster.settle();
        let text =
            "FailedBinding: ephemeral volume v: PVC default/p-v was not created for pod default/p (pod is not owner)";
        assert_eq!(cluster.told(), [text]);
    }
}
