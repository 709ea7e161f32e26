//! The parts of Docker's archive format that all its image stores share.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};

use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::shipped::{Blob, Contents, Digest};

pub const MANIFEST: &str = "manifest.json";
const BLOCK_BYTES: u64 = 512;

pub type Reader = Box<dyn Read + Send>;

/// An entry of [`MANIFEST`], with paths in the archive. Docker writes `null` for an empty list.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Manifest {
    pub config: String,
    repo_tags: Option<Vec<String>>,
    pub layers: Option<Vec<String>>,
}

/// What an image's configuration says about its files.
#[derive(Debug)]
pub struct Config {
    pub platform: String,
    pub layers: Vec<Digest>,
}

impl Config {
    /// Refuses what Docker would read differently: Go matches keys in any case, and the last one wins. Docker
    /// does not check layers that it has, so a second list of them could name those of another namespace.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct Fields {
            os: String,
            architecture: String,
            rootfs: RootFs,
            #[serde(flatten)]
            other: BTreeMap<String, Value>,
        }
        #[derive(Deserialize)]
        struct RootFs {
            diff_ids: Option<Vec<Digest>>,
            #[serde(flatten)]
            other: BTreeMap<String, Value>,
        }
        let Fields { os, architecture, rootfs, other } = serde_json::from_slice(json)?;
        for key in other.keys().chain(rootfs.other.keys()) {
            if ["OS", "ARCHITECTURE", "ROOTFS", "DIFF_IDS"].contains(&key.to_uppercase().as_str()) {
                return Err(serde_json::Error::custom(format!("ambiguous field `{key}`")));
            }
        }
        Ok(Self { platform: format!("{os}/{architecture}"), layers: rootfs.diff_ids.unwrap_or_default() })
    }
}

/// An archive for `docker load`, which reads its files as it is read. Each must yield its size, or fail.
pub fn archive(
    tag: Option<&str>,
    config: &Digest,
    layers: &[Digest],
    files: Vec<(&Digest, u64, Reader)>,
) -> io::Result<Reader> {
    let manifest = serde_json::to_vec(&[Manifest {
        config: config.to_string(),
        repo_tags: Some(tag.into_iter().map(str::to_owned).collect()),
        layers: Some(layers.iter().map(Digest::to_string).collect()),
    }])?;
    // The manifest is last, so that Docker loads nothing of an archive that is cut short.
    let end = Box::new(io::repeat(0).take(2 * BLOCK_BYTES));
    let last = prepend(MANIFEST, manifest.len() as u64, Box::new(Cursor::new(manifest)), end)?;
    files.into_iter().try_fold(last, |rest, (digest, size, content)| prepend(digest.as_str(), size, content, rest))
}

/// As [`archive`], and also an OCI layout. Both image stores load that without the layers that they have.
/// `unpacked` has each layer as it is without compression.
pub fn layout(contents: &Contents, unpacked: &[Blob], files: Vec<(&Digest, u64, Reader)>) -> io::Result<Reader> {
    let path = |digest: &Digest| format!("blobs/sha256/{digest}");
    let media_type = |kind: &str| format!("application/vnd.oci.image.{kind}");
    let describe = |kind: &str, blob: &Blob| {
        let digest = format!("sha256:{}", blob.digest);
        json!({"mediaType": media_type(kind), "digest": digest, "size": blob.size})
    };
    let layers = contents.layers.iter().zip(unpacked).map(|(layer, plain)| {
        describe(if layer.digest == plain.digest { "layer.v1.tar" } else { "layer.v1.tar+gzip" }, layer)
    });
    let image = serde_json::to_vec(&json!({
        "schemaVersion": 2,
        "mediaType": media_type("manifest.v1+json"),
        "config": describe("config.v1+json", &contents.config),
        "layers": layers.collect::<Vec<_>>(),
    }))?;
    let blob = Blob { digest: Digest::of(Sha256::new_with_prefix(&image)), size: image.len() as u64 };
    let mut descriptor = describe("manifest.v1+json", &blob);
    descriptor["annotations"] = json!({"io.containerd.image.name": contents.name});
    let manifest = Manifest {
        config: path(&contents.config.digest),
        repo_tags: Some(vec![contents.name.to_string()]),
        layers: Some(contents.layers.iter().map(|layer| path(&layer.digest)).collect()),
    };
    // From the end, so that Docker loads nothing of an archive that is cut short.
    let mut rest: Reader = Box::new(io::repeat(0).take(2 * BLOCK_BYTES));
    for (name, json) in [
        (MANIFEST, serde_json::to_vec(&[manifest])?),
        ("index.json", serde_json::to_vec(&json!({"schemaVersion": 2, "manifests": [descriptor]}))?),
        ("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec()),
        (path(&blob.digest).as_str(), image),
    ] {
        rest = prepend(name, json.len() as u64, Box::new(Cursor::new(json)), rest)?;
    }
    files.into_iter().try_fold(rest, |rest, (digest, size, content)| prepend(&path(digest), size, content, rest))
}

fn prepend(path: &str, size: u64, content: Reader, rest: Reader) -> io::Result<Reader> {
    let mut header = tar::Header::new_gnu();
    header.set_path(path)?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(size);
    header.set_cksum();
    let padding = io::repeat(0).take(size.next_multiple_of(BLOCK_BYTES) - size);
    Ok(Box::new(Cursor::new(*header.as_bytes()).chain(content).chain(padding).chain(rest)))
}
