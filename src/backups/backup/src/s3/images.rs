//! The files of images in the bucket, as sealed streams below `PREFIX/barque-volumes/CLUSTER_ID/_images/epoch-N`.
//!
//! | key | content |
//! |---|---|
//! | `ID/ATTEMPT-N` | part N of the stream, from 0 |
//! | `ID/ATTEMPT-end-COUNT` | the writer's note; it is written last |
//!
//! `ID` is the SHA-256 of the stream's name. `ATTEMPT` is random, so that two writers never mix their parts.
//! An object is [`MAGIC`], the recovery key's id, a nonce, and its content under AES-256-GCM. The additional data is
//! the key in the table: no object can stand in for another, and a mirror with another prefix still opens.
//!
//! No namespace can be named `_images`, and every release skips the folder above it when it lists backups.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{Context, SHA256, digest};
use barque_model::hex;
use bytes::Bytes;

use super::{Bucket, MAX_PARTS, PART_BYTES, PART_TIMEOUT, S3Error};
use crate::key::{ID_BYTES, RecoveryKey, random};

const MAGIC: &[u8; 4] = b"BQI1";
const NONCE_AT: usize = MAGIC.len() + ID_BYTES;
const CONTENT_AT: usize = NONCE_AT + NONCE_LEN;
/// More than a sealed part takes.
const MAX_SEALED_BYTES: usize = PART_BYTES as usize + 64;
const END: &str = "end-";

/// Why a stream cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum ImageStoreError {
    /// A request failed.
    #[error(transparent)]
    Bucket(#[from] S3Error),
    /// The object with this key does not open.
    #[error("the object {0} in the bucket is corrupt")]
    Corrupt(String),
    /// The id of the key that sealed an object.
    #[error("it is sealed under the recovery key {0}, which this cluster does not have")]
    UnknownKey(String),
    /// Nothing can be sealed.
    #[error("the cluster has no recovery key")]
    NoKey,
    /// What was written is not what was announced.
    #[error("the file does not match its digest")]
    Digest,
    /// It has too many parts.
    #[error("the file is too large for the bucket")]
    TooLarge,
}

/// One attempt to write a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredStream {
    /// The epoch's, with a slash at its end.
    folder: String,
    /// `ID/ATTEMPT`
    attempt: String,
    /// What follows that and a dash in its objects' keys.
    objects: Vec<String>,
}

impl StoredStream {
    /// The [id](ImageStore::id) of its name.
    pub fn id(&self) -> &str {
        self.attempt.split('/').next().unwrap_or_default()
    }

    /// Tells it from all others of its epoch.
    pub fn attempt(&self) -> &str {
        &self.attempt
    }

    /// How many parts it has; `None` if its end or a part is missing.
    pub fn parts(&self) -> Option<u16> {
        let count: u16 = self.objects.iter().find_map(|it| it.strip_prefix(END)?.parse().ok())?;
        let parts = self.objects.iter().filter(|it| it.parse::<u16>().is_ok_and(|number| number < count));
        (parts.count() == usize::from(count)).then_some(count)
    }

    /// An object's key below the folder.
    fn path(&self, object: &str) -> String {
        format!("{}-{object}", self.attempt)
    }
}

/// The attempts that these keys belong to. Other objects are left out, and so never deleted.
fn group(folder: &str, keys: &[String]) -> Vec<StoredStream> {
    let is_hex = |text: &str, digits: usize| text.len() == digits && text.bytes().all(|it| it.is_ascii_hexdigit());
    let mut attempts = BTreeMap::<&str, Vec<String>>::new();
    for (attempt, object) in keys.iter().filter_map(|key| key.strip_prefix(folder)?.split_once('-')) {
        if attempt.split_once('/').is_some_and(|(id, random)| is_hex(id, 64) && is_hex(random, 16))
            && object.strip_prefix(END).unwrap_or(object).parse::<u16>().is_ok()
        {
            attempts.entry(attempt).or_default().push(object.to_owned());
        }
    }
    let attempts = attempts.into_iter();
    attempts
        .map(|(attempt, objects)| StoredStream { folder: folder.into(), attempt: attempt.into(), objects })
        .collect()
}

