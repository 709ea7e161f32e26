//! Kills a Pod that has lost its lease, through the kernel and through the engine at once.
//!
//! The first to prove that nothing runs or can start ends the wait. Removing the containers
//! takes long on a busy machine, and comes afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::ContainerSummaryStateEnum as State;
use futures::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::sleep;

use super::{RETRY, SLOW_POLL, TICK};
use crate::cgroups::Group;
use crate::docker::DockerRuntime;
use crate::docker::namespaces::lifetime::kill_strays_of;
use crate::engine::{Engine, Found, labels, message};
use crate::fencing::Fencing;
use crate::fencing::lease::Gate;
use crate::threads::aside;

/// Between two looks at a cgroup whose processes were killed.
const CGROUP_POLL: Duration = Duration::from_millis(25);

/// What a container can still do. One that has exited is never started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    /// The engine may have queued its start.
    MayStart,
    Running,
    Ended,
}

impl Life {
    fn of(state: Option<State>) -> Self {
        match state {
            Some(State::RUNNING | State::PAUSED | State::RESTARTING) => Self::Running,
            // The engine shows a container as running until a removal has killed it.
            Some(State::EXITED | State::DEAD | State::REMOVING) => Self::Ended,
            _ => Self::MayStart,
        }
    }
}

impl DockerRuntime {
    /// Returns once all of the Pod's processes are dead, and no start can follow. Its gate must be closed.
    pub(super) async fn kill_pod(&self, fencing: &Fencing, uid: &str) {
        let is_reported = AtomicBool::new(false);
        let report = || {
            if !is_reported.swap(true, Ordering::Relaxed) {
                self.report_loss(fencing, uid);
            }
        };
        tokio::select! {
            () = self.kill_by_cgroup(uid, &report) => {}
            () = self.kill_by_engine(uid, &report) => self.shared.processes.ledger.clear(uid),
        }
    }

    /// Never returns if the cgroup proves nothing.
    async fn kill_by_cgroup(&self, uid: &str, report: &(impl Fn() + Sync)) {
        let Some(group) = self.cgroup_of(uid) else { return std::future::pending().await };
        loop {
            // Read first: a start that is settled by now has its processes in the cgroup.
            let is_proof = self.shared.processes.ledger.cgroup_is_proof(uid);
            let group = group.clone();
            match aside(move || Ok(kill_all(&group))).await {
                Ok(true) => report(),
                Ok(false) if is_proof => return,
                Ok(false) | Err(_) => {}
            }
            sleep(CGROUP_POLL).await;
        }
    }

    async fn kill_by_engine(&self, uid: &str, report: &(impl Fn() + Sync)) {
        let mut last = String::new();
        loop {
            match kill_containers(&self.shared.engine, uid, report).await {
                Ok(true) => return,
                Ok(false) => sleep(TICK).await,
                Err(error) => {
                    let problem = message(&error);
                    if problem != last {
                        tracing::warn!(pod.uid = uid, problem, "the container engine cannot kill a fenced Pod yet");
                    }
                    last = problem;
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// The Pod's cgroup, if its processes run there. Those of another runtime may be in a virtual machine.
    fn cgroup_of(&self, uid: &str) -> Option<Group> {
        let desired = self.workers.lock().get(uid).map(|worker| Arc::clone(&worker.desired.borrow()))?;
        let cgroups = &self.shared.cgroups;
        cgroups.pod(&desired).filter(|_| cgroups.support().shares_kernel && desired.runtime_handler.is_none())
    }

    /// Removes a killed Pod's containers in the background. What is left, its worker prunes.
    pub(super) fn remove_killed(&self, fencing: Arc<Fencing>, uid: String) {
        let engine = self.shared.engine.clone();
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            let Ok(found) = engine.find(&[(labels::UID, &uid)]).await else { return };
            // Once the lease is back, the list may hold new containers.
            if fencing.standing(&uid).is_none_or(|standing| standing.gate != Gate::Lost) {
                return;
            }
            for Found { id, .. } in found {
                if let Err(error) = engine.remove(&id).await {
                    tracing::warn!(container = id, error = message(&error), "cannot remove a killed container");
                }
            }
        }));
    }

    /// Learns what earlier agents have left of each Pod under the lease, while the engine still responds.
    pub(super) async fn audit_containers(&self, fencing: &Fencing) {
        let ledger = &self.shared.processes.ledger;
        loop {
            sleep(SLOW_POLL).await;
            {
                let workers = self.workers.lock();
                ledger.retain(|uid| workers.contains_key(uid));
            }
            let uids: Vec<String> = fencing.lease.lock().pods().keys().cloned().collect();
            for uid in uids {
                if !ledger.is_audited(&uid) && self.is_all_in_cgroup(&uid).await {
                    ledger.pass_audit(&uid);
                }
            }
        }
    }

    async fn is_all_in_cgroup(&self, uid: &str) -> bool {
        let Some(group) = self.cgroup_of(uid) else { return false };
        let Ok(found) = list(&self.shared.engine, uid).await else { return false };
        found.iter().all(|(id, life)| match life {
            Life::MayStart => false,
            Life::Running => group.has_container(id),
            Life::Ended => true,
        })
    }
}

/// Returns whether the cgroup had processes.
fn kill_all(group: &Group) -> bool {
    if !group.is_populated() {
        return false;
    }
    for pid in group.processes() {
        // One that survives keeps the cgroup populated.
        let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
    }
    true
}

/// Returns whether all had ended already. Only a removal defeats a start that the engine has queued.
async fn kill_containers(engine: &Engine, uid: &str, report: &(impl Fn() + Sync)) -> Result<bool, Error> {
    let mut found = list(engine, uid).await?;
    found.retain(|(_, life)| *life != Life::Ended);
    if found.iter().any(|(_, life)| *life == Life::Running) {
        report();
    }
    let mut calls = Vec::new();
    for (id, life) in &found {
        calls.push(end(engine, id, *life));
    }
    join_all(calls).await.into_iter().collect::<Result<(), _>>()?;
    if found.is_empty() {
        kill_strays_of(engine, uid).await?;
    }
    Ok(found.is_empty())
}

async fn end(engine: &Engine, id: &str, life: Life) -> Result<(), Error> {
    if life == Life::Running { engine.kill(id, "SIGKILL").await } else { engine.remove(id).await }
}

/// A Pod's containers, its sandboxes included. Also the copies that run with its mounts, although they are not the
/// agent's: the replacement starts when the lease ends, and the only other way to stop them is the machine's reset.
async fn list(engine: &Engine, uid: &str) -> Result<Vec<(String, Life)>, Error> {
    let listed = engine.list_with_twins(uid).await?;
    Ok(listed.into_iter().map(|container| (container.id, Life::of(container.state))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_in_an_unknown_state_has_not_ended() {
        let states = [None, Some(State::EMPTY), Some(State::CREATED), Some(State::PAUSED), Some(State::EXITED)];
        assert_eq!(states.map(Life::of), [Life::MayStart, Life::MayStart, Life::MayStart, Life::Running, Life::Ended]);
    }
}
