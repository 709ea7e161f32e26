//! Loads images that come from the cluster: shipped ones, and copies for pulls that fail.

use std::io::Read;
use std::pin::pin;
use std::time::Duration;

use barque_process::errors;
use futures::future::{Either, select};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::Puller;
use crate::cluster::Fetched;
use crate::depot::DepotError;
use crate::engine::{Error, Image};
use crate::keyring::PullSecret;
use crate::options::Verification;
use crate::records::pins::Pin;
use crate::records::{Origin, Unclaimed};
use crate::reference::Reference;
use crate::saved::{Saved, SavedError};
use crate::shipped::Name;

/// A copy for a digest starts once the pull has been silent for this long. Both yield the same bytes.
const EARLY_COPY_DELAY: Duration = Duration::from_secs(5);

fn failed(error: impl std::error::Error) -> Error {
    Error::Engine(errors::chain(&error))
}

impl Puller {
    /// The name's lock is free during the delivery, whose commit may load the image.
    pub(super) async fn obtain_shipped(&self, reference: &Reference) -> Result<Image, Error> {
        let name: Name = reference.as_written().parse().map_err(failed)?;
        let error = match self.load_shipped(&name).await {
            Ok(image) => return Ok(image),
            Err(error) => error,
        };
        match self.depot.verify(&name).await {
            Ok(()) if error != Error::Incomplete => return Err(error),
            Ok(()) | Err(DepotError::Missing(_)) => {}
            Err(error) => tracing::warn!(image = %name, error = errors::chain(&error), "fetching the image again"),
        }
        self.cluster.deliver(&name).await?;
        self.load_shipped(&name).await
    }

    /// Loads a shipped image from the depot, unless the engine has it.
    pub async fn load_shipped(&self, name: &Name) -> Result<Image, Error> {
        let reference: Reference = name.to_string().parse().map_err(failed)?;
        let _turn = self.lock_for(&reference).lock_owned().await;
        if let Some(image) = self.engine.inspect(reference.as_written()).await? {
            return Ok(image);
        }
        let _slot = self.shipped_slots.acquire().await;
        let skip = self.shared_layers(name).await;
        let archive = self.archive(name, skip).await?;
        self.begin(&reference, true).await?;
        let image = match self.load(archive).await {
            // The base may have been removed since.
            Err(error) if skip > 0 => {
                tracing::warn!(image = %name, %error, "loading the image again with all its layers");
                self.load(self.archive(name, 0).await?).await?
            }
            loaded => loaded?,
        };
        self.finish(&reference, image, Origin::Unknown, true).await
    }

    /// How many of the lowest layers the engine has from another shipped image. What cannot be examined shares none.
    pub async fn shared_layers(&self, name: &Name) -> usize {
        for (base, shared) in self.depot.bases(name).await.unwrap_or_default() {
            if matches!(self.engine.inspect(&base.to_string()).await, Ok(Some(_))) {
                return shared;
            }
        }
        0
    }

    async fn archive(&self, name: &Name, skip: usize) -> Result<Box<dyn Read + Send>, Error> {
        self.depot.archive_above(name, skip).await.map_err(failed)?.ok_or(Error::Incomplete)
    }

    async fn load(&self, archive: Box<dyn Read + Send>) -> Result<Image, Error> {
        let name = self.cluster.load(archive).await?;
        self.engine.inspect(&name).await?.ok_or(Error::Vanished)
    }

    /// Pulls, and falls back on a copy. The caller holds the name's lock.
    pub(super) async fn pull_or_copy(&self, name: &Reference, secrets: &[PullSecret]) -> Result<Image, Error> {
        let (heard, has_failed) = (Notify::new(), Notify::new());
        let image = {
            let pull = pin!(self.pull_and_record(name, secrets, &heard));
            let copy = pin!(async {
                let silence = async { while timeout(EARLY_COPY_DELAY, heard.notified()).await.is_ok() {} };
                tokio::select! { () = silence, if name.has_digest() => {}, () = has_failed.notified() => {} }
                self.copy(name, secrets).await
            });
            match select(pull, copy).await {
                Either::Left((Err(error @ (Error::Engine(_) | Error::Stalled(_))), copy)) => {
                    has_failed.notify_one();
                    copy.await.map_err(|reason| both(&error, &reason))?.ok_or(error)?
                }
                Either::Left((pulled, _)) => return pulled,
                Either::Right((Ok(Some(image)), _)) => image,
                Either::Right((Ok(None), pull)) => return pull.await,
                Either::Right((Err(reason), pull)) => return pull.await.map_err(|error| both(&error, &reason)),
            }
        };
        // Settles the intent only now that the pull, which it also covered, is cancelled.
        self.begin(name, false).await.map(|_| image)
    }

    /// `None` if the cluster does not copy images.
    async fn copy(&self, name: &Reference, secrets: &[PullSecret]) -> Result<Option<Image>, Error> {
        let cluster = &self.cluster;
        let accepts_preloaded = match self.verification {
            Verification::NeverVerify => true,
            Verification::NeverVerifyPreloadedImages => self.store.read()?.1,
            Verification::AlwaysVerify => false,
        };
        let Some(Fetched { node, cached, file }) = cluster.fetch(name, secrets, accepts_preloaded).await? else {
            return Ok(None);
        };
        let Some(origin) = cached.origin(secrets, accepts_preloaded) else {
            return Err(Error::Denied(node));
        };
        let is_wanted = name.digest().is_none_or(|digest| digest == cached.digest);
        let Some(pinned) = name.with_digest(&cached.digest).filter(|_| is_wanted) else {
            return Err(Error::Digest(node));
        };
        let tag = (!name.has_digest()).then(|| name.to_string());
        let open = tokio::task::spawn_blocking(move || {
            let saved = Saved::open(file)?;
            let layers: Vec<_> = saved.layers().iter().map(|layer| format!("sha256:{layer}")).collect();
            Ok::<_, SavedError>((saved.platform().to_owned(), layers, saved.archive(tag.as_deref())?))
        });
        let (platform, layers, archive) = open.await.map_err(|_| Error::Interrupted)?.map_err(failed)?;
        if platform != cluster.platform() {
            return Err(Error::Platform { image: platform, node: cluster.platform().to_owned() });
        }
        let previous_id = self.begin(name, true).await?;
        let unclaimed = Unclaimed::new(name, &layers);
        if matches!(origin, Origin::Secret(_)) {
            let unclaimed = unclaimed.clone();
            self.store.update(move |records| records.expect_copy(unclaimed)).await?;
        }
        let image = self.load(archive).await?;
        let (pin, copied) = (Pin { name: pinned, is_local: cached.is_local }, image.clone());
        let finish = self.store.update(move |records| {
            let is_download = !pin.is_local && previous_id.as_ref() != Some(&copied.id);
            records.record(&pin.name, &copied, &origin, is_download);
            records.remember(&pin, &copied);
            records.unclaimed.retain(|other| *other != unclaimed);
        });
        finish.await?;
        tracing::info!(image = %name, source = node, "copied the image from another node");
        Ok(Some(image))
    }
}

/// The registry's message comes first: people and programs match on it.
fn both(pull: &Error, copy: &Error) -> Error {
    Error::Engine(format!("{pull}; cannot copy it from another node: {copy}"))
}