fn cipher(key: &RecoveryKey) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, key.derive("barque image").as_ref());
    LessSafeKey::new(key.expect("a derived key has 256 bits"))
}

fn seal(key: &RecoveryKey, path: &str, mut content: Vec<u8>) -> Result<Vec<u8>, ImageStoreError> {
    let nonce: [u8; NONCE_LEN] = random();
    cipher(key)
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(path.as_bytes()), &mut content)
        .map_err(|_| ImageStoreError::TooLarge)?;
    Ok([MAGIC.as_slice(), key.id_bytes().as_slice(), nonce.as_slice(), content.as_slice()].concat())
}

fn unseal(keys: &[RecoveryKey], path: &str, mut object: Vec<u8>) -> Result<Bytes, ImageStoreError> {
    let corrupt = || ImageStoreError::Corrupt(path.to_owned());
    if object.len() < CONTENT_AT || !object.starts_with(MAGIC) {
        return Err(corrupt());
    }
    let id = hex::encode(&object[MAGIC.len()..NONCE_AT]);
    let Some(key) = keys.iter().find(|key| key.id() == id) else { return Err(ImageStoreError::UnknownKey(id)) };
    let nonce = Nonce::assume_unique_for_key(std::array::from_fn(|index| object[NONCE_AT + index]));
    let cipher = cipher(key);
    let opened = cipher.open_in_place(nonce, Aad::from(path.as_bytes()), &mut object[CONTENT_AT..]);
    let length = opened.map_err(|_| corrupt())?.len();
    Ok(Bytes::from(object).slice(CONTENT_AT..CONTENT_AT + length))
}

/// A cluster's streams.
pub struct ImageStore {
    bucket: Bucket,
    cluster_id: String,
    keys: Vec<RecoveryKey>,
}

impl ImageStore {
    /// The first key seals, and any of them opens.
    pub fn new(bucket: Bucket, cluster_id: &str, keys: Vec<RecoveryKey>) -> Self {
        Self { bucket, cluster_id: cluster_id.to_owned(), keys }
    }

    /// What the bucket knows the stream of this name by.
    pub fn id(name: &str) -> String {
        hex::encode(digest(&SHA256, name.as_bytes()).as_ref())
    }

    /// The revision of an epoch's oldest cluster backup; `None` if the bucket has none.
    pub async fn oldest_backup(&self, epoch: u32) -> Result<Option<u64>, S3Error> {
        let backups = self.bucket.list(Some(&self.cluster_id)).await?;
        Ok(backups.iter().filter(|it| it.epoch.0 == epoch).map(|it| it.name.revision).min())
    }

    /// All attempts of an epoch, whole or not.
    pub async fn list(&self, epoch: u32) -> Result<Vec<StoredStream>, S3Error> {
        self.list_below(epoch, "").await
    }

    /// A whole stream of this name, from the first of the epochs that has one.
    pub async fn find(&self, epochs: &[u32], name: &str) -> Result<Option<StoredStream>, S3Error> {
        let id = Self::id(name);
        for epoch in epochs {
            let attempts = self.list_below(*epoch, &format!("{id}/")).await?;
            if let Some(whole) = attempts.into_iter().find(|it| it.id() == id && it.parts().is_some()) {
                return Ok(Some(whole));
            }
        }
        Ok(None)
    }

    /// One of a stream's [parts](StoredStream::parts), of 8 MiB at most.
    pub async fn part(&self, stream: &StoredStream, number: u16) -> Result<Bytes, ImageStoreError> {
        self.get(stream, &number.to_string()).await
    }

    /// What [`StreamWriter::finish`] was given. It also authenticates the number of parts.
    pub async fn note(&self, stream: &StoredStream) -> Result<Bytes, ImageStoreError> {
        let count = stream.parts().ok_or_else(|| ImageStoreError::Corrupt(stream.attempt.clone()))?;
        self.get(stream, &format!("{END}{count}")).await
    }

