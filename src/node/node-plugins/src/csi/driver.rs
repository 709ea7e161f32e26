//! gRPC connections to drivers. Each operation opens its own, so a driver may
//! restart or gain capabilities without registering again.

use std::path::Path;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use crate::csi::Error;
use crate::csi::proto::Empty;
use crate::csi::proto::node_client::NodeClient;
pub use crate::csi::proto::rpc::Type as Capability;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The kubelet's limit for one call.
const CALL_TIMEOUT: Duration = Duration::from_mins(2);

pub async fn connect(socket: &Path) -> Result<Channel, Error> {
    let failed = |source| Error::Connect(socket.to_owned(), source);
    let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display())).map_err(failed)?;
    endpoint.connect_timeout(CONNECT_TIMEOUT).connect().await.map_err(failed)
}

/// A request that tells the driver its deadline.
pub fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(CALL_TIMEOUT);
    request
}

/// Waits for a whole response; tonic's own timeout ends with the headers.
pub async fn call<T>(
    method: &'static str,
    response: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Error> {
    let response = tokio::time::timeout(CALL_TIMEOUT, response).await;
    let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("the driver did not respond")));
    response.map(Response::into_inner).map_err(|status| Error::Rpc(method, status))
}

/// A connection to a driver's node service.
pub struct Driver {
    pub client: NodeClient<Channel>,
    pub capabilities: Vec<Capability>,
}

impl Driver {
    pub async fn open(socket: &Path) -> Result<Self, Error> {
        let mut client = NodeClient::new(connect(socket).await?);
        let listed = call("NodeGetCapabilities", client.node_get_capabilities(request(Empty {}))).await?;
        let capabilities = listed.capabilities.iter().filter_map(|entry| Some(entry.rpc?.r#type())).collect();
        Ok(Self { client, capabilities })
    }

    pub fn has(&self, capability: Capability) -> bool {
        self.capabilities.contains(&capability)
    }
}
