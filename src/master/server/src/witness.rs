//! A witness: it votes and keeps the log, so that two data zones survive the
//! loss of either. It keeps no objects, so it serves neither clients nor
//! agents, and does no duties.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::reissue::{self, Signer};
use barque_admin_server::{support, upgrades};
use barque_config::ServerConfig;
use barque_master_core::error::ServerError;
use barque_master_core::{replica, sessions};
use barque_node_client::masters::Masters;
use barque_node_client::prompt::Prompt;
use barque_node_client::{Tls, renewal};
use barque_pki::CertificatePaths;
use barque_pki::certificates::{self, Certificates};
use barque_process::errors;
use barque_raft::RaftStore;
use barque_store::Store as _;
use barque_support::{Collector, Role};
use barque_upgrade::Upgrader;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster_port;

/// Between two questions to masters whether the certificate is due.
const ASK_PERIOD: Duration = Duration::from_mins(1);
/// The same when none has answered.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// Runs until it is told to stop, or the replica cannot go on.
///
/// # Errors
/// See [`ServerError`].
pub async fn run(
    config: &ServerConfig,
    store: RaftStore,
    cluster: TcpListener,
    certificates: Certificates,
    upgrader: Arc<Upgrader>,
    token: CancellationToken,
) -> Result<(), ServerError> {
    let router = cluster_port::server(cluster_port::KEEP_ALIVE).add_service(store.peer_service());
    let router = router.add_service(upgrades::service(&upgrader, &store));
    let collector = Collector::new(Role::Witness, config.document());
    let router = router.add_service(support::service(&collector, &store));
    let (prompt, group) = (Prompt::default(), store.clone());
    let router = router.add_service(prompt.service(move |request| upgrades::admit_master(&group, request)));
    let ending = CancellationToken::new();
    let until = ending.clone();
    let incoming = barque_raft::incoming(cluster, certificates.peers());
    let mut port = tokio::spawn(router.serve_with_incoming_shutdown(incoming, async move {
        until.cancelled().await;
    }));
    replica::form(&store, config).await?;
    let leadership = store.leadership();
    upgrader.serving(move || leadership.borrow().leader.map(drop).ok_or_else(|| "no leader is known".to_owned()));
    tokio::spawn(keep_certificate(config.clone(), certificates, store.clone(), prompt, ending.clone()));
    let own = CertificatePaths { certificate: config.tls.certificate.clone(), key: config.tls.key.clone() };
    let group = store.clone();
    let urls = move || group.members().into_iter().map(|it| it.url).filter(|url| !url.is_empty()).collect();
    let replacing = reissue::keep_valid(config.tls.ca.clone(), own, move |_: &str| Signer::Masters(urls()));
    tokio::spawn(ending.clone().run_until_cancelled_owned(replacing));
    info!(name = config.name, id = config.id, cluster = %config.cluster.listen, "witness started");
    let result = tokio::select! {
        () = token.cancelled() => Ok(()),
        reason = store.stopped() => Err(match store.is_superseded() {
            Some(superseded) => ServerError::Superseded(superseded),
            None => ServerError::Stopped(reason.unwrap_or_else(|| "no reason given".into())),
        }),
        ended = &mut port => match ended {
            Ok(Err(error)) => Err(ServerError::ClusterPort(error)),
            _ => Err(ServerError::Stopped("the cluster listener stopped".into())),
        },
    };
    store.shutdown().await;
    ending.cancel();
    port.abort();
    info!("witness stopped");
    result
}

/// The authority's key does not lie here: masters are asked for a new
/// certificate, and told whom to trust, as agents do.
async fn keep_certificate(
    config: ServerConfig,
    certificates: Certificates,
    store: RaftStore,
    prompt: Prompt,
    shutdown: CancellationToken,
) {
    let own = config.tls.clone();
    let tls = Tls { ca: own.ca, cert: own.certificate, key: own.key, ..Tls::default() };
    let masters = Masters::new(tls.clone(), Vec::new(), 1);
    loop {
        masters.learn(None, &sessions::serving(&store));
        let looked = renewal::look(&masters, &tls).await;
        if let Err(error) = &looked {
            warn!(error = errors::chain(error), "certificate renewal failed");
        }
        match certificates::take_changes(&certificates, &config) {
            Ok(false) => {}
            Ok(true) => info!("certificates reloaded; new connections use them"),
            Err(error) => warn!(error = errors::chain(&error), "certificate reload failed"),
        }
        tokio::select! {
            () = tokio::time::sleep(if looked.is_ok() { ASK_PERIOD } else { ASK_AGAIN }) => {}
            () = prompt.received() => {}
            () = shutdown.cancelled() => return,
        }
    }
}
