//! The parameters of this provisioner's classes, and the class that `volumes.nfs` stands for.

use barque_api::Object;
use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_api::nfs_volumes::PROVISIONER;
use barque_runtime::{EventType, Reconcile, ReconcileContext};
use barque_settings::{InvalidNfsExport, NfsExport};
use serde_json::json;

use crate::binder::{CLASSES, class};
use crate::patch;

const NAME: &str = "nfs";
/// Annotation of the class that the leader created. It replaces no other.
const FROM_SETTING: &str = "barque.dev/from-setting";
const SETTING: &str = "volumes.nfs";

/// Why a class names no export.
#[derive(Debug, thiserror::Error)]
pub enum InvalidParameters {
    #[error("unknown parameter {0:?}; expected server and path")]
    Unknown(String),
    #[error("the parameter {0} is required")]
    Missing(&'static str),
    #[error(transparent)]
    Export(#[from] InvalidNfsExport),
}

/// The export that a class names.
pub fn export_of(class: &StorageClass) -> Result<NfsExport, InvalidParameters> {
    let mut names = class.parameters.iter().flat_map(|parameters| parameters.keys());
    if let Some(unknown) = names.find(|name| !matches!(name.as_str(), "server" | "path")) {
        return Err(InvalidParameters::Unknown(unknown.clone()));
    }
    let required = |name: &'static str| {
        class.parameters.as_ref().and_then(|parameters| parameters.get(name)).ok_or(InvalidParameters::Missing(name))
    };
    Ok(NfsExport::new(required("server")?, required("path")?)?)
}

/// Creates the class, or points it at a new export. Users' other changes to it stay.
pub fn keep(context: &ReconcileContext, export: &NfsExport) -> Reconcile {
    let parameters = json!({"server": export.server(), "path": export.path()});
    let Some(existing) = class(&context.snapshot, NAME) else {
        // With `soft`, a slow server would lose writes. The version is left to negotiation.
        let value = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {"name": NAME, "annotations": {FROM_SETTING: SETTING}},
            "provisioner": PROVISIONER, "parameters": parameters, "mountOptions": ["hard"],
            "reclaimPolicy": "Delete", "volumeBindingMode": "Immediate", "allowVolumeExpansion": true,
        });
        return Reconcile::write(patch::create(CLASSES, Object::from_value(value).unwrap_or_default()));
    };
    let object = existing.record.object();
    let has_provisioner = existing.value.provisioner == PROVISIONER;
    let is_current = has_provisioner && export_of(&existing.value).is_ok_and(|current| current == *export);
    if is_current || object.is_terminating() {
        return Reconcile::done();
    }
    if !has_provisioner || object.annotation(FROM_SETTING) != Some(SETTING) {
        let text =
            format!("{SETTING} is {export}, but this class was not created from it; delete the class to apply it");
        let note = patch::note(CLASSES, &existing.record, EventType::Warning, "SettingIgnored", text);
        return Reconcile { events: vec![note], ..Reconcile::default() };
    }
    // Parameters are immutable.
    let mut replacement = Object::clone(object);
    replacement.metadata_mut().retain(|field, _| matches!(field.as_str(), "name" | "labels" | "annotations"));
    replacement.set(&["parameters"], parameters);
    let writes = vec![patch::delete(CLASSES, &existing.record), patch::create(CLASSES, replacement)];
    Reconcile { writes, ..Reconcile::default() }
}
