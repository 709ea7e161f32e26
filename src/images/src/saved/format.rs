//! The parts of Docker's archive format that all its image stores share.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};

use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::shipped::Digest;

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
