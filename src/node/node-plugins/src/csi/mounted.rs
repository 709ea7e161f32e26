//! The volumes that Pods have now, for the node's report.

use std::path::PathBuf;

use crate::csi::Manager;

/// One volume of one Pod.
#[derive(Debug, Clone, Default)]
pub struct Mounted {
    /// The Pod's UID.
    pub pod_uid: String,
    /// Its directory or device.
    pub path: PathBuf,
    /// It is a device.
    pub is_block: bool,
    /// It is an `rbd` or `iscsi` volume whose file system was mounted for writing.
    pub is_writable_disk: bool,
    /// The namespace and name of a built-in driver's Secret.
    pub secret: Option<(String, String)>,
    /// The fingerprint of that Secret when the driver connected, if it is known.
    pub credential: Option<String>,
}

impl Manager {
    /// Those that containers may use, or that are yet to be unmounted.
    pub fn mounted(&self) -> Vec<Mounted> {
        let mounts = self.mounts.lock();
        let records = mounts.values().map(|mount| &mount.record).filter(|record| record.published);
        let described = records.map(|record| Mounted {
            pod_uid: record.pod_uid.clone(),
            path: record.target.clone(),
            is_block: record.block,
            is_writable_disk: !record.block && record.built_in().is_some_and(|it| it.is_disk() && !it.is_read_only()),
            secret: record.secret(),
            credential: record.credential.clone(),
        });
        described.collect()
    }
}