    /// Begins an attempt. It sends no request.
    pub fn writer(&self, epoch: u32, name: &str) -> StreamWriter<'_> {
        let attempt = format!("{}/{}", Self::id(name), hex::encode(&random::<8>()));
        let stream = StoredStream { folder: self.folder(epoch), attempt, objects: Vec::new() };
        StreamWriter { store: self, stream, pending: Vec::new(), digest: Context::new(&SHA256) }
    }

    /// Deletes an attempt. It is no longer whole after the first request.
    pub async fn delete(&self, stream: &StoredStream) -> Result<(), S3Error> {
        for object in &stream.objects {
            self.bucket.delete(&format!("{}{}", stream.folder, stream.path(object))).await?;
        }
        Ok(())
    }

    fn folder(&self, epoch: u32) -> String {
        self.bucket.folder(&self.cluster_id, &format!("_images/epoch-{epoch}/"))
    }

    async fn list_below(&self, epoch: u32, below: &str) -> Result<Vec<StoredStream>, S3Error> {
        let folder = self.folder(epoch);
        let keys = self.bucket.keys_below(&format!("{folder}{below}")).await?;
        Ok(group(&folder, &keys))
    }

    async fn get(&self, stream: &StoredStream, object: &str) -> Result<Bytes, ImageStoreError> {
        let path = stream.path(object);
        let sealed = self.bucket.read_start(&format!("{}{path}", stream.folder), MAX_SEALED_BYTES).await?;
        unseal(&self.keys, &path, sealed)
    }
}

/// Writes one attempt. If it is dropped before its end, its parts stay until they are deleted.
pub struct StreamWriter<'a> {
    store: &'a ImageStore,
    stream: StoredStream,
    /// Less than a part.
    pending: Vec<u8>,
    digest: Context,
}

impl StreamWriter<'_> {
    /// Appends to the stream.
    pub async fn write(&mut self, data: &[u8]) -> Result<(), ImageStoreError> {
        self.digest.update(data);
        self.pending.extend_from_slice(data);
        while self.pending.len() >= PART_BYTES as usize {
            let rest = self.pending.split_off(PART_BYTES as usize);
            self.put_part().await?;
            self.pending = rest;
        }
        Ok(())
    }

    /// Makes the stream whole, unless a SHA-256 is given, in hexadecimal, and the stream has another.
    pub async fn finish(mut self, sha256: Option<&str>, note: &[u8]) -> Result<StoredStream, ImageStoreError> {
        let found = hex::encode(self.digest.clone().finish().as_ref());
        if sha256.is_some_and(|expected| expected != found) {
            return Err(ImageStoreError::Digest);
        }
        if !self.pending.is_empty() {
            self.put_part().await?;
        }
        let end = format!("{END}{}", self.stream.objects.len());
        self.put(end, note.to_vec()).await?;
        Ok(self.stream)
    }

    async fn put_part(&mut self) -> Result<(), ImageStoreError> {
        let (number, part) = (self.stream.objects.len(), std::mem::take(&mut self.pending));
        if number >= usize::from(MAX_PARTS) {
            return Err(ImageStoreError::TooLarge);
        }
        self.put(number.to_string(), part).await
    }

    async fn put(&mut self, object: String, content: Vec<u8>) -> Result<(), ImageStoreError> {
        let (bucket, path) = (&self.store.bucket, self.stream.path(&object));
        let sealed = seal(self.store.keys.first().ok_or(ImageStoreError::NoKey)?, &path, content)?;
        let key = format!("{}{path}", self.stream.folder);
        let request = bucket.put(bucket.urls.put_object(Some(&bucket.credentials), &key), sealed);
        bucket.send("store an image", request, PART_TIMEOUT).await?;
        self.stream.objects.push(object);
        Ok(())
    }
}

#[cfg(test)]
#[path = "images_tests.rs"]
mod tests;
