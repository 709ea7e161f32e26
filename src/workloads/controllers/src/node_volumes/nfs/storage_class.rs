//! The parameters of this provisioner's classes, and the class that `volumes.nfs` stands for.

use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_api::nfs_volumes::PROVISIONER;
use barque_config::{InvalidNfsExport, NfsExport};
use barque_runtime::{Reconcile, ReconcileContext};
use serde_json::json;

use crate::node_volumes::provisioning::keep_class;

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
    // With `soft`, a slow server would lose writes. The version is left to negotiation.
    let wanted = json!({
        "metadata": {"name": "nfs"}, "provisioner": PROVISIONER, "mountOptions": ["hard"],
        "parameters": {"server": export.server(), "path": export.path()},
    });
    let is_current = |class: &StorageClass| export_of(class).is_ok_and(|current| current == *export);
    keep_class(&context.snapshot, wanted, "volumes.nfs", &export.to_string(), is_current)
}
