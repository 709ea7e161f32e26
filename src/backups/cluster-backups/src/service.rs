//! Takes one backup at a time into the directory, and uploads one at a time to the bucket.

use std::sync::Arc;

use barque_admin::backups::{BackupFile, BucketBackups, MasterBackups, Taken};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::{World, format_time};
use barque_api::{Reason, StatusError};
use barque_backup::{BackupName, Bucket, History, Stored};
use barque_config::{BackupConfig, S3Config, ServerConfig};
use barque_process::errors::chain;
use barque_process::files::FileError;
use barque_raft::RaftStore;
use barque_store::Store;
use futures::StreamExt;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::basis::Basis;
use super::directory::{Directory, LocalFile};
use super::error::Error;
use super::failures::{self, Step};
use super::seen::{Inspected, Seen};
use super::source::Source;
use super::{FAILING, NEWEST, NEWEST_UPLOAD, PIECES_AHEAD, UPLOAD_FAILING, stream};

/// Backups on request that may run or wait at once.
const REQUESTS_AT_ONCE: usize = 2;

/// A verified backup in the directory.
#[derive(Clone)]
pub struct Written {
    pub file: LocalFile,
    pub sealed: bool,
    /// The cluster's, just before it was taken.
    pub basis: Basis,
}

/// A master's backups.
pub struct Backups {
    pub(super) source: Source,
    pub(super) options: BackupConfig,
    pub(super) directory: Directory,
    /// The last one that this process has taken.
    pub(super) latest: watch::Sender<Option<Written>>,
    pub(super) seen: Seen,
    writing: Mutex<()>,
    /// Held during an upload. True if the last one failed, and may have left an unverified copy.
    pub(super) uploading: Mutex<bool>,
    requests: Arc<Semaphore>,
    /// Not that of the API, whose threads must stay free.
    runtime: Handle,
}

impl Backups {
    /// Its work will run on the current runtime.
    pub fn new(store: RaftStore, config: &ServerConfig, world: World) -> Arc<Self> {
        let options = config.backups();
        let default = || config.data_dir.join(BackupConfig::DEFAULT_DIRECTORY);
        let directory = Directory {
            path: options.chosen_directory().map_or_else(default, ToOwned::to_owned),
            shares_data_disk: options.chosen_directory().is_none(),
            keep: options.keep,
            master: config.name.clone(),
            cluster_id: store.cluster_id().to_owned(),
            epoch: store.epoch(),
        };
        Arc::new(Self {
            source: Source { store, config: Arc::new(config.clone()), world },
            options,
            directory,
            latest: watch::Sender::new(None),
            seen: Seen::default(),
            writing: Mutex::new(()),
            uploading: Mutex::new(false),
            requests: Arc::new(Semaphore::new(REQUESTS_AT_ONCE)),
            runtime: Handle::current(),
        })
    }

    /// Writes and verifies a backup, also where none are scheduled. It finishes even if the client leaves.
    pub async fn take_now(self: &Arc<Self>, upload: bool) -> Result<Taken, StatusError> {
        let slot = Arc::clone(&self.requests).try_acquire_owned().map_err(|_| {
            StatusError::new(Reason::TooManyRequests, format!("this master is taking {REQUESTS_AT_ONCE} backups"))
        })?;
        let backups = Arc::clone(self);
        let task = self.runtime.spawn(async move {
            let taken = backups.take_and_upload(upload).await;
            drop(slot);
            taken
        });
        Ok(task.await.map_err(Error::from)??)
    }

    async fn take_and_upload(&self, upload: bool) -> Result<Taken, Error> {
        let written = self.take().await?;
        let mut outcome = None;
        if let Some(s3) = self.options.s3.as_ref().filter(|_| upload) {
            outcome = Some(self.upload_now(s3, &written).await);
        }
        let name = &written.file.name;
        Ok(Taken {
            master: name.master.clone(),
            file: self.directory.path_of(name).display().to_string(),
            taken_at: format_time(name.taken_at),
            revision: name.revision,
            bytes: written.file.bytes,
            sealed: written.sealed,
            upload_error: outcome.as_ref().and_then(|result| result.as_ref().err()).map(|error| chain(error)),
            uploaded: outcome.and_then(Result::ok),
        })
    }

