//! `fsGroup` for `local` volumes. It is applied once, when the first Pod on the node
//! mounts the volume: afterwards the modes belong to the programs that use it.
//!
//! Each Pod records its mounts as links in its directory, so an agent restart changes nothing.
//!
//! Rules: `pkg/volume/local`.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::Volume;

use super::{MOUNTED, PODS, fs_group, has_started, is_read_only, pod_dir};
use crate::pods::model::Desired;

/// Records that a Pod mounts the volume at `path`, and applies its `fsGroup` if it is
/// the first. Returns a warning if another Pod keeps the volume in a different group.
pub(super) fn mount(data_dir: &Path, desired: &Desired, volume: &Volume, path: &Path) -> io::Result<Option<String>> {
    let records = pod_dir(data_dir, desired.uid()).join(MOUNTED);
    let record = records.join(&volume.name);
    if record.is_symlink() {
        return Ok(None);
    }
    let mut warning = None;
    // Agents of version 0.1 kept no records for the Pods that they started.
    if let Some(group) = fs_group(desired, false).filter(|_| !is_read_only(volume) && !has_started(data_dir, desired)) {
        let current = fs::metadata(path)?.gid();
        if !is_used_by_others(data_dir, desired.uid(), path)? {
            barque_mounts::set_group(path, group)?;
        } else if current != group.gid {
            let (wanted, name) = (group.gid, &volume.name);
            warning = Some(format!(
                "fsGroup {wanted} was not applied: another Pod uses volume {name:?} with group {current}"
            ));
        }
    }
    fs::create_dir_all(records)?;
    symlink(path, record)?;
    Ok(warning)
}

fn is_used_by_others(data_dir: &Path, uid: &str, path: &Path) -> io::Result<bool> {
    let others = fs::read_dir(data_dir.join(PODS))?.flatten().filter(|pod| pod.file_name() != uid);
    let mut records = others.filter_map(|pod| fs::read_dir(pod.path().join(MOUNTED)).ok()).flatten().flatten();
    Ok(records.any(|record| fs::read_link(record.path()).is_ok_and(|target| target == path)))
}
