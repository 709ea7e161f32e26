//! Cluster DNS on a node: keeps the server of [`barque_network::dns`] running, in its own
//! process or in this one, and supplies it with the zone.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use barque_api::world::World;
use barque_network::dns::process::{self, Supervisor};
use barque_network::dns::{Records, Sockets, Upstreams, Zone};
use barque_network::services::Services;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::names;
use crate::hash::stable_hash;
use crate::options::Options;

/// The DNS process's directory, below the agent's.
const DIRECTORY: &str = "dns";

/// A property of the program, not of one agent's configuration.
static SEPARATE_PROCESS: AtomicBool = AtomicBool::new(false);

/// Makes this program's agents serve DNS from a process that outlives them. The
/// program must implement [`process::SUBCOMMAND`].
pub fn use_separate_process() {
    SEPARATE_PROCESS.store(true, Ordering::Relaxed);
}

/// Stops the DNS process that an agent has left running, if any, and waits for that.
/// Stop the agent first, or it starts another.
pub fn stop(data_dir: &Path) {
    if let Err(error) = process::stop(&data_dir.join(DIRECTORY)) {
        warn!(%error, data_dir = %data_dir.display(), "cannot stop the DNS process");
    }
}

/// The address at which the Pods of an agent ask for names. Its way to the
/// agent is one of the [rules](super::rules). It belongs to the link, so that no
/// Service can have it, and depends on the agent's directory: agents that share
/// a machine have one each, for as long as they keep their state.
pub fn address_for(data_dir: &Path) -> Ipv4Addr {
    let [high, low, ..] = stable_hash(data_dir.as_os_str().as_encoded_bytes().iter().copied()).to_le_bytes();
    // Others use 169.254.0.0/19 and 169.254.169.254.
    Ipv4Addr::new(169, 254, 32 + high % 128, 1 + low % 254)
}

/// The DNS server of a node's Pods.
pub struct ClusterDns {
    domain: String,
    server: Server,
}

enum Server {
    Separate(Supervisor),
    Embedded(NameServer),
}

impl Server {
    /// The process needs a writable disk. Service and policy rules wait for DNS, and must not depend on that.
    async fn separate_or_embedded(directory: &Path, ip: Ipv4Addr) -> io::Result<Self> {
        match Supervisor::start(directory, ip).await {
            Ok(supervisor) => Ok(Self::Separate(supervisor)),
            Err(error) => {
                warn!(error = error.with_cause(), "cannot start the DNS process; serving DNS from the agent");
                Ok(Self::Embedded(NameServer::on(Sockets::stable(ip)?)))
            }
        }
    }
}

impl ClusterDns {
    /// Listens at [`address_for`], which the host need not have yet, or adopts the process that does.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn start(options: &Options) -> io::Result<Self> {
        let ip = address_for(&options.data_dir);
        let server = if SEPARATE_PROCESS.load(Ordering::Relaxed) {
            Server::separate_or_embedded(&options.data_dir.join(DIRECTORY), ip).await?
        } else {
            Server::Embedded(NameServer::on(Sockets::stable(ip)?))
        };
        Ok(Self { domain: options.cluster_domain.clone(), server })
    }

    /// Where it listens. Port 53 of the same address must be redirected there.
    pub fn address(&self) -> SocketAddrV4 {
        match &self.server {
            Server::Separate(supervisor) => supervisor.address(),
            Server::Embedded(server) => server.address,
        }
    }

    /// As [`Supervisor::failures`]; always zero without a separate process.
    pub(crate) fn failures(&self) -> Arc<AtomicU32> {
        match &self.server {
            Server::Separate(supervisor) => supervisor.failures(),
            Server::Embedded(_) => Arc::default(),
        }
    }

    /// That of the separate process, if there is one.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        match &self.server {
            Server::Separate(supervisor) => Some(supervisor.directory().to_owned()),
            Server::Embedded(_) => None,
        }
    }

    /// Keeps the zone current until `shutdown`; a separate process then goes on serving it.
    /// The first table replaces the zone of an adopted process, so it must be complete.
    pub async fn run(self, services: watch::Receiver<Arc<Services>>, shutdown: CancellationToken) {
        match self.server {
            Server::Embedded(server) => server.run(self.domain, services, shutdown).await,
            Server::Separate(supervisor) => {
                let (zones, updates) = follow(services, self.domain, *supervisor.address().ip(), |zone| zone);
                shutdown.run_until_cancelled(futures::future::join(updates, supervisor.run(zones))).await;
            }
        }
    }
}

