//! The provisioner `barque.dev/nfs`: an ordinary `nfs` PersistentVolume for each claim,
//! in a directory of its own below the export of its class.
//!
//! Nodes create and delete the directories; see [`barque_api::nfs_volumes`]. A volume holds
//! all that this needs, so it outlives both its class and the setting `volumes.nfs`.

mod reclaim;
mod storage_class;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};
use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_api::nfs_volumes::{self, FINALIZER, PROVISIONER};
use barque_config::NfsExport;
use barque_runtime::{Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext};
use serde_json::json;

use super::{PODS, first_use, grow, provision, provisioning};
use crate::binder::{CLAIMS, CLASSES, Claim, VOLUMES, class, class_of_claim};
use crate::indexes::{Indexes, Typed, decode};

/// See the module's documentation.
pub struct NfsVolumes {
    indexes: Arc<Indexes>,
    /// The setting `volumes.nfs`.
    export: Option<NfsExport>,
}

impl NfsVolumes {
    /// Without an `export` it keeps no class, and still serves those that exist.
    pub fn new(indexes: Arc<Indexes>, export: Option<NfsExport>) -> Self {
        Self { indexes, export }
    }
}

impl Controller for NfsVolumes {
    fn name(&self) -> &'static str {
        "nfs-volumes"
    }

    fn source(&self) -> EventSource {
        EventSource(PROVISIONER)
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CLAIMS, VOLUMES, CLASSES, PODS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[CLAIMS, VOLUMES]
    }

    /// The empty name stands for the class `nfs`.
    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new("", "")]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        match &*key.resource {
            CLAIMS => vec![key.object.clone()],
            VOLUMES if reclaim::is_concerned(event.record.object()) => vec![key.object.clone()],
            CLASSES => self.always().into_iter().chain(self.indexes.open_claims(snapshot)).collect(),
            PODS => first_use::unused_volumes(&event.record, snapshot),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        if key.name.is_empty() {
            return self.export.as_ref().map_or_else(Reconcile::done, |export| storage_class::keep(context, export));
        }
        if key.namespace.is_empty() {
            let volume = context.snapshot.find(VOLUMES, "", &key.name);
            let Some(volume) = volume.filter(|volume| reclaim::is_concerned(volume.object())) else {
                return Reconcile::done();
            };
            return first_use::mark(context, &self.indexes, volume)
                .map_or_else(|| reclaim::reconcile(context, volume), Reconcile::write);
        }
        let claim = context.snapshot.find(CLAIMS, &key.namespace, &key.name);
        let claim = claim.and_then(|record| decode::<PersistentVolumeClaim>(Arc::clone(record)));
        claim.map_or_else(Reconcile::done, |claim| serve(context, &claim))
    }
}

/// Gives a claim of this provisioner its volume, or expands that.
fn serve(context: &ReconcileContext, claim: &Claim) -> Reconcile {
    let Some(spec) = claim.value.spec.as_ref().filter(|_| claim.value.metadata.deletion_timestamp.is_none()) else {
        return Reconcile::done();
    };
    let class = class_of_claim(claim).and_then(|name| class(&context.snapshot, name));
    let Some(class) = class.filter(|class| class.value.provisioner == PROVISIONER) else { return Reconcile::done() };
    match spec.volume_name.as_deref() {
        None | Some("") => create_volume(context, claim, spec, &class),
        Some(volume) => grow(context, claim, volume),
    }
}

fn create_volume(
    context: &ReconcileContext,
    claim: &Claim,
    spec: &PersistentVolumeClaimSpec,
    class: &Typed<StorageClass>,
) -> Reconcile {
    if !provision::is_due(&context.snapshot, claim, &class.value) {
        return Reconcile::done();
    }
    if let Some(why) = provision::unsupported_claim(spec) {
        return provision::failed(claim, class, why);
    }
    let export = match storage_class::export_of(&class.value) {
        Ok(export) => export,
        Err(error) => return provision::failed(claim, class, &error.to_string()),
    };
    let mut volume = provision::new_volume(claim, spec, class, PROVISIONER, FINALIZER);
    let key = &claim.record.key().object;
    let directory = nfs_volumes::directory_name(&key.namespace, &key.name, volume.name());
    let path = format!("{}/{directory}", export.path().trim_end_matches('/'));
    volume.set(&["spec", "nfs"], json!({"server": export.server(), "path": path}));
    provisioning::apply_class(&mut volume, &class.value);
    provision::create(claim, volume)
}
