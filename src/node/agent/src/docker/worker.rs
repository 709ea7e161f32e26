//! One Pod on Docker: looks, decides, acts, reports, waits. One worker for each
//! Pod is the one lock for it.

mod actions;
mod admit;
mod answers;
mod compose;
mod creating;
mod gating;
mod lifecycle;
mod logging;
mod mounting;
mod observing;
mod outside;
mod paging;
mod persisting;
mod probing;
mod pulling;
mod recording;
mod renewing;
mod resizing;
mod resuming;
mod sandboxing;
mod start;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Container;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::kinds::unsupported_by_docker_agent;
use barque_api::typed::Encode;
use barque_network::services::Services;
use barque_proto::v1::PodStatusUpdate;
use futures::FutureExt as _;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

pub(super) use self::trial::Trials;
use super::mounts::support::Support;
use super::throttle::{Throttle, Ticket, extend_grace, is_graceful_deletion};
use super::{create, images, pause, storage, usage};
use crate::docker::{missed_exits, outage};
use crate::engine::{Engine, Site, labels, message};
use crate::network::Network;
use crate::outbox::Outbox;
use crate::pods::backoff::SETUP;
use crate::pods::decide::{Action, Decision, already_terminal, decide};
use crate::pods::env::Runtime;
use crate::pods::interruption::Interruptions;
use crate::pods::model::*;
use crate::pods::ports::HostPorts;
use crate::pods::probes::{ProbeKind, Prober};
use crate::pods::{admission, status, sysctls};
use crate::pressure::control::Control;
use crate::state_key::StateKey;
use crate::tokens::{PodTokens, TokenSource};
use crate::{probe, volumes};

/// Look again after this time even if nothing happened.
const RESYNC: Duration = Duration::from_mins(1);
/// Pause after the engine failed to answer.
const ENGINE_PAUSE: Duration = Duration::from_secs(1);
/// Answers of pulls, probes and hooks under way: a Pod has few containers.
const ANSWERS: usize = 64;

/// What all workers of a node share.
pub struct Shared {
    /// Docker.
    pub engine: Engine,
    /// The node's images.
    pub images: Arc<barque_images::Manager>,
    /// The node's side of container definitions.
    pub site: Arc<parking_lot::RwLock<Site>>,
    /// What `fieldRef` can say about the node; Pod addresses are filled in.
    pub facts: Runtime,
    /// Processor architecture, for the sandbox image.
    pub architecture: String,
    /// Of one-off containers.
    pub held_streams: super::one_off::HeldStreams,
    /// Ports of the node that Pods hold.
    pub ports: parking_lot::Mutex<HostPorts>,
    /// What the agent and the engine can do with mounts.
    pub mount_support: tokio::sync::OnceCell<Support>,
    /// Node pressure, and requests to end Pods.
    pub(super) pressure: Control,
    /// Counters for the kubelet endpoints.
    pub metrics: barque_kubelet_formats::recorder::Recorder,
    /// The node's cgroups.
    pub(super) cgroups: super::cgroups::NodeCgroups,
    /// Which kind of sandbox new Pods get.
    pub(super) namespaces: super::namespaces::Namespaces,
    /// Containers' limit of open files.
    pub(super) open_files: super::open_files::OpenFiles,
    /// The engine's security features.
    pub(super) security_modules: tokio::sync::OnceCell<create::security::Modules>,
    /// Has the node's storage inspected and reported.
    pub(super) storage_report_due: Arc<tokio::sync::Notify>,
    /// Where to report.
    pub outbox: Arc<Outbox>,
    /// Where Pods' tokens come from.
    pub tokens: OnceLock<Arc<dyn TokenSource>>,
    /// Encrypts tokens in checkpoints.
    pub state_key: OnceLock<Arc<StateKey>>,
    /// Which containers run, for when the engine cannot say.
    pub processes: outage::Processes,
    pub(super) throttle: Throttle,
    /// Whether the node can start Pods at all.
    pub(super) trials: Trials,
    /// Containers whose start event is no news to their worker.
    pub(super) own_starts: parking_lot::Mutex<BTreeSet<String>>,
    /// The node's condition `Unfit`.
    pub(super) is_unfit: Arc<AtomicBool>,
    /// The cluster's Services.
    pub services: watch::Sender<Arc<Services>>,
    /// The node's network; without one, Docker connects all Pods.
    pub network: OnceLock<Arc<Network>>,
    /// Mounts CSI volumes.
    pub csi: OnceLock<Arc<barque_node_plugins::csi::Manager>>,
    /// Allocates the devices of plugins.
    pub(super) devices: OnceLock<Arc<barque_node_plugins::devices::Manager>>,
    /// The node's fencing lease; without one, all Pods run as if they had not opted in.
    pub(super) fencing: OnceLock<Arc<crate::fencing::Fencing>>,
}

/// What comes back from a task of the worker.
pub(super) enum Answer {
    Renewed(PodTokens),
    Pulled {
        name: String,
        image: String,
        took: Duration,
        result: Result<barque_images::Pulled, barque_images::Error>,
    },
    Probed {
        id: String,
        kind: ProbeKind,
        result: probe::Outcome,
    },
    Hooked {
        id: String,
        result: Result<(), String>,
        pre_stop: bool,
    },
    /// The Pod keeps more on the disk than it may, as the text says.
    Exceeded(String),
}

