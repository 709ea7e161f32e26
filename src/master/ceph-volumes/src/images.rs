//! The leader's calls to Ceph. Each function can be repeated after an interruption at any point.

use std::time::Duration;

use barque_api::rbd::{NotOwned, Ownership};
use barque_ceph::{Client, Image, ImageClaim, Info, Metadata, TIMEOUT};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// For calls that visit each 4 MiB of an image, written or not.
const SCAN_TIMEOUT: Duration = Duration::from_hours(24);
const MIB: u64 = 1 << 20;
const ENOTEMPTY: i32 = 39;

#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error(transparent)]
    Ceph(#[from] barque_ceph::Error),
    #[error(transparent)]
    NotOwned(#[from] NotOwned),
    #[error("Ceph has no pool {0:?}")]
    NoPool(String),
    #[error("the image is in the Ceph cluster {expected:?}, but volumes.ceph.monitors lead to {found:?}")]
    OtherCeph { expected: String, found: String },
    #[error("the image {0} does not exist")]
    Missing(String),
    #[error("the image {0} is not the one that Barque created for this volume")]
    Foreign(String),
    #[error("the image {0} exists already, and has data")]
    HasData(String),
    #[error("the image has snapshots; to delete them, run `rbd snap purge {0}`")]
    HasSnapshots(String),
    #[error("node {0} has mapped the image through another volume")]
    InUse(String),
}

/// What a pool has under a name.
pub enum Found {
    Nothing,
    /// A name that cannot be opened, from an interrupted `rbd create` or `rbd rm`.
    Remnant,
    Image(Info),
}

/// An image's name in one Ceph, as seen by one owner.
pub struct Target {
    pub fsid: String,
    image: Image,
    pool: String,
    name: String,
    ownership: Ownership,
}

fn size_option(bytes: u64) -> String {
    format!("--size={}M", bytes.div_ceil(MIB))
}

/// Identifies the Ceph that a client reaches.
pub async fn fsid(client: &Client) -> Result<String, barque_ceph::Error> {
    #[derive(Deserialize)]
    struct Identity {
        fsid: String,
    }
    Ok(client.ceph_json::<Identity>(&["fsid"]).await?.fsid)
}

impl Target {
    /// Fails if the monitors are not those of the `expected` fsid.
    pub async fn connect(
        client: &Client,
        ownership: &Ownership,
        expected: Option<&str>,
        pool: &str,
        name: &str,
    ) -> Result<Self, ImageError> {
        let image = Image::new(client.clone(), pool, name)?;
        let fsid = fsid(client).await?;
        if let Some(expected) = expected.filter(|expected| *expected != fsid) {
            return Err(ImageError::OtherCeph { expected: expected.to_owned(), found: fsid });
        }
        Ok(Self { fsid, image, pool: pool.to_owned(), name: name.to_owned(), ownership: ownership.clone() })
    }

    fn spec(&self) -> &str {
        self.image.spec()
    }

    async fn rbd(&self, arguments: &[&str], timeout: Duration) -> Result<String, barque_ceph::Error> {
        self.image.client().rbd(arguments, timeout).await
    }

    pub async fn find(&self) -> Result<Found, ImageError> {
        match self.image.info().await {
            Ok(info) => return Ok(Found::Image(info)),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
        let pool = format!("--pool={}", self.pool);
        match self.image.client().rbd_json::<Vec<String>>(&["ls", &pool]).await {
            Ok(names) if names.contains(&self.name) => Ok(Found::Remnant),
            Ok(_) => Ok(Found::Nothing),
            Err(error) if error.is_not_found() => Err(ImageError::NoPool(self.pool.clone())),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails for another cluster's image.
    async fn owned_metadata(&self, id: &str) -> Result<Metadata, ImageError> {
        self.check_owner(self.image.metadata(id).await?)
    }

    fn check_owner(&self, metadata: Metadata) -> Result<Metadata, ImageError> {
        if let Some(owner) = &metadata.owner {
            self.ownership.check(owner)?;
        }
        Ok(metadata)
    }

    async fn require_empty(&self, metadata: &Metadata) -> Result<(), ImageError> {
        let arguments = ["diff", self.spec(), "--whole-object", "--format=json"];
        if metadata.writers.is_empty() && self.rbd(&arguments, SCAN_TIMEOUT).await?.trim() == "[]" {
            Ok(())
        } else {
            Err(ImageError::HasData(self.spec().to_owned()))
        }
    }

    async fn own_and_grow(&self, info: &Info, bytes: u64, claim: Option<&ImageClaim>) -> Result<(), ImageError> {
        self.image.set_owner(&self.ownership.owner).await?;
        if let Some(claim) = claim {
            self.image.set_claim(claim).await?;
            self.image.create_trash().await?;
        }
        if info.size < bytes {
            self.rbd(&["resize", self.spec(), &size_option(bytes), "--no-progress"], TIMEOUT).await?;
        }
        Ok(())
    }

    /// Creates the image, or completes what was `found`. Returns its id.
    pub async fn create(&self, found: Found, bytes: u64, claim: Option<&ImageClaim>) -> Result<String, ImageError> {
        if matches!(found, Found::Remnant) {
            self.remove().await?;
        }
        let info = if let Found::Image(info) = found {
            let metadata = self.owned_metadata(&info.id).await?;
            if metadata.created.as_ref() != Some(&info.id) {
                self.require_empty(&metadata).await?;
            }
            info
        } else {
            self.rbd(&["create", self.spec(), &size_option(bytes), "--image-feature=layering"], TIMEOUT).await?;
            self.image.info().await?
        };
        self.own_and_grow(&info, bytes, claim).await?;
        self.image.set_created(&info.id).await?;
        Ok(info.id)
    }

    /// Makes this epoch the image's owner, records its claim, and gives it at least this size.
    pub async fn update(&self, id: &str, bytes: u64, claim: Option<&ImageClaim>) -> Result<(), ImageError> {
        let Found::Image(info) = self.find().await? else { return Err(ImageError::Missing(self.spec().to_owned())) };
        if info.id != id {
            return Err(ImageError::Foreign(self.spec().to_owned()));
        }
        self.owned_metadata(id).await?;
        self.own_and_grow(&info, bytes, claim).await
    }

    /// Checks that an image which never got its volume may be removed.
    pub async fn check_discard(&self, info: &Info) -> Result<(), ImageError> {
        self.require_empty(&self.check_owner(self.image.inspect_metadata(&info.id).await?)?).await
    }

    /// Checks that a PersistentVolume's image may be removed. Returns the clients to blocklist first.
    /// Nothing from here to its removal writes to the pool, which may be full.
    pub async fn check_delete(&self, info: &Info, id: &str, volume: &str) -> Result<Vec<String>, ImageError> {
        #[derive(Deserialize)]
        struct Status {
            watchers: Vec<IgnoredAny>,
        }
        let metadata = self.check_owner(self.image.inspect_metadata(&info.id).await?)?;
        if info.id != id || metadata.created.as_deref() != Some(id) {
            return Err(ImageError::Foreign(self.spec().to_owned()));
        }
        let other = metadata.writers.values().find(|writer| writer.volume.as_deref() != Some(volume));
        if let Some(other) = other {
            let status: Status = self.image.client().rbd_json(&["status", self.spec()]).await?;
            if !status.watchers.is_empty() {
                return Err(ImageError::InUse(other.node.clone()));
            }
        }
        Ok(metadata.writers.into_keys().collect())
    }

    /// A writer that returns would create objects that belong to no image.
    pub async fn blocklist(&self, address: &str) -> Result<(), ImageError> {
        Ok(self.image.client().blocklist(address).await?)
    }

    /// Also removes a remnant. Ceph refuses while any client has the image open.
    pub async fn remove(&self) -> Result<(), ImageError> {
        match self.rbd(&["rm", self.spec(), "--no-progress"], SCAN_TIMEOUT).await {
            Ok(_) => Ok(()),
            Err(barque_ceph::Error::Failed { status: ENOTEMPTY, .. }) => {
                Err(ImageError::HasSnapshots(self.spec().to_owned()))
            }
            Err(error) => Err(error.into()),
        }
    }
}
