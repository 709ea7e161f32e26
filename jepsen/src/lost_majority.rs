//! A majority of the masters returns with empty disks and their original
//! configuration. They must not bootstrap a second cluster: nothing is served until
//! `barque recover` has run on a survivor, and then the survivor's data is all there.

use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_tests::Client;
use futures::future::join_all;
use http::Method;
use serde_json::json;

use crate::cluster::Cluster;
use crate::failure::{Harness, violation};
use crate::readiness::serves;
use crate::restore;
use crate::workload::{Answer, Run, every_master_serves, until};

/// How long the masters are watched for serving without a quorum.
const WAIT: Duration = Duration::from_secs(10);
/// For each step of the recovery.
const TIMEOUT: Duration = Duration::from_mins(1);
/// A collection that a freshly bootstrapped cluster would have too.
const NAMESPACES: &str = "/api/v1/namespaces";
/// What a waiting master has to tell the operator.
const ADVICE: &str = "barque recover";

/// Wipes a majority under writes and recovers from the master that `seed` selects.
/// Returns the wiped masters and the violations.
///
/// # Errors
/// When the cluster does not come back.
pub async fn lose_and_recover(
    cluster: &mut Cluster,
    run: &Arc<Run>,
    seed: u64,
) -> Harness<(Vec<String>, Vec<Violation>)> {
    let servers = cluster.servers();
    let turn = seed as usize % servers.len();
    let survivor = &servers[turn];
    let mut wiped = cluster.masters();
    let majority = wiped.len() / 2 + 1;
    wiped.retain(|name| name != survivor);
    wiped.truncate(majority);

    let (acknowledged, mut writers) = restore::start_writers(run);
    let before = restore::more(&acknowledged).await?;
    // After a linearizable read the survivor has all of these. Later writes may be lost.
    until(TIMEOUT, || async {
        match run.call(&run.turn(turn), Method::GET, NAMESPACES, None).await {
            Answer::Done(_) => Ok(()),
            other => Err(format!("{survivor} serves no read: {other:?}")),
        }
    })
    .await?;
    cluster.wipe(&wiped).await?;
    writers.shutdown().await;
    let old = run.newest();

    let mut found = restart_and_wait(cluster, run, &wiped).await?;
    if let Err(error) = recover(cluster, run, turn, &wiped).await {
        // A second cluster is the likely reason, so it belongs in the message.
        return Err(format!("recovery from {survivor} failed: {error}; seen before: {found:?}").into());
    }
    found.extend(restore::judge(run, &before, old).await?);
    Ok((wiped, found))
}

async fn restart_and_wait(cluster: &mut Cluster, run: &Run, wiped: &[String]) -> Harness<Vec<Violation>> {
    let offsets: Vec<_> = wiped.iter().map(|name| cluster.has_said(name)).collect();
    for name in wiped {
        cluster.revive(name)?;
    }
    let clients = run.clients();
    let probes = clients.iter().map(|client| until(WAIT, move || served(run, client)));
    let mut found: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
    for (name, offset) in wiped.iter().zip(offsets) {
        let advised = until(WAIT, || async { cluster.has_logged(name, offset, ADVICE).then_some(()).ok_or(()) });
        if advised.await.is_err() {
            found.push(violation("quorum-loss-unreported", format!("{name} does not point to `{ADVICE}`")));
        }
    }
    found.extend(cluster.crashed()?.into_iter().map(|what| violation("crashed", what)));
    Ok(found)
}

/// The violation, if a master answers a write or a linearizable read.
async fn served(run: &Run, client: &Client) -> Result<Violation, ()> {
    let name = format!("no-quorum-{}", run.value());
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let write = run.call(client, Method::POST, NAMESPACES, Some(&namespace));
    let what = match tokio::join!(write, run.call(client, Method::GET, NAMESPACES, None)) {
        (Answer::Done(_), _) => "write",
        (_, Answer::Done(_)) => "read",
        _ => return Err(()),
    };
    Ok(violation("served-without-quorum", format!("{} answered a {what} before the recovery", client.address())))
}

/// Stops the survivors and recovers one of them. The wiped masters keep running.
async fn recover(cluster: &mut Cluster, run: &Run, turn: usize, wiped: &[String]) -> Harness<()> {
    let survivor = &cluster.servers()[turn];
    let masters = cluster.masters();
    for name in masters.iter().filter(|name| !wiped.contains(name)) {
        cluster.stop(name).await?;
    }
    cluster.recover(survivor).await?;
    cluster.revive(survivor)?;
    until(TIMEOUT, || async { serves(&run.turn(turn)).await }).await?;
    for name in &masters {
        cluster.revive(name)?;
    }
    until(TIMEOUT, || every_master_serves(run)).await?;
    until(TIMEOUT, || async { cluster.is_whole().await.then_some(()).ok_or("not all masters vote again") }).await?;
    Ok(())
}
