//! Runs pulls: shared between Pods with the same Secrets, one at a time for each
//! reference, and a limited number in all.

mod supply;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::Cluster;
use crate::depot::Depot;
use crate::engine::{Engine, Error, Image};
use crate::keyring::{Credentials, PullSecret};
use crate::options::{ImageOptions, Verification};
use crate::records::Origin;
use crate::reference::Reference;
use crate::shipped::Name;
use crate::store::Store;
use crate::{node_credentials, progress};

/// For a tag's digest, with all logins together.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);

/// A successful pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulled {
    /// What it yielded.
    pub image: Image,
    /// Its duration, without the time in the queue.
    pub took: Duration,
}

/// See the module.
pub struct Puller {
    engine: Arc<dyn Engine>,
    pub cluster: Arc<dyn Cluster>,
    pub depot: Arc<Depot>,
    store: Store,
    verification: Verification,
    config_files: Vec<PathBuf>,
    progress_timeout: Duration,
    downloads: progress::Downloads,
    slots: Semaphore,
    /// Apart from the others, which a silent registry can hold for minutes.
    shipped_slots: Semaphore,
    pulls: Mutex<Vec<Weak<Pull>>>,
    locks: Mutex<HashMap<String, Weak<AsyncMutex<()>>>>,
}

/// A pull lives as long as somebody waits for it.
struct Pull {
    name: String,
    secrets: Vec<PullSecret>,
    fresh: bool,
    state: watch::Receiver<State>,
    _task: AbortOnDropHandle<()>,
}

enum State {
    Queued,
    Running,
    Done(Result<Pulled, Error>),
}

impl Puller {
    pub fn new(
        engine: Arc<dyn Engine>,
        cluster: Arc<dyn Cluster>,
        store: Store,
        data_dir: &Path,
        options: &ImageOptions,
    ) -> Self {
        let configured = options.docker_config.clone();
        Self {
            engine,
            cluster,
            depot: Arc::new(Depot::new(data_dir)),
            store,
            verification: options.credentials_verification,
            config_files: configured.map_or_else(|| node_credentials::search_path(data_dir), |file| vec![file]),
            progress_timeout: Duration::from_secs(options.progress_timeout_seconds.get().into()),
            downloads: progress::Downloads::default(),
            slots: Semaphore::new(options.max_parallel_pulls.get().into()),
            shipped_slots: Semaphore::new(options.max_parallel_pulls.get().into()),
            pulls: Mutex::default(),
            locks: Mutex::default(),
        }
    }

    /// With `fresh`, the registry resolves the tag after this call: no running pull is joined, and no copy will do.
    pub async fn pull(
        self: &Arc<Self>,
        name: &Reference,
        secrets: &[PullSecret],
        fresh: bool,
    ) -> Result<Pulled, Error> {
        if name.is_id() {
            return Err(Error::Id);
        }
        let pull = self.join(name, secrets, fresh);
        let mut state = pull.state.clone();
        match state.wait_for(|state| matches!(state, State::Done(_))).await.as_deref() {
            Ok(State::Done(result)) => result.clone(),
            _ => Err(Error::Interrupted),
        }
    }

    fn join(self: &Arc<Self>, reference: &Reference, secrets: &[PullSecret], fresh: bool) -> Arc<Pull> {
        let name = reference.to_string();
        let mut pulls = self.pulls.lock();
        pulls.retain(|pull| pull.strong_count() > 0);
        let mut same =
            pulls.iter().filter_map(Weak::upgrade).filter(|pull| pull.name == name && pull.secrets == secrets);
        let joinable = |pull: &Arc<Pull>| match *pull.state.borrow() {
            State::Queued => pull.fresh == fresh,
            State::Running => !pull.fresh && !fresh,
            State::Done(_) => false,
        };
        if let Some(pull) = same.find(joinable) {
            return pull;
        }
        let (sender, state) = watch::channel(State::Queued);
        let task = tokio::spawn(Arc::clone(self).queue(reference.clone(), secrets.to_vec(), fresh, sender));
        let pull =
            Arc::new(Pull { name, secrets: secrets.to_vec(), fresh, state, _task: AbortOnDropHandle::new(task) });
        pulls.push(Arc::downgrade(&pull));
        pull
    }

