//! What a DaemonSet reports.

use barque_api::k8s_openapi::api::apps::v1::DaemonSetStatus;

use super::{Fit, Pass, hash};
use crate::pods;

/// Zero is left out of some members of a DaemonSet's status.
fn count(number: i32) -> Option<i32> {
    (number != 0).then_some(number)
}

impl Pass<'_> {
    pub fn status(&mut self) -> DaemonSetStatus {
        let before = self.set.value.status.clone().unwrap_or_default();
        let seconds = self.spec.min_ready_seconds.unwrap_or(0);
        let (mut desired, mut current, mut misscheduled) = (0, 0, 0);
        let (mut ready, mut available, mut updated) = (0, 0, 0);
        let mut next = None;
        for place in self.places.values() {
            let oldest = place.pods.first();
            if place.fit != Fit::Run {
                misscheduled += i32::from(oldest.is_some());
                continue;
            }
            desired += 1;
            let Some(pod) = oldest.map(|pod| &pod.value) else { continue };
            current += 1;
            updated += i32::from(hash(pod) == self.hash());
            if pods::is_ready(pod) {
                ready += 1;
                available += i32::from(self.is_available(pod));
            }
            // Also of the one that is to take over.
            for pod in &place.pods {
                let left = pods::available_in(&pod.value, seconds, self.context.now);
                next = [next, left.filter(|left| !left.is_zero())].into_iter().flatten().min();
            }
        }
        if let Some(next) = next {
            self.look_again_in(next);
        }
        let unavailable: i32 = desired - available;
        let collisions = self.history.collisions;
        DaemonSetStatus {
            current_number_scheduled: current,
            desired_number_scheduled: desired,
            number_misscheduled: misscheduled,
            number_ready: ready,
            number_available: count(available),
            number_unavailable: count(unavailable),
            updated_number_scheduled: count(updated),
            observed_generation: self.set.value.metadata.generation,
            collision_count: if collisions > 0 { Some(collisions) } else { before.collision_count },
            conditions: before.conditions,
        }
    }
}
