//! Batch linger: what the outbox holds back for a moment.
//!
//! A batch costs every master a log entry and a sync. While a Pod starts, its
//! statuses replace each other and its Events follow within moments, so they wait
//! for the status that says that it runs. Nothing that the cluster acts on waits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::json;
use barque_api::k8s_openapi::api::core::v1::{ContainerState, PodStatus};
use barque_api::typed::Decode;
use barque_proto::v1::{AgentEvent, PodStatusUpdate};
use tokio::time::Instant;

/// The longest delay. Most Pods start within it, and one that waits still says why within a second.
pub(super) const LINGER: Duration = Duration::from_millis(600);

/// Which statuses and Events are held back, and until when.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// Deadlines by uid. A status that replaces another inherits its deadline.
    statuses: BTreeMap<String, Instant>,
    /// How many Events at the end of the queue are held, and the deadline of the first.
    events: Option<(usize, Instant)>,
    /// Pods that the leader shows as past `Pending` before this agent has reported them.
    /// If their containers are gone, the first status takes them out of their Services.
    adopted: BTreeSet<String>,
}

impl Linger {
    /// Notes a new status. `is_first` if no other of this Pod is unconfirmed:
    /// one that is due already must not be held again by being replaced.
    pub fn status(&mut self, uid: &str, may_wait: bool, is_first: bool, now: Instant) {
        if self.adopted.remove(uid) || !may_wait {
            self.statuses.remove(uid);
        } else if is_first {
            self.statuses.insert(uid.to_owned(), now + LINGER);
        }
    }

    /// Notes a new Event. One that may not wait takes the earlier ones along.
    pub fn event(&mut self, may_wait: bool, now: Instant) {
        let (count, deadline) = self.events.unwrap_or((0, now + LINGER));
        self.events = may_wait.then_some((count + 1, deadline));
    }

    /// The next status of this Pod does not wait.
    pub fn adopt(&mut self, uid: &str) {
        self.adopted.insert(uid.to_owned());
    }

    /// Drops what is known about a Pod; gives whether its status was held.
    pub fn release(&mut self, uid: &str) -> bool {
        self.adopted.remove(uid);
        self.statuses.remove(uid).is_some()
    }

    pub fn release_events(&mut self) {
        self.events = None;
    }

    pub fn release_all(&mut self) {
        self.statuses.clear();
        self.events = None;
    }

    /// Releases everything at the first deadline, so that Pods that start together share a batch.
    pub fn expire(&mut self, now: Instant) {
        if self.deadline().is_some_and(|deadline| deadline <= now) {
            self.release_all();
        }
    }

    /// The first deadline, if anything is held.
    pub fn deadline(&self) -> Option<Instant> {
        self.statuses.values().copied().chain(self.events.map(|(_, deadline)| deadline)).min()
    }

    pub fn holds(&self, uid: &str) -> bool {
        self.statuses.contains_key(uid)
    }

    pub fn held_events(&self) -> usize {
        self.events.map_or(0, |(count, _)| count)
    }
}

/// Whether a status of the same Pod is likely to follow an Event, which is no warning.
pub(super) fn is_routine(event: &AgentEvent) -> bool {
    event.kind == "Pod" && event.r#type == "Normal"
}

/// Whether a status says no more than that a Pod's containers are about to be
/// started. Most run a moment later, and then that is all there is to write.
pub(super) fn only_starts(update: &PodStatusUpdate) -> bool {
    if update.terminated || json::member(&update.status, "phase") != Some(br#""Pending""#.as_slice()) {
        return false;
    }
    let Ok(status) = PodStatus::decode(&update.status) else { return false };
    let containers = [&status.init_container_statuses, &status.container_statuses].into_iter().flatten().flatten();
    let is_created = |state: &ContainerState| {
        let reason = state.waiting.as_ref().and_then(|waiting| waiting.reason.as_deref());
        matches!(reason, Some("ContainerCreating" | "PodInitializing"))
    };
    status.reason.is_none()
        && status.container_statuses.is_some()
        && containers.map(|container| &container.state).all(|state| state.as_ref().is_some_and(is_created))
}
