//! PersistentVolumes on this host: where they are, whether they can be
//! mounted, and the end of those that the agent keeps itself.

use std::io;
use std::path::{Path, PathBuf};

use barque_api::k8s_openapi::api::core::v1::{PersistentVolume, Volume};
use barque_api::node_volumes;
use barque_api::volume_copies::Current;
use barque_api::volume_restore::{Phase, Restore};

use super::node_volumes::copies::Copies;
use super::node_volumes::{self as directories, directory, quota};
use super::{host_path, make_private, node_local};
use crate::pods::model::{Desired, claim};
use crate::pods::node_volumes::{holding_restore, is_held, size_limit};

fn name(volume: &PersistentVolume) -> &str {
    volume.metadata.name.as_deref().unwrap_or_default()
}

/// The directory of a volume that this agent makes and deletes itself.
fn own(data_dir: &Path, volume: &PersistentVolume) -> Option<Result<PathBuf, String>> {
    volume.metadata.annotations.as_ref()?.get(node_volumes::NODE)?;
    let path = Path::new(volume.spec.as_ref()?.local.as_ref()?.path.as_str());
    // Whoever can write PersistentVolumes must not be able to have any
    // directory of the host deleted.
    let ours = directory(data_dir).join(name(volume));
    let good = ours == path && ours.file_name().is_some_and(|last| last == name(volume));
    Some(if good {
        Ok(ours)
    } else {
        Err(format!("path {:?} is not in this node's directory for volumes", path.display()))
    })
}

/// Whether the cluster's record admits the directory in the volume's place.
fn is_current(data_dir: &Path, path: &Path, volume: &PersistentVolume) -> io::Result<bool> {
    let annotations = volume.metadata.annotations.as_ref();
    let Some(current) = Current::in_annotations(annotations) else { return Ok(true) };
    let node = annotations.and_then(|all| all.get(node_volumes::NODE)).map_or("", String::as_str);
    let found = Copies::new(data_dir, path).in_place()?.filter(|found| found.is_identified);
    Ok(current.admits(node, found.as_ref().map(|found| &found.label.identity)))
}

/// Where the volume behind a claim is; `None` if it is not bound yet, or not a
/// place on this host.
pub fn place(desired: &Desired, volume: &Volume) -> Option<PathBuf> {
    let (claim, _) = claim(&desired.pod, volume)?;
    let spec = desired.volumes.get(&claim)?.spec.as_ref()?;
    let path = spec.local.as_ref().map(|local| &local.path).or(spec.host_path.as_ref().map(|host| &host.path));
    path.map(PathBuf::from)
}

/// Whether the volume behind a claim is a device to containers, not a directory.
pub fn is_device(desired: &Desired, volume: &Volume) -> bool {
    let spec = claim(&desired.pod, volume).and_then(|(claim, _)| desired.volumes.get(&claim)?.spec.as_ref());
    spec.is_some_and(|spec| spec.volume_mode.as_deref() == Some("Block"))
}

/// Makes the volume behind a claim ready to be mounted.
pub fn prepare(data_dir: &Path, desired: &Desired, claim: &str) -> Result<(), String> {
    let Some(volume) = desired.volumes.get(claim) else {
        let namespace = desired.namespace();
        return Err(format!(
            "error processing PVC {namespace}/{claim}: PVC is not bound to a volume known to this node"
        ));
    };
    let Some(spec) = &volume.spec else { return Err("the PersistentVolume has no spec".to_owned()) };
    let told = |error: io::Error| error.to_string();
    let being_restored = || {
        format!("the volume is being restored from a backup; see `barque volume backups -n {}`", desired.namespace())
    };
    // A Pod that has the former data is deleted, and the restore waits for that.
    if holding_restore(volume).is_some_and(|phase| phase != Phase::Switching || !node_local::shows_use(&desired.pod)) {
        return Err(being_restored());
    }
    if let Some(own) = own(data_dir, volume) {
        let path = own?;
        // A Pod that had the volume before the move began is evicted, and the copy waits for that.
        if is_held(&desired.pod, volume) && !node_local::shows_use(&desired.pod) {
            return Err("the volume is being moved to another node; see `barque volume list`".to_owned());
        }
        make_private(&directory(data_dir)).map_err(told)?;
        let ensured = node_local::ensure(data_dir, &path, node_local::is_new(desired, volume));
        // On a new machine with the old name, the leader is about to fill it.
        let is_awaited = Restore::phase_in(volume.metadata.annotations.as_ref()) == Some(Phase::Awaiting);
        ensured.map_err(|error| if is_awaited && !path.exists() { being_restored() } else { told(error) })?;
        if !is_current(data_dir, &path, volume).map_err(told)? {
            return Err(
                "this node's directory is not the volume's current copy; see `barque cluster status`".to_owned()
            );
        }
        if let Some(limit) = size_limit(volume) {
            quota::prepare(&path, limit).map_err(told)?;
        }
    } else if let Some(host) = &spec.host_path {
        // Whose files these are is the host's business.
        return host_path(Path::new(&host.path), host.type_.as_deref().unwrap_or_default());
    } else if let Some(local) = &spec.local {
        barque_process::shares::responds(Path::new(&local.path)).map_err(told)?;
        if !Path::new(&local.path).exists() {
            return Err(format!("path {:?} does not exist", local.path));
        }
        if spec.volume_mode.as_deref() == Some("Block") {
            let checked = host_path(Path::new(&local.path), "BlockDevice");
            return checked.map_err(|_| format!("path {:?} is not a block device", local.path));
        }
    } else if spec.nfs.is_some()
        || spec.csi.is_some()
        || spec.iscsi.is_some()
        || spec.rbd.is_some()
        || spec.cephfs.is_some()
        || spec.glusterfs.is_some()
    {
        // The engine or a driver mounts it.
        return Ok(());
    } else {
        return Err(format!("PersistentVolume {:?} is of a type that is not supported on this node", name(volume)));
    }
    Ok(())
}

