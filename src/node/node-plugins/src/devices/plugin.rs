//! Calls to one device plugin.

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status, Streaming};

use crate::devices::choice::Choice;
use crate::devices::grant::Grant;
use crate::devices::proto::device_plugin_client::DevicePluginClient;
use crate::devices::proto::{self, DevicePluginOptions, Empty, ListAndWatchResponse};
use crate::devices::{Error, Ids};

/// A plugin may register before it listens.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The kubelet's limit for `PreStartContainer`.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to a plugin. Clones share it.
#[derive(Clone)]
pub struct Plugin {
    client: DevicePluginClient<Channel>,
    pub options: DevicePluginOptions,
}

impl Plugin {
    pub async fn connect(socket: &Path) -> Result<Self, Error> {
        let failed = |source: tonic::transport::Error| Error::Connect(socket.to_owned(), source);
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display())).map_err(failed)?;
        let (endpoint, since) = (endpoint.connect_timeout(CONNECT_TIMEOUT), Instant::now());
        let mut client = loop {
            match endpoint.connect().await {
                Ok(channel) => break DevicePluginClient::new(channel),
                Err(error) if since.elapsed() >= CONNECT_TIMEOUT => return Err(failed(error)),
                Err(_) => {}
            }
            sleep(CONNECT_PAUSE).await;
        };
        let options = call("GetDevicePluginOptions", client.get_device_plugin_options(Empty {})).await?;
        Ok(Self { client, options })
    }

    /// Has no timeout: a plugin may take long to find its devices, and responds only then.
    pub async fn list_and_watch(&mut self) -> Result<Streaming<ListAndWatchResponse>, Error> {
        let response = self.client.list_and_watch(Empty {}).await;
        response.map(Response::into_inner).map_err(|status| Error::Rpc("ListAndWatch", status))
    }

    /// The devices that the plugin would choose; none if it has no preference. The list is not checked.
    pub async fn preferred(&mut self, choice: &Choice) -> Result<Vec<String>, Error> {
        if !self.options.get_preferred_allocation_available || choice.kept.len() == choice.count {
            return Ok(Vec::new());
        }
        let container = proto::ContainerPreferredAllocationRequest {
            available_ids: choice.kept.union(&choice.free).cloned().collect(),
            must_include_ids: choice.kept.iter().cloned().collect(),
            allocation_size: i32::try_from(choice.count).unwrap_or(i32::MAX),
        };
        let request = proto::PreferredAllocationRequest { container_requests: vec![container] };
        let response = call("GetPreferredAllocation", self.client.get_preferred_allocation(request)).await?;
        Ok(response.container_responses.into_iter().next().unwrap_or_default().ids)
    }

    pub async fn allocate(&mut self, ids: &Ids) -> Result<Grant, Error> {
        let container = proto::ContainerAllocateRequest { ids: ids.iter().cloned().collect() };
        let request = proto::AllocateRequest { container_requests: vec![container] };
        let response = call("Allocate", self.client.allocate(request)).await?;
        let first = response.container_responses.into_iter().next();
        Grant::of(first.ok_or_else(|| Error::Invalid("the plugin's response to Allocate is empty".to_owned()))?)
    }

    pub async fn pre_start(&mut self, ids: &Ids) -> Result<(), Error> {
        let request = proto::PreStartContainerRequest { ids: ids.iter().cloned().collect() };
        call("PreStartContainer", self.client.pre_start_container(request)).await?;
        Ok(())
    }
}

async fn call<T>(
    method: &'static str,
    response: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Error> {
    let response = timeout(CALL_TIMEOUT, response).await;
    let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("the plugin did not respond")));
    response.map(Response::into_inner).map_err(|status| Error::Rpc(method, status))
}
