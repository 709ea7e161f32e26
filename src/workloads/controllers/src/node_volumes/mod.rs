//! Volumes that are directories of nodes: the storage class that a cluster has
//! from its start, volumes for claims whose Pod has been given a node, their
//! growth, and their end together with their data.
//!
//! The directories themselves are the agents' business; see
//! [`barque_api::node_volumes`]. Events are worded as those of upstream's
//! external provisioner and resizer.

mod first_use;
pub mod nfs;
mod provision;
pub mod provisioning;

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::PersistentVolumeClaim;
use barque_api::node_volumes::{self, ENFORCE_SIZE, FINALIZER, PROVISIONER};
use barque_api::quantity::Quantity;
use barque_runtime::{
    Controller, Event, EventKind, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext, Record,
    Snapshot,
};
use serde_json::{Value, json};

use crate::binder::{CLAIMS, CLASSES, Claim, DEFAULT_CLASS, VOLUMES, class, class_of_claim, patched};
use crate::indexes::{Indexes, decode};
use crate::patch;

const NODES: &str = "nodes";
const PODS: &str = "pods";
/// Name of the storage class.
const CLASS: &str = "node-local";

/// See the module's documentation.
pub struct NodeVolumes {
    indexes: Arc<Indexes>,
}

impl NodeVolumes {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

impl Controller for NodeVolumes {
    fn name(&self) -> &'static str {
        "node-volumes"
    }

    fn source(&self) -> EventSource {
        EventSource(PROVISIONER)
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CLAIMS, VOLUMES, CLASSES, NODES, PODS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[CLAIMS, VOLUMES, CLASSES, NODES]
    }

    /// The storage class, which is looked after whether or not it exists.
    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new("", "")]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        match &*key.resource {
            CLAIMS => vec![key.object.clone()],
            VOLUMES if event.record.object().annotation(node_volumes::NODE).is_some() => vec![key.object.clone()],
            VOLUMES => Vec::new(),
            CLASSES => self.always().into_iter().chain(self.indexes.open_claims(snapshot)).collect(),
            PODS => first_use::unused_volumes(&event.record, snapshot),
            _ if event.kind == EventKind::Deleted => volumes_on(&key.object.name, snapshot),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        if key.name.is_empty() {
            return storage_class(context);
        }
        if key.namespace.is_empty() {
            let Some(volume) = context.snapshot.find(VOLUMES, "", &key.name) else { return Reconcile::done() };
            return first_use::mark(context, &self.indexes, volume)
                .map_or_else(|| end(context, volume), Reconcile::write);
        }
        let claim = context.snapshot.find(CLAIMS, &key.namespace, &key.name);
        let claim = claim.and_then(|record| decode::<PersistentVolumeClaim>(Arc::clone(record)));
        claim.map_or_else(Reconcile::done, |claim| serve(context, &claim))
    }
}

fn volumes_on(node: &str, snapshot: &Snapshot) -> Vec<ObjectName> {
    let volumes = snapshot.list(VOLUMES, None).filter(|volume| node_volumes::node(volume.object()) == Some(node));
    volumes.map(|volume| volume.key().object.clone()).collect()
}

/// The class exists. It is the default one unless there was another already;
/// later it is whatever people make of it.
///
/// It enforces sizes unless it says otherwise. A volume copies that when it is provisioned, so one that has outgrown
/// its size stays writable.
fn storage_class(context: &ReconcileContext) -> Reconcile {
    if let Some(record) = context.snapshot.find(CLASSES, "", CLASS) {
        let class = record.object();
        if class.text(&["provisioner"]) != PROVISIONER || class.annotation(ENFORCE_SIZE).is_some() {
            return Reconcile::done();
        }
        return Reconcile::write(patched(
            CLASSES,
            record,
            json!({"metadata": {"annotations": {ENFORCE_SIZE: "true"}}}),
        ));
    }
    let taken =
        context.snapshot.list(CLASSES, None).any(|other| other.object().annotation(DEFAULT_CLASS) == Some("true"));
    let annotations = json!({DEFAULT_CLASS: if taken { "false" } else { "true" }, ENFORCE_SIZE: "true"});
    let value = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": CLASS, "annotations": annotations},
        "provisioner": PROVISIONER, "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    });
    Reconcile::write(patch::create(CLASSES, Object::from_value(value).unwrap_or_default()))
}

/// Gives a claim of a class of ours its volume, or lets that grow.
fn serve(context: &ReconcileContext, claim: &Claim) -> Reconcile {
    let Some(spec) = claim.value.spec.as_ref().filter(|_| claim.value.metadata.deletion_timestamp.is_none()) else {
        return Reconcile::done();
    };
    let class = class_of_claim(claim).and_then(|name| class(&context.snapshot, name));
    let Some(class) = class.filter(|class| class.value.provisioner == PROVISIONER) else { return Reconcile::done() };
    match spec.volume_name.as_deref() {
        None | Some("") => provision::provision(context, claim, spec, &class),
        Some(volume) => grow(context, claim, volume),
    }
}

/// Only the numbers change here. The agent raises the quota, if there is one,
/// and the binder tells the claim.
fn grow(context: &ReconcileContext, claim: &Claim, volume: &str) -> Reconcile {
    let is_directory = |v: &Object| node_volumes::node(v).is_some() || barque_api::nfs_volumes::is_provisioned(v);
    let volume = context.snapshot.find(VOLUMES, "", volume).filter(|v| is_directory(v.object()));
    let Some(volume) = volume else { return Reconcile::done() };
    let amount = |value: Option<&Value>| value.and_then(|value| Quantity::from_json(value).ok());
    let wanted = claim.record.object().get(&["spec", "resources", "requests", "storage"]);
    let larger = amount(wanted) > amount(volume.object().get(&["spec", "capacity", "storage"]));
    if !larger || claim.record.object().text(&["status", "phase"]) != "Bound" {
        return Reconcile::done();
    }
    let write = patched(VOLUMES, volume, json!({"spec": {"capacity": {"storage": wanted}}}));
    let told =
        patch::note(CLAIMS, &claim.record, EventType::Normal, "VolumeResizeSuccessful", "Resize volume succeeded");
    Reconcile { writes: vec![write], events: vec![told], ..Reconcile::default() }
}

/// What becomes of a volume that nobody claims any more.
fn end(context: &ReconcileContext, record: &Record) -> Reconcile {
    let volume = record.object();
    // It is empty while a restore has taken the volume off its node.
    let Some(node) = volume.annotation(node_volumes::NODE) else { return Reconcile::done() };
    let phase = volume.text(&["status", "phase"]);
    let deletes = volume.text(&["spec", "persistentVolumeReclaimPolicy"]) == "Delete";
    if !volume.is_terminating() {
        let over = deletes && phase == "Released";
        return if over { Reconcile::write(patch::delete(VOLUMES, record)) } else { Reconcile::done() };
    }
    // The agent deletes the data and lets go. There is nothing to wait for
    // where the data stays, or where nobody is left who could delete it.
    let waits = deletes && context.snapshot.find(NODES, "", node).is_some();
    let mut finalizers = volume.finalizers();
    if waits || phase == "Bound" || !finalizers.contains(&FINALIZER) {
        return Reconcile::done();
    }
    finalizers.retain(|other| *other != FINALIZER);
    let finalizers = if finalizers.is_empty() { Value::Null } else { json!(finalizers) };
    Reconcile::write(patched(VOLUMES, record, json!({"metadata": {"finalizers": finalizers}})))
}

#[cfg(test)]
mod tests;
