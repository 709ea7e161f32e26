//! A node's images: whether a Pod may use a cached one, pulls, and background upkeep.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::archives::Archives;
use crate::engine::{Engine, Error, Image};
use crate::keyring::PullSecret;
use crate::options::{ImageOptions, Verification};
use crate::puller::{Pulled, Puller};
use crate::reference::Reference;
use crate::store::Store;

/// How often the archive directory is listed.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two checks that the archives' images are still there.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);
/// How often records of removed images are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_mins(5);
/// How long after the start cached images wait for archives, which may replace them.
const IMPORT_WAIT: Duration = Duration::from_secs(10);
/// How long an image is pinned for a container that is about to be created.
const LEASE: Duration = Duration::from_mins(2);

/// A container's `imagePullPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PullPolicy {
    /// Ask the registry at every start.
    Always,
    /// Prefer the cached image.
    IfNotPresent,
    /// Use only the cached image.
    Never,
}

/// A Pod's need for an image.
#[derive(Debug, Clone)]
pub struct Request {
    /// The image.
    pub image: Reference,
    /// When to pull it.
    pub policy: PullPolicy,
    /// The Pod's logins for it, in the order to try them.
    pub secrets: Vec<PullSecret>,
}

/// The result of [`Manager::lookup`]. An image that the Pod may not use counts as absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The Pod may use this image.
    Present(Image),
    /// It must be pulled.
    Pull,
    /// It is absent, and the policy forbids a pull.
    NeverPull,
    /// It may be in an archive that is still being imported: ask again.
    Importing,
}

/// See the module.
pub struct Manager {
    engine: Arc<dyn Engine>,
    data_dir: PathBuf,
    verification: Verification,
    store: Store,
    puller: Arc<Puller>,
    started: Instant,
    /// Ids of the archives' images; `None` until the first import has ended.
    archived: watch::Sender<Option<BTreeSet<String>>>,
    missed: Notify,
    leases: Mutex<BTreeMap<String, Instant>>,
}

impl Manager {
    /// A manager, which needs [`Self::run`] beside it.
    pub fn new(engine: Arc<dyn Engine>, data_dir: &Path, options: &ImageOptions) -> Self {
        let store = Store::new(options.records_dir.as_deref().unwrap_or(data_dir));
        Self {
            puller: Arc::new(Puller::new(Arc::clone(&engine), store.clone(), data_dir, options)),
            engine,
            data_dir: data_dir.to_owned(),
            verification: options.credentials_verification,
            store,
            started: Instant::now(),
            archived: watch::Sender::default(),
            missed: Notify::new(),
            leases: Mutex::default(),
        }
    }

    /// Imports archives and prunes records. Never returns.
    pub async fn run(&self) {
        let import = async {
            let mut archives = Archives::open(&self.data_dir);
            let mut verify = true;
            loop {
                archives.sync(&*self.engine, &self.store, verify).await;
                self.archived.send_replace(Some(archives.ids()));
                sleep(VERIFY_INTERVAL).await;
                verify = timeout(SCAN_INTERVAL, self.missed.notified()).await.is_ok();
            }
        };
        let prune = async {
            loop {
                sleep(PRUNE_INTERVAL).await;
                if let Err(error) = self.prune().await {
                    tracing::warn!(%error, "cannot prune image pull records");
                }
            }
        };
        tokio::select! { () = import => {}, () = prune => {} }
    }

    /// Decides between the cached image and a pull.
    pub async fn lookup(&self, request: &Request) -> Result<Lookup, Error> {
        if request.policy == PullPolicy::Always {
            return Ok(Lookup::Pull);
        }
        let mut archived = self.archived.subscribe();
        let imported = timeout_at(self.started + IMPORT_WAIT, archived.wait_for(Option::is_some)).await.is_ok();
        // Records are read second: an intent is on disk before its image can appear.
        if let Some(image) = self.engine.inspect(&request.image.local_name()).await?
            && self.allows(request, &image)?
        {
            self.lease(&image);
            return Ok(Lookup::Present(image));
        }
        self.missed.notify_one();
        Ok(match request.policy {
            _ if !imported => Lookup::Importing,
            PullPolicy::Never => Lookup::NeverPull,
            _ => Lookup::Pull,
        })
    }

    /// Pulls an image. Dropping the future cancels the pull, unless other Pods wait for it.
    pub async fn pull(&self, request: &Request) -> Result<Pulled, Error> {
        let pulled = self.puller.pull(&request.image, &request.secrets, request.policy == PullPolicy::Always).await?;
        self.lease(&pulled.image);
        Ok(pulled)
    }

    /// Ids that garbage collection must keep: the archives' images, and those of containers
    /// about to be created. `None` until the archives have been imported.
    pub fn pinned(&self) -> Option<BTreeSet<String>> {
        let mut ids = self.archived.borrow().clone()?;
        ids.extend(self.leases.lock().iter().filter(|(_, since)| since.elapsed() < LEASE).map(|(id, _)| id.clone()));
        Some(ids)
    }

    /// Ids of the images known to have come by the agent's pulls.
    pub fn pulled(&self) -> BTreeSet<String> {
        let images = self.store.read().into_iter().flat_map(|(records, _)| records.images);
        images.filter(|(_, record)| record.downloaded).map(|(id, _)| id).collect()
    }

    fn allows(&self, request: &Request, image: &Image) -> Result<bool, Error> {
        if self.verification == Verification::NeverVerify {
            return Ok(true);
        }
        let (records, complete) = self.store.read()?;
        let trust_preloaded = complete && self.verification == Verification::NeverVerifyPreloadedImages;
        Ok(records.allows(&request.image, image, &request.secrets, trust_preloaded))
    }

    fn lease(&self, image: &Image) {
        let mut leases = self.leases.lock();
        leases.retain(|_, since| since.elapsed() < LEASE);
        leases.insert(image.id.clone(), Instant::now());
    }

    async fn prune(&self) -> Result<(), Error> {
        self.puller.settle().await?;
        let mut gone = BTreeMap::new();
        for (id, record) in self.store.read()?.0.images {
            if self.engine.inspect(&id).await?.is_none() {
                gone.insert(id, record);
            }
        }
        self.store.update(move |records| records.images.retain(|id, record| gone.get(id) != Some(record))).await
    }
}

#[cfg(test)]
mod tests;
