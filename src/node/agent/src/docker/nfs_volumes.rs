//! A node's part in the NFS StorageClass: it creates a volume's directory before
//! the first use. See [`barque_api::nfs_volumes`].

use barque_api::k8s_openapi::api::core::v1::{PersistentVolume, Volume};
use barque_api::nfs_volumes::is_provisioned_typed;
use bollard::query_parameters::RemoveVolumeOptions;
use nix::errno::Errno;

use crate::engine::{Engine, is_status, message};
use crate::pods::model::{Desired, claim};
use crate::volumes::nfs::{Export, Negotiations};
use crate::volumes::{name_at_engine, node_local, pod_dir};

/// The PersistentVolume behind a Pod's volume, if it is one of the NFS provisioner.
fn provisioned<'a>(desired: &'a Desired, volume: &Volume) -> Option<&'a PersistentVolume> {
    let (claim, _) = claim(&desired.pod, volume)?;
    let behind: &PersistentVolume = desired.volumes.get(&claim)?;
    is_provisioned_typed(behind).then_some(behind)
}

/// Whether no Pod has used the volume. Otherwise a missing directory is lost data, which an empty one would hide.
fn may_create(desired: &Desired, volume: &PersistentVolume) -> bool {
    node_local::is_unused(volume) && node_local::has_unreported_use(desired)
}

/// [`create_volume`], after the directory of an unused volume has been created.
pub(super) async fn set_up(
    nfs: &mut Negotiations,
    engine: &Engine,
    desired: &Desired,
    volume: &Volume,
    export: &Export,
    can_mount: bool,
    is_new: bool,
) -> Result<(), String> {
    let creates = provisioned(desired, volume).map(|behind| may_create(desired, behind));
    if is_new && creates == Some(true) {
        nfs.create_directory(export, &pod_dir(&engine.data_dir, desired.uid()), &volume.name).await?;
    }
    let created = create_volume(nfs, engine, desired.uid(), &volume.name, export, can_mount, is_new).await;
    created.map_err(|problem| {
        if creates == Some(false) && problem.contains(Errno::ENOENT.desc()) {
            format!(
                "{problem}; the volume has been used, so its directory is not created again: restore it on the server"
            )
        } else {
            problem
        }
    })
}

/// Creates the engine's volume. One that exists is kept without contacting the server,
/// unless the Pod `is_new`: then it may name a version that the server refuses.
async fn create_volume(
    nfs: &mut Negotiations,
    engine: &Engine,
    uid: &str,
    volume: &str,
    export: &Export,
    can_mount: bool,
    is_new: bool,
) -> Result<(), String> {
    let name = name_at_engine(uid, volume);
    let exists = match engine.docker.inspect_volume(&name).await {
        Ok(_) => true,
        Err(error) if is_status(&error, 404) => false,
        Err(error) => return Err(message(&error)),
    };
    if exists && !is_new {
        return Ok(());
    }
    let version = nfs.version(export, &pod_dir(&engine.data_dir, uid), volume, can_mount).await?;
    if exists {
        match engine.docker.remove_volume(&name, None::<RemoveVolumeOptions>).await {
            // A stopped container still refers to it.
            Err(error) if is_status(&error, 409) => return Ok(()),
            removed => removed.map_err(|error| message(&error))?,
        }
    }
    let options = export.engine_options(version.as_deref());
    engine.create_volume(&name, uid, options).await.map_err(|error| message(&error))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::nfs_volumes::PROVISIONER;
    use barque_api::typed;
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    /// Keeps out a database that starts blank after its server has lost the directory.
    #[test]
    fn only_an_unused_volume_of_the_provisioner_gets_a_directory() {
        let creates = |annotations: Value, set_up: &str| {
            let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
            let status = json!({"conditions": [{"type": "PodReadyToStartContainers", "status": set_up}]});
            let object = json!({"metadata": {}, "spec": {"containers": [], "volumes": volumes}, "status": status});
            let mut pod = desired(json!({"containers": []}));
            pod.pod = Arc::new(typed::from_value(object).unwrap());
            let spec = json!({"nfs": {"server": "files", "path": "/srv/ns_c_pvc-1"}});
            let behind = json!({"metadata": {"name": "pvc-1", "annotations": annotations}, "spec": spec});
            pod.volumes.insert("c".to_owned(), Arc::new(typed::from_value(behind).unwrap()));
            provisioned(&pod, &pod.spec().volumes.as_ref().unwrap()[0]).map(|behind| may_create(&pod, behind))
        };
        let (by, unused) = ("pv.kubernetes.io/provisioned-by", "barque.dev/unused");
        assert_eq!(creates(json!({by: PROVISIONER, unused: "true"}), "False"), Some(true));
        assert_eq!(creates(json!({by: PROVISIONER, unused: "true"}), "True"), Some(false));
        assert_eq!(creates(json!({by: PROVISIONER}), "False"), Some(false));
        assert_eq!(creates(json!({unused: "true"}), "False"), None);
    }
}
