//! What a StatefulSet reports.

use barque_api::k8s_openapi::api::apps::v1::StatefulSetStatus;

use super::{Pass, identity, steps};
use crate::pods;

/// Zero is left out of a StatefulSet's status.
fn count(number: i32) -> Option<i32> {
    (number != 0).then_some(number)
}

impl Pass<'_> {
    pub fn status(&mut self) -> StatefulSetStatus {
        let before = self.set.value.status.clone().unwrap_or_default();
        let (current, update) = (self.history.all[self.current].name.clone(), self.history.present().name.clone());
        let seconds = self.spec.min_ready_seconds.unwrap_or(0);
        let (mut replicas, mut ready, mut available, mut of_current, mut of_update) = (0, 0, 0, 0, 0);
        let mut next = self.reconcile.requeue_after;
        for pod in self.replicas.iter().flatten().chain(&self.condemned) {
            let pod = &pod.value;
            replicas += 1;
            if pods::phase(pod) == "Running" && pods::is_ready(pod) {
                ready += 1;
                if self.is_available(pod) {
                    available += 1;
                } else if let Some(left) = pods::available_in(pod, seconds, self.context.now) {
                    next = Some(next.map_or(left, |next| next.min(left)));
                }
            }
            if !steps::is_deleted(pod) {
                of_current += i32::from(identity::revision(pod) == current);
                of_update += i32::from(identity::revision(pod) == update);
            }
        }
        self.reconcile.requeue_after = next;
        let mut status = StatefulSetStatus {
            observed_generation: self.set.value.metadata.generation,
            replicas,
            ready_replicas: count(ready),
            available_replicas: Some(available),
            current_replicas: count(of_current),
            updated_replicas: count(of_update),
            current_revision: Some(current),
            update_revision: Some(update.clone()),
            collision_count: Some(self.history.collisions),
            conditions: before.conditions,
        };
        let strategy = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
        let wanted = self.replicas.len() as i32;
        if strategy != Some("OnDelete") && of_update == replicas && ready == replicas && replicas == wanted {
            status.current_replicas = status.updated_replicas;
            status.current_revision = Some(update);
        }
        status
    }
}
