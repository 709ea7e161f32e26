//! Serves `kubelet.sock`, and follows the devices of each plugin that registers there.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_api::validation::is_extended_resource;
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::devices::plugin::Plugin;
use crate::devices::proto::registration_server::{Registration, RegistrationServer};
use crate::devices::proto::{Empty, RegisterRequest};
use crate::devices::registry::Registry;
use crate::devices::{Error, Ids, adapter, sockets};

const VERSION: &str = "v1beta1";
const HEALTHY: &str = "Healthy";
const MAX_CONNECTIONS: usize = 32;
const MAX_STREAMS: u32 = 16;
const MAX_REQUEST_BYTES: usize = 4096;
const BUFFER_BYTES: usize = 4096;
/// A plugin needs its connection for one call.
const CONNECTION_LIFETIME: Duration = Duration::from_mins(1);
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
/// How long the devices of a plugin that is gone count as capacity, as on a kubelet.
const CAPACITY_GRACE: Duration = Duration::from_mins(5);

/// Serves registrations. Dropping the future disconnects all plugins.
pub async fn serve(listener: UnixListener, kubelet_dir: &Path, registry: Arc<Registry>) {
    let service = Service { dir: kubelet_dir.join(sockets::DIRECTORY), registry, followers: Mutex::default() };
    let service = RegistrationServer::new(service).max_decoding_message_size(MAX_REQUEST_BYTES);
    let (sender, receiver) = mpsc::channel(1);
    let server = Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        .add_service(service)
        .serve_with_incoming(ReceiverStream::new(receiver));
    tokio::select! {
        result = server => tracing::error!(?result, "device plugin registration has stopped"),
        () = accept(listener, sender) => {}
    }
}

/// Passes connections to the server, each through the [`adapter`].
async fn accept(listener: UnixListener, server: mpsc::Sender<io::Result<DuplexStream>>) {
    let mut relays = JoinSet::new();
    loop {
        if relays.len() >= MAX_CONNECTIONS {
            relays.join_next().await;
        }
        match listener.accept().await {
            Ok((connection, _)) => {
                let (near, far) = tokio::io::duplex(BUFFER_BYTES);
                relays.spawn(timeout(CONNECTION_LIFETIME, adapter::relay(connection, near)));
                if server.send(Ok(far)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a device plugin's connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

struct Service {
    dir: PathBuf,
    registry: Arc<Registry>,
    /// The task that follows each resource's plugin.
    followers: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
}

impl Service {
    /// A new registration replaces the old one.
    async fn add(&self, request: RegisterRequest) -> Result<(), Error> {
        check(&request)?;
        let (registry, name) = (Arc::clone(&self.registry), request.resource_name.clone());
        spawn_blocking(move || registry.add(&name)).await??;
        let (registry, name) = (Arc::clone(&self.registry), request.resource_name.clone());
        let socket = self.dir.join(&request.endpoint);
        let mut followers = self.followers.lock();
        let old = followers.remove(&name);
        let follower = tokio::spawn(async move {
            // Its last update must not come after this one's first.
            if let Some(old) = old {
                old.abort();
                let _ = old.await;
            }
            follow(&registry, &name, &socket).await;
        });
        followers.insert(request.resource_name, AbortOnDropHandle::new(follower));
        Ok(())
    }
}

#[tonic::async_trait]
impl Registration for Service {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        let resource = request.resource_name.clone();
        let Err(error) = self.add(request).await else { return Ok(Response::new(Empty {})) };
        tracing::warn!(resource, error = error.text(), "device plugin registration failed");
        Err(match error {
            Error::Invalid(problem) => Status::invalid_argument(problem),
            other => Status::internal(other.text()),
        })
    }
}

fn check(request: &RegisterRequest) -> Result<(), Error> {
    let RegisterRequest { version, endpoint, resource_name } = request;
    let problem = if version != VERSION {
        format!("version {version:?} is not supported, only {VERSION}")
    } else if !is_extended_resource(resource_name) {
        format!("{resource_name:?} is not an extended resource name, such as example.com/device")
    } else if endpoint.contains('/') || ["", ".", "..", sockets::REGISTRATION].contains(&endpoint.as_str()) {
        format!("the endpoint {endpoint:?} is not the file name of the plugin's socket in {}", sockets::DIRECTORY)
    } else {
        return Ok(());
    };
    Err(Error::Invalid(problem))
}

/// Does not reconnect: the socket's name may be another resource's by then. A plugin that restarts registers again.
async fn follow(registry: &Registry, name: &str, socket: &Path) {
    let disconnect = || registry.update(name, |resource| (resource.plugin, resource.healthy) = (None, Ids::new()));
    disconnect();
    let error = watch(registry, name, socket).await.err().map(|error| error.text());
    disconnect();
    tracing::warn!(resource = name, error, "device plugin disconnected; its devices are unhealthy");
    sleep(CAPACITY_GRACE).await;
    registry.update(name, |resource| resource.capacity = 0);
}

async fn watch(registry: &Registry, name: &str, socket: &Path) -> Result<(), Error> {
    let mut plugin = Plugin::connect(socket).await?;
    tracing::info!(resource = name, "device plugin registered");
    let mut lists = plugin.list_and_watch().await?;
    while let Some(list) = lists.message().await.map_err(|status| Error::Rpc("ListAndWatch", status))? {
        let devices: BTreeMap<String, bool> =
            list.devices.into_iter().map(|device| (device.id, device.health == HEALTHY)).collect();
        registry.update(name, |resource| {
            resource.plugin = Some(plugin.clone());
            resource.capacity = devices.len();
            resource.healthy = devices.into_iter().filter_map(|(id, healthy)| healthy.then_some(id)).collect();
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;
    use crate::devices::proto::registration_client::RegistrationClient;

    #[tokio::test]
    async fn only_valid_registrations_are_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let registry = Arc::new(Registry::open(dir.path().join("resources.json")).unwrap());
        let server = serve(sockets::listen(dir.path()).unwrap(), dir.path(), Arc::clone(&registry));
        let client = async {
            let address = format!("unix://{}/device-plugins/kubelet.sock", dir.path().display());
            let mut client = RegistrationClient::new(Endpoint::from_shared(address).unwrap().connect().await.unwrap());
            for (version, endpoint, resource, accepted) in [
                ("v1alpha2", "a.sock", "a.test/old", false),
                (VERSION, "a.sock", "cpu", false),
                (VERSION, "a.sock", "kubernetes.io/gpu", false),
                (VERSION, "../a.sock", "a.test/outside", false),
                (VERSION, "a.sock", "a.test/gpu", true),
            ] {
                let request = RegisterRequest {
                    version: version.into(),
                    endpoint: endpoint.into(),
                    resource_name: resource.into(),
                };
                let refusal = client.register(request).await.err().map(|status| status.code());
                assert_eq!(refusal, (!accepted).then_some(tonic::Code::InvalidArgument), "{resource}");
            }
        };
        tokio::select! { () = server => {}, () = client => {} }
        assert_eq!(registry.amounts().into_keys().collect::<Vec<_>>(), ["a.test/gpu"]);
    }
}