/// A DNS server in this process.
pub struct NameServer {
    sockets: Sockets,
    /// Where it listens.
    pub address: SocketAddrV4,
}

impl NameServer {
    /// Listens on any port of an address.
    ///
    /// # Errors
    /// When the address is not one of the host's.
    pub async fn listen(ip: Ipv4Addr) -> io::Result<Self> {
        Sockets::ephemeral(ip).map(Self::on)
    }

    fn on(sockets: Sockets) -> Self {
        Self { address: sockets.address(), sockets }
    }

    /// Answers until `shutdown`.
    pub async fn run(self, domain: String, services: watch::Receiver<Arc<Services>>, shutdown: CancellationToken) {
        let (records, updates) = follow(services, domain, *self.address.ip(), Records::new);
        let serving = async move {
            if let Err(error) =
                barque_network::dns::serve(self.sockets, records, Upstreams::host(), CancellationToken::new()).await
            {
                warn!(%error, "cannot serve DNS");
            }
        };
        shutdown.run_until_cancelled(futures::future::join(updates, serving)).await;
    }
}

/// The current zone as `convert` makes it, and the future that keeps it current.
fn follow<T>(
    mut services: watch::Receiver<Arc<Services>>,
    domain: String,
    server: Ipv4Addr,
    convert: fn(Zone) -> T,
) -> (watch::Receiver<Arc<T>>, impl Future<Output = ()>) {
    let world = World::system();
    let build = move |services: &mut watch::Receiver<Arc<Services>>| {
        let table = Arc::clone(&services.borrow_and_update());
        Arc::new(convert(Zone { serial: world.now().as_second() as u32, ..names::zone(&table, &domain, server) }))
    };
    let (sender, receiver) = watch::channel(build(&mut services));
    let updates = async move {
        while services.changed().await.is_ok() {
            let started = Instant::now();
            sender.send_replace(build(&mut services));
            // Coalesces bursts, to a quarter of a CPU at most.
            sleep(started.elapsed() * 3).await;
        }
    };
    (receiver, updates)
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Message, Query};
    use hickory_proto::rr::{Name, RecordType};
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpStream, UdpSocket};

    use super::*;
    use crate::services::testing::services;

    async fn over_datagram(request: &[u8], server: SocketAddrV4) -> io::Result<Vec<u8>> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        socket.send_to(request, server).await?;
        let mut response = Vec::with_capacity(512);
        socket.recv_buf(&mut response).await?;
        Ok(response)
    }

    async fn over_connection(request: &[u8], server: SocketAddrV4) -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_u16(request.len() as u16).await?;
        stream.write_all(request).await?;
        let mut response = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut response).await?;
        Ok(response)
    }

    #[tokio::test]
    async fn long_answers_come_over_a_connection() {
        let endpoints: Vec<_> = (1..=100).map(|n| json!({"addresses": [format!("10.0.0.{n}")]})).collect();
        let all = services(json!([{"name": "all", "spec": {"clusterIP": "None"}, "endpoints": endpoints}]));
        let (_told, services) = watch::channel(Arc::new(all));
        let server = NameServer::listen(Ipv4Addr::LOCALHOST).await.unwrap();
        let (address, shutdown) = (server.address, CancellationToken::new());
        let running = tokio::spawn(server.run("cluster.local".to_owned(), services, shutdown.clone()));
        let mut question = Message::query();
        question.add_query(Query::query(Name::from_ascii("all.ns.svc.cluster.local.").unwrap(), RecordType::A));
        let question = question.to_vec().unwrap();
        let short = Message::from_vec(&over_datagram(&question, address).await.unwrap()).unwrap();
        assert!(short.metadata.truncation && short.answers.len() == 29);
        let long = Message::from_vec(&over_connection(&question, address).await.unwrap()).unwrap();
        assert_eq!(long.answers.len(), 100);
        shutdown.cancel();
        running.await.unwrap();
    }

    #[tokio::test]
    async fn an_unusable_directory_falls_back_to_the_embedded_server() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let server = Server::separate_or_embedded(&file.path().join(DIRECTORY), Ipv4Addr::LOCALHOST).await.unwrap();
        assert!(matches!(server, Server::Embedded(_)));
    }
}
