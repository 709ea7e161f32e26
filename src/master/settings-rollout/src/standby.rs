//! A master whose address ranges contradict the cluster's. It still votes and replicates,
//! so the quorum is as safe as before, but it serves no client and runs no controller.

use std::time::Duration;

use barque_admin::settings::Progress;
use barque_api::world::World;
use barque_config::ServerConfig;
use barque_master_core::error::ServerError;
use barque_raft::RaftStore;
use barque_store::Store;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info};

use super::active::Active;
use super::migrate;
use super::ranges::{self, Ranges};
use super::reports::{self, Report};

const PERIOD: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Why this master must not serve, by what its replica has.
pub fn conflict(store: &RaftStore, config: &ServerConfig) -> Option<String> {
    let own = Ranges::of(config);
    let voters = reports::all(store).into_iter().filter(|(it, _)| it.voter && it.member.id != store.id());
    let others: Vec<(String, Ranges)> =
        voters.filter_map(|(it, report)| Some((it.member.name, report?.ranges))).filter(|it| it.1 != own).collect();
    if others.is_empty() { None } else { ranges::conflict(&own, &others, &ranges::anchors(&store.view().snapshot())) }
}

/// Whether a starting master must [`wait`].
pub fn is_needed(store: &RaftStore, active: &Active) -> bool {
    active.had_range_conflict() || conflict(store, &active.config).is_some()
}

/// Waits until there is no conflict. False if the master is told to stop first; the replica is closed then.
pub async fn wait(store: &RaftStore, active: &Active, stop: &CancellationToken) -> Result<bool, ServerError> {
    tokio::select! {
        () = resolved(store, active) => {}
        () = stop.cancelled() => {
            store.shutdown().await;
            return Ok(false);
        }
        reason = store.stopped() => {
            store.halt().await;
            let stopped = ServerError::Stopped(reason.unwrap_or_else(|| "no reason given".into()));
            return Err(store.is_superseded().map_or(stopped, ServerError::Superseded));
        }
    }
    active.update(|local| local.has_range_conflict = false)?;
    info!("the address ranges agree with the cluster's");
    Ok(true)
}

async fn resolved(store: &RaftStore, active: &Active) {
    let config = &active.config;
    let progress = Progress { name: config.name.clone(), ..Progress::default() };
    let mut report =
        Report { progress, sections: Some(config.digests()), ranges: Ranges::of(config), ..Report::default() };
    loop {
        let is_current = store.read_barrier(TIMEOUT).await.is_ok();
        let found = conflict(store, config);
        if let Some(reason) = found.as_ref().filter(|_| found != report.conflict) {
            error!(reason, "this master does not serve; correct its file and restart it");
        }
        if is_current && found.is_none() {
            return;
        }
        report.conflict = found;
        report.digests = migrate::digests_for_old_masters(store);
        if is_current && let Err(error) = reports::publish(store, &World::system(), &report).await {
            debug!(%error, "publishing this master's settings failed; retrying");
        }
        if store.status().leader == Some(store.id())
            && let Err(error) = store.hand_over(None, TIMEOUT).await
        {
            debug!(%error, "leadership transfer failed; retrying");
        }
        sleep(PERIOD).await;
    }
}