/// The directory behind a claim, if it is a node-local volume.
pub(crate) fn node_local_path(data_dir: &Path, desired: &Desired, claim: &str) -> Option<PathBuf> {
    own(data_dir, desired.volumes.get(claim)?)?.ok()
}

/// Whether the Pod's node-local volumes can still be mounted.
pub(crate) fn are_intact(data_dir: &Path, desired: &Desired) -> bool {
    let mut node_local = desired.volumes.iter().filter(|(_, volume)| own(data_dir, volume).is_some());
    node_local.all(|(claim, _)| prepare(data_dir, desired, claim).is_ok())
}

/// Deletes the data of a volume that this agent has made. What is gone already
/// is fine.
pub fn empty(data_dir: &Path, volume: &PersistentVolume) -> Result<(), String> {
    let path =
        own(data_dir, volume).unwrap_or_else(|| Err("the volume is not of a type that agents provision".to_owned()))?;
    directories::remove(data_dir, &path).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use super::*;
    use crate::pods::testing::desired;
    use barque_api::typed;
    use serde_json::{Value, json};

    fn volume(name: &str, spec: Value, own: bool) -> Arc<PersistentVolume> {
        let annotations = if own { json!({node_volumes::NODE: "n", "barque.dev/unused": "true"}) } else { json!({}) };
        let value = json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec});
        Arc::new(typed::from_value(value).expect("a volume"))
    }

    fn pod(volume: Arc<PersistentVolume>) -> Desired {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
        let mut pod = desired(json!({"containers": [], "volumes": volumes}));
        pod.volumes.insert("c".to_owned(), volume);
        pod
    }

    #[test]
    fn volumes_of_our_own_are_made_and_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = directory(dir.path()).join("pvc-1");
        let ours = volume("pvc-1", json!({"local": {"path": path}}), true);
        let pod = pod(Arc::clone(&ours));
        prepare(dir.path(), &pod, "c").expect("made");
        assert_eq!(place(&pod, &pod.spec().volumes.as_ref().expect("some")[0]), Some(path.clone()));
        fs::write(path.join("file"), "data").expect("written");
        prepare(dir.path(), &pod, "c").expect("is there");
        assert!(path.join("file").exists());
        let moved = dir.path().join("moved");
        fs::rename(&path, &moved).expect("moved");
        assert!(!are_intact(dir.path(), &pod));
        fs::rename(&moved, &path).expect("moved back");
        assert!(are_intact(dir.path(), &pod));
        empty(dir.path(), &ours).expect("deleted");
        assert!(!path.exists());
        empty(dir.path(), &ours).expect("nothing left to do");
    }

    #[test]
    fn a_superseded_copy_is_not_mounted() {
        use barque_api::volume_copies::{CURRENT, Identity};
        let dir = tempfile::tempdir().expect("a directory");
        let path = directory(dir.path()).join("pvc-1");
        let mut ours = PersistentVolume::clone(&volume("pvc-1", json!({"local": {"path": path}}), true));
        prepare(dir.path(), &pod(Arc::new(ours.clone())), "c").expect("made");
        let label = directories::copies::Label::new(Identity::new("old".to_owned(), None), String::new());
        Copies::new(dir.path(), &path).label(&path, label).expect("labelled");
        let record = json!({"id": "new", "replaces": ["old"], "node": "n"}).to_string();
        ours.metadata.annotations.get_or_insert_default().insert(CURRENT.to_owned(), record);
        let refusal = prepare(dir.path(), &pod(Arc::new(ours)), "c").expect_err("superseded");
        assert!(refusal.contains("not the volume's current copy"), "{refusal}");
    }

    #[test]
    fn nothing_else_is_ever_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let precious = dir.path().join("precious");
        fs::create_dir(&precious).expect("made");
        let inside = directory(dir.path());
        for (name, path, own) in [
            ("precious", precious.clone(), true),
            ("precious", inside.join("../precious"), true),
            ("..", inside.join(".."), true),
            ("", inside.clone(), true),
            ("precious", inside.join("precious"), false),
        ] {
            let volume = volume(name, json!({"local": {"path": path}}), own);
            assert!(empty(dir.path(), &volume).is_err(), "{name} {path:?}");
        }
        assert!(precious.exists());
    }

    #[test]
    fn what_cannot_be_mounted_says_why() {
        let dir = tempfile::tempdir().expect("a directory");
        let missing = dir.path().join("missing");
        for (spec, why) in [
            (json!({"local": {"path": missing}}), "does not exist"),
            (json!({"hostPath": {"path": missing, "type": "Directory"}}), "is not a directory"),
            (json!({"volumeMode": "Block", "local": {"path": dir.path()}}), "is not a block device"),
            (json!({"flexVolume": {"driver": "d"}}), "of a type that is not supported"),
        ] {
            let error = prepare(dir.path(), &pod(volume("v", spec, false)), "c").expect_err(why);
            assert!(error.contains(why), "{error}");
        }
        let unbound = prepare(dir.path(), &desired(json!({"containers": []})), "c").expect_err("not bound");
        assert!(unbound.starts_with("error processing PVC ns/c: PVC is not bound"), "{unbound}");
    }
}
