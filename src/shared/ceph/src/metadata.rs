//! What Barque keeps in an image's metadata. Later versions must read it.

use std::collections::BTreeMap;

use barque_api::rbd::Owner;
use serde::{Deserialize, Serialize};

use crate::error::Error;

pub(crate) const OWNER: &str = "barque.owner";
pub(crate) const CREATED: &str = "barque.created";
pub(crate) const CLAIM: &str = "barque.claim";
pub(crate) const FORMATTING: &str = "barque.formatting";
/// Followed by the image's id and the client's address.
const WRITER: &str = "barque.writer.";

/// A client that may write to the image, until it removes this record or is blocklisted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// Its node.
    pub node: String,
    /// The PersistentVolume through which it uses the image; `None` for an inline volume.
    pub volume: Option<String>,
}

impl Writer {
    /// A client on a node.
    pub fn new(node: impl Into<String>, volume: Option<String>) -> Self {
        Self { node: node.into(), volume }
    }
}

/// The claim that an image was last bound to, with what it takes to give it a PersistentVolume again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageClaim {
    /// The claim's namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its StorageClass.
    pub storage_class: String,
    /// Of the volume.
    pub fs_type: String,
    /// `Filesystem` or `Block`.
    pub volume_mode: String,
}

/// Barque's keys of an image. `rbd cp` and `rbd clone` copy them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// `None` until a cluster creates the image or first writes to it.
    pub owner: Option<Owner>,
    /// The image's own id, if Barque has created it.
    pub created: Option<String>,
    /// `None` if Barque has not created the image, or no leader since 0.5.0 has seen its volume.
    pub claim: Option<ImageClaim>,
    /// The client that has begun to format the blank image. It counts only while that is among the writers.
    pub formatter: Option<String>,
    /// By the client's address.
    pub writers: BTreeMap<String, Writer>,
}

impl Metadata {
    /// `id` is the image's. A copy of an image has another, and so none of the original's writers.
    pub(crate) fn decode(id: &str, entries: &BTreeMap<String, String>) -> Result<Self, Error> {
        let (mut metadata, prefix) = (Self::default(), writer_key(id, ""));
        for (key, value) in entries {
            let corrupt = |error| Error::Decode(format!("the image's metadata key {key:?}"), error);
            if key == OWNER {
                metadata.owner = Some(serde_json::from_str(value).map_err(corrupt)?);
            } else if key == CREATED {
                metadata.created = Some(value.clone());
            } else if key == CLAIM {
                // It only informs, and must keep nobody from the data.
                metadata.claim = serde_json::from_str(value).ok();
            } else if key == FORMATTING {
                metadata.formatter = Some(value.clone());
            } else if let Some(address) = key.strip_prefix(&prefix) {
                metadata.writers.insert(address.to_owned(), serde_json::from_str(value).map_err(corrupt)?);
            }
        }
        Ok(metadata)
    }
}

pub(crate) fn writer_key(id: &str, address: &str) -> String {
    format!("{WRITER}{id}.{address}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_keys_are_read_and_a_copy_has_no_writers() {
        let stored = [
            ("barque.owner", r#"{"cluster":"c","epoch":3}"#),
            ("barque.created", "1f"),
            ("barque.writer.1f.10.0.0.1:0/7", r#"{"node":"n1","volume":"pv"}"#),
            ("barque.claim", r#"{"namespace":"n","name":"c","storageClass":"s","fsType":"xfs","volumeMode":"Block"}"#),
            ("conf_rbd_cache", "false"),
        ];
        let mut entries = BTreeMap::from(stored.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let metadata = Metadata::decode("1f", &entries).unwrap();
        assert_eq!(metadata.owner, Some(Owner::new("c", 3)));
        assert_eq!(metadata.created.as_deref(), Some("1f"));
        assert_eq!(metadata.writers["10.0.0.1:0/7"], Writer::new("n1", Some("pv".to_owned())));
        assert_eq!(serde_json::to_string(&metadata.claim).unwrap(), entries[CLAIM]);
        assert!(Metadata::decode("2e", &entries).unwrap().writers.is_empty());

        entries.insert(OWNER.to_owned(), "{".to_owned());
        assert!(Metadata::decode("1f", &entries).is_err());
    }

    /// See `docs/internals/packaging.md`.
    #[test]
    fn an_image_of_a_release_has_its_owner() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("applications"));
        let dirs: Vec<_> = all.filter(|dir| dir.exists()).collect();
        assert!(!dirs.is_empty(), "no release has applications");
        for dir in dirs {
            let read = |name: &str| std::fs::read(dir.join(name)).unwrap();
            let volume: serde_json::Value = serde_json::from_slice(&read("rbd-volume.json")).unwrap();
            let annotations = &volume["metadata"]["annotations"];
            let id = annotations[barque_api::rbd::IMAGE_ID].as_str().unwrap();
            let entries: BTreeMap<String, String> = serde_json::from_slice(&read("rbd-metadata.json")).unwrap();
            let metadata = Metadata::decode(id, &entries).unwrap();
            assert_eq!(metadata.created.as_deref(), Some(id));
            let epoch: u32 = annotations["barque.dev/rbd-epoch"].as_str().unwrap().parse().unwrap();
            assert_eq!(metadata.owner.unwrap().epoch, epoch);
            // 0.4.0 records no claim, and one that cannot be decoded is taken for none.
            let stored = entries.get(CLAIM).map(|text| serde_json::from_str::<serde_json::Value>(text).unwrap());
            assert_eq!(metadata.claim.map(|claim| serde_json::to_value(claim).unwrap()), stored);
        }
    }
}