/// Whether the worker's view of its Pod still holds after an action. Reading a Pod lists all of the node's containers.
enum Seen {
    Current,
    Outdated,
}

/// See the module.
pub struct Worker {
    pub(super) shared: Arc<Shared>,
    desired: watch::Receiver<Arc<Desired>>,
    wake: Arc<Notify>,
    /// Notified when the Pod's turn in a queue has come, which is no reason to ask the engine.
    turn: Arc<Notify>,
    pub(super) memory: Memory,
    tokens: PodTokens,
    renewal: Option<AbortOnDropHandle<()>>,
    saved: persisting::Saved,
    pub(super) seen: Observed,
    interruptions: Interruptions,
    /// Containers whose start this worker saw fail, through no fault of the node. Only such a failure is an attempt.
    failed_starts: BTreeSet<String>,
    /// Docker may send no event for their exits.
    processes: missed_exits::Watched,
    /// Paused containers, and when to unpause them.
    paused: BTreeMap<String, Timestamp>,
    /// Containers that failed their probes during a fault of the node. They are not ready, but are not restarted.
    pardoned: BTreeSet<String>,
    probers: BTreeMap<String, Prober>,
    /// The image that each container's pull and back-off are about.
    images: BTreeMap<String, String>,
    pulls: BTreeMap<String, AbortOnDropHandle<()>>,
    hooks: BTreeMap<String, AbortOnDropHandle<()>>,
    /// Looks at what the Pod keeps on the disk, if that is limited.
    measuring: Option<AbortOnDropHandle<()>>,
    /// Reports the contended volumes of a Pod that waits for its twin, as of this [`Desired::key`].
    contention: Option<(u64, AbortOnDropHandle<()>)>,
    pub(super) answers: (mpsc::Sender<Answer>, mpsc::Receiver<Answer>),
    key: u64,
    ticket: Option<Ticket>,
    gating: gating::State,
    logged: logging::Logged,
    resources: resizing::State,
    nfs: volumes::nfs::Negotiations,
    /// `None` until the container of a Compose service has been looked at.
    anonymous_volumes: Option<Vec<super::anonymous_volumes::Volume>>,
}

impl Worker {
    /// A worker for the Pod behind `desired`; `wake` is called when something
    /// happens to its containers.
    pub fn new(shared: Arc<Shared>, desired: watch::Receiver<Arc<Desired>>, wake: Arc<Notify>) -> Self {
        Self {
            shared,
            desired,
            wake,
            turn: Arc::default(),
            memory: Memory::default(),
            tokens: PodTokens::default(),
            renewal: None,
            saved: persisting::Saved::default(),
            seen: Observed::default(),
            interruptions: Interruptions::default(),
            failed_starts: BTreeSet::new(),
            processes: missed_exits::Watched::of(&[]),
            paused: BTreeMap::new(),
            pardoned: BTreeSet::new(),
            probers: BTreeMap::new(),
            images: BTreeMap::new(),
            pulls: BTreeMap::new(),
            hooks: BTreeMap::new(),
            measuring: None,
            contention: None,
            answers: mpsc::channel(ANSWERS),
            key: 0,
            ticket: None,
            gating: gating::State::default(),
            logged: logging::Logged::new(),
            resources: resizing::State::default(),
            nfs: volumes::nfs::Negotiations::default(),
            anonymous_volumes: None,
        }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.shared.engine.world.now()
    }

