//! The volume binder: brings PersistentVolumes and the claims that they
//! satisfy together, and says what becomes of a volume whose claim is gone.
//!
//! Rules and texts are those of upstream's `pkg/controller/volume/persistentvolume`.
//! Volumes are made by people or by provisioners of their own; what needs a
//! provisioner is left to the one that its class names.

mod claims;
mod fit;
mod volumes;

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_runtime::{
    Controller, Event, EventNote, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext, Snapshot,
    Write, WriteKind,
};
use serde_json::{Value, json};

use crate::indexes::{Indexes, Typed, decode};
use crate::protection::claims_of;
use crate::{patch, pods};

/// The storage name of PersistentVolumeClaims.
pub const CLAIMS: &str = "persistentvolumeclaims";
/// The storage name of PersistentVolumes.
pub const VOLUMES: &str = "persistentvolumes";
/// The storage name of StorageClasses.
pub const CLASSES: &str = "storageclasses.storage.k8s.io";
/// Annotation of a claim: its binding is complete.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Annotation: who set the reference to the other side was this controller.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// Annotation of a claim whose Pod has been given a node.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a volume: who made it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Annotations of a claim: who is to make its volume.
const PROVISIONER: [&str; 2] =
    ["volume.beta.kubernetes.io/storage-provisioner", "volume.kubernetes.io/storage-provisioner"];
/// The provisioner of classes of which all volumes are made by people.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// Annotation: the class, from before there was a field.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// Annotation of the class of claims that name none.
pub const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// See the module's documentation.
pub struct VolumeBinder {
    indexes: Arc<Indexes>,
}

impl VolumeBinder {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }

    /// The claims that a change of a volume concerns: the one it refers to, the
    /// one it did before, and those that wait for one like it if it is free.
    fn interested(&self, event: &Event, picture: &Picture) -> Vec<ObjectName> {
        let claim_of = |record: &Arc<barque_runtime::Record>| {
            let volume = decode::<PersistentVolume>(Arc::clone(record))?;
            reference(&volume).map(name_of)
        };
        let (now, before) = (claim_of(&event.record), event.previous.as_ref().and_then(claim_of));
        let mut claims = if now.is_some() { Vec::new() } else { self.indexes.open_claims(picture) };
        claims.extend(now.into_iter().chain(before));
        claims
    }
}

impl Controller for VolumeBinder {
    fn name(&self) -> &'static str {
        "persistentvolume-binder"
    }

    fn source(&self) -> EventSource {
        EventSource("persistentvolume-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CLAIMS, VOLUMES, CLASSES, "pods"]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[CLAIMS, VOLUMES, CLASSES]
    }

    /// Two claims must not be given the same volume.
    fn concurrency(&self) -> usize {
        1
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        match &*key.resource {
            CLAIMS => {
                let mut keys = vec![key.object.clone()];
                let volumes = self.indexes.volumes_for(snapshot, Some(&key.object));
                keys.extend(volumes.iter().map(|volume| volume.record.key().object.clone()));
                keys
            }
            VOLUMES => {
                let mut keys = vec![key.object.clone()];
                keys.extend(self.interested(event, snapshot));
                keys
            }
            "pods" => claims_of_unscheduled(event),
            _ => self.indexes.open_claims(snapshot),
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        if key.namespace.is_empty() {
            let volume = context.snapshot.find(VOLUMES, "", &key.name);
            let volume = volume.and_then(|record| decode::<PersistentVolume>(Arc::clone(record)));
            return volume.map_or_else(Reconcile::done, |volume| volumes::reconcile(context, &volume));
        }
        let claim = context.snapshot.find(CLAIMS, &key.namespace, &key.name);
        let claim = claim.and_then(|record| decode::<PersistentVolumeClaim>(Arc::clone(record)));
        claim.map_or_else(Reconcile::done, |claim| claims::reconcile(context, &self.indexes, &claim))
    }
}

/// The claims of a Pod that has no node: they may have to say that they wait for it.
fn claims_of_unscheduled(event: &Event) -> Vec<ObjectName> {
    let Some(pod) = pods::with_claims(&event.record) else { return Vec::new() };
    if !pods::node_name(&pod).is_empty() {
        return Vec::new();
    }
    let namespace = &event.record.key().object.namespace;
    claims_of(&pod).map(|claim| ObjectName::new(Arc::clone(namespace), claim)).collect()
}

pub type Claim = Typed<PersistentVolumeClaim>;
type Volume = Typed<PersistentVolume>;

/// The claim that a volume refers to.
fn reference(volume: &Volume) -> Option<&ObjectReference> {
    volume.value.spec.as_ref()?.claim_ref.as_ref()
}

/// The name of the claim that a volume's reference is to.
pub fn name_of(reference: &ObjectReference) -> ObjectName {
    let (namespace, name) = (reference.namespace.as_deref(), reference.name.as_deref());
    ObjectName::new(namespace.unwrap_or_default(), name.unwrap_or_default())
}

/// Whether a reference names a claim, whichever one of that name.
fn names(reference: &ObjectReference, claim: &ObjectName) -> bool {
    reference.namespace.as_deref() == Some(&*claim.namespace) && reference.name.as_deref() == Some(&*claim.name)
}

/// Whether a volume refers to exactly this claim, or to any one of its name.
fn is_for(volume: &Volume, claim: &Claim) -> bool {
    reference(volume).is_some_and(|other| {
        let uid = other.uid.as_deref().unwrap_or_default();
        names(other, &claim.record.key().object) && (uid.is_empty() || uid == claim.record.uid())
    })
}

/// The class of a claim; `None` if it names none.
pub fn class_of_claim(claim: &Claim) -> Option<&str> {
    let annotated = claim.record.object().annotation(CLASS_ANNOTATION);
    annotated.or(claim.value.spec.as_ref()?.storage_class_name.as_deref())
}

fn class_of_volume(volume: &Volume) -> &str {
    let annotated = volume.record.object().annotation(CLASS_ANNOTATION);
    let spec = volume.value.spec.as_ref();
    annotated.or(spec.and_then(|spec| spec.storage_class_name.as_deref())).unwrap_or_default()
}

pub fn class(snapshot: &Snapshot, name: &str) -> Option<Typed<StorageClass>> {
    decode::<StorageClass>(Arc::clone(snapshot.find(CLASSES, "", name)?))
}

/// A patch of an object, refused if it has changed in the meantime.
pub fn patched(resource: &'static str, record: &barque_runtime::Record, mut patch: Value) -> Write {
    patch["metadata"]["uid"] = json!(record.uid());
    patch["metadata"]["resourceVersion"] = json!(record.revision().to_string());
    patch::write_to(resource, record, WriteKind::Patch(patch))
}

/// A change of a status; `None` if it is like that already.
fn status(resource: &'static str, record: &barque_runtime::Record, wanted: Value) -> Option<Write> {
    let now = record.object().get(&["status"]).cloned().unwrap_or_else(|| json!({}));
    let same = wanted
        .as_object()
        .is_some_and(|wanted| wanted.iter().all(|(key, value)| now.get(key).unwrap_or(&Value::Null) == value));
    let patch = json!({"metadata": {"uid": record.uid()}, "status": wanted});
    (!same).then(|| patch::write_to(resource, record, WriteKind::PatchStatus(patch)))
}

pub fn note(claim: &Claim, kind: EventType, reason: &'static str, message: impl Into<String>) -> EventNote {
    patch::note(CLAIMS, &claim.record, kind, reason, message)
}

#[cfg(test)]
mod tests;
