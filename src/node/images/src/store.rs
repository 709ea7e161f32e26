//! The file of pull records. Nothing is cached, so that agents on one engine can share it.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use barque_process::{errors, files};

use crate::engine::Error;
use crate::records::Records;

/// See the module.
#[derive(Clone)]
pub struct Store {
    path: PathBuf,
}

impl Store {
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join("image-pulls.json") }
    }

    /// The records, and whether they are complete. After corruption they are not, until
    /// an operator removes the corrupt file.
    pub fn read(&self) -> Result<(Records, bool), Error> {
        let records = self.load().map_err(|error| self.failed(&error))?;
        let complete = records.is_some() && !self.corrupt_path().exists();
        Ok((records.unwrap_or_default(), complete))
    }

    /// Changes the records durably.
    pub async fn update(&self, change: impl FnOnce(&mut Records) + Send + 'static) -> Result<(), Error> {
        let store = self.clone();
        let written = tokio::task::spawn_blocking(move || store.rewrite(change)).await;
        written.map_err(|_| Error::Interrupted)?.map_err(|error| self.failed(&error))
    }

    /// `None` if the file is corrupt.
    fn load(&self) -> io::Result<Option<Records>> {
        match std::fs::read(&self.path) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(Records::default())),
            Err(error) => Err(error),
        }
    }

    fn rewrite(&self, change: impl FnOnce(&mut Records)) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let lock = File::options().append(true).create(true).mode(0o600).open(self.path.with_extension("lock"))?;
        lock.lock()?;
        let before = self.load()?;
        if before.is_none() {
            let file = self.corrupt_path();
            std::fs::rename(&self.path, &file)?;
            tracing::error!(file = %file.display(), "corrupt pull records; preloaded images need a pull while this file exists");
        }
        let mut records = before.clone().unwrap_or_default();
        change(&mut records);
        if before.as_ref() == Some(&records) {
            return Ok(());
        }
        files::write_secret(&self.path, &serde_json::to_vec(&records)?).map_err(io::Error::other)
    }

    fn corrupt_path(&self) -> PathBuf {
        self.path.with_extension("corrupt")
    }

    fn failed(&self, error: &io::Error) -> Error {
        Error::Records(format!("{}: {}", self.path.display(), errors::chain(error)))
    }
}