    async fn upload_now(&self, s3: &S3Config, written: &Written) -> Result<String, Error> {
        let bucket = open(s3).await?;
        let mut failed = self.uploading.lock().await;
        // A server that is down must not mark the upload as begun.
        self.uploads(&bucket).await?;
        let url = self.upload(&bucket, s3, written, &mut failed).await?;
        self.record_upload(None).await;
        Ok(url)
    }

    pub(super) async fn record_upload(&self, failure: Option<String>) {
        UPLOAD_FAILING.set(i64::from(failure.is_some()));
        failures::record(&self.source.store, &self.source.world, Step::Upload, failure).await;
    }

    pub(super) async fn take(&self) -> Result<Written, Error> {
        let _one = self.writing.lock().await;
        self.write().await
    }

    /// A sealed backup of this process that lacks nothing and is not older than `after`; a new one if there is none yet.
    pub(super) async fn latest_sealed(&self, after: Option<&BackupName>) -> Result<Written, Error> {
        if self.source.key().await?.is_none() {
            return Err(Error::NoRecoveryKey);
        }
        let _one = self.writing.lock().await;
        let today = self.today().await?;
        let latest =
            self.latest.borrow().clone().filter(|it| it.basis.lacks(&today).is_empty() && Some(&it.file.name) >= after);
        let (now, files) = (self.source.world.now(), self.files(Directory::list).await?);
        let is_usable = |name: &BackupName| name.taken_at <= now && files.iter().any(|file| file.name == *name);
        match latest.filter(|it| it.sealed && is_usable(&it.file.name)) {
            Some(written) => Ok(written),
            None => self.write().await,
        }
    }

    /// The caller holds `writing`.
    async fn write(&self) -> Result<Written, Error> {
        // It may create the recovery key, which is part of the basis.
        self.source.key().await?;
        let basis = self.today().await?;
        let now = self.source.world.now();
        let prepared = self.source.prepare(now).await?;
        let taken_at = Timestamp::from_second(now.as_second()).unwrap_or(now);
        let name = BackupName { taken_at, revision: prepared.header.revision, master: self.directory.master.clone() };
        let estimate = self.source.store.view().snapshot().usage().weight;
        let (directory, key) = (self.directory.clone(), prepared.key);
        let (sender, queue) = mpsc::channel(PIECES_AHEAD);
        let writing = spawn_blocking(move || -> Result<Written, Error> {
            directory.make_room(estimate)?;
            let bytes = directory.write(queue, &name, key.as_ref())?;
            info!(path = %directory.path_of(&name).display(), "backup created");
            if let Err(error) = directory.prune(Some(&name)) {
                warn!(%error, directory = %directory.path.display(), "old backups cannot be removed");
            }
            Ok(Written { file: LocalFile { name, bytes }, sealed: key.is_some(), basis })
        });
        let mut pieces = stream(prepared.pieces, self.options.mib_per_second << 20);
        while let Some(piece) = pieces.next().await {
            // A failed writer has hung up; its error follows below.
            if sender.send(piece).await.is_err() {
                break;
            }
        }
        drop(sender);
        let written = writing.await??;
        FAILING.set(0);
        NEWEST.set(taken_at.as_second());
        *self.seen.local.lock() = Some(Inspected { name: written.file.name.clone(), basis: written.basis.clone() });
        self.latest.send_replace(Some(written.clone()));
        Ok(written)
    }

    /// The bucket's backups of this cluster and epoch, the newest first.
    pub(super) async fn uploads(&self, bucket: &Bucket) -> Result<Vec<Stored>, Error> {
        let mut stored = bucket.list(Some(&self.directory.cluster_id)).await?;
        stored.retain(|it| it.epoch == self.directory.epoch);
        NEWEST_UPLOAD.set(stored.first().map_or(0, |it| it.name.taken_at.as_second()));
        Ok(stored)
    }

