//! One node as the cluster sees it: what it is assigned, what it reports, and
//! the Node object it announces. A real agent has one, a simulating process
//! has thousands.

mod uniqueness;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Node, NodeStatus, PodStatus};
use barque_api::machine::MachineIdentity;
use barque_api::typed::Encode;
use barque_model::backoff::Backoff;
use barque_process::blocking;
use barque_proto::v1::{Assignment, NodeUsage, Settled};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::uniqueness::{Holds, has_identity, machine_of};
use crate::assignments::{Assignments, Key, PodChange, Rejected, Touched, Views, places_of};
use crate::frozen::Frozen;
use crate::outbox::Outbox;
use crate::pods::allocation::{Allocations, condition};
use crate::pods::model::Desired;
use crate::runtime::{PodRuntime, Update};
use crate::state::{Flush, StateFile};

/// Pauses between attempts to save to a disk that fails.
const SAVE_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A deleted or changed Secret stays in the journal at most this long.
const PURGE_PERIOD: Duration = Duration::from_mins(10);

/// See the module.
pub struct Member {
    /// Name of the node.
    pub name: String,
    /// What it has to tell.
    pub outbox: Arc<Outbox>,
    runtime: Arc<dyn PodRuntime>,
    state: Option<StateFile>,
    /// Held while something is written to disk: whoever sends heartbeats must not
    /// wait for it.
    inner: Mutex<Inner>,
    /// Version of the assignments.
    version: AtomicU64,
    unsaved: Notify,
    /// Brings the next heartbeat forward, for a status that cannot wait.
    pub(crate) urgent: Notify,
    /// See `Hello.process`.
    pub(crate) process: u64,
    /// The sequence of the last heartbeat.
    pub(crate) heartbeats: AtomicU64,
    /// The leader of this session awaits [`Settled`].
    owes_settled: AtomicBool,
    verdict: watch::Sender<Option<MachineIdentity>>,
}

struct Inner {
    assignments: Assignments,
    /// Set when the machine shuts down.
    frozen: Option<Frozen>,
    views: Views,
    allocations: Allocations,
    node: Node,
    announced: Option<NodeStatus>,
    /// Next Hello asks for everything: nothing complete came since the start,
    /// or a change was missed.
    want_complete: bool,
    /// All of it is from before the agent's start, and no leader has said since
    /// what belongs here.
    unconfirmed: bool,
    holds: Holds,
    /// This session has brought a complete assignment.
    is_assigned: bool,
    /// What a new epoch is told; kept until a leader no longer awaits it.
    settled: Option<Settled>,
    /// The Node was deleted or is another machine's, and the runtime has been told to remove all Pods.
    deleted: bool,
    /// When the leader is told next what the node uses; at once in a new
    /// session.
    usage_due: Option<Instant>,
}

/// What the first message of a session says.
pub struct Introduction {
    /// Cluster the node belongs to, "" if it knows none.
    pub cluster_id: String,
    /// Highest term obeyed.
    pub highest_term: u64,
    /// Version of the assignment held, 0 to ask for everything.
    pub assignment_version: u64,
    /// Fingerprints of the objects that need not be sent again.
    pub held: Vec<u8>,
    /// JSON of the Node.
    pub node: Vec<u8>,
    /// See [`PodRuntime::serves_services`].
    pub serves_services: bool,
}

/// A master that may not be followed.
#[derive(Debug, thiserror::Error)]
pub enum Foreign {
    /// It belongs to another cluster.
    #[error("the master belongs to cluster {got}, but this node belongs to cluster {held}")]
    Cluster {
        /// Its cluster.
        got: String,
        /// The node's.
        held: String,
    },
    /// It leads a term that is over.
    #[error("the master leads stale term {got}; the current term is {held}")]
    Term {
        /// Its term.
        got: u64,
        /// The highest so far.
        held: u64,
    },
}

