//! Imports the archives in a node's `images` directory, for sites without a registry.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_process::{errors, files};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::engine::{Engine, Error};
use crate::records::Origin;
use crate::reference::Reference;
use crate::store::Store;

/// The engine recognizes the compression by itself.
const SUFFIXES: [&str; 6] = [".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tar.xz", ".tar.zst"];
/// Delay before an unchanged archive that failed is tried again.
const RETRY_DELAY: Duration = Duration::from_mins(5);

/// Inode, size and modification time: enough to notice a replaced file.
type Version = (u64, u64, i64, i64);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Imported {
    version: Version,
    /// Ids by name.
    images: BTreeMap<String, String>,
}

/// The directory, and what was imported from it.
pub struct Archives {
    directory: PathBuf,
    /// Spares a restart the imports. Losing it only repeats them.
    cache: PathBuf,
    imported: BTreeMap<String, Imported>,
    failed: BTreeMap<String, (Version, Instant)>,
}

impl Archives {
    pub fn open(data_dir: &Path) -> Self {
        let cache = data_dir.join("image-archives.json");
        let imported = std::fs::read(&cache).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            directory: data_dir.join("images"),
            cache,
            imported: imported.unwrap_or_default(),
            failed: BTreeMap::new(),
        }
    }

    /// The ids of the archives' images.
    pub fn ids(&self) -> BTreeSet<String> {
        self.imported.values().flat_map(|archive| archive.images.values().cloned()).collect()
    }

    /// Imports new and changed archives, and with `verify` those whose images the engine has lost.
    pub async fn sync(&mut self, engine: &dyn Engine, store: &Store, verify: bool) {
        let found = match self.list() {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => {
                tracing::warn!(directory = %self.directory.display(), %error, "cannot list image archives");
                return;
            }
        };
        let before = self.imported.clone();
        self.imported.retain(|file, _| found.contains_key(file));
        self.failed.retain(|file, (version, at)| found.get(file) == Some(version) && at.elapsed() < RETRY_DELAY);
        for (file, version) in found {
            let due = match self.imported.get(&file) {
                Some(known) if known.version == version => verify && is_lost(engine, store, known).await,
                _ => true,
            };
            if !due || self.failed.contains_key(&file) {
                continue;
            }
            match import(engine, store, &self.directory.join(&file)).await {
                Ok(images) => {
                    tracing::info!(file, images = ?images.keys(), "imported an image archive");
                    self.imported.insert(file, Imported { version, images });
                }
                Err(error) => {
                    tracing::warn!(file, %error, "cannot import an image archive");
                    self.failed.insert(file, (version, Instant::now()));
                }
            }
        }
        if self.imported != before
            && let Err(error) = files::write(&self.cache, serde_json::json!(self.imported).to_string().as_bytes())
        {
            tracing::warn!(error = errors::chain(&error), "image archives will be imported again at the next start");
        }
    }

    fn list(&self) -> io::Result<BTreeMap<String, Version>> {
        let mut found = BTreeMap::new();
        for entry in std::fs::read_dir(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
                && let Ok(file) = entry.path().metadata()
                && file.is_file()
            {
                found.insert(name, (file.ino(), file.len(), file.mtime(), file.mtime_nsec()));
            }
        }
        Ok(found)
    }
}

/// A tag that has moved to another image is left there, or two archives could take turns forever.
async fn is_lost(engine: &dyn Engine, store: &Store, archive: &Imported) -> bool {
    let Ok((records, _)) = store.read() else { return false };
    for (name, id) in &archive.images {
        match engine.inspect(name).await {
            Ok(None) => return true,
            Ok(Some(image)) if image.id == *id && !records.images.contains_key(id) => return true,
            _ => {}
        }
    }
    false
}

async fn import(engine: &dyn Engine, store: &Store, file: &Path) -> Result<BTreeMap<String, String>, Error> {
    let mut images = BTreeMap::new();
    for name in engine.load(file).await? {
        let reference = name.parse::<Reference>().map_err(|error| Error::Engine(format!("{name:?}: {error}")))?;
        let image = engine.inspect(&name).await?.ok_or(Error::Vanished)?;
        images.insert(name, image.id.clone());
        store.update(move |records| records.record(&reference, &image, &Origin::Public, false)).await?;
    }
    Ok(images)
}
