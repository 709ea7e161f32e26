//! All masters are lost in the midst of a run, and the cluster begins anew with
//! a backup: what was acknowledged before it is there, whoever asks for changes
//! since an older revision is told so, and containers go on.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::failure::{Harness, violation};
use crate::readiness::serves;
use crate::verdict;
use crate::workload::placement::PODS;
use crate::workload::{Answer, CONFIGMAPS, Run, configmap, every_master_serves, revision, until};

const WRITERS: usize = 4;
/// Writes that are acknowledged before the backup, and again after it.
const WRITES: usize = 40;
/// For anything that has to happen.
const PATIENCE: Duration = Duration::from_secs(30);
/// For a backup to arrive.
const TRANSFER: Duration = Duration::from_secs(20);

/// Names of the objects whose creation was acknowledged.
pub type Names = Arc<Mutex<Vec<String>>>;

async fn write(run: Arc<Run>, acknowledged: Names) {
    loop {
        let name = format!("kept-{}", run.value());
        let object = configmap(&name, "kept", 1);
        if let Answer::Done(_) = run.call(&run.any(), Method::POST, CONFIGMAPS, Some(&object)).await {
            acknowledged.lock().expect("no panic while it is held").push(name);
        }
    }
}

/// Starts clients that create objects until they are dropped.
pub fn start_writers(run: &Arc<Run>) -> (Names, JoinSet<()>) {
    let acknowledged = Names::default();
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        writers.spawn(write(run.clone(), acknowledged.clone()));
    }
    (acknowledged, writers)
}

/// Waits for some more acknowledged writes; returns all so far.
pub async fn more(acknowledged: &Names) -> Result<Vec<String>, String> {
    let names = || acknowledged.lock().expect("no panic while it is held").clone();
    let goal = names().len() + WRITES;
    until(PATIENCE, || async { if names().len() >= goal { Ok(()) } else { Err("writes are not taken".to_owned()) } })
        .await?;
    Ok(names())
}

/// A backup from any master, into a file.
async fn back_up(run: &Run, to: &Path) -> Result<(), String> {
    until(PATIENCE, || async {
        let asked = run.any().request(Method::GET, "/barque/v1/backup").timeout(TRANSFER).send().await;
        let answer = asked.map_err(|error| error.to_string())?;
        if answer.status != 200 {
            return Err(answer.text());
        }
        std::fs::write(to, &answer.body).map_err(|error| error.to_string())
    })
    .await
}

/// Loses everything but a backup, and goes on with that. Clients rest
/// meanwhile. The name of the master that was restored, and what is wrong.
///
/// # Errors
/// When the cluster does not come back: there is nothing to go on with.
pub async fn restore(cluster: &mut Cluster, run: &Arc<Run>, scratch: &Path) -> Harness<(String, Vec<Violation>)> {
    let (acknowledged, mut writers) = start_writers(run);
    let before = more(&acknowledged).await?;
    let backup = scratch.join("cluster.backup");
    back_up(run, &backup).await?;
    // These are lost, and must not come back in part.
    more(&acknowledged).await?;
    writers.shutdown().await;
    let old = run.newest();

    let masters = cluster.masters();
    cluster.kill(&masters)?;
    let servers = cluster.servers();
    let chosen = rand::random::<u32>() as usize % servers.len();
    let name = servers[chosen].clone();
    cluster.restore(&name, &backup).await.map_err(|why| format!("{name} cannot be restored: {why}"))?;
    cluster.revive(&name)?;
    until(PATIENCE, || async { serves(&run.turn(chosen)).await }).await?;
    for master in &masters {
        cluster.revive(master)?;
    }
    until(PATIENCE, || every_master_serves(run)).await?;
    Ok((name, judge(run, &before, old).await?))
}

/// Checks that the objects of `before` exist, and that no watch resumes from `old`.
pub async fn judge(run: &Run, before: &[String], old: u64) -> Harness<Vec<Violation>> {
    let mut found = Vec::new();
    let there = verdict::list(run, &format!("{CONFIGMAPS}?labelSelector=workload%3Dkept")).await?;
    let there: std::collections::BTreeSet<_> =
        there.iter().filter_map(|object| object["metadata"]["name"].as_str()).collect();
    let lost: Vec<_> = before.iter().filter(|name| !there.contains(name.as_str())).collect();
    if !lost.is_empty() {
        found.push(violation("lost-write", format!("in the backup or on the survivor, and gone: {lost:?}")));
    }
    for client in run.clients() {
        let path = format!("{CONFIGMAPS}?watch=true&timeoutSeconds=2&resourceVersion={old}");
        // A master that is unfit for a moment refuses every watch.
        let (Ok(told) | Err(told)) = barque_tests::wait_for(PATIENCE, || async {
            let sent = client.request(Method::GET, &path).timeout(PATIENCE).send().await;
            let answer = sent.map_err(|error| error.to_string())?;
            let told = format!("{} {}", answer.status, answer.text());
            if matches!(answer.status.as_u16(), 429 | 503) { Err(told) } else { Ok(told) }
        })
        .await;
        if !told.starts_with("410") && !told.contains("\"code\":410") {
            let what = format!("{} serves changes since {old}, of before the restore: {told}", client.address());
            found.push(violation("history-forged", what));
        }
    }
    Ok(found)
}

/// Removes what workloads have left behind; the revision after that.
///
/// # Errors
/// When it does not go away.
pub async fn clear(run: &Run) -> Harness<u64> {
    for collection in [CONFIGMAPS, PODS] {
        until(PATIENCE, || async {
            match run.call(&run.any(), Method::DELETE, collection, None).await {
                Answer::Done(_) => Ok(()),
                other => Err(format!("{collection}: {other:?}")),
            }
        })
        .await?;
        let left = format!("{collection}?labelSelector=workload");
        until(PATIENCE, || async {
            match run.call(&run.any(), Method::GET, &left, None).await {
                Answer::Done(list) if list["items"].as_array().is_some_and(Vec::is_empty) => Ok(()),
                _ => Err(format!("{collection} is not empty")),
            }
        })
        .await?;
    }
    let Answer::Done(list) = run.call(&run.any(), Method::GET, CONFIGMAPS, None).await else {
        return Err("ConfigMaps cannot be listed".into());
    };
    Ok(revision(&list))
}
