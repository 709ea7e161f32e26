//! One master and three nodes: their power, and what the master reports.

use std::time::Duration;

use barque_tests::cluster::is_ready;
use barque_tests::wait::poll;
use futures::future::try_join_all;
use http::Method;
use serde_json::Value;

use crate::failure::Harness;
use crate::game_day::fleet::{Fleet, MASTERS, NODES, PAUSE, THIRD_NODE};
use crate::game_day::{disaster, operations};

/// It has no Docker, so no accident to the claim's machine hits it.
pub const MASTER: &str = MASTERS[0];
/// The hosts of the nodes, which have the same names.
pub const MACHINES: [&str; 3] = [THIRD_NODE, NODES[0], NODES[1]];
/// Relative to the directory that the hosts share.
pub const RECOVERY_KEY: &str = "keys/0";
/// Half the default. A shorter one would expire on a busy machine. It is no cluster setting, so it outlasts a restore.
const NODE_GRACE: &str = "timings.nodeGraceMs=5000";
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// For a master or a node that is starting.
const START_TIMEOUT: Duration = Duration::from_mins(2);

pub async fn install(fleet: &Fleet) -> Harness<()> {
    operations::initialize(fleet, "--disable ingress").await?;
    fleet
        .run(MASTER, &format!("echo BARQUE_SET={NODE_GRACE} >>/etc/barque/environment; systemctl restart barque"))
        .await?;
    fleet.insist(None, &format!("barque cluster recovery-key >{RECOVERY_KEY}")).await?;
    operations::enable_backups(fleet, "backup.s3.prefix=first").await?;
    try_join_all(MACHINES.map(|machine| operations::join_node(fleet, machine, MASTER))).await?;
    for machine in MACHINES {
        await_readiness(fleet, machine, true).await?;
    }
    Ok(())
}

async fn request(fleet: &Fleet, path: &str) -> Result<Option<Value>, String> {
    let client = fleet.site.client(MASTER).ok_or("the master has no kubeconfig")?;
    let sent = client.request(Method::GET, path).timeout(REQUEST_TIMEOUT).send().await;
    let response = sent.map_err(|error| format!("{path}: {error}"))?;
    match response.status.as_u16() {
        200 => Ok(Some(response.json())),
        404 => Ok(None),
        _ => Err(format!("{path}: {}", response.text())),
    }
}

/// `None` if it does not exist.
pub async fn object(fleet: &Fleet, path: &str) -> Result<Option<Value>, String> {
    poll(START_TIMEOUT, PAUSE, || request(fleet, path)).await
}

/// `barque cluster status`.
pub async fn status(fleet: &Fleet) -> Result<Value, String> {
    poll(START_TIMEOUT, PAUSE, || operations::status(fleet)).await.map(|(_, status)| status)
}

async fn node(fleet: &Fleet, machine: &str) -> Result<Option<Value>, String> {
    object(fleet, &format!("/api/v1/nodes/{machine}")).await
}

/// A Node that does not exist is not ready.
async fn await_readiness(fleet: &Fleet, machine: &str, is_wanted: bool) -> Result<(), String> {
    poll(START_TIMEOUT, PAUSE, || async move {
        match node(fleet, machine).await {
            Ok(found) if found.as_ref().is_some_and(is_ready) == is_wanted => Ok(()),
            Ok(_) => Err(format!("the condition Ready of node {machine} did not become {is_wanted}")),
            Err(error) => Err(error),
        }
    })
    .await
}

pub fn machines_off(fleet: &Fleet) -> Vec<&'static str> {
    MACHINES.into_iter().filter(|machine| fleet.state().machines[*machine].off_since.is_some()).collect()
}

pub fn machines_on(fleet: &Fleet) -> Vec<&'static str> {
    let off = machines_off(fleet);
    MACHINES.into_iter().filter(|machine| !off.contains(machine)).collect()
}

/// The machines that are off and still have a Node, so that the cluster may wait for them.
pub async fn machines_awaited(fleet: &Fleet) -> Harness<Vec<&'static str>> {
    let mut awaited = Vec::new();
    for machine in machines_off(fleet) {
        if node(fleet, machine).await?.is_some() {
            awaited.push(machine);
        }
    }
    Ok(awaited)
}

/// Cuts a machine's power, and waits until the cluster has noticed.
pub async fn lose(fleet: &Fleet, machine: &'static str) -> Harness<()> {
    fleet.power_off(machine);
    Ok(await_readiness(fleet, machine, false).await?)
}

/// Makes a machine a ready node again, with the disk that it has.
pub async fn bring_back(fleet: &Fleet, machine: &'static str) -> Harness<()> {
    if node(fleet, machine).await?.is_none() {
        // Deleting a Node revokes it. If a restore has undone the revocation, this is refused and not needed.
        let _ = fleet.run(MASTER, &format!("barque cluster readmit {machine} --all-certificates")).await;
        if machines_on(fleet).contains(&machine) {
            fleet.run(machine, "systemctl restart barque-agent").await?;
        }
    }
    fleet.power_on(machine);
    await_readiness(fleet, machine, true).await?;
    if node(fleet, machine).await?.is_some_and(|found| found["spec"]["taints"].to_string().contains(OUT_OF_SERVICE)) {
        fleet.insist(None, &format!("kubectl taint node {machine} {OUT_OF_SERVICE}-")).await?;
    }
    Ok(())
}

/// Takes the master back to a backup, whose Nodes may differ from the machines that run now.
pub async fn restore(fleet: &Fleet, file: &str) -> Harness<()> {
    disaster::go_back(fleet, MASTER, file).await?;
    for machine in machines_on(fleet) {
        bring_back(fleet, machine).await?;
    }
    // Until then, a restored cluster starts no Pod of a StatefulSet.
    for machine in machines_awaited(fleet).await? {
        await_readiness(fleet, machine, false).await?;
        fleet.insist(None, &format!("kubectl taint node {machine} {OUT_OF_SERVICE}=:NoExecute --overwrite")).await?;
    }
    Ok(())
}
