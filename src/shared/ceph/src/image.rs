//! One RBD image: its size, and Barque's keys in its metadata.

use std::collections::BTreeMap;

use barque_api::rbd::{self, Owner};
use serde::Deserialize;
use serde_json::json;

use crate::client::{Client, TIMEOUT, check_name};
use crate::error::Error;
use crate::metadata::{CLAIM, CREATED, FORMATTING, ImageClaim, Metadata, OWNER, Writer, writer_key};

/// In the keys of an image's header object, before those of its metadata.
const STORED_PREFIX: &str = "metadata_";

/// From `rbd info`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Info {
    /// Differs for each image that is created in a pool.
    pub id: String,
    /// In bytes.
    pub size: u64,
    /// Such as `exclusive-lock`.
    pub features: Vec<String>,
}

/// An image that need not exist.
#[derive(Clone)]
pub struct Image {
    client: Client,
    spec: String,
}

impl Image {
    /// Checks the names.
    pub fn new(client: Client, pool: &str, name: &str) -> Result<Self, Error> {
        check_name("pool name", pool)?;
        check_name("image name", name)?;
        Ok(Self { client, spec: rbd::handle(pool, name) })
    }

    /// The client that reaches it.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// `POOL/NAME`.
    pub fn spec(&self) -> &str {
        &self.spec
    }

    /// Its id, size and features.
    pub async fn info(&self) -> Result<Info, Error> {
        self.client.rbd_json(&["info", &self.spec]).await
    }

    /// Barque's keys. `id` is [`Info::id`], here and below.
    pub async fn metadata(&self, id: &str) -> Result<Metadata, Error> {
        let entries: Option<BTreeMap<String, String>> =
            self.client.rbd_json(&["image-meta", "list", &self.spec]).await?;
        Metadata::decode(id, &entries.unwrap_or_default())
    }

    /// As [`Image::metadata`], and also in a full pool. There `rbd image-meta` waits, because it opens the image for
    /// writing. This reads the header object instead, one key after the other.
    pub async fn inspect_metadata(&self, id: &str) -> Result<Metadata, Error> {
        let (pool, header, mut entries) = (self.pool_option(), format!("rbd_header.{id}"), BTreeMap::new());
        for stored in self.client.rados(&["listomapkeys", &pool, &header]).await?.lines() {
            if let Some(key) = stored.strip_prefix(STORED_PREFIX).filter(|key| key.starts_with("barque.")) {
                entries.insert(key.to_owned(), self.client.rados(&["getomapval", &pool, &header, stored, "-"]).await?);
            }
        }
        Metadata::decode(id, &entries)
    }

    /// `rbd rm` passes an image through the pool's trash, whose object Ceph 16 cannot create once the pool is full.
    pub async fn create_trash(&self) -> Result<(), Error> {
        match self.client.rados(&["create", &self.pool_option(), "rbd_trash"]).await {
            Err(error) if error.already_exists() => Ok(()),
            created => created.map(drop),
        }
    }

    fn pool_option(&self) -> String {
        format!("--pool={}", self.spec.split('/').next().unwrap_or_default())
    }

    /// Records its claim.
    pub async fn set_claim(&self, claim: &ImageClaim) -> Result<(), Error> {
        self.set(CLAIM, &json!(claim).to_string()).await
    }

    /// Records the cluster that may write to it.
    pub async fn set_owner(&self, owner: &Owner) -> Result<(), Error> {
        self.set(OWNER, &json!(owner).to_string()).await
    }

    /// Records that Barque has created it.
    pub async fn set_created(&self, id: &str) -> Result<(), Error> {
        self.set(CREATED, id).await
    }

    /// Records a client before its first write.
    pub async fn add_writer(&self, id: &str, address: &str, writer: &Writer) -> Result<(), Error> {
        self.set(&writer_key(id, address), &json!(writer).to_string()).await
    }

    /// Forgets a client that is unmapped or blocklisted. It need not be recorded.
    pub async fn remove_writer(&self, id: &str, address: &str) -> Result<(), Error> {
        self.remove(&writer_key(id, address)).await
    }

    /// Sets [`Metadata::formatter`].
    pub async fn set_formatting(&self, address: &str) -> Result<(), Error> {
        self.set(FORMATTING, address).await
    }

    /// Clears [`Metadata::formatter`].
    pub async fn clear_formatting(&self) -> Result<(), Error> {
        self.remove(FORMATTING).await
    }

    async fn remove(&self, key: &str) -> Result<(), Error> {
        match self.client.rbd(&["image-meta", "remove", &self.spec, key], TIMEOUT).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn set(&self, key: &str, value: &str) -> Result<(), Error> {
        self.client.rbd(&["image-meta", "set", &self.spec, key, value], TIMEOUT).await.map(drop)
    }
}
