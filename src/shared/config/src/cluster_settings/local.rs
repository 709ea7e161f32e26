//! A master's copy of the cluster's settings, which it needs before its replica is open.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use barque_process::files::{self, FileError};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::document::{ClusterSettings, DIRECTORY, file_path};
use crate::source::warn;

/// Settings with which the master has not run yet.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    /// Their version in the cluster.
    pub version: u64,
    /// The settings.
    pub settings: ClusterSettings,
    /// How often the master has begun to start with them.
    pub starts: u32,
    /// Why it could not.
    pub error: Option<String>,
}

/// The file `settings/copy.json` in the data directory.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LocalCopy {
    /// The latest settings that are known to work here; `None` if the master has never had any.
    pub good: Option<ClusterSettings>,
    /// What the next start tries.
    pub trial: Option<Trial>,
    /// If set, `good` is to be committed as a new version with this note.
    pub proposal: Option<String>,
    /// The master stopped because its address ranges contradict the cluster's.
    pub has_range_conflict: bool,
}

fn copy_path(data_dir: &Path) -> PathBuf {
    data_dir.join(DIRECTORY).join("copy.json")
}

impl LocalCopy {
    /// Reads it. One that cannot be read counts as absent, since the cluster has the original.
    pub fn read(data_dir: &Path) -> Self {
        let path = copy_path(data_dir);
        let parsed = fs::read(&path).and_then(|bytes| serde_json::from_slice::<Self>(&bytes).map_err(io::Error::from));
        parsed.unwrap_or_else(|error| {
            if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) {
                warn(&path, format!("ignoring this copy of the cluster's settings: {}", error.kind()));
            }
            Self::default()
        })
    }

    fn all(&self) -> impl Iterator<Item = &ClusterSettings> {
        self.good.iter().chain(self.trial.iter().map(|trial| &trial.settings))
    }

    /// Replaces it atomically, after the files that it needs.
    pub fn write(&self, data_dir: &Path) -> Result<(), FileError> {
        create_directory(data_dir)?;
        for settings in self.all() {
            write_files(data_dir, settings)?;
        }
        files::write_secret(&copy_path(data_dir), json!(self).to_string().as_bytes())
    }

    /// Deletes the files that neither this copy nor the running master needs. What fails is left for next time.
    pub fn prune(&self, data_dir: &Path, running: &ClusterSettings) {
        let mut needed = vec![copy_path(data_dir)];
        for settings in self.all().chain([running]) {
            needed.extend(settings.files().into_iter().map(|(option, content)| file_path(data_dir, option, content)));
        }
        let entries = fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten();
        for path in entries.map(|entry| entry.path()).filter(|path| !needed.contains(path)) {
            let _ = fs::remove_file(path);
        }
    }
}

fn create_directory(data_dir: &Path) -> Result<(), FileError> {
    let path = data_dir.join(DIRECTORY);
    if path.is_dir() {
        return Ok(());
    }
    files::create_dir(data_dir)?;
    let created = DirBuilder::new().mode(0o700).create(&path).and_then(|()| fs::File::open(data_dir)?.sync_all());
    created.map_err(|source| FileError { action: "create", path, source })
}

/// Writes the files that [`ClusterSettings::underlay`] names.
pub fn write_files(data_dir: &Path, settings: &ClusterSettings) -> Result<(), FileError> {
    for (option, content) in settings.files() {
        let path = file_path(data_dir, option, content);
        if fs::read(&path).ok().as_deref() != Some(content.as_bytes()) {
            create_directory(data_dir)?;
            files::write_secret(&path, content.as_bytes())?;
        }
    }
    Ok(())
}

/// The settings with which a master last ran; empty if it has none.
pub fn local(data_dir: &Path) -> ClusterSettings {
    LocalCopy::read(data_dir).good.unwrap_or_default()
}

/// Lets a new master start with these settings, and then follow the cluster's.
pub fn inherit(data_dir: &Path, settings: &ClusterSettings) -> Result<(), FileError> {
    LocalCopy { good: Some(settings.clone()), ..LocalCopy::default() }.write(data_dir)
}

/// Lets a master start with these settings, and commit them over whatever the cluster has.
pub fn propose(data_dir: &Path, settings: &ClusterSettings, note: &str) -> Result<(), FileError> {
    LocalCopy { good: Some(settings.clone()), proposal: Some(note.to_owned()), ..LocalCopy::default() }.write(data_dir)
}
