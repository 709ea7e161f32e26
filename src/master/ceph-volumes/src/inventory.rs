//! The images in the cluster's pools, with or without a PersistentVolume. Nothing here writes to Ceph.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::volumes::CephImage;
use barque_api::Object;
use barque_api::rbd::{self, IMAGE_ID, Owner, PROVISIONER};
use barque_ceph::{Error, Image, Info, Metadata};
use barque_config::CephConfig;
use barque_controllers::provisioning::{CLASSES, VOLUMES};
use barque_master_core::ceph::Ceph;
use barque_store::Snapshot;
use serde_json::{Value, json};

use crate::adoption::EPOCH;
use crate::images::fsid;
use crate::plan::{CREATIONS, FINALIZER, FSID, claim_of, image_of, source};

/// Those of the setting, of classes and of provisioned volumes.
fn pools(snapshot: &Snapshot, config: &CephConfig) -> BTreeSet<String> {
    let objects = |resource: &'static str| snapshot.list(resource, None).map(|record| &**record.object());
    let classes = objects(CLASSES).filter(|class| class.text(&["provisioner"]) == PROVISIONER);
    let of_volumes = objects(VOLUMES).filter(|volume| rbd::is_provisioned(volume)).map(|volume| image_of(volume).0);
    let all = classes.map(|class| class.text(&["parameters", "pool"])).chain(of_volumes).chain([config.pool.as_str()]);
    all.filter(|pool| barque_ceph::check_name("pool name", pool).is_ok()).map(str::to_owned).collect()
}

/// The `rbd` PersistentVolumes, by `POOL/IMAGE`.
pub fn volumes(snapshot: &Snapshot) -> BTreeMap<String, &Object> {
    let all = snapshot.list(VOLUMES, None).map(|record| &**record.object());
    let on_ceph = all.filter(|volume| volume.get(&["spec", "rbd"]).is_some());
    on_ceph.map(|volume| (rbd::handle(image_of(volume).0, image_of(volume).1), volume)).collect()
}

/// Sorted by pool and name. `owner` is the cluster itself. An image without a volume takes several calls, so it is
/// inspected only if `is_wanted` says so of its `POOL/IMAGE`. Otherwise it has no size.
pub async fn list(
    ceph: &Ceph,
    snapshot: &Snapshot,
    owner: &Owner,
    mut is_wanted: impl FnMut(&str) -> bool + Send,
) -> Result<Vec<CephImage>, Error> {
    let (volumes, fsid) = (volumes(snapshot), fsid(&ceph.client).await?);
    let mut images = Vec::new();
    for pool in pools(snapshot, &ceph.config) {
        let mut names: Vec<String> = match ceph.client.rbd_json(&["ls", &format!("--pool={pool}")]).await {
            // It is a finding, or the pool of a class that nobody uses.
            Err(error)
                if pool != ceph.config.pool && (error.is_not_found() || matches!(error, Error::Denied { .. })) =>
            {
                continue;
            }
            names => names?,
        };
        names.sort();
        for name in names {
            let mut listed = CephImage::default();
            (listed.pool, listed.name) = (pool.clone(), name);
            let handle = rbd::handle(&pool, &listed.name);
            if let Some(volume) = volumes.get(&handle) {
                listed.volume = Some(volume.name().to_owned());
                listed.claim = claim_of(volume).map(|claim| format!("{}/{}", claim.namespace, claim.name));
            } else if CREATIONS.record(snapshot, &listed.name).is_none() && is_wanted(&handle) {
                match inspect(ceph, &listed).await {
                    Ok((info, metadata)) => describe(&mut listed, &info, &metadata, owner, &ceph.config, &fsid),
                    // It is being removed, or has a name or keys that Barque never writes.
                    Err(Error::Failed { .. } | Error::Invalid { .. } | Error::Decode(..)) => {}
                    Err(error) => return Err(error),
                }
            }
            images.push(listed);
        }
    }
    Ok(images)
}

async fn inspect(ceph: &Ceph, listed: &CephImage) -> Result<(Info, Metadata), Error> {
    let image = Image::new(ceph.client.clone(), &listed.pool, &listed.name)?;
    let info = image.info().await?;
    let metadata = image.inspect_metadata(&info.id).await?;
    Ok((info, metadata))
}

fn describe(listed: &mut CephImage, info: &Info, metadata: &Metadata, own: &Owner, config: &CephConfig, fsid: &str) {
    listed.size_bytes = Some(info.size);
    // A copy of an image has its original's keys.
    if metadata.created.as_ref() != Some(&info.id) {
        return;
    }
    let claim = metadata.claim.as_ref();
    listed.claim = claim.map(|claim| format!("{}/{}", claim.namespace, claim.name).replace(char::is_control, " "));
    let Some(owner) = metadata.owner.as_ref().filter(|owner| owner.cluster == own.cluster) else { return };
    listed.is_inherited = owner.epoch < own.epoch;
    // An image from 0.4.0 records none.
    let Some(claim) = claim else { return };
    let mut source = source(config, &listed.name);
    (source["pool"], source["fsType"]) = (json!(listed.pool), json!(claim.fs_type));
    let annotations: Value = json!({
        "pv.kubernetes.io/provisioned-by": PROVISIONER, IMAGE_ID: info.id, FSID: fsid, EPOCH: owner.epoch.to_string(),
    });
    let (size, modes) = (json!({"storage": format!("{}Mi", info.size >> 20)}), ["ReadWriteOnce"]);
    let volume: Value = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": listed.name, "annotations": annotations, "finalizers": [FINALIZER]},
        "spec": {
            "capacity": size, "accessModes": modes, "persistentVolumeReclaimPolicy": "Retain", "rbd": source,
            "storageClassName": claim.storage_class, "volumeMode": claim.volume_mode,
            "claimRef": {"namespace": claim.namespace, "name": claim.name},
        },
    });
    let claim: Value = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"namespace": claim.namespace, "name": claim.name},
        "spec": {
            "accessModes": modes, "resources": {"requests": size}, "volumeName": listed.name,
            "storageClassName": claim.storage_class, "volumeMode": claim.volume_mode,
        },
    });
    listed.manifest = Some(json!({"apiVersion": "v1", "kind": "List", "items": [volume, claim]}));
}