impl Member {
    /// A node with what it held before, which it runs at once.
    pub fn new(
        name: String,
        node: Node,
        runtime: Arc<dyn PodRuntime>,
        outbox: Arc<Outbox>,
        state: Option<StateFile>,
        assignments: Assignments,
    ) -> Arc<Self> {
        let member = Arc::new(Self {
            name,
            outbox,
            runtime,
            state,
            process: rand::random_range(1..=u64::MAX),
            heartbeats: AtomicU64::new(0),
            owes_settled: AtomicBool::new(false),
            verdict: watch::Sender::new(machine_of(&node).filter(|machine| machine.is_copy)),
            version: AtomicU64::new(assignments.version),
            inner: Mutex::new(Inner {
                unconfirmed: !assignments.objects.is_empty(),
                holds: Holds::new(),
                is_assigned: false,
                settled: None,
                deleted: false,
                assignments,
                frozen: None,
                views: Views::default(),
                allocations: Allocations::default(),
                node,
                announced: None,
                want_complete: true,
                usage_due: None,
            }),
            unsaved: Notify::new(),
            urgent: Notify::new(),
        });
        member.stage(&member.inner.lock(), None);
        member.run(&mut member.inner.lock(), &Touched::Anything, false);
        member
    }

    /// The first message of a session.
    pub fn introduction(&self) -> Introduction {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        inner.announced.clone_from(&inner.node.status);
        inner.usage_due = None;
        Introduction {
            cluster_id: inner.assignments.cluster_id.clone(),
            highest_term: inner.assignments.highest_term,
            assignment_version: if inner.want_complete { 0 } else { inner.assignments.version },
            held: if inner.want_complete { Vec::new() } else { inner.assignments.fingerprints() },
            node: inner.node.encode(),
            serves_services: self.runtime.serves_services(),
        }
    }

