//! The Pod runtime of one agent process. It starts and stops containers by the rules of
//! `barque_agent::pods::decide`, and knows nothing about which Pods are unique.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_agent::assignments::PodChange;
use barque_agent::outbox::Outbox;
use barque_agent::pods::decide::already_terminal;
use barque_agent::pods::model::Desired;
use barque_agent::runtime::{LogStream, PodRuntime, Update};
use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_api::world::{World, format_time};
use barque_proto::v1::{LeaseRequest, LogsRequest, PodStatusUpdate};
use barque_store::Term;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use tonic::Status;

use super::engine::{Container, Engine, is_fenced};

/// How long a container takes to die when its lease ends.
const KILL_TIME: Duration = Duration::from_secs(1);
/// The grace period of a Pod that is no longer assigned.
const ORPHAN_GRACE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Pending,
    Ready,
    /// It has run, and waits to start again.
    Waiting,
    Ended,
}

struct Pod {
    desired: Arc<Desired>,
    has_started: bool,
    phase: Phase,
    /// When the phase began.
    since: String,
    is_reported: bool,
}

impl Pod {
    fn new(desired: Arc<Desired>) -> Self {
        let phase = desired.pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let has_started = phase == Some("Running");
        let since = format_time(World::system().now());
        Self { desired, has_started, phase: Phase::Pending, since, is_reported: false }
    }

    fn observe(&mut self, is_running: bool) {
        self.has_started |= is_running;
        let phase = if is_running {
            Phase::Ready
        } else if self.desired.deleting() || already_terminal(&self.desired) {
            Phase::Ended
        } else if self.has_started {
            Phase::Waiting
        } else {
            Phase::Pending
        };
        if phase != self.phase {
            self.phase = phase;
            self.since = format_time(World::system().now());
            self.is_reported = false;
        }
    }

    fn status(&self) -> PodStatusUpdate {
        let phase = match self.phase {
            Phase::Pending => "Pending",
            Phase::Ready | Phase::Waiting => "Running",
            Phase::Ended if self.has_started => "Succeeded",
            Phase::Ended => "Failed",
        };
        let ready = if self.phase == Phase::Ready { "True" } else { "False" };
        let condition = json!({"type": "Ready", "status": ready, "lastTransitionTime": self.since});
        let status = json!({"phase": phase, "startTime": self.since, "conditions": [condition]});
        PodStatusUpdate {
            namespace: self.desired.namespace().to_owned(),
            name: self.desired.name().to_owned(),
            uid: self.desired.uid().to_owned(),
            status: status.to_string().into(),
            terminated: self.phase == Phase::Ended,
        }
    }
}

#[derive(Default)]
struct State {
    /// By UID.
    pods: BTreeMap<String, Pod>,
    /// A complete assignment has come, so containers of other Pods are orphans.
    is_complete: bool,
    is_node_deleted: bool,
    obeyed_term: Option<u64>,
}

/// See the module's documentation.
pub struct Runtime {
    /// Locked after `state`.
    pub engine: Arc<Mutex<Engine>>,
    outbox: Arc<Outbox>,
    state: Mutex<State>,
}

fn must_stop(desired: &Desired) -> bool {
    desired.removed || desired.deleting() || desired.fenced || already_terminal(desired)
}

impl Runtime {
    /// A runtime that finds the containers of `engine`.
    pub fn new(engine: Arc<Mutex<Engine>>, outbox: Arc<Outbox>) -> Self {
        Self { engine, outbox, state: Mutex::default() }
    }

    /// Stops and starts containers, and reports the statuses that have changed.
    pub fn reconcile(&self, now: Instant) {
        let (mut state, mut engine) = (self.state.lock(), self.engine.lock());
        let Engine { containers, lease } = &mut *engine;
        let is_node_deleted = state.is_node_deleted;
        for (uid, container) in &mut *containers {
            let pod = state.pods.get(uid);
            if container.is_fenced && !lease.covers(uid, now) {
                container.stop_by(now + KILL_TIME);
            } else if pod.is_none() && state.is_complete {
                container.stop_by(now + ORPHAN_GRACE);
            } else if is_node_deleted || pod.is_some_and(|pod| must_stop(&pod.desired)) {
                let deadline = now + container.shutdown_time;
                container.stop_by(deadline);
            }
        }
        for (uid, pod) in &mut state.pods {
            let desired = &*pod.desired;
            let lacks_lease = is_fenced(desired) && !lease.covers(uid, now);
            if !(is_node_deleted || must_stop(desired) || desired.unconfirmed || lacks_lease) {
                containers.entry(uid.clone()).or_insert_with(|| Container::start(desired));
            }
            pod.observe(containers.contains_key(uid));
            if !std::mem::replace(&mut pod.is_reported, true) {
                self.outbox.report(pod.status());
            }
        }
    }

    /// The agent has learned that its Node was deleted, and stops all Pods.
    pub fn node_deleted(&self) {
        self.state.lock().is_node_deleted = true;
    }

    /// The epoch of the last complete assignment.
    pub fn obeyed_epoch(&self) -> Option<u32> {
        self.state.lock().obeyed_term.map(|term| Term(term).epoch())
    }

    /// The next renewal, for the fenced Pods that run or may start.
    pub fn lease_request(&self) -> Option<LeaseRequest> {
        let (state, mut engine) = (self.state.lock(), self.engine.lock());
        let assigned = state.pods.iter().filter(|(_, pod)| is_fenced(&pod.desired) && !already_terminal(&pod.desired));
        let mut pods: BTreeMap<String, String> =
            assigned.map(|(uid, pod)| (uid.clone(), pod.desired.name().to_owned())).collect();
        let running = engine.containers.iter().filter(|(_, container)| container.is_fenced);
        pods.extend(running.map(|(uid, container)| (uid.clone(), container.pod.clone())));
        let request = engine.lease.request(pods)?;
        Some(LeaseRequest { obeyed_term: state.obeyed_term, ..request })
    }
}

#[async_trait]
impl PodRuntime for Runtime {
    fn cluster(&self, _cluster_id: &str) {}

    fn update(self: Arc<Self>, _node: &str, update: Update) {
        let mut state = self.state.lock();
        for change in update.changes {
            match change {
                PodChange::Upsert(desired) => {
                    let entry = state.pods.entry(desired.uid().to_owned());
                    let pod = entry.or_insert_with(|| Pod::new(Arc::clone(&desired)));
                    pod.desired = desired;
                    // The outbox drops a status that a restore has made obsolete, and expects another.
                    pod.is_reported = false;
                }
                PodChange::Remove(uid) => {
                    state.pods.remove(&uid);
                    self.outbox.forget(&uid);
                }
            }
        }
        if let Some(assigned) = update.assigned {
            state.pods.retain(|uid, _| assigned.contains(uid));
            state.is_complete = true;
        }
    }

    fn obeys(&self, _node: &str, term: u64) {
        self.state.lock().obeyed_term = Some(term);
    }

    fn has_leftovers(&self, _node: &str) -> bool {
        let (state, engine) = (self.state.lock(), self.engine.lock());
        engine.containers.keys().any(|uid| state.pods.get(uid).is_none_or(|pod| already_terminal(&pod.desired)))
    }

    fn empty_volumes(self: Arc<Self>, _node: &str, _volumes: Vec<Arc<PersistentVolume>>) {}

    async fn logs(self: Arc<Self>, _request: LogsRequest) -> Result<LogStream, Status> {
        Err(Status::unimplemented("simulated writers have no logs"))
    }
}
