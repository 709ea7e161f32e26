//! The files of a local image. Docker is asked for as few as possible, and as late as possible.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use barque_images::saved::{Saved, SavedError};
use barque_images::shipped::{Blob, Contents, Digest, Name};
use barque_process::errors::chain;

use super::error::ImageError;
use super::local::{Local, blocking};
use super::push::{Pushed, push};

pub struct Source<'a> {
    local: &'a Local,
    /// Whether a push may yield files that are not here yet.
    may_push: bool,
    pushed: Option<Pushed>,
    saved: Option<Arc<Saved>>,
}

impl<'a> Source<'a> {
    pub fn new(local: &'a Local) -> Self {
        Self { local, may_push: true, pushed: None, saved: None }
    }

    /// The image as this Docker encodes it. The `known` layers, with these sizes, are not read.
    pub async fn contents(&mut self, namespace: &str, known: BTreeMap<Digest, u64>) -> Result<Contents, ImageError> {
        self.try_push(known.clone()).await;
        let local = self.local;
        if let Some(Pushed { config, layers, .. }) = &self.pushed {
            let name = Name::new(namespace, &local.repository, &config.digest)?;
            return Ok(Contents {
                name,
                platform: local.platform.clone(),
                config: config.clone(),
                layers: layers.clone(),
            });
        }
        let saved = self.saved().await?;
        let name = Name::new(namespace, &local.repository, &saved.config().digest)?;
        blocking(move || {
            let mut layers = Vec::new();
            for digest in saved.layers() {
                let size = known.get(digest).copied().map_or_else(|| saved.size(digest), Ok)?;
                layers.push(Blob { digest: digest.clone(), size });
            }
            Ok(Contents { name, platform: saved.platform().to_owned(), config: saved.config(), layers })
        })
        .await
    }

    /// The reader blocks. Fails with [`ImageError::Encoding`] if this Docker yields no such file.
    pub async fn read(&mut self, file: &Digest) -> Result<Box<dyn Read + Send>, ImageError> {
        if self.pushed.as_ref().is_none_or(|pushed| !pushed.files.contains_key(file)) {
            self.try_push(BTreeMap::new()).await;
        }
        if let Some(found) = self.pushed.as_ref().and_then(|pushed| pushed.files.get(file)) {
            return Ok(Box::new(found.clone()));
        }
        match self.saved().await?.read(file) {
            Err(SavedError::Missing(_)) => Err(ImageError::Encoding),
            other => Ok(other?),
        }
    }

    /// A failure is normal where the daemon has another loopback interface, so only the log tells of it.
    async fn try_push(&mut self, claimed: BTreeMap<Digest, u64>) {
        if !self.may_push {
            return;
        }
        let is_partial = !claimed.is_empty();
        let outcome = push(self.local, claimed).await;
        if let Err(error) = &outcome {
            tracing::debug!(error = chain(error), "using docker save instead of a push");
        }
        self.may_push = is_partial && outcome.is_ok();
        self.pushed = outcome.ok();
    }

    async fn saved(&mut self) -> Result<Arc<Saved>, ImageError> {
        if let Some(saved) = &self.saved {
            return Ok(Arc::clone(saved));
        }
        let saved = Arc::new(self.local.save().await?);
        self.saved = Some(Arc::clone(&saved));
        Ok(saved)
    }
}