    /// A master welcomes the node: may it be followed?
    pub fn welcomed(&self, cluster_id: &str, term: u64) -> Result<(), Foreign> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let held = &mut inner.assignments;
        if !held.cluster_id.is_empty() && held.cluster_id != cluster_id {
            return Err(Foreign::Cluster { got: cluster_id.to_owned(), held: held.cluster_id.clone() });
        }
        if term < held.highest_term {
            return Err(Foreign::Term { got: term, held: held.highest_term });
        }
        if held.cluster_id != cluster_id || held.highest_term != term {
            cluster_id.clone_into(&mut held.cluster_id);
            held.highest_term = term;
            self.stage(inner, Some(Vec::new()));
            self.save(Flush::Changes);
            self.runtime.cluster(cluster_id);
        }
        self.judged(inner, false);
        Ok(())
    }

    /// An assignment of the leader.
    pub fn assign(&self, assignment: Assignment) -> Result<(), Rejected> {
        let complete = assignment.complete;
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let new_term = assignment.term > inner.assignments.highest_term;
        let (brings_nothing, objects) = (assignment.upserts.is_empty(), inner.assignments.objects.len());
        let places = places_of(&assignment);
        let divided = places.as_deref().and_then(|places| inner.assignments.pods_and_slices(places));
        let applied = inner.assignments.apply(assignment);
        inner.want_complete |= matches!(applied, Err(Rejected::Gap { .. } | Rejected::NotHeld));
        let mut touched = applied?;
        self.version.store(inner.assignments.version, Ordering::Relaxed);
        let (mut lifted, mut confirmed) = (false, false);
        if complete {
            inner.want_complete = false;
            inner.deleted = false;
            // Only now is it known which Pods still belong here.
            lifted = std::mem::take(&mut inner.assignments.fenced);
            confirmed = std::mem::take(&mut inner.unconfirmed);
        }
        self.stage(inner, places);
        if new_term {
            // An order is obeyed only once a restart cannot forget its term.
            self.save(Flush::Changes);
        } else if lifted || !brings_nothing || inner.assignments.objects.len() != objects {
            // Not for the version alone: after a restart everything is asked for.
            self.unsaved.notify_one();
        }
        if let Some((pods, slices)) = divided
            && inner.views.refresh_slices(&inner.assignments, slices)
        {
            if pods.is_empty() {
                self.runtime.services(inner.views.services());
                return Ok(());
            }
            touched = Touched::Pods(pods);
        }
        let changed = self.run(inner, &touched, complete);
        if lifted {
            self.follow_fence(inner);
        } else if confirmed {
            self.renew_unique(inner);
        }
        if complete {
            inner.is_assigned = true;
            self.runtime.obeys(&self.name, inner.assignments.highest_term);
            if self.owes_settled.load(Ordering::Relaxed) {
                self.urgent.notify_one();
            }
        }
        let none = PodStatus::default();
        let compare =
            |desired: &Desired| self.outbox.compare(desired.uid(), desired.pod.status.as_ref().unwrap_or(&none));
        if complete {
            inner.views.pods().for_each(|desired| compare(desired));
        } else {
            // Somebody else may have written the status.
            changed.iter().filter_map(|uid| inner.views.pod(uid)).for_each(|desired| compare(desired));
        }
        Ok(())
    }

    /// Hands changes to the runtime; gives the Pods that are new or different.
    fn run(&self, inner: &mut Inner, touched: &Touched, complete: bool) -> Vec<String> {
        let mut changed = Vec::new();
        let (mut changes, unreadable) = inner.views.refresh(&inner.assignments, touched);
        if !self.keeps_state() {
            inner.assignments.drop_decoded(&inner.views, touched);
        }
        // Before the Pods, whose containers are told of them.
        self.runtime.services(inner.views.services());
        self.runtime.network_records(&inner.assignments, &inner.views);
        let resized = inner.allocate(&changes);
        for desired in &resized {
            self.tell_pending(desired);
        }
        let held = if *touched == Touched::Anything { self.follow_holds(inner) } else { Vec::new() };
        for change in &mut changes {
            match change {
                PodChange::Upsert(desired) => {
                    self.outbox.expect(desired.uid(), desired.deleting());
                    changed.push(desired.uid().to_owned());
                    *desired = inner.to_run(desired);
                }
                PodChange::Remove(_) => {}
            }
        }
        let others = resized.iter().chain(&held).filter(|desired| !changed.iter().any(|uid| uid == desired.uid()));
        changes.extend(others.map(|desired| PodChange::Upsert(inner.to_run(desired))));
        for problem in unreadable {
            tracing::error!(
                node = self.name,
                resource = problem.key.resource,
                namespace = problem.key.namespace,
                name = problem.key.name,
                uid = problem.uid,
                problem = problem.problem,
                "cannot decode an assigned object"
            );
            if problem.key.resource == "pods" {
                let pod = [&problem.key.namespace, &problem.key.name, &problem.uid].map(String::as_str);
                let message = format!("The node cannot read this Pod: {}", problem.problem);
                self.outbox.pod_event(pod, "Warning", "FailedDecode", &message, "");
            }
        }
        // Also those that cannot be read: they run on until the leader says otherwise.
        let assigned: Option<BTreeSet<String>> =
            complete.then(|| inner.assignments.pods().map(|(_, held)| held.uid.clone()).collect());
        if !changes.is_empty() || assigned.is_some() {
            Arc::clone(&self.runtime).update(&self.name, Update { changes, assigned });
        }
        // A cluster that was restored meanwhile may want their data after all.
        let given_up = inner.views.to_be_emptied().filter(|_| !inner.unconfirmed);
        let volumes = given_up.map(Arc::clone).collect();
        Arc::clone(&self.runtime).empty_volumes(&self.name, volumes);
        changed
    }

    /// Tells that a Pod does not get the resources it asks for, unless its
    /// object shows it already.
    fn tell_pending(&self, desired: &Desired) {
        let Some(waiting) = &desired.resize_pending else { return };
        let shown = condition(desired).is_some_and(|condition| {
            condition.reason.as_ref() == Some(&waiting.reason)
                && condition.observed_generation == desired.pod.metadata.generation
        });
        if shown {
            return;
        }
        let reason = format!("Resize{}", waiting.reason);
        let message = format!("Pod resize {}: {}", waiting.reason, waiting.message);
        self.outbox.pod_event([desired.namespace(), desired.name(), desired.uid()], "Warning", &reason, &message, "");
    }

    /// The node was cut off for too long: Pods that must be unique stay stopped
    /// until a leader has said anew what runs here.
    pub fn fence(&self) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if inner.assignments.fenced {
            return;
        }
        inner.assignments.fenced = true;
        inner.want_complete = true;
        // Nothing is stopped that a restart would start again.
        self.stage(inner, Some(Vec::new()));
        self.save(Flush::Changes);
        self.follow_fence(inner);
    }

    /// The leader says that the Node had been deleted by `revision`. Its Pods are
    /// replaced elsewhere, so they are removed here. Persistent volumes stay.
    pub(crate) fn node_deleted(&self, revision: u64) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        // A newer Pod shows that the node has rejoined since, and that a restore has undone that.
        let has_rejoined = inner.assignments.pods().any(|(_, held)| held.revision > revision);
        if inner.deleted || has_rejoined || inner.assignments.cluster_id.is_empty() {
            return;
        }
        tracing::warn!(
            node = self.name,
            pods = inner.assignments.pods().count(),
            "the Node was deleted; removing its Pods"
        );
        self.remove_all(inner);
    }

    fn remove_all(&self, inner: &mut Inner) {
        inner.deleted = true;
        inner.want_complete = true;
        inner.assignments.objects.clear();
        inner.frozen = None;
        inner.assignments.version = 0;
        self.version.store(0, Ordering::Relaxed);
        // Nothing is stopped that a restart would start again.
        self.stage(inner, None);
        self.save(Flush::Whole);
        self.run(inner, &Touched::Anything, true);
    }

    fn follow_fence(&self, inner: &Inner) {
        let (pods, fenced) = (self.renew_unique(inner), inner.assignments.fenced);
        if pods > 0 {
            tracing::warn!(
                node = self.name,
                pods,
                fenced,
                "self-fencing (fenceAfterSeconds) changed; StatefulSet Pods are stopped while the node is fenced"
            );
        }
    }

    /// Tells the runtime anew how Pods that must be unique shall run; gives how
    /// many there are.
    fn renew_unique(&self, inner: &Inner) -> usize {
        let unique = inner.views.pods().filter(|desired| inner.may_be_replaced(desired));
        let changes: Vec<_> = unique.map(|desired| PodChange::Upsert(inner.to_run(desired))).collect();
        let count = changes.len();
        if count > 0 {
            Arc::clone(&self.runtime).update(&self.name, Update { changes, assigned: None });
        }
        count
    }

    /// A change of the node's own status, once. While the node is busy there is
    /// none: it is told a heartbeat later.
    pub fn node_status_change(&self) -> Option<Vec<u8>> {
        let mut guard = self.inner.try_lock()?;
        let inner = &mut *guard;
        if inner.announced == inner.node.status {
            return None;
        }
        inner.announced.clone_from(&inner.node.status);
        inner.node.status.as_ref().map(Encode::encode)
    }

    /// What the node uses, if it is time to tell and the node is not busy; next
    /// time after `pause`.
    pub fn usage(&self, pause: Duration) -> Option<NodeUsage> {
        let now = Instant::now();
        let due = self.inner.try_lock()?.usage_due;
        if due.is_some_and(|due| now < due) {
            return None;
        }
        let usage = self.runtime.usage(&self.name)?;
        self.inner.try_lock()?.usage_due = Some(now + pause);
        Some(usage)
    }

    /// Changes the node's own status; it is announced with the next heartbeat.
    pub fn edit_status(&self, edit: impl FnOnce(&mut NodeStatus)) {
        let mut inner = self.inner.try_lock().unwrap_or_else(|| blocking::in_place(|| self.inner.lock()));
        edit(inner.node.status.get_or_insert_default());
    }

    /// Sets an annotation of the Node that later sessions announce. Returns whether it has changed.
    pub(crate) fn annotate(&self, key: &str, value: &str) -> bool {
        let mut inner = self.inner.try_lock().unwrap_or_else(|| blocking::in_place(|| self.inner.lock()));
        let before = inner.node.metadata.annotations.get_or_insert_default().insert(key.to_owned(), value.to_owned());
        before.as_deref() != Some(value)
    }

    /// Version of the assignment held.
    pub fn assignment_version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    /// Whether it writes to disk what it is told, which may take a while.
    pub fn keeps_state(&self) -> bool {
        self.state.is_some()
    }

    /// The machine shuts down: these Pods, and the objects of other kinds, stay on disk as they are now.
    pub(crate) fn freeze(&self, uids: &BTreeSet<&str>) {
        let mut inner = self.inner.lock();
        inner.frozen = Some(Frozen::new(&inner.assignments, uids));
    }

    /// Notes for the next [`Self::save`] that the assignments have changed at `places`, or anywhere.
    fn stage(&self, inner: &Inner, places: Option<Vec<Key>>) {
        let Some(state) = &self.state else { return };
        match &inner.frozen {
            Some(frozen) => state.stage(&frozen.over(&inner.assignments), None),
            None => state.stage(&inner.assignments, places),
        }
    }

    /// Returns whether it succeeded. If not, [`Self::keep`] tries again.
    fn save(&self, flush: Flush) -> bool {
        if let Some(state) = &self.state
            && let Err(error) = state.flush(flush)
        {
            tracing::error!(
                node = self.name,
                error = &error as &dyn std::error::Error,
                "cannot save assignments to disk"
            );
            self.unsaved.notify_one();
            return false;
        }
        true
    }

    /// Writes changes to disk as they come; returns after a last write.
    pub async fn keep(self: Arc<Self>, shutdown: CancellationToken) {
        if self.state.is_none() {
            return;
        }
        let (mut pause, mut purge_at) = (SAVE_RETRY.initial, Instant::now() + PURGE_PERIOD);
        loop {
            let flush = tokio::select! {
                () = self.unsaved.notified() => Flush::Changes,
                () = tokio::time::sleep_until(purge_at) => Flush::Purge,
                () = shutdown.cancelled() => Flush::Whole,
            };
            if flush == Flush::Purge {
                purge_at = Instant::now() + PURGE_PERIOD;
            }
            let member = Arc::clone(&self);
            let write = move || member.save(flush);
            let is_saved = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "the task that saves assignments ended unexpectedly"
                );
                false
            });
            if flush == Flush::Whole {
                return;
            }
            if is_saved {
                pause = SAVE_RETRY.initial;
            } else {
                shutdown.run_until_cancelled(tokio::time::sleep(pause)).await;
                pause = SAVE_RETRY.next(pause);
            }
        }
    }
}

