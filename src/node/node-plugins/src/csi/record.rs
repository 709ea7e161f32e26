//! The mount state on disk: one file for each volume of each Pod, with all that
//! is needed to unmount it after the Pod is gone. It holds no secret.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use barque_process::files;
use serde::{Deserialize, Serialize};

use crate::csi::source::BuiltIn;
use crate::csi::volume::digest;
use crate::csi::{Error, Volume, iscsi, paths, rbd, shares};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub pod_uid: String,
    pub driver: String,
    pub handle: String,
    pub block: bool,
    pub staging: PathBuf,
    pub target: PathBuf,
    /// Belongs in the Node's `volumesInUse`.
    pub in_use: bool,
    /// May be staged.
    pub staged: bool,
    /// May be published.
    pub published: bool,
    /// Set while containers may use the volume.
    pub ready: Option<Ready>,
    /// The size in bytes up to which this node has expanded it.
    pub size: i64,
    /// Set for an `iscsi` volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iscsi: Option<iscsi::Disk>,
    /// Set for an `rbd` volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rbd: Option<rbd::Disk>,
    /// Set for a `cephfs` or `glusterfs` volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<shares::Share>,
    /// The fingerprint of the Secret with which a built-in driver has connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ready {
    pub boot_id: String,
    /// A driver may also publish a link, a device node or plain files.
    pub mount_point: bool,
}

/// Where volumes may be mounted according to a state directory, in the order for unmounting.
pub fn recorded_mounts(state_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let (targets, staging): (Vec<_>, Vec<_>) =
        Record::load_all(state_dir)?.into_iter().map(|it| (it.target, it.staging)).unzip();
    Ok([targets, staging].concat())
}

impl Record {
    pub fn new(root: &Path, volume: &Volume) -> Self {
        let mut record = Self {
            pod_uid: volume.pod_uid().to_owned(),
            driver: volume.source.driver.clone(),
            handle: volume.source.volume_handle.clone(),
            block: volume.block,
            staging: volume.staging(root),
            target: volume.target(root),
            in_use: false,
            staged: false,
            published: false,
            ready: None,
            size: volume.size(),
            iscsi: None,
            rbd: None,
            share: None,
            credential: None,
        };
        record.set_built_in(volume.built_in.clone());
        record
    }

    /// `None` for a CSI volume.
    pub fn built_in(&self) -> Option<BuiltIn> {
        let disk = self.iscsi.clone().map(BuiltIn::Iscsi).or_else(|| self.rbd.clone().map(BuiltIn::Rbd));
        disk.or_else(|| self.share.clone().map(BuiltIn::Share))
    }

    /// The namespace and name of a built-in driver's Secret.
    pub fn secret(&self) -> Option<(String, String)> {
        match self.built_in()? {
            BuiltIn::Iscsi(disk) => disk.secret,
            BuiltIn::Rbd(disk) => disk.secret,
            BuiltIn::Share(share) => share.secret(),
        }
    }

    pub fn set_built_in(&mut self, source: Option<BuiltIn>) {
        match source {
            None => {}
            Some(BuiltIn::Iscsi(disk)) => self.iscsi = Some(disk),
            Some(BuiltIn::Rbd(disk)) => self.rbd = Some(disk),
            Some(BuiltIn::Share(share)) => self.share = Some(share),
        }
    }

    /// The volume's name in a Node's status.
    pub fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }

    /// `staging_target_path` of calls after staging.
    pub fn staged_at(&self) -> String {
        if self.staged { self.staging.display().to_string() } else { String::new() }
    }

    /// Whether it was ready, but the machine has rebooted or the mount is gone.
    pub fn is_lost(&self, boot_id: &str) -> bool {
        let unmounted = || matches!(paths::is_mounted(&self.target), Ok(false));
        self.ready.as_ref().is_some_and(|ready| ready.boot_id != boot_id || ready.mount_point && unmounted())
    }

    fn file(&self, dir: &Path) -> PathBuf {
        dir.join(digest(&[&self.target.to_string_lossy()]) + ".json")
    }

    pub fn save(&self, dir: &Path) -> Result<(), Error> {
        let file = self.file(dir);
        let json = serde_json::to_vec(self).map_err(|error| Error::file("encode", &file)(error.into()))?;
        Ok(files::write_secret(&file, &json)?)
    }

    pub fn delete(&self, dir: &Path) -> Result<(), Error> {
        match files::remove(&self.file(dir)) {
            Err(error) if error.source.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Fails on a file that cannot be read: a forgotten volume would be detached while mounted.
    pub fn load_all(dir: &Path) -> Result<Vec<Self>, Error> {
        paths::create_dir(dir)?;
        let mut records = Vec::new();
        for entry in fs::read_dir(dir).map_err(Error::file("read", dir))? {
            let file = entry.map_err(Error::file("read", dir))?.path();
            match file.extension().and_then(|extension| extension.to_str()) {
                Some("json") => {
                    let record = serde_json::from_str(&files::read_text(&file)?);
                    records.push(record.map_err(|error| Error::file("decode", &file)(error.into()))?);
                }
                Some("tmp") => files::remove(&file)?,
                _ => {}
            }
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read this.
    const STORED: &str = r#"{"podUid": "u", "driver": "d", "handle": "h", "block": false, "size": 1,
        "staging": "/nonexistent/globalmount", "target": "/nonexistent/mount",
        "inUse": true, "staged": true, "published": true, "ready": {"bootId": "b", "mountPoint": false}}"#;

    #[test]
    fn records_are_loaded_and_a_corrupt_one_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let record: Record = serde_json::from_str(STORED).unwrap();
        record.save(dir.path()).unwrap();
        fs::write(dir.path().join("interrupted.json.1.tmp"), "{").unwrap();
        assert_eq!(Record::load_all(dir.path()).unwrap(), [record]);
        fs::write(dir.path().join("corrupt.json"), "{").unwrap();
        assert!(Record::load_all(dir.path()).unwrap_err().text().contains("corrupt.json"));
    }

    /// See `docs/internals/packaging.md`.
    #[test]
    fn the_records_of_released_agents_load_whole() {
        let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
        let mut loaded = 0;
        for dir in releases.map(|release| release.unwrap().path().join("csi")).filter(|dir| dir.exists()) {
            for record in Record::load_all(&dir).unwrap() {
                // Under another name, the file would outlive its mount.
                let stored: serde_json::Value = serde_json::from_slice(&fs::read(record.file(&dir)).unwrap()).unwrap();
                let again = serde_json::to_value(&record).unwrap();
                for (field, value) in stored.as_object().unwrap() {
                    assert_eq!(&again[field], value, "{field}");
                }
                loaded += 1;
            }
        }
        assert!(loaded >= 3, "only {loaded} records were found");
    }

    #[test]
    fn readiness_ends_with_the_boot_or_the_mount() {
        let mut record: Record = serde_json::from_str(STORED).unwrap();
        assert!(!record.is_lost("b") && record.is_lost("next"));
        record.ready.as_mut().unwrap().mount_point = true;
        assert!(record.is_lost("b"));
    }
}
