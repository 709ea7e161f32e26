//! Decides the condition `PodGroupScheduled`.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::validation::Fields as _;
use barque_runtime::ObjectName;

use super::Run;
use super::status::{self, Kind, Room, Scheduled, Update};
use crate::failure::Failure;
use crate::pod::PodInfo;

impl Run<'_> {
    /// Brings the condition of a newly seen group up to date. It may be younger than its Pods,
    /// or the leader that bound them may have failed before it could say so.
    pub(super) fn sync_group(&mut self, name: &ObjectName) {
        if self.state.is_gang_bound(name) {
            self.tell_group(name, true, String::new());
        }
        for pod in self.state.waiting_members(name) {
            self.queue.make_ready(pod);
        }
    }

    /// Says on groups why they do not run.
    pub(super) fn tell_failed_groups(&mut self, failures: &[(Arc<PodInfo>, Arc<Failure>)]) {
        let mut groups: BTreeMap<ObjectName, String> = BTreeMap::new();
        for (pod, failure) in failures {
            if let Some((name, Some(group), members)) = self.state.group_of(pod)
                && group.is_gang()
                && members.is_none_or(|members| members.placed.len() < group.min_count.max(1))
            {
                groups.entry(name).or_insert_with(|| failure.message());
            }
        }
        for (name, message) in groups {
            self.tell_group(&name, false, message);
        }
    }

    /// Says on a group whether it runs, unless it has been said.
    pub(super) fn tell_group(&mut self, name: &ObjectName, scheduled: bool, message: String) {
        let snapshot = self.context.store.view().snapshot();
        let Some(group) = snapshot.find(Kind::Group.resource(), &name.namespace, &name.name) else { return };
        let (status, reason) = if scheduled { ("True", "Scheduled") } else { ("False", "Unschedulable") };
        let is_stored = status::stored_condition(Kind::Group, group)
            .is_some_and(|it| it.text("status") == status && it.text("message") == message);
        if !is_stored || self.group_updates.pending(name, group.uid()).is_some() {
            let condition = Some(Scheduled { status, reason, message, generation: None });
            self.group_updates.push(name, Update { uid: group.uid().to_owned(), condition, room: Room::AsIs });
        }
    }
}
