//! The master of a rehearsal: a replica and an API server, and nothing that acts by itself.
//!
//! It has no cluster port, controllers, virtual IP, backup schedule, audit log or external
//! authentication, and listens on loopback only. It is meant for reads of built-in kinds, which
//! call no webhook. It does not share `run`, so that nothing added there can reach the real cluster.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_apiserver::{Api, serve};
use barque_config::{AuthConfig, ServerConfig};
use barque_master_core::error::ServerError;
use barque_master_core::{access, replica};
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::Pipeline;
use barque_pki::certificates::Certificates;
use barque_raft::RaftStore;
use barque_store::Store;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// For the only voter to elect itself.
const ELECTION_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY: Duration = Duration::from_millis(100);

/// See the module's documentation.
pub struct IsolatedApi {
    address: SocketAddr,
    store: RaftStore,
    stop: CancellationToken,
    serving: JoinHandle<io::Result<()>>,
}

impl IsolatedApi {
    /// Opens the data of a master that is its cluster's only member, and returns when it serves.
    pub async fn start(mut config: ServerConfig) -> Result<Self, ServerError> {
        config.auth = AuthConfig { service_accounts: config.auth.service_accounts.clone(), ..AuthConfig::default() };
        let certificates = Certificates::read(&config.tls, None)?;
        let store = RaftStore::open(replica::replica_options(&config)?).await?;
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        while let Err(error) = store.read_barrier(ELECTION_TIMEOUT).await {
            if Instant::now() >= deadline {
                return Err(ServerError::Stopped(error.to_string()));
            }
            sleep(RETRY).await;
        }
        let replicated: Arc<dyn Store> = Arc::new(store.clone());
        let registry = Arc::new(barque_api::kinds::builtin());
        let pipeline = Arc::new(Pipeline::new(replicated, registry, World::system(), PipelineOptions::default()));
        let access = access::build(&config, &pipeline, &store)?;
        pipeline.set_authorizers(access.authorizers);
        let api = Api::builder(pipeline).identity(access.identity).build();

        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let failed = |source| ServerError::Listen { address: any_port, source };
        let listener = TcpListener::bind(any_port).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let stop = CancellationToken::new();
        let serving = tokio::spawn(serve(listener, certificates.clients(), api, Vec::new(), stop.clone()));
        Ok(Self { address, store, stop, serving })
    }

    /// Where it serves.
    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    /// Returns when its files can be removed.
    pub async fn stop(self) {
        self.stop.cancel();
        // It only waits for clients to leave.
        self.serving.abort();
        self.store.shutdown().await;
    }
}
