//! A node's part in promise 9: which Pods wait, what it tells a new epoch, and what a copy of the machine does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::machine::{self, MachineIdentity};
use barque_api::uniqueness::{self, Exclusive, HOLDS};
use barque_faults::Bug;
use barque_network::records::{PEERS, Peer};
use barque_proto::v1::Settled;
use tokio::sync::watch;

use super::{Inner, Member};
use crate::assignments::{Assignments, PodChange};
use crate::pods::model::Desired;
use crate::runtime::Update;

/// By UID, why the leader holds a Pod back. Part of the assignment, so it outlives the agent.
pub(super) type Holds = BTreeMap<String, String>;

fn holds_of(assignments: &Assignments) -> Holds {
    let Some((_, record)) = assignments.of(HOLDS).next() else { return Holds::new() };
    serde_json::from_slice(&record.json).unwrap_or_else(|error| {
        let why = format!("the node cannot decode which Pods must wait: {error}");
        assignments.pods().map(|(_, pod)| (pod.uid.clone(), why.clone())).collect()
    })
}

/// Whether a Pod has a StatefulSet's identity.
pub(super) fn has_identity(desired: &Desired) -> bool {
    uniqueness::by_metadata(&desired.pod.metadata).iter().any(|held| matches!(held, Exclusive::Identity(_)))
}

/// The machine that a Node object describes.
pub(super) fn machine_of(node: &Node) -> Option<MachineIdentity> {
    serde_json::from_str(node.metadata.annotations.as_ref()?.get(machine::ANNOTATION)?).ok()
}

impl Inner {
    /// Whether the cluster may have started a twin of a Pod while this machine was off.
    pub(super) fn may_be_replaced(&self, desired: &Desired) -> bool {
        if barque_faults::bug(Bug::BootRestartsWriter) {
            return has_identity(desired);
        }
        let held = uniqueness::exclusives(&desired.pod, |claim| self.views.access_modes(desired.namespace(), claim));
        uniqueness::can_have_twin_elsewhere(&held, desired.spec(), desired.claims())
    }
}

impl Member {
    /// Takes in the assignment's holds; gives the Pods that begin or cease to wait.
    pub(super) fn follow_holds(&self, inner: &mut Inner) -> Vec<Arc<Desired>> {
        let before = std::mem::replace(&mut inner.holds, holds_of(&inner.assignments));
        for (uid, why) in inner.holds.iter().filter(|(uid, why)| before.get(*uid) != Some(why)) {
            let Some(pod) = inner.views.pod(uid).filter(|pod| !pod.deleting()) else { continue };
            let message = format!("Unless it runs already, the Pod must not start: {why}");
            self.outbox.pod_event([pod.namespace(), pod.name(), uid], "Warning", uniqueness::WAITING, &message, "");
        }
        let all = before.keys().chain(inner.holds.keys());
        let changed = all.filter(|uid| before.contains_key(*uid) != inner.holds.contains_key(*uid));
        changed.filter_map(|uid| inner.views.pod(uid)).cloned().collect()
    }

    /// A session begins. Call it before its first assignment, which replaces what the node knows of other nodes.
    pub(crate) fn await_settling(&self, is_awaited: bool) {
        let mut inner = self.inner.lock();
        inner.is_assigned = false;
        self.owes_settled.store(is_awaited, Ordering::Relaxed);
        if !is_awaited {
            inner.settled = None;
        } else if inner.settled.is_none() {
            let lists =
                inner.assignments.of(PEERS).filter_map(|(_, it)| serde_json::from_slice::<Vec<Peer>>(&it.json).ok());
            let former_nodes = lists.flatten().map(|peer| peer.name).collect();
            inner.settled = Some(Settled { former_nodes, former_revision: inner.assignments.version });
        }
    }

    /// The next session may be of another epoch, and sends heartbeats before it has its assignment.
    pub(crate) fn end_session(&self) {
        self.owes_settled.store(false, Ordering::Relaxed);
    }

    /// The report that the leader awaits, once in a session and as soon as it is true.
    pub(crate) fn settled(&self) -> Option<Settled> {
        if !self.owes_settled.load(Ordering::Relaxed) {
            return None;
        }
        let inner =
            self.inner.try_lock().filter(|inner| inner.is_assigned && !self.runtime.has_leftovers(&self.name))?;
        self.owes_settled.store(false, Ordering::Relaxed);
        inner.settled.clone()
    }

    /// The machine's identity as of the last verdict of a leader, or of the agent's start if it is a copy.
    pub(crate) fn verdicts(&self) -> watch::Receiver<Option<MachineIdentity>> {
        self.verdict.subscribe()
    }

    /// Notes whether a leader takes this machine for a copy.
    pub(super) fn judged(&self, inner: &mut Inner, is_copy: bool) {
        let Some(mut machine) = machine_of(&inner.node) else { return };
        machine.is_copy = is_copy;
        inner
            .node
            .metadata
            .annotations
            .get_or_insert_default()
            .insert(machine::ANNOTATION.to_owned(), machine.encode());
        self.verdict.send_if_modified(|known| known.replace(machine.clone()) != Some(machine));
    }

    /// Another machine is this node. Its Pods get no grace here: a last checkpoint would overwrite the other's data.
    pub(crate) fn duplicate(&self) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        self.judged(inner, true);
        if inner.deleted {
            return;
        }
        let without_grace = |desired: &Arc<Desired>| {
            let mut desired = Desired { unconfirmed: true, ..Desired::clone(desired) };
            let pod = Arc::make_mut(&mut desired.pod);
            pod.metadata.deletion_grace_period_seconds = None;
            pod.spec.get_or_insert_default().termination_grace_period_seconds = Some(0);
            PodChange::Upsert(Arc::new(desired))
        };
        let changes = inner.views.pods().map(without_grace).collect();
        Arc::clone(&self.runtime).update(&self.name, Update { changes, assigned: None });
        self.remove_all(inner);
    }
}
