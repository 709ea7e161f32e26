//! Graceful node shutdown. systemd stops the agent before Docker and the network, and
//! waits for it. So on SIGTERM the agent asks whether the whole system is stopping, and
//! only then ends its Pods. This needs no inhibitor lock, which logind limits to seconds.
//!
//! Pods under a fencing lease end even if graceful shutdown is off. The agent has withdrawn
//! the lease's wait by then, so nothing else would let their controllers replace them.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_process::run::{Run, RunError};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{Manager, POLL};
use crate::eviction::shutdown::{REASON, Stage, stage_of};
use crate::fencing::intent;
use crate::fencing::lease::Intent;
use crate::member::Member;
use crate::pods::model::{Desired, Verdict};
use crate::pods::resume::controller;
use crate::pressure::control::Termination;

const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after a stage's grace period for SIGKILL and for releasing volumes.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the last statuses to reach a master.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// For Pods that fail over, if graceful shutdown is off.
const FAILOVER_STAGE: Stage = Stage { priority: 0, grace_period_seconds: 30 };

/// Passes a request to stop on to the agent's tasks, after the Pods have ended if they must.
pub(crate) struct Shutdown {
    /// Ends the agent's tasks.
    pub token: CancellationToken,
    node: Arc<OnceLock<(Arc<Manager>, Arc<Member>)>>,
    _task: AbortOnDropHandle<()>,
}

impl Shutdown {
    /// Follows `requested` until it is dropped, which also cancels the token. The tasks
    /// also wait for `disarmed`, because they may have to stop the Pods under a fencing lease.
    pub fn after(requested: CancellationToken, disarmed: CancellationToken) -> Self {
        let token = CancellationToken::new();
        let node = Arc::new(OnceLock::<(Arc<Manager>, Arc<Member>)>::new());
        let (guard, armed) = (token.clone().drop_guard(), Arc::clone(&node));
        let task = tokio::spawn(async move {
            requested.cancelled().await;
            if let Some((manager, member)) = armed.get() {
                manager.stop_with_machine(member).await;
            }
            disarmed.cancelled().await;
            drop(guard);
        });
        Self { token, node, _task: AbortOnDropHandle::new(task) }
    }

    /// From now on there are Pods to stop.
    pub fn arm(&self, manager: &Arc<Manager>, member: &Arc<Member>) {
        let _ = self.node.set((Arc::clone(manager), Arc::clone(member)));
    }
}

impl Manager {
    async fn stop_with_machine(&self, member: &Member) {
        let mut stages = self.options.shutdown.stages();
        let stops_all = !stages.is_empty();
        let lease = self.runtime.shared.fencing.get();
        let leaves = |pod: &Desired| fails_over(pod) && lease.is_none_or(|it| it.observed_tie(pod).is_none());
        if !stops_all && self.active_pods().iter().any(|pod| leaves(pod)) {
            stages.push(FAILOVER_STAGE);
        }
        if stages.is_empty() || !system_is_stopping().await {
            return;
        }
        let csi = self.runtime.shared.csi.get().filter(|csi| !csi.pods().is_empty());
        self.control().begin_shutdown(if stops_all { self.suspend(member) } else { BTreeSet::new() });
        self.announce(member);
        self.node_event("Normal", "Shutdown", "The machine is shutting down; stopping Pods".to_owned());
        for (index, stage) in stages.iter().enumerate() {
            let mut pods = self.active_pods();
            pods.retain(|pod| stops_all || leaves(pod));
            pods.retain(|pod| stage_of(&stages, pod.spec().priority.unwrap_or(0)) == index);
            let seconds = stage.grace_period_seconds;
            tracing::info!(priority = stage.priority, pods = pods.len(), seconds, "stopping Pods for node shutdown");
            for pod in &pods {
                let message = "Pod was terminated in response to imminent node shutdown.".to_owned();
                let verdict = Verdict { reason: REASON.to_owned(), message };
                self.terminate(pod.uid(), Termination { verdict, grace_seconds: seconds.into() });
            }
            let limit = Duration::from_secs(seconds.into()) + KILL_TIMEOUT;
            if !within(limit, || pods.iter().all(|pod| !self.is_active(pod.uid()))).await {
                tracing::warn!(priority = stage.priority, "some Pods did not stop in time");
            }
        }
        // A volume that still counts as in use is not detached, and its replacement Pod would wait.
        let volumes = async {
            if let Some(csi) = csi {
                let _ = timeout(REPORT_TIMEOUT, Box::pin(csi.report_volumes_in_use())).await;
            }
        };
        let (is_reported, ()) = tokio::join!(within(REPORT_TIMEOUT, || member.outbox.is_empty()), volumes);
        if !is_reported {
            tracing::warn!("no master confirmed the last statuses; they are reported after the next start");
        }
    }
}

/// Whether a Pod runs under the fencing lease, and has a controller to replace it.
fn fails_over(pod: &Desired) -> bool {
    intent(pod) == Intent::Cover && controller(pod).is_some()
}

/// Whether a condition comes to hold in time.
async fn within(limit: Duration, holds: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    loop {
        sleep(POLL).await;
        if holds() || Instant::now() >= deadline {
            return holds();
        }
    }
}

/// In doubt it is not: a restart of the agent must stop nothing.
async fn system_is_stopping() -> bool {
    match Run::new(Command::new("systemctl").arg("is-system-running"), SYSTEMCTL_TIMEOUT).output().await {
        Ok(state) | Err(RunError::Failed { stdout: state, .. }) => state.trim() == "stopping",
        Err(error) => {
            tracing::warn!(%error, "cannot ask systemctl whether the machine is shutting down; Pods keep running");
            false
        }
    }
}
