//! Runs pulls: shared between Pods with the same Secrets, one at a time for each
//! reference, and a limited number in all.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Semaphore, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::engine::{Engine, Error, Image};
use crate::keyring::PullSecret;
use crate::options::ImageOptions;
use crate::records::Origin;
use crate::reference::Reference;
use crate::store::Store;
use crate::{node_credentials, progress};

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
    store: Store,
    config_files: Vec<PathBuf>,
    progress_timeout: Duration,
    downloads: progress::Downloads,
    slots: Semaphore,
    pulls: Mutex<Vec<Weak<Pull>>>,
    locks: Mutex<HashMap<String, Weak<AsyncMutex<()>>>>,
}

/// A pull lives as long as somebody waits for it.
struct Pull {
    name: String,
    secrets: Vec<PullSecret>,
    state: watch::Receiver<State>,
    _task: AbortOnDropHandle<()>,
}

enum State {
    Queued,
    Running,
    Done(Result<Pulled, Error>),
}

impl Puller {
    pub fn new(engine: Arc<dyn Engine>, store: Store, data_dir: &Path, options: &ImageOptions) -> Self {
        let configured = options.docker_config.clone();
        Self {
            engine,
            store,
            config_files: configured.map_or_else(|| node_credentials::search_path(data_dir), |file| vec![file]),
            progress_timeout: Duration::from_secs(options.progress_timeout_seconds.get().into()),
            downloads: progress::Downloads::default(),
            slots: Semaphore::new(options.max_parallel_pulls.get().into()),
            pulls: Mutex::default(),
            locks: Mutex::default(),
        }
    }

    /// With `fresh`, the tag is resolved after this call, so a running pull is not joined.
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
            State::Queued => true,
            State::Running => !fresh,
            State::Done(_) => false,
        };
        if let Some(pull) = same.find(joinable) {
            return pull;
        }
        let (sender, state) = watch::channel(State::Queued);
        let task = tokio::spawn(Arc::clone(self).queue(reference.clone(), secrets.to_vec(), sender));
        let pull = Arc::new(Pull { name, secrets: secrets.to_vec(), state, _task: AbortOnDropHandle::new(task) });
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

    async fn queue(self: Arc<Self>, name: Reference, secrets: Vec<PullSecret>, state: watch::Sender<State>) {
        let _turn = self.lock_for(&name).lock_owned().await;
        let _slot = self.slots.acquire().await;
        state.send_replace(State::Running);
        let started = Instant::now();
        let result = self.pull_and_record(&name, &secrets).await;
        state.send_replace(State::Done(result.map(|image| Pulled { image, took: started.elapsed() })));
    }

    /// A failed pull leaves its intent to [`Self::settle`], as a cancelled one does.
    async fn pull_and_record(&self, name: &Reference, secrets: &[PullSecret]) -> Result<Image, Error> {
        let before = self.engine.inspect(&name.to_string()).await?;
        let previous_id = before.as_ref().map(|image| image.id.clone());
        let (key, private) = (name.clone(), !secrets.is_empty());
        let begin = self.store.update(move |records| {
            records.settle(&key, before.as_ref());
            if private {
                records.intents.insert(key.to_string(), before.map(|image| image.id));
            }
        });
        begin.await?;
        let origin = self.try_logins(name, secrets).await?;
        let image = self.engine.inspect(&name.to_string()).await?.ok_or(Error::Vanished)?;
        let (key, pulled) = (name.clone(), image.clone());
        let finish = self.store.update(move |records| {
            records.intents.remove(&key.to_string());
            records.record(&key, &pulled, &origin, previous_id.as_ref() != Some(&pulled.id));
        });
        finish.await.map(|()| image)
    }

    /// Tries the Pod's logins, then the node's, and reports every distinct refusal.
    async fn try_logins(&self, name: &Reference, secrets: &[PullSecret]) -> Result<Origin, Error> {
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
            match progress::follow(self.engine.pull(name, login), self.progress_timeout, &self.downloads).await {
                Ok(()) => return Ok(origin),
                Err(Error::Engine(refusal)) if refusals.contains(&refusal) => {}
                Err(Error::Engine(refusal)) => refusals.push(refusal),
                Err(error) => return Err(error),
            }
        }
        Err(Error::Engine(refusals.join("; ")))
    }

    /// Closes the intents of pulls that failed, were cancelled, or died with an agent.
    pub async fn settle(&self) -> Result<(), Error> {
        for name in self.store.read()?.0.intents.into_keys() {
            let Ok(name) = name.parse::<Reference>() else { continue };
            let Ok(_turn) = self.lock_for(&name).try_lock_owned() else { continue };
            let image = self.engine.inspect(&name.to_string()).await?;
            self.store.update(move |records| records.settle(&name, image.as_ref())).await?;
        }
        Ok(())
    }
}
