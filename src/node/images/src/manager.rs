//! A node's images: whether a Pod may use a cached one, pulls, and background upkeep.

mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::archives::Archives;
use crate::cluster::Cluster;
use crate::depot::Depot;
use crate::engine::{Engine, Error, Image};
use crate::keyring::{Credentials, PullSecret};
use crate::options::{ImageOptions, Verification};
use crate::puller::{Pulled, Puller};
use crate::records::Records;
use crate::reference::Reference;
use crate::shipped::Name;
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
    pub fn new(engine: Arc<dyn Engine>, cluster: Arc<dyn Cluster>, data_dir: &Path, options: &ImageOptions) -> Self {
        let store = Store::new(options.records_dir.as_deref().unwrap_or(data_dir));
        Self {
            puller: Arc::new(Puller::new(Arc::clone(&engine), cluster, store.clone(), data_dir, options)),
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

    /// The node's files of shipped images.
    pub fn depot(&self) -> &Arc<Depot> {
        &self.puller.depot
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

    /// Decides between the cached image and a pull. For a shipped image the policy does not count,
    /// and the caller must have checked the Pod's namespace.
    pub async fn lookup(&self, request: &Request) -> Result<Lookup, Error> {
        if Name::is_claimed_by(&request.image) {
            // The pull says why a name is invalid.
            let Ok(name) = request.image.as_written().parse::<Name>() else { return Ok(Lookup::Pull) };
            let image = self.engine.inspect(&name.to_string()).await?;
            return Ok(image.inspect(|image| self.lease(&image.id)).map_or(Lookup::Pull, Lookup::Present));
        }
        if request.policy == PullPolicy::Always {
            return Ok(Lookup::Pull);
        }
        let mut archived = self.archived.subscribe();
        let imported = timeout_at(self.started + IMPORT_WAIT, archived.wait_for(Option::is_some)).await.is_ok();
        // Records are read second: an intent is on disk before its image can appear.
        if let Some(image) = self.locate(&request.image).await? {
            let (records, complete) = self.records()?;
            if self.allows(&records, complete, request, &image).await? {
                self.lease(&image.id);
                return Ok(Lookup::Present(self.with_pin(&records, &request.image, image).await));
            }
        }
        self.missed.notify_one();
        Ok(match request.policy {
            _ if !imported => Lookup::Importing,
            PullPolicy::Never => Lookup::NeverPull,
            _ => Lookup::Pull,
        })
    }

    /// Pulls an image, or gets it from the cluster. Dropping the future cancels that, unless other Pods wait for it.
    pub async fn pull(&self, request: &Request) -> Result<Pulled, Error> {
        let pulled = self.puller.pull(&request.image, &request.secrets, request.policy == PullPolicy::Always).await?;
        self.lease(&pulled.image.id);
        Ok(pulled)
    }

    /// Has the engine load a shipped image from the depot, unless it has the name already.
    pub async fn load_shipped(&self, name: &Name) -> Result<(), Error> {
        self.puller.load_shipped(name).await.map(|image| self.lease(&image.id))
    }

    /// How many of a shipped image's lowest layers [`Self::load_shipped`] would leave out, because the engine has them.
    pub async fn shared_layers(&self, name: &Name) -> usize {
        self.puller.shared_layers(name).await
    }

    /// Asks the registry for a name's digest, with these logins and then the node's.
    pub async fn resolve(&self, name: &Reference, logins: Vec<Credentials>) -> Result<String, Error> {
        let secrets: Vec<_> =
            logins.into_iter().map(|credentials| PullSecret { uid: String::new(), credentials }).collect();
        self.puller.resolve(name, &secrets).await
    }

    /// Keeps garbage collection from an image during some work.
    pub async fn leasing<T>(&self, id: &str, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.lease(id);
            if let Ok(result) = timeout(LEASE / 2, &mut work).await {
                return result;
            }
        }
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

    /// A node that verifies nothing goes on starting containers while its records are unreadable.
    fn records(&self) -> Result<(Records, bool), Error> {
        match self.store.read() {
            Err(error) if self.verification == Verification::NeverVerify => {
                tracing::warn!(%error, "ignoring the image pull records");
                Ok((Records::default(), false))
            }
            read => read,
        }
    }

    async fn allows(&self, records: &Records, complete: bool, request: &Request, image: &Image) -> Result<bool, Error> {
        let trust_preloaded = match self.verification {
            _ if records.hides(&request.image, image) => return Ok(false),
            Verification::NeverVerify => return Ok(true),
            Verification::NeverVerifyPreloadedImages => complete && !self.is_unclaimed(records, image).await?,
            Verification::AlwaysVerify => false,
        };
        Ok(records.allows(&request.image, image, &request.secrets, trust_preloaded))
    }

    fn lease(&self, id: &str) {
        let mut leases = self.leases.lock();
        leases.retain(|_, since| since.elapsed() < LEASE);
        leases.insert(id.to_owned(), Instant::now());
    }

    async fn prune(&self) -> Result<(), Error> {
        self.puller.settle().await?;
        let (before, mut gone) = (self.store.read()?.0, BTreeSet::new());
        for id in before.ids() {
            if self.engine.inspect(&id).await?.is_none() {
                gone.insert(id);
            }
        }
        self.store.update(move |records| records.forget(gone, &before)).await
    }
}

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod tests;