    /// Uploads and verifies a backup, and only then deletes old ones. Returns its URL.
    /// `failed` is the content of `uploading`.
    pub(super) async fn upload(
        &self,
        bucket: &Bucket,
        s3: &S3Config,
        written: &Written,
        failed: &mut bool,
    ) -> Result<String, Error> {
        if !written.sealed {
            return Err(Error::NoRecoveryKey);
        }
        if !History::of(&self.source.store.view().snapshot())?.may_write_to(s3) {
            return Err(Error::Copy);
        }
        let name = &written.file.name;
        let key = bucket.key(&self.directory.cluster_id, self.directory.epoch, name);
        *failed = true;
        bucket.upload(&key, &self.directory.path_of(name)).await?;
        *failed = false;
        *self.seen.off_site.lock() = Some(Some(Inspected { name: name.clone(), basis: written.basis.clone() }));
        info!(bucket = s3.bucket, key, "uploaded a backup");
        if let Err(error) = self.prune_bucket(bucket, s3.keep, name).await {
            warn!(error = chain(&error), "old backups cannot be removed from the bucket");
        }
        Ok(format!("s3://{}/{key}", s3.bucket))
    }

    async fn prune_bucket(&self, bucket: &Bucket, keep: usize, verified: &BackupName) -> Result<(), Error> {
        let mut older = self.uploads(bucket).await?;
        // Another master may be verifying a newer one.
        older.retain(|it| it.name < *verified);
        // The oldest first: a retention policy of the bucket may still protect the others.
        for old in older.iter().skip(keep.checked_sub(1).unwrap_or(usize::MAX)).rev() {
            bucket.delete(&old.key).await?;
        }
        Ok(())
    }

    /// Lists the directory with `list`, off the runtime's threads.
    pub(super) async fn files(
        &self,
        list: fn(&Directory) -> std::io::Result<Vec<LocalFile>>,
    ) -> Result<Vec<LocalFile>, Error> {
        let directory = self.directory.clone();
        let listed =
            spawn_blocking(move || barque_process::shares::responds(&directory.path).and_then(|()| list(&directory)))
                .await?;
        Ok(listed.map_err(|source| FileError { action: "read", path: self.directory.path.clone(), source })?)
    }

    /// What this master has.
    pub async fn report(&self) -> MasterBackups {
        let files = self.files(Directory::list).await;
        let newest_upload = Some(NEWEST_UPLOAD.get()).filter(|second| *second > 0);
        MasterBackups {
            name: self.directory.master.clone(),
            error: files.as_ref().err().map(|error| chain(error)),
            every_minutes: self.options.enabled.then_some(self.options.every_minutes),
            directory: self.directory.path.display().to_string(),
            bucket: self.options.s3.as_ref().map(S3Config::location),
            newest_upload: newest_upload.and_then(|second| Timestamp::from_second(second).ok()).map(format_time),
            backups: files.iter().flatten().map(|file| shown(file.name.to_string(), &file.name, file.bytes)).collect(),
        }
    }

    /// What this master's bucket has of this cluster, in all its epochs.
    pub async fn report_bucket(&self) -> Option<BucketBackups> {
        let s3 = self.options.s3.as_ref()?;
        let stored = match open(s3).await {
            Ok(bucket) => bucket.list(Some(&self.directory.cluster_id)).await.map_err(Error::from),
            Err(error) => Err(error),
        };
        Some(BucketBackups {
            location: s3.location(),
            error: stored.as_ref().err().map(|error| chain(error)),
            backups: stored.iter().flatten().map(|it| shown(it.key.clone(), &it.name, it.bytes)).collect(),
        })
    }
}

/// Reads the credentials each time, so that new ones need no restart.
pub(super) async fn open(s3: &S3Config) -> Result<Bucket, Error> {
    let s3 = s3.clone();
    Ok(spawn_blocking(move || Bucket::open(&s3)).await??)
}

fn shown(name: String, parsed: &BackupName, bytes: u64) -> BackupFile {
    let (master, taken_at) = (parsed.master.clone(), format_time(parsed.taken_at));
    BackupFile { name, master, taken_at, revision: parsed.revision, bytes }
}
