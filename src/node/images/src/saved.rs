//! Reads the output of `docker save` in place, so that no path in it reaches the file system. All calls block.

pub(crate) mod format;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use flate2::read::MultiGzDecoder;
use sha2::{Digest as _, Sha256};

use self::format::{Config, MANIFEST, Manifest, Reader};
use crate::shipped::{Blob, Digest, MAX_CONFIG_BYTES};

/// The containerd image store saves the files of all platforms that it has.
const MAX_ENTRIES: usize = 16_384;
const MAX_MANIFESTS: usize = 64;
/// More than Docker runs.
const MAX_LAYERS: usize = 256;
const MAX_LINK_DEPTH: usize = 8;
/// The platform of an attestation.
const NO_PLATFORM: &str = "unknown/unknown";

/// Why an archive is unusable.
#[derive(Debug, thiserror::Error)]
pub enum SavedError {
    /// It cannot be read, or is no tar archive.
    #[error("cannot read the saved image")]
    Io(#[from] io::Error),
    /// Its JSON is not Docker's.
    #[error("the saved image has an invalid manifest or configuration")]
    Json(#[from] serde_json::Error),
    /// It lacks this file.
    #[error("the saved image lacks the file {0:?}")]
    Missing(String),
    /// It has this many images.
    #[error("Docker saved {0} images instead of one; name a single tag and platform")]
    Images(usize),
    /// It breaks this rule.
    #[error("the saved image is invalid: {0}")]
    Invalid(&'static str),
    /// This layer cannot be decompressed.
    #[error("layer {0} is compressed with zstd, which is not supported; use gzip layers, or a registry")]
    Zstd(Digest),
}

/// An archive of one image. Its readers are independent of each other, and do not check digests.
#[derive(Debug)]
pub struct Saved {
    blob: Blob,
    config: Config,
    files: BTreeMap<Digest, Section>,
}

impl Saved {
    /// Reads the table of contents, from the start of the file.
    pub fn open(file: File) -> Result<Self, SavedError> {
        let entries = Entries::scan(&Arc::new(file))?;
        let manifests: Vec<Manifest> = serde_json::from_slice(&entries.find(MANIFEST)?.load()?)?;
        if manifests.len() > MAX_MANIFESTS {
            return Err(SavedError::Images(manifests.len()));
        }
        let mut images = BTreeMap::new();
        for manifest in manifests {
            let json = entries.find(&manifest.config)?.load()?;
            let config = Config::parse(&json)?;
            if config.layers.len() > MAX_LAYERS {
                return Err(SavedError::Invalid("it has too many layers"));
            }
            if config.platform != NO_PLATFORM {
                images.insert(Digest::of(Sha256::new_with_prefix(&json)), (manifest, config));
            }
        }
        let count = images.len();
        let (digest, (manifest, config)) =
            images.pop_first().filter(|_| count == 1).ok_or(SavedError::Images(count))?;
        let paths = manifest.layers.unwrap_or_default();
        if paths.len() != config.layers.len() {
            return Err(SavedError::Invalid("its manifest and its configuration list different layers"));
        }
        let mut files = BTreeMap::new();
        for (layer, path) in config.layers.iter().zip(&paths) {
            files.insert(layer.clone(), entries.find(path)?);
        }
        let section = entries.find(&manifest.config)?;
        let blob = Blob { digest: digest.clone(), size: section.size };
        files.insert(digest, section);
        Ok(Self { blob, config, files })
    }

    /// Its configuration.
    pub fn config(&self) -> Blob {
        self.blob.clone()
    }

    /// Such as `linux/amd64`, without a variant.
    pub fn platform(&self) -> &str {
        &self.config.platform
    }

    /// The digests of its uncompressed layers, from the lowest. One may occur twice.
    pub fn layers(&self) -> &[Digest] {
        &self.config.layers
    }

    /// How many bytes [`Self::read`] yields. This reads all of a compressed layer.
    pub fn size(&self, file: &Digest) -> Result<u64, SavedError> {
        let (section, is_gzip) = self.stored(file)?;
        Ok(if is_gzip { io::copy(&mut MultiGzDecoder::new(section), &mut io::sink())? } else { section.size })
    }

    /// An uncompressed layer, or the configuration.
    pub fn read(&self, file: &Digest) -> Result<Box<dyn Read + Send>, SavedError> {
        let (section, is_gzip) = self.stored(file)?;
        if is_gzip { Ok(Box::new(MultiGzDecoder::new(section))) } else { Ok(Box::new(section)) }
    }

    /// An archive for `docker load` that sets no other tag than this. Layers keep their compression.
    pub fn archive(&self, tag: Option<&str>) -> Result<Box<dyn Read + Send>, SavedError> {
        let files = self.files.iter().map(|(digest, it)| (digest, it.size, Box::new(it.clone()) as Reader));
        Ok(format::archive(tag, &self.blob.digest, self.layers(), files.collect())?)
    }

    /// A file, and whether it is compressed with gzip.
    fn stored(&self, file: &Digest) -> Result<(Section, bool), SavedError> {
        let section = self.files.get(file).ok_or_else(|| SavedError::Missing(file.to_string()))?;
        let mut magic = Vec::new();
        section.clone().take(4).read_to_end(&mut magic)?;
        match magic[..] {
            // An ordinary frame, or a skippable one.
            [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => Err(SavedError::Zstd(file.clone())),
            _ => Ok((section.clone(), magic.starts_with(&[0x1f, 0x8b]))),
        }
    }
}

/// An archive's entries by path.
#[derive(Default)]
struct Entries {
    files: BTreeMap<String, Section>,
    /// Docker 20.10 writes a repeated layer as a link.
    links: BTreeMap<String, String>,
}

impl Entries {
    fn scan(file: &Arc<File>) -> Result<Self, SavedError> {
        let (mut found, length) = (Self::default(), file.metadata()?.len());
        let mut reader: &File = file;
        reader.rewind()?;
        let mut archive = tar::Archive::new(reader);
        for (count, entry) in archive.entries_with_seek()?.enumerate() {
            let entry = entry?;
            let (start, size, kind) = (entry.raw_file_position(), entry.size(), entry.header().entry_type());
            if count >= MAX_ENTRIES {
                return Err(SavedError::Invalid("it has too many files"));
            }
            if start.saturating_add(size) > length {
                return Err(SavedError::Invalid("it is truncated"));
            }
            let path = normalize(&String::from_utf8_lossy(&entry.path_bytes()));
            if kind.is_file() {
                found.files.insert(path, Section { file: Arc::clone(file), start, size });
            } else if let Some(target) = entry.link_name_bytes() {
                let base = if kind.is_symlink() { path.as_str() } else { "" };
                let target = normalize(&format!("{base}/../{}", String::from_utf8_lossy(&target)));
                found.links.insert(path, target);
            }
        }
        Ok(found)
    }

    fn find(&self, path: &str) -> Result<Section, SavedError> {
        let path = normalize(path);
        let targets = std::iter::successors(Some(&path), |link| self.links.get(*link));
        let section = targets.take(MAX_LINK_DEPTH).find_map(|target| self.files.get(target)).cloned();
        section.ok_or(SavedError::Missing(path))
    }
}

fn normalize(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// What is left to read of one entry.
#[derive(Debug, Clone)]
struct Section {
    file: Arc<File>,
    start: u64,
    size: u64,
}

impl Section {
    fn load(mut self) -> Result<Vec<u8>, SavedError> {
        if self.size > MAX_CONFIG_BYTES {
            return Err(SavedError::Invalid("its manifest or configuration is too large"));
        }
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

impl Read for Section {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.size.min(buffer.len() as u64);
        self.file.read_exact_at(&mut buffer[..count as usize], self.start)?;
        self.start += count;
        self.size -= count;
        Ok(count as usize)
    }
}

#[cfg(test)]
pub(crate) mod tests;