    /// Works until the Pod is gone from the node. `may_end` is asked last, and
    /// says no when the Pod came back in the meantime.
    pub async fn run(mut self, may_end: impl Fn(&watch::Receiver<Arc<Desired>>) -> bool) {
        let (mut look, mut looked) = (true, Instant::now());
        self.load_checkpoint().await;
        let docker = self.shared.engine.docker.clone();
        loop {
            let is_woken = self.wake.notified().now_or_never().is_some();
            // Probes may wake the worker far more often than that.
            if look || is_woken || looked.elapsed() >= RESYNC {
                Box::pin(self.observe()).await;
                let desired = self.latest();
                outage::unless_hung(&docker, Box::pin(self.hold_anonymous_volumes(&desired))).await;
                looked = Instant::now();
            }
            let desired = Arc::clone(&self.desired.borrow_and_update());
            self.admit(&desired);
            self.follow_lease(&desired);
            let suspended = self.suspend_or_resume(&desired);
            if outage::unless_hung(&docker, self.resize(&desired)).await != Some(false) {
                look = true;
                continue;
            }
            self.renew_tokens(&desired);
            let probe_wake = self.probe(&desired);
            let pause_wake = outage::unless_hung(&docker, Box::pin(self.unpause(&desired))).await.flatten();
            let now = self.now();
            let mut decision = decide(&desired, &self.seen, &self.memory, now);
            if let Some(verdict) = decision.verdict.clone() {
                self.tell(&desired, "Normal", &verdict.reason, &verdict.message, "");
                self.memory.verdict = Some(verdict);
                look = false;
                continue;
            }
            decision.actions.retain(|action| !suspended || *action != Action::CleanUp);
            self.report_contention(&desired, &decision);
            self.mount_under_lease(&desired, &mut decision);
            self.hold_first_use(&desired, &mut decision);
            self.shared.ports.lock().follow(&desired, &self.memory, &decision);
            self.report(&desired, &decision, now);
            self.log_setup_failures(&desired);
            // A Pod's first start does not wait for the disk.
            if !self.seen.containers.is_empty() || decision.actions.is_empty() {
                self.save_checkpoint(&desired).await;
            }
            if decision.stopped && !suspended {
                self.release_volumes(&desired).await;
                self.shared.unmount_csi(desired.uid());
            }
            let reason = self.memory.status.as_ref().and_then(|status| status.reason.as_deref());
            // At shutdown, a CSI driver must outlive its mounts.
            let ended = decision.stopped && !self.shared.has_csi_mounts(desired.uid());
            self.shared.pressure.set_ended(desired.uid(), ended, reason);
            if decision.stopped || decision.actions == [Action::CleanUp] {
                self.release_cgroup();
            }
            let is_graceful = is_graceful_deletion(&desired, &self.memory);
            let waited = self.shared.throttle.admit(&mut decision.actions, is_graceful, &mut self.ticket, &self.turn);
            extend_grace(&mut self.memory, waited.unwrap_or_default());
            if decision.actions == [Action::CleanUp] {
                match self.shared.engine.clean_up(desired.uid()).await {
                    Ok(()) if may_end(&self.desired) => {
                        self.shared.outbox.forget(desired.uid());
                        return;
                    }
                    Ok(()) => self.load_checkpoint().await,
                    Err(error) => {
                        tracing::warn!(
                            pod = desired.full_name(),
                            error = message(&error),
                            "Pod cleanup failed; will retry"
                        );
                        sleep(ENGINE_PAUSE).await;
                    }
                }
                look = true;
                continue;
            }
            if decision.actions.is_empty() {
                let wake_at = [decision.wake_at, probe_wake, pause_wake].into_iter().flatten().min();
                look = self.wait(&desired, wake_at).await;
                continue;
            }
            look = false;
            for action in decision.actions {
                let done = outage::unless_hung(&docker, Box::pin(self.act(&desired, action))).await;
                look |= !matches!(done, Some(Ok(Seen::Current)));
                let Some(done) = done else { break };
                if let Err(error) = done {
                    tracing::warn!(pod = desired.full_name(), error = message(&error), "Pod sync failed");
                    sleep(ENGINE_PAUSE).await;
                }
            }
        }
    }

    /// Waits for anything that may change the decision; gives whether something
    /// has happened to the containers.
    async fn wait(&mut self, desired: &Desired, wake_at: Option<Timestamp>) -> bool {
        let pause = wake_at.map_or(RESYNC, |at| {
            Duration::try_from(at.duration_since(self.now())).unwrap_or(Duration::ZERO).min(RESYNC)
        });
        let answer = tokio::select! {
            () = self.wake.notified() => return true,
            () = self.processes.exit() => return true,
            () = self.turn.notified() => return false,
            changed = self.desired.changed() => {
                // The manager never drops a sender before its worker has ended.
                return changed.is_err();
            }
            answer = self.answers.1.recv() => answer,
            () = sleep(pause) => return false,
        };
        if let Some(answer) = answer {
            let docker = self.shared.engine.docker.clone();
            return outage::unless_hung(&docker, Box::pin(self.take(desired, answer, false))).await.is_none();
        }
        false
    }

    fn report(&mut self, desired: &Desired, decision: &Decision, now: Timestamp) {
        let mut built = status::build(desired, &self.seen, &self.memory, decision, &self.shared.facts.host_ip, now);
        self.interruptions.show(desired, &self.seen, &mut built);
        if !desired.removed {
            let update = PodStatusUpdate {
                namespace: desired.namespace().to_owned(),
                name: desired.name().to_owned(),
                uid: desired.uid().to_owned(),
                status: built.encode().into(),
                terminated: decision.stopped && !self.shared.has_csi_mounts(desired.uid()),
            };
            self.shared.outbox.report(update);
            if let Some(network) = self.shared.network.get() {
                network.set_pod_status(desired.uid(), &built);
            }
        }
        let before = self.memory.status.as_ref().or(desired.pod.status.as_ref());
        if before.is_some_and(|status| status.phase.as_deref() == Some("Pending"))
            && built.phase.as_deref() == Some("Running")
            && let Some(accepted) = self.memory.start_time
        {
            self.shared.metrics.pod_started(now.duration_since(accepted).unsigned_abs());
        }
        self.memory.status = Some(built);
    }

    pub(super) fn tell(&self, desired: &Desired, kind: &str, reason: &str, message: &str, path: &str) {
        if !desired.namespace().is_empty() {
            self.shared.outbox.pod_event(
                [desired.namespace(), desired.name(), desired.uid()],
                kind,
                reason,
                message,
                path,
            );
        }
    }
}
