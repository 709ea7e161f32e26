//! Volumes, claims and classes of volume attributes stay while they are in use:
//! the controllers `pvc-protection`, `pv-protection` and `vac-protection` hold a
//! finalizer on them and let go when nobody uses them any more.

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_runtime::{
    Controller, Event, EventKind, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Record, WriteKind,
};
use serde_json::{Value, json};

use crate::indexes::Indexes;
use crate::{patch, pods};

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";
const CLASSES: &str = "volumeattributesclasses.storage.k8s.io";
const PODS: &str = "pods";
const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";
const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";
const CLASS_FINALIZER: &str = "kubernetes.io/vac-protection";

/// Adds or removes a finalizer under the version that was looked at; nothing
/// if it is as it should be.
fn hold(resource: &'static str, record: &Record, finalizer: &str, held: bool) -> Reconcile {
    let mut finalizers: Vec<String> = record.object().finalizers().into_iter().map(ToOwned::to_owned).collect();
    if finalizers.iter().any(|other| other == finalizer) == held {
        return Reconcile::done();
    }
    if held {
        finalizers.push(finalizer.to_owned());
    } else {
        finalizers.retain(|other| other != finalizer);
    }
    let finalizers = if finalizers.is_empty() { Value::Null } else { json!(finalizers) };
    let patch = json!({"metadata": {
        "uid": record.uid(), "resourceVersion": record.revision().to_string(), "finalizers": finalizers,
    }});
    Reconcile::write(patch::write_to(resource, record, WriteKind::Patch(patch)))
}

/// Names of the claims that a Pod uses.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |volume| match &volume.persistent_volume_claim {
        Some(claim) => Some(claim.claim_name.clone()),
        None => volume
            .ephemeral
            .as_ref()
            .map(|_| format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name)),
    })
}

/// Whether a node may be using what a Pod refers to.
fn is_live(pod: &Pod) -> bool {
    !pods::node_name(pod).is_empty() && !pods::is_terminal(pod)
}

/// Protects claims that Pods use.
pub struct ClaimProtection {
    indexes: Arc<Indexes>,
}

impl ClaimProtection {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

impl Controller for ClaimProtection {
    fn name(&self) -> &'static str {
        "persistentvolumeclaim-protection"
    }

    fn source(&self) -> EventSource {
        EventSource("pvc-protection-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CLAIMS, PODS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[CLAIMS]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == CLAIMS {
            return vec![key.object.clone()];
        }
        let Some(pod) = pods::with_claims(&event.record) else { return Vec::new() };
        if event.kind != EventKind::Deleted && is_live(&pod) {
            return Vec::new();
        }
        claims_of(&pod).map(|name| ObjectName::new(Arc::clone(&key.object.namespace), name)).collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(CLAIMS, &key.namespace, &key.name) else { return Reconcile::done() };
        if !record.object().is_terminating() {
            return hold(CLAIMS, record, CLAIM_FINALIZER, true);
        }
        if !record.object().finalizers().contains(&CLAIM_FINALIZER) {
            return Reconcile::done();
        }
        let used = self.indexes.pods_with_claim(context, key).iter().any(|pod| is_live(&pod.value));
        hold(CLAIMS, record, CLAIM_FINALIZER, used)
    }
}

/// Protects volumes that claims are bound to.
pub struct VolumeProtection;

impl Controller for VolumeProtection {
    fn name(&self) -> &'static str {
        "persistentvolume-protection"
    }

    fn source(&self) -> EventSource {
        EventSource("pv-protection-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[VOLUMES]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        vec![event.record.key().object.clone()]
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(VOLUMES, "", &key.name) else { return Reconcile::done() };
        let volume = record.object();
        let held = !volume.is_terminating() || volume.text(&["status", "phase"]) == "Bound";
        if volume.is_terminating() && held {
            return Reconcile::done();
        }
        hold(VOLUMES, record, VOLUME_FINALIZER, held)
    }
}

/// Protects the VolumeAttributesClasses that claims and volumes name.
pub struct ClassProtection;

/// The VolumeAttributesClasses that a claim or a volume has, wants or is about
/// to get.
fn classes_of(object: &Object) -> Vec<&str> {
    let paths: [&[&str]; 3] = [
        &["spec", "volumeAttributesClassName"],
        &["status", "currentVolumeAttributesClassName"],
        &["status", "modifyVolumeStatus", "targetVolumeAttributesClassName"],
    ];
    paths.into_iter().map(|path| object.text(path)).filter(|name| !name.is_empty()).collect()
}

