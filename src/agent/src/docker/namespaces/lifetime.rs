//! Keeps promise 9 where mounted namespaces differ from a sandbox container.
//!
//! They would outlive Docker's restart, and a hold prevents only a new sandbox. And without the script, containerd
//! cannot clean up after a dead shim: Docker then reports an exit, while the processes go on as *strays*.

use std::io;
use std::time::Duration;

use bollard::errors::Error;
use nix::sys::signal::{Signal, kill};
use tokio::task::spawn_blocking;

use crate::docker::{dockerd, outage};
use crate::engine::namespaces::{Mounts, Record, is_mounted};
use crate::engine::{Engine, labels};
use crate::pods::model::Observed;
use crate::threads::aside;

/// What Docker reports for a container that it has lost track of.
const UNKNOWN_EXIT: i32 = 255;
const KILL_PAUSE: Duration = Duration::from_millis(250);

/// Whether the dockerd that a sandbox belongs to still runs.
pub(super) async fn is_current(mounts: &Mounts) -> io::Result<bool> {
    let identity = mounts.record().await?.dockerd;
    spawn_blocking(move || dockerd::is_alive(&identity)).await?
}

/// Stops the Pod's sandbox if Docker has restarted without `live-restore`, and none of its containers has survived that.
/// Returns whether it did. Call it after each reading of the containers.
pub async fn follow_docker(engine: &Engine, socket: String, seen: &Observed) -> Result<bool, Error> {
    let Some(sandbox) = seen.live_sandbox() else { return Ok(false) };
    let Some(mounts) = Mounts::of(&engine.data_dir, &sandbox.id) else { return Ok(false) };
    if is_current(&mounts).await? {
        return Ok(false);
    }
    let successor = aside(move || dockerd::process(&socket).map_or(Ok(None), |it| dockerd::identity(&it))).await?;
    // `seen` may be from the old daemon. The new one responds only after it has stopped what it does not keep.
    let found = engine.find(&[(labels::SANDBOX_ID, sandbox.id.as_str())]).await?;
    let running = found.into_iter().filter(|it| it.running).map(|it| it.id).collect();
    if outage::processes_of(running).await?.is_empty() && engine.docker.info().await?.live_restore_enabled != Some(true)
    {
        mounts.stop().await?;
        return Ok(true);
    }
    if let Some(dockerd) = successor {
        let record = Record { dockerd, ..mounts.record().await? };
        if let Err(error) = mounts.rewrite(&record).await {
            tracing::warn!(sandbox = sandbox.id, %error, "cannot record Docker's restart; will retry");
        }
    }
    Ok(false)
}

/// The containers that may have left strays since `before`.
pub fn doubtful_exits(before: &Observed, seen: &Observed) -> Vec<String> {
    let doubtful = seen.containers.iter().filter(|record| {
        is_mounted(&record.sandbox)
            && record.exit().is_some_and(|exit| exit.code == UNKNOWN_EXIT || exit.is_lost())
            && !before.containers.iter().any(|old| old.id == record.id && old.exit().is_some())
    });
    doubtful.map(|record| record.id.clone()).collect()
}

/// Kills the processes of exited containers. It has no timeout: until they are gone, their Pod has not stopped.
pub async fn kill_strays(containers: Vec<String>) -> io::Result<()> {
    let mut strays = outage::processes_of(containers.clone()).await?;
    if !strays.is_empty() {
        tracing::warn!(?containers, "killing the processes of containers that Docker reports as exited");
    }
    while !strays.is_empty() {
        for pid in strays {
            // One that survives is found again.
            let _ = kill(pid, Signal::SIGKILL);
        }
        tokio::time::sleep(KILL_PAUSE).await;
        strays = outage::processes_of(containers.clone()).await?;
    }
    Ok(())
}

/// As [`kill_strays`], for all exited containers of a Pod.
pub async fn kill_strays_of(engine: &Engine, uid: &str) -> Result<(), Error> {
    let mut found = engine.find(&[(labels::UID, uid)]).await?;
    found.retain(|it| !it.running && it.labels.get(labels::SANDBOX_ID).map(String::as_str).is_some_and(is_mounted));
    let exited = found.into_iter().map(|it| it.id).collect();
    Ok(kill_strays(exited).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::history::merge;
    use crate::pods::model::{ContainerRecord, Exit, RunState};
    use crate::pods::testing::{at, record, running, seen};

    #[test]
    fn an_unknown_exit_in_mounted_namespaces_is_doubted_once() {
        let pod =
            |sandbox: &str, state| seen(vec![ContainerRecord { sandbox: sandbox.to_owned(), ..record("a", 0, state) }]);
        let exited = |code| RunState::Exited(Exit::with_code(code, Some(at(0)), at(1)));
        let (before, unknown) = (pod("ns_u_1", running()), pod("ns_u_1", exited(255)));
        let pruned = merge(&before, Observed::default(), at(1));
        let cases = [unknown.clone(), pruned, pod("ns_u_1", exited(1)), pod("sb", exited(255))];
        assert_eq!(cases.map(|now| doubtful_exits(&before, &now).len()), [1, 1, 0, 0]);
        assert!(doubtful_exits(&unknown, &unknown).is_empty());
    }
}
