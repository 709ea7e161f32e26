//! Allocations on disk: one file in the directory of each Pod that has devices.

use std::io::{self, ErrorKind};
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::devices::grant::Grant;
use crate::devices::{Error, Ids};

/// In a Pod's directory: its allocations. Removing it frees the Pod's devices.
pub const RECORD_FILE: &str = "devices.json";

/// One container's devices of one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Allocation {
    pub container: String,
    pub resource: String,
    /// The container ends before later ones start, so they can have its devices.
    pub init: bool,
    pub ids: Ids,
    /// The grant holds only for this boot: plugins may have prepared the devices.
    pub boot_id: String,
    /// The plugin must be called before each start.
    pub pre_start: bool,
    pub grant: Grant,
}

/// Reads a JSON file; a missing one is empty.
pub fn load<T: DeserializeOwned + Default>(path: &Path) -> Result<T, Error> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| Error::file("parse", path, error.into())),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(T::default()),
        Err(error) => Err(Error::file("read", path, error)),
    }
}

/// Replaces a JSON file atomically. It is private, because plugins' variables may be.
pub fn save<T: Serialize>(path: &Path, value: &T) -> Result<(), Error> {
    let bytes = serde_json::to_vec(value).map_err(|error| Error::file("write", path, error.into()))?;
    Ok(barque_process::files::write_secret(path, &bytes)?)
}

/// The devices of a resource that other Pods than `uid` have. An unreadable file is an error: it may name any device.
pub fn held_by_others(pods_dir: &Path, uid: &str, resource: &str) -> Result<Ids, Error> {
    let failed = |error: io::Error| Error::file("read", pods_dir, error);
    let mut held = Ids::new();
    for entry in std::fs::read_dir(pods_dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_name() != uid {
            let allocations: Vec<Allocation> = load(&entry.path().join(RECORD_FILE))?;
            held.extend(allocations.into_iter().filter(|it| it.resource == resource).flat_map(|it| it.ids));
        }
    }
    Ok(held)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As version 0.2.0 writes it. Every later version must read it.
    const STORED: &str = r#"[{"container":"main","resource":"a.test/gpu","init":false,"ids":["0","1"],
        "bootId":"b","preStart":true,"grant":{"env":{"GPUS":"0,1"},
        "mounts":[{"hostPath":"/opt/lib","containerPath":"/lib/gpu","readOnly":true}],
        "devices":[{"hostPath":"/dev/gpu0","containerPath":"/dev/gpu","permissions":"rw"}],
        "annotations":{"a":"b"},"cdiDevices":["a.test/gpu=0"]}}]"#;

    #[test]
    fn other_pods_files_say_which_devices_are_held() {
        let pods = tempfile::tempdir().unwrap();
        for uid in ["holder", "plain"] {
            std::fs::create_dir(pods.path().join(uid)).unwrap();
        }
        let file = pods.path().join("holder").join(RECORD_FILE);
        std::fs::write(&file, STORED).unwrap();
        let held = |uid: &str, resource: &str| held_by_others(pods.path(), uid, resource).map(|ids| ids.len());
        assert_eq!(held("plain", "a.test/gpu").unwrap(), 2);
        assert_eq!(held("plain", "a.test/nic").unwrap(), 0);
        assert_eq!(held("holder", "a.test/gpu").unwrap(), 0);
        std::fs::write(&file, "[{").unwrap();
        assert!(held("plain", "a.test/gpu").unwrap_err().text().contains(RECORD_FILE));
    }
}