impl Controller for ClassProtection {
    fn name(&self) -> &'static str {
        "volumeattributesclass-protection"
    }

    fn source(&self) -> EventSource {
        EventSource("vac-protection-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CLASSES, CLAIMS, VOLUMES]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == CLASSES {
            return vec![key.object.clone()];
        }
        // Only a class that is to go waits for its users.
        let waits = |name: &&str| snapshot.find(CLASSES, "", name).is_some_and(|class| class.object().is_terminating());
        let versions = event.previous.iter().chain([&event.record]);
        let names = versions.flat_map(|record| classes_of(record.object()));
        names.filter(waits).map(|name| ObjectName::new("", name)).collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(CLASSES, "", &key.name) else { return Reconcile::done() };
        if !record.object().is_terminating() {
            return hold(CLASSES, record, CLASS_FINALIZER, true);
        }
        let mut users = [CLAIMS, VOLUMES].into_iter().flat_map(|kind| context.snapshot.list(kind, None));
        if users.any(|user| classes_of(user.object()).contains(&&*key.name)) {
            return Reconcile::done();
        }
        hold(CLASSES, record, CLASS_FINALIZER, false)
    }
}

#[cfg(test)]
mod tests {
    use barque_runtime::DeleteOptions;

    use super::*;
    use crate::testing::Cluster;

    #[test]
    fn a_claim_goes_when_its_last_pod_has_ended() {
        let mut cluster = Cluster::with(|indexes| vec![Arc::new(ClaimProtection::new(Arc::clone(indexes))) as _]);
        cluster.create(CLAIMS, json!({"metadata": {"name": "c", "namespace": "default"}}));
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
        cluster.create(
            PODS,
            json!({"metadata": {"name": "p", "namespace": "default"}, "spec": {"nodeName": "n", "volumes": volumes}}),
        );
        cluster.settle();
        assert_eq!(cluster.object(CLAIMS, "default", "c").unwrap().finalizers(), [CLAIM_FINALIZER]);
        cluster.delete(CLAIMS, "default", "c", DeleteOptions::default());
        cluster.settle();
        assert!(cluster.object(CLAIMS, "default", "c").unwrap().is_terminating());
        cluster.patch_status(PODS, "default", "p", json!({"phase": "Succeeded"}));
        cluster.settle();
        assert!(cluster.object(CLAIMS, "default", "c").is_none());
    }

    #[test]
    fn a_class_of_attributes_goes_when_no_claim_and_no_volume_has_it() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ClassProtection) as _]);
        cluster.create(CLASSES, json!({"metadata": {"name": "fast"}, "driverName": "d"}));
        let spec = json!({"volumeAttributesClassName": "fast"});
        cluster.create(VOLUMES, json!({"metadata": {"name": "v"}, "spec": spec}));
        cluster.create(CLAIMS, json!({"metadata": {"name": "c", "namespace": "default"}, "spec": spec}));
        cluster.settle();
        cluster.delete(CLASSES, "", "fast", DeleteOptions::default());
        cluster.delete(VOLUMES, "", "v", DeleteOptions::default());
        cluster.settle();
        assert_eq!(cluster.object(CLASSES, "", "fast").unwrap().finalizers(), [CLASS_FINALIZER]);
        cluster.patch(CLAIMS, "default", "c", json!({"spec": {"volumeAttributesClassName": "slow"}}));
        cluster.settle();
        assert!(cluster.object(CLASSES, "", "fast").is_none());
    }

    #[test]
    fn a_volume_goes_when_no_claim_is_bound_to_it() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(VolumeProtection) as _]);
        cluster.create(VOLUMES, json!({"metadata": {"name": "v"}, "status": {"phase": "Bound"}}));
        cluster.settle();
        cluster.delete(VOLUMES, "", "v", DeleteOptions::default());
        cluster.settle();
        assert!(cluster.object(VOLUMES, "", "v").is_some());
        cluster.patch_status(VOLUMES, "", "v", json!({"phase": "Released"}));
        cluster.settle();
        assert!(cluster.object(VOLUMES, "", "v").is_none());
    }
}
