//! How Pods of an earlier template are replaced: one goes before the next
//! comes, or the next comes before one goes.

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::steps::Plan;
use super::{Fit, Pass, Place, hash};
use crate::deployment::scaled;
use crate::indexes::Typed;

/// The Pods on a node that stay: at most one of the present template and one
/// of another; `None` if there are more.
type Pair<'a> = Option<(Option<&'a Typed<Pod>>, Option<&'a Typed<Pod>>)>;

impl Pass<'_> {
    /// On how many nodes the Pod may be unavailable, and on how many there may
    /// be two.
    fn bounds(&self) -> (usize, usize) {
        let strategy = self.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let nodes = self.places.values().filter(|place| place.fit == Fit::Run).count() as i32;
        let number = |value: Option<&IntOrString>, default: i32| {
            let value = value.cloned().unwrap_or(IntOrString::Int(default));
            usize::try_from(scaled(&value, nodes, true)).unwrap_or(0)
        };
        let unavailable = number(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()), 1);
        let surge = number(rolling.and_then(|rolling| rolling.max_surge.as_ref()), 0);
        // Neither would mean no progress.
        if unavailable == 0 && surge == 0 { (1, 0) } else { (unavailable, surge) }
    }

    fn rolls(&self) -> bool {
        let strategy = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
        strategy != Some("OnDelete")
    }

    /// Whether a node may have two Pods for a while.
    pub fn surges(&self) -> bool {
        self.rolls() && self.bounds().1 > 0
    }

    fn pair<'p>(&self, place: &'p Place) -> Pair<'p> {
        let (mut new, mut old) = (None, None);
        for pod in place.pods.iter().filter(|pod| pod.value.metadata.deletion_timestamp.is_none()) {
            let slot = if hash(&pod.value) == self.hash() { &mut new } else { &mut old };
            if slot.replace(pod).is_some() {
                return None;
            }
        }
        Some((new, old))
    }

    /// The next step of the replacement.
    pub fn roll(&self) -> Plan {
        if !self.rolls() {
            return Plan::default();
        }
        let (most_unavailable, most_surge) = self.bounds();
        if most_surge == 0 { self.roll_by_deletion(most_unavailable) } else { self.roll_by_surge(most_surge) }
    }

    /// Nodes that count: those that are to have a Pod and those that have one.
    fn counted(&self) -> impl Iterator<Item = (&std::sync::Arc<str>, &Place)> {
        self.places.iter().filter(|(_, place)| place.fit == Fit::Run || !place.pods.is_empty())
    }

    fn roll_by_deletion(&self, most: usize) -> Plan {
        let mut plan = Plan::default();
        let (mut unavailable, mut candidates) = (0, Vec::new());
        for (_, place) in self.counted() {
            match self.pair(place) {
                Some((None, Some(old))) => {
                    if self.is_available(&old.value) {
                        candidates.push(old.clone());
                    } else {
                        // It does not work anyway.
                        plan.delete.push(old.clone());
                        unavailable += 1;
                    }
                }
                Some((Some(new), None)) => unavailable += usize::from(!self.is_available(&new.value)),
                _ => unavailable += 1,
            }
        }
        candidates.truncate(most.saturating_sub(unavailable));
        plan.delete.extend(candidates);
        plan
    }

    fn roll_by_surge(&self, most: usize) -> Plan {
        let mut plan = Plan::default();
        let (mut surging, mut serving) = (0, 0);
        let (mut candidates, mut leaving) = (Vec::new(), Vec::new());
        for (node, place) in self.counted() {
            let Some((new, old)) = self.pair(place) else {
                surging += 1;
                continue;
            };
            let serves = old.or(new).is_some_and(|pod| self.is_available(&pod.value));
            serving += usize::from(serves);
            match (new, old) {
                (_, None) => {}
                // A node that would take no new one.
                (None, Some(old)) if place.fit != Fit::Run => {
                    let list = if serves { &mut leaving } else { &mut plan.delete };
                    list.push(old.clone());
                }
                (None, Some(_)) if serves => candidates.push(node.clone()),
                (None, Some(_)) => plan.create.push(node.clone()),
                (Some(new), Some(old)) if self.is_available(&new.value) => plan.delete.push(old.clone()),
                (Some(_), Some(_)) => surging += 1,
            }
        }
        candidates.truncate(most.saturating_sub(surging));
        plan.create.extend(candidates);
        // Pods that nobody will stand in for go when enough others serve.
        let wanted = self.places.values().filter(|place| place.fit == Fit::Run).count();
        leaving.truncate(serving.saturating_sub(wanted));
        plan.delete.extend(leaving);
        plan
    }
}
