//! What this crate needs for images that come from the cluster instead of a registry (RFD 0027).

use std::fs::File;
use std::io::Read;

use async_trait::async_trait;

use crate::cached::Cached;
use crate::engine::Error;
use crate::keyring::{Credentials, PullSecret};
use crate::reference::Reference;
use crate::shipped::Name;

/// The masters, and the engine's operations that [`crate::Engine`] lacks. A transfer that stalls must fail.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// Has the files of a shipped image written to this node's depot.
    async fn deliver(&self, name: &Name) -> Result<(), Error>;

    /// Downloads another node's copy for a Pod. `None` if the cluster does not copy images.
    async fn fetch(
        &self,
        name: &Reference,
        secrets: &[PullSecret],
        accepts_preloaded: bool,
    ) -> Result<Option<Fetched>, Error>;

    /// Has the engine import an archive of one image. Returns its name, or its id if it has none.
    async fn load(&self, archive: Box<dyn Read + Send>) -> Result<String, Error>;

    /// Inspects the image with this id.
    async fn details(&self, id: &str) -> Result<Details, Error>;

    /// Has the engine ask the registry for a name's digest.
    async fn resolve(&self, name: &Reference, login: Option<&Credentials>) -> Result<String, Error>;

    /// That of the engine, such as `linux/amd64`.
    fn platform(&self) -> &str;
}

/// Another node's image.
#[derive(Debug)]
pub struct Fetched {
    pub(crate) node: String,
    pub(crate) cached: Cached,
    pub(crate) file: File,
}

impl Fetched {
    /// From that node's name, its description of the image, and the output of its `docker save`.
    pub fn new(node: String, cached: Cached, file: File) -> Self {
        Self { node, cached, file }
    }
}

/// What [`crate::Image`] does not tell.
#[derive(Debug, Clone, Default)]
pub struct Details {
    /// In Unix nanoseconds; 0 if the image does not say.
    pub created: i64,
    /// Such as `linux/amd64`.
    pub platform: String,
    /// The diff ids, with `sha256:`.
    pub layers: Vec<String>,
}
