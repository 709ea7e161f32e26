//! Keeps promise 9 where mounted namespaces differ from a sandbox container.
//!
//! They would outlive Docker's restart, and a hold prevents only a new sandbox. And without the script, containerd
//! cannot clean up after a dead shim: Docker then reports an exit, while the processes go on as *strays*.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bollard::errors::Error;
use nix::sys::signal::{Signal, kill};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

use crate::docker::{dockerd, outage};
use crate::engine::namespaces::{Mounts, is_mounted};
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

/// Whether the running dockerd has `live-restore`. It is read once, and again after each restart or reload.
#[derive(Default)]
pub struct LiveRestore(parking_lot::Mutex<Arc<OnceCell<bool>>>);

impl LiveRestore {
    pub async fn get(&self, engine: &Engine) -> Result<bool, Error> {
        let known = Arc::clone(&self.0.lock());
        known.get_or_try_init(|| has_live_restore(engine)).await.copied()
    }

    pub fn forget(&self) {
        *self.0.lock() = Arc::default();
    }
}

async fn has_live_restore(engine: &Engine) -> Result<bool, Error> {
    Ok(engine.docker.info().await?.live_restore_enabled == Some(true))
}

/// Returns whether Docker has restarted and stopped its containers: it keeps them only with `live-restore` both before
/// and after. The Pod's sandbox is then stopped too, unless a container has survived. Call it after each reading.
pub async fn follow_docker(
    engine: &Engine,
    socket: String,
    setting: &LiveRestore,
    seen: &Observed,
) -> Result<bool, Error> {
    let Some(sandbox) = seen.live_sandbox() else { return Ok(false) };
    let Some(mounts) = Mounts::of(&engine.data_dir, &sandbox.id) else { return Ok(false) };
    let old = mounts.record().await?;
    let (mut new, mut was_stopped) = (old.clone(), false);
    if is_current(&mounts).await? {
        new.live_restore = setting.get(engine).await?;
    } else {
        let successor = aside(move || dockerd::process(&socket).map_or(Ok(None), |it| dockerd::identity(&it))).await?;
        // `seen` may be from the old daemon. The new one responds only after it has stopped what it does not keep.
        let found = engine.find(&[(labels::SANDBOX_ID, sandbox.id.as_str())]).await?;
        let running = found.into_iter().filter(|it| it.running).map(|it| it.id).collect();
        new.live_restore = has_live_restore(engine).await?;
        was_stopped = !(old.live_restore && new.live_restore);
        if was_stopped && outage::processes_of(running).await?.is_empty() {
            mounts.stop().await?;
            return Ok(true);
        }
        new.dockerd = successor.unwrap_or(new.dockerd);
    }
    if new != old
        && let Err(error) = mounts.rewrite(&new).await
    {
        tracing::warn!(sandbox = sandbox.id, %error, "cannot record Docker's restart or reload; will retry");
    }
    Ok(was_stopped)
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

/// Kills the processes of exited containers, and returns whether there were any. It has no timeout: until they are
/// gone, their Pod has not stopped.
pub async fn kill_strays(containers: Vec<String>) -> io::Result<bool> {
    let mut strays = outage::processes_of(containers.clone()).await?;
    let has_strays = !strays.is_empty();
    if has_strays {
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
    Ok(has_strays)
}

/// As [`kill_strays`], for all exited containers of a Pod.
pub async fn kill_strays_of(engine: &Engine, uid: &str) -> Result<(), Error> {
    let mut found = engine.find(&[(labels::UID, uid)]).await?;
    found.retain(|it| !it.running && it.labels.get(labels::SANDBOX_ID).map(String::as_str).is_some_and(is_mounted));
    let exited = found.into_iter().map(|it| it.id).collect();
    Ok(kill_strays(exited).await.map(drop)?)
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
