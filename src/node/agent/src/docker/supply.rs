//! The masters as a source of images, through their `ImageSupply` (RFD 0027).

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::names;
use barque_config::AgentError;
use barque_images::cached::Cached;
use barque_images::keyring::{Credentials, PullSecret};
use barque_images::shipped::Name;
use barque_images::{Cluster, Details, Error, Fetched, Reference};
use barque_node_client::masters::Masters;
use barque_process::errors;
use barque_proto::v1::SupplyRequest;
use barque_proto::v1::image_supply_client::ImageSupplyClient;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::room;
use crate::engine::Engine;
use crate::eviction::thresholds::EvictionOptions;
use crate::options::Options;

/// For a master's response and each of its messages.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// For the first bytes of a copy. The classic store writes the whole image to disk before it sends any.
const SAVE_START_TIMEOUT: Duration = Duration::from_mins(5);

/// Why one master supplied nothing.
#[derive(Debug, thiserror::Error)]
enum SupplyError {
    #[error("{}", .0.message())]
    Status(Status),
    #[error("the master sent nothing for {}s", .0.as_secs())]
    Silent(Duration),
    #[error("the master's machine is unreachable")]
    Lost,
    #[error("the master sent no description of the image")]
    Undescribed,
    #[error("the image's description is invalid")]
    Description(#[from] serde_json::Error),
    #[error(transparent)]
    Connect(#[from] AgentError),
    #[error("cannot write the copy")]
    Spool(#[from] io::Error),
    #[error(transparent)]
    Room(#[from] room::NoRoom),
}

impl SupplyError {
    /// Whether another master would fare no better.
    fn is_final(&self) -> bool {
        match self {
            Self::Status(it) => matches!(it.code(), Code::NotFound | Code::InvalidArgument | Code::ResourceExhausted),
            Self::Spool(_) | Self::Room(_) => true,
            _ => false,
        }
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, SupplyError> {
    timeout(limit, call).await.map_err(|_| SupplyError::Silent(limit))?.map_err(SupplyError::Status)
}

/// See the module.
pub(crate) struct Supply {
    engine: Engine,
    masters: Arc<Masters>,
    node: String,
    platform: String,
    eviction: EvictionOptions,
}

impl Supply {
    /// For an engine of that `architecture`, as the engine names it.
    pub(crate) fn new(engine: Engine, masters: Arc<Masters>, options: &Options, architecture: &str) -> Arc<Self> {
        Arc::new(Self {
            engine,
            masters,
            node: options.node_name.clone(),
            platform: format!("linux/{}", names::architecture(architecture)),
            eviction: options.eviction.clone(),
        })
    }

    /// One that knows no master.
    #[cfg(test)]
    pub(crate) fn without_masters(engine: &Engine) -> Arc<Self> {
        let masters = Arc::new(Masters::new(barque_node_client::Tls::default(), Vec::new(), 1));
        Self::new(engine.clone(), masters, &Options::default(), std::env::consts::ARCH)
    }

    fn request(&self, image: String) -> SupplyRequest {
        SupplyRequest { node_name: self.node.clone(), image, ..SupplyRequest::default() }
    }

    /// Tries the masters in turn, the leader first, since it is known to be alive. Each gets a new
    /// connection, so that no heartbeat waits behind an image. `None` if those that respond have the method turned off.
    async fn ask<T, F>(&self, call: impl Fn(ImageSupplyClient<Channel>) -> F) -> Result<Option<T>, Error>
    where
        F: Future<Output = Result<T, SupplyError>>,
    {
        let mut addresses = self.masters.all();
        let leader = (!addresses.is_empty()).then(|| self.masters.pick());
        addresses.sort_by_key(|address| Some(address) != leader.as_ref());
        let (mut refused, mut unreached, mut is_off) = (None, None, false);
        for master in addresses {
            let result = match self.masters.connect(&master) {
                Ok(channel) => tokio::select! {
                    result = call(ImageSupplyClient::new(channel)) => result,
                    () = self.masters.machine_lost(&master) => Err(SupplyError::Lost),
                },
                Err(error) => Err(error.into()),
            };
            match result {
                Ok(supplied) => return Ok(Some(supplied)),
                Err(error) if error.is_final() => return Err(Error::Engine(errors::chain(&error))),
                Err(SupplyError::Status(status)) if status.code() == Code::Unimplemented => is_off = true,
                // Only a failure of the connection has a source.
                Err(SupplyError::Status(status)) if std::error::Error::source(&status).is_none() => {
                    refused = Some(status.message().to_owned());
                }
                Err(error) => unreached = Some(format!("master {master}: {}", errors::chain(&error))),
            }
        }
        let failure = refused.or(unreached.filter(|_| !is_off));
        failure.map_or(Ok(None), |failure| Err(Error::Engine(failure)))
    }

    /// Writes a copy to a file without a name, which no crash leaves behind.
    async fn spool(
        &self,
        mut client: ImageSupplyClient<Channel>,
        request: SupplyRequest,
    ) -> Result<Fetched, SupplyError> {
        let mut messages = within(STALL_TIMEOUT, client.fetch(request)).await?.into_inner();
        let first = within(SAVE_START_TIMEOUT, messages.message()).await?.ok_or(SupplyError::Undescribed)?;
        let cached: Cached = serde_json::from_str(&first.json)?;
        let directory = &self.engine.data_dir;
        // Twice, since the engine usually has the same disk.
        room::check(directory, cached.size.saturating_mul(2), &self.eviction).await?;
        let parent = directory.clone();
        let file = tokio::task::spawn_blocking(move || tempfile::tempfile_in(parent)).await;
        let mut file = tokio::fs::File::from_std(file.map_err(io::Error::other)??);
        let download = async {
            let (mut next, mut limit) = (Some(first.data.clone()), SAVE_START_TIMEOUT);
            while let Some(data) = next {
                file.write_all(&data).await?;
                if !data.is_empty() {
                    limit = STALL_TIMEOUT;
                }
                next = within(limit, messages.message()).await?.map(|message| message.data);
            }
            file.flush().await?;
            Ok::<_, SupplyError>(())
        };
        // The archive can be much larger than the image: it may hold other platforms.
        tokio::select! {
            done = download => done?,
            error = room::exhausted(directory, &self.eviction) => return Err(error.into()),
        }
        Ok(Fetched::new(first.node_name, cached, file.into_std().await))
    }
}

async fn follow_delivery(mut client: ImageSupplyClient<Channel>, request: SupplyRequest) -> Result<(), SupplyError> {
    let mut progress = within(STALL_TIMEOUT, client.deliver(request)).await?.into_inner();
    while within(STALL_TIMEOUT, progress.message()).await?.is_some() {}
    Ok(())
}

#[async_trait]
impl Cluster for Supply {
    async fn deliver(&self, name: &Name) -> Result<(), Error> {
        let delivered = self.ask(|client| follow_delivery(client, self.request(name.to_string()))).await?;
        delivered.ok_or_else(|| Error::Engine("no master delivers shipped images".to_owned()))
    }

    async fn fetch(
        &self,
        name: &Reference,
        secrets: &[PullSecret],
        accepts_preloaded: bool,
    ) -> Result<Option<Fetched>, Error> {
        let mut request = self.request(name.as_written().to_owned());
        request.secret_uids = secrets.iter().map(|secret| secret.uid.clone()).collect();
        request.accepts_preloaded = accepts_preloaded;
        self.ask(|client| self.spool(client, request.clone())).await
    }

    async fn load(&self, archive: Box<dyn Read + Send>) -> Result<String, Error> {
        self.engine.load_one(archive).await
    }

    async fn details(&self, id: &str) -> Result<Details, Error> {
        self.engine.image_details(id).await
    }

    async fn resolve(&self, name: &Reference, login: Option<&Credentials>) -> Result<String, Error> {
        self.engine.registry_digest(name, login).await
    }

    fn platform(&self) -> &str {
        &self.platform
    }
}