impl Inner {
    /// Gives Pods what they ask for as far as the node has it; returns those
    /// that got it or wait for another reason than before.
    fn allocate(&mut self, changes: &[PodChange]) -> Vec<Arc<Desired>> {
        // What is gone makes room for what comes.
        for change in changes {
            if let PodChange::Remove(uid) = change {
                self.allocations.remove(uid);
            }
        }
        let upserts = changes.iter().filter_map(|change| match change {
            PodChange::Upsert(desired) => Some(desired),
            PodChange::Remove(_) => None,
        });
        self.allocations.assign_all(upserts, &self.node);
        self.allocations.settle(&self.node)
    }

    /// An assigned Pod as the runtime shall have it.
    fn to_run(&self, desired: &Arc<Desired>) -> Arc<Desired> {
        let given = self.allocations.given(desired);
        let fenced = self.assignments.fenced && has_identity(&given);
        let unconfirmed = self.holds.contains_key(given.uid()) || (self.unconfirmed && self.may_be_replaced(&given));
        if fenced || unconfirmed {
            return Arc::new(Desired { fenced, unconfirmed, ..Desired::clone(&given) });
        }
        given
    }
}

#[cfg(test)]
mod tests {
    use barque_api::world::World;

    use super::*;
    use crate::options::SimulatedOptions;
    use crate::simulated::SimulatedRuntime;

    /// Longest wait for an answer.
    const PATIENCE: Duration = Duration::from_mins(1);

    /// Keeps out nodes that look dead because their disk is slow.
    #[test]
    fn heartbeats_do_not_wait_for_the_disk() {
        let runtime = SimulatedRuntime::new(SimulatedOptions::default(), World::system());
        let held = Assignments { version: 7, ..Assignments::default() };
        let member = Member::new("n".to_owned(), Node::default(), runtime, Arc::default(), None, held);
        member.edit_status(|status| status.volumes_in_use = Some(vec!["v".to_owned()]));
        // As while something is written.
        let busy = member.inner.lock();
        let (asked, (say, said)) = (Arc::clone(&member), std::sync::mpsc::channel());
        std::thread::spawn(move || {
            let (status, usage) = (asked.node_status_change(), asked.usage(Duration::ZERO));
            say.send((asked.assignment_version(), status.is_some(), usage.is_some()))
        });
        assert_eq!(said.recv_timeout(PATIENCE), Ok((7, false, false)));
        drop(busy);
        assert!(member.node_status_change().is_some(), "it is told a little later");
    }
}