    fn lock_for(&self, name: &Reference) -> Arc<AsyncMutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let entry = locks.entry(name.to_string()).or_default();
        let lock = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&lock);
        lock
    }

    async fn queue(
        self: Arc<Self>,
        name: Reference,
        secrets: Vec<PullSecret>,
        fresh: bool,
        state: watch::Sender<State>,
    ) {
        let mut started = Instant::now();
        let result = if Name::is_claimed_by(&name) {
            self.obtain_shipped(&name).await
        } else {
            let _turn = self.lock_for(&name).lock_owned().await;
            let _slot = self.slots.acquire().await;
            state.send_replace(State::Running);
            started = Instant::now();
            if fresh {
                self.pull_and_record(&name, &secrets, &Notify::new()).await
            } else {
                self.pull_or_copy(&name, &secrets).await
            }
        };
        state.send_replace(State::Done(result.map(|image| Pulled { image, took: started.elapsed() })));
    }

    /// A failed pull leaves its intent to [`Self::settle`], as a cancelled one does.
    /// `heard` is notified of each progress message.
    async fn pull_and_record(&self, name: &Reference, secrets: &[PullSecret], heard: &Notify) -> Result<Image, Error> {
        let previous_id = self.begin(name, !secrets.is_empty()).await?;
        let attempt = |login: Option<Credentials>| {
            let messages = self.engine.pull(name, login.as_ref()).inspect_ok(move |_| heard.notify_one()).boxed();
            progress::follow(messages, self.progress_timeout, &self.downloads).boxed()
        };
        let (origin, ()) = self.try_logins(name, secrets, &attempt).await?;
        let image = self.engine.inspect(&name.to_string()).await?.ok_or(Error::Vanished)?;
        let changed = previous_id.as_ref() != Some(&image.id);
        self.finish(name, image, origin, changed).await
    }

    /// Settles an earlier intent, and may write a new one. Returns the id that the name has so far.
    async fn begin(&self, name: &Reference, with_intent: bool) -> Result<Option<String>, Error> {
        let before = self.engine.inspect(&name.to_string()).await?;
        let (key, previous_id) = (name.clone(), before.as_ref().map(|image| image.id.clone()));
        let begin = self.store.update(move |records| {
            records.settle(&key, before.as_ref());
            if with_intent {
                records.intents.insert(key.to_string(), before.map(|image| image.id));
            }
        });
        begin.await.map(|()| previous_id)
    }

    async fn finish(&self, name: &Reference, image: Image, origin: Origin, changed: bool) -> Result<Image, Error> {
        let (key, pulled) = (name.clone(), image.clone());
        let finish = self.store.update(move |records| {
            records.intents.remove(&key.to_string());
            // It may lead to an earlier copy, which has another id and other users.
            records.aliases.remove(&key.to_string());
            records.record(&key, &pulled, &origin, changed);
        });
        finish.await.map(|()| image)
    }

    /// A name's digest in its registry.
    pub async fn resolve(&self, name: &Reference, secrets: &[PullSecret]) -> Result<String, Error> {
        let cluster = &*self.cluster;
        let attempt = |login: Option<Credentials>| async move { cluster.resolve(name, login.as_ref()).await }.boxed();
        let resolved = timeout(RESOLVE_TIMEOUT, self.try_logins(name, secrets, &attempt)).await;
        resolved.map_err(|_| Error::Stalled(RESOLVE_TIMEOUT))?.map(|(_, digest)| digest)
    }

    /// Tries the Pod's logins, then the node's, and reports every distinct refusal.
    async fn try_logins<'a, T>(
        &self,
        name: &Reference,
        secrets: &[PullSecret],
        attempt: &(dyn Fn(Option<Credentials>) -> BoxFuture<'a, Result<T, Error>> + Sync),
    ) -> Result<(Origin, T), Error> {
        let of_node = node_credentials::lookup(&self.config_files, name).await;
        let mut logins: Vec<_> =
            secrets.iter().map(|secret| (Some(&secret.credentials), Origin::Secret(secret.clone()))).collect();
        logins.extend(of_node.iter().map(|login| (Some(login), Origin::Public)));
        // An expired `docker login` on the node must not block public images.
        if secrets.is_empty() {
            logins.push((None, Origin::Public));
        }
        let mut refusals = Vec::new();
        for (login, origin) in logins {
            match attempt(login.cloned()).await {
                Ok(result) => return Ok((origin, result)),
                Err(Error::Engine(refusal)) if refusals.contains(&refusal) => {}
                Err(Error::Engine(refusal)) => refusals.push(refusal),
                Err(error) => return Err(error),
            }
        }
        Err(Error::Engine(crate::refusal::explain(refusals.join("; "))))
    }

    /// Closes the intents of pulls that failed, were cancelled, or died with an agent.
    pub async fn settle(&self) -> Result<(), Error> {
        for name in self.store.read()?.0.intents.into_keys() {
            let Ok(name) = name.parse::<Reference>() else { continue };
            let Ok(_turn) = self.lock_for(&name).try_lock_owned() else { continue };
            self.begin(&name, false).await?;
        }
        Ok(())
    }
}
