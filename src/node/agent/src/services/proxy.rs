//! The Service proxy by itself, without a Pod network, for programs that embed it.

use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_network::firewall::{Firewall, VERIFY_PERIOD};
use barque_network::services::Services;
use barque_process::tick;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::rules::Site;

/// Whether this process may change the host's rules; else what is in the way.
///
/// # Errors
/// What is in the way.
pub async fn check() -> Result<(), String> {
    barque_network::check().await.map_err(|error| error.to_string())
}

/// Keeps the table up to date until `shutdown`. `cluster` gives the cluster's
/// id, "" while it is not known. `since` hears when the table became as the
/// Services are, and `None` when it is not.
pub async fn run(
    site: Site,
    cluster: impl Fn() -> String,
    mut services: watch::Receiver<Arc<Services>>,
    (world, since): (World, watch::Sender<Option<Timestamp>>),
    shutdown: CancellationToken,
) {
    let mut firewall = None;
    loop {
        let cluster = cluster();
        if !cluster.is_empty() {
            let firewall = firewall.get_or_insert_with(|| Firewall::new(&cluster, (&site).into()));
            firewall.set_services(&services.borrow_and_update());
            let verified = firewall
                .verify()
                .await
                .and(firewall.open_iptables().await)
                .inspect_err(|error| tracing::warn!(%error, "cannot update Service rules"));
            since.send_replace(verified.is_ok().then(|| world.now()));
        }
        tokio::select! {
            changed = services.changed() => if changed.is_err() { return },
            () = tick::sleep(VERIFY_PERIOD) => {}
            () = shutdown.cancelled() => return,
        }
    }
}

/// Removes the tables, routes and devices of all agents of a cluster.
///
/// # Errors
/// What the kernel or `nft` says.
pub async fn remove(cluster: &str) -> Result<(), String> {
    barque_network::remove_cluster(cluster).await.map_err(|error| error.to_string())
}
