//! The bucket as one more source of images, for when no node has them.

use std::sync::atomic::{AtomicU64, Ordering};

use barque_admin::images::Position;
use barque_api::{Reason, StatusError};
use barque_backup::{Bucket, History, ImageStore, ImageStoreError, S3Error, StoredStream, stored_keys};
use barque_images::Reference;
use barque_images::cached::Cached;
use barque_images::shipped::{CHUNK_BYTES, Digest, Name};
use barque_process::errors::chain;
use barque_store::tables::DecodeError;
use barque_store::{Snapshot, Store};
use bytes::Bytes;
use tokio::task::{JoinError, spawn_blocking};
use tonic::Code;

use crate::Shipping;
use crate::agents::{Agent, NodeError};
use crate::records::Image;

#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    #[error(transparent)]
    Bucket(#[from] S3Error),
    #[error(transparent)]
    Stream(#[from] ImageStoreError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Record(#[from] DecodeError),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("the bucket's description of the image is invalid")]
    Note(#[from] serde_json::Error),
    #[error("the file {0} has the wrong size")]
    Size(Digest),
}

impl From<BucketError> for StatusError {
    fn from(error: BucketError) -> Self {
        match error {
            BucketError::Node(error) => error.into(),
            other => Self::new(Reason::ServiceUnavailable, chain(&other)),
        }
    }
}

/// The stream of a shipped image's file. Namespaces share none: knowing a digest must not yield another's file.
pub fn file_name(image: &Name, file: &Digest) -> String {
    format!("{}/{file}", image.namespace())
}

/// The stream of a pinned image's `docker save`; `None` if the name is no pin.
pub fn pin_name(image: &Reference) -> Option<String> {
    let digest = image.digest().filter(|_| !image.is_id() && !Name::is_claimed_by(image))?;
    Some(format!("{}@{digest}", image.repository()))
}

/// A part, cut to fit into messages.
pub fn chunks(mut part: Bytes) -> impl Iterator<Item = Bytes> + Send {
    std::iter::from_fn(move || (!part.is_empty()).then(|| part.split_to(part.len().min(CHUNK_BYTES))))
}

/// The cluster's images in the bucket.
pub struct Access {
    pub store: ImageStore,
    /// The only one that is written to.
    pub epoch: u32,
    /// That one, and then those that the cluster descends from.
    pub epochs: Vec<u32>,
}

/// A pinned image that the bucket has.
pub struct SavedPin {
    pub store: ImageStore,
    pub stream: StoredStream,
    /// What its node said of it.
    pub copy: Cached,
}

impl Shipping {
    /// Whether the settings ask for images in the bucket.
    pub(crate) fn backs_up(&self) -> bool {
        self.config.backs_up() && self.backs_up_volumes && self.s3.is_some()
    }

    /// Whether the leader uploads them. That needs a key, and a copy of a cluster leaves its original's bucket alone.
    pub(crate) fn uploads(&self, snapshot: &Snapshot) -> Result<bool, DecodeError> {
        let Some(s3) = self.s3.as_ref().filter(|_| self.backs_up()) else { return Ok(false) };
        Ok(stored_keys::current(snapshot)?.is_some() && History::of(snapshot)?.may_write_to(s3))
    }

    /// `None` without a bucket. It reads the credentials each time, so that new ones need no restart.
    pub(crate) async fn open_bucket(&self) -> Result<Option<Access>, BucketError> {
        let Some(s3) = self.s3.clone() else { return Ok(None) };
        let bucket = spawn_blocking(move || Bucket::open(&s3)).await??;
        let (snapshot, epoch) = (self.store.view().snapshot(), self.store.epoch().0);
        let mut epochs = vec![epoch];
        epochs.extend(History::of(&snapshot)?.epochs().filter(|it| *it != epoch));
        let store = ImageStore::new(bucket, self.store.cluster_id(), stored_keys::all(&snapshot)?);
        Ok(Some(Access { store, epoch, epochs }))
    }

    /// Sends a node the files that it lacks; false if the bucket lacks one too.
    pub(crate) async fn fill_from_bucket(
        &self,
        image: &Image,
        target: &Agent,
        progress: &AtomicU64,
    ) -> Result<bool, BucketError> {
        if !(image.is_uploaded && (image.is_saved || self.config.backs_up())) {
            return Ok(false);
        }
        let Some(Access { store, epochs, .. }) = self.open_bucket().await? else { return Ok(false) };
        for missing in target.prepare(image.contents()).await? {
            let Some(stream) = store.find(&epochs, &file_name(image.name(), &missing.file)).await? else {
                return Ok(false);
            };
            send(&store, &stream, target, image, missing, progress).await?;
        }
        Ok(true)
    }

    pub(crate) async fn saved_pin(&self, image: &Reference) -> Result<Option<SavedPin>, BucketError> {
        let Some(name) = pin_name(image).filter(|_| self.config.backs_up()) else { return Ok(None) };
        let Some(Access { store, epochs, .. }) = self.open_bucket().await? else { return Ok(None) };
        let Some(stream) = store.find(&epochs, &name).await? else { return Ok(None) };
        let note = store.note(&stream).await?;
        Ok(Some(SavedPin { store, stream, copy: serde_json::from_slice(&note)? }))
    }
}

/// The node checks the file's digest.
async fn send(
    store: &ImageStore,
    stream: &StoredStream,
    target: &Agent,
    image: &Image,
    missing: Position,
    progress: &AtomicU64,
) -> Result<(), BucketError> {
    let size = image.contents().files()[&missing.file];
    let (mut reached, mut at) = (missing.offset, Position { file: missing.file, offset: 0 });
    for number in 0..stream.parts().unwrap_or(0) {
        for data in chunks(store.part(stream, number).await?) {
            let length = data.len() as u64;
            let end = at.offset + length;
            // The last chunk is always sent, since only a write completes a file.
            if end > reached || end >= size {
                reached = target.write(image.name(), &at, data, false).await?;
                if reached >= size {
                    return Ok(());
                }
                if reached < end {
                    return Err(
                        NodeError::new(&target.node, Code::Aborted, "it has discarded a part of the copy").into()
                    );
                }
            }
            progress.fetch_add(length, Ordering::Relaxed);
            at.offset = end;
        }
    }
    Err(BucketError::Size(at.file))
}
