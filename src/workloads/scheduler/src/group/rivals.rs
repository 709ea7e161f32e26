//! The placed Pods that have what a Pod must not share; see [`barque_api::uniqueness`].

use std::collections::HashMap;

use crate::failure::Rejection;
use crate::pod::PodInfo;
use crate::state::{ClusterState, Slot, Used};
use crate::storage::Needs;

/// The Pods on each node that have one thing.
struct Users {
    name: Used,
    /// Why they keep the Pod off a node.
    rejection: Rejection,
    by_node: HashMap<Slot, i64>,
}

/// See the module's documentation.
pub struct Rivals(Vec<Users>);

impl Rivals {
    pub fn new(state: &ClusterState, pod: &PodInfo, needs: Option<&Needs>) -> Self {
        let mut names = Vec::from_iter(pod.shape.unique.clone().map(|key| (Used::Unique(key), Rejection::Twin)));
        if let Some(needs) = needs {
            names.extend(needs.exclusive.iter().map(|claim| (Used::Claim(claim.clone()), Rejection::ClaimInUse)));
            let of_one_node = needs.of_one_node.iter().filter(|_| state.profiles().enforces_read_write_once());
            names.extend(
                of_one_node.chain(&needs.of_rbd).map(|claim| (Used::Claim(claim.clone()), Rejection::ClaimOnOtherNode)),
            );
        }
        let users = |(name, rejection): (Used, Rejection)| {
            let by_node = state.users_by_node(&name).map(|(slot, count)| (slot, i64::from(count))).collect();
            Users { name, rejection, by_node }
        };
        Self(names.into_iter().map(users).collect())
    }

    /// A Pod comes to a node (`by` is 1), or leaves it (-1).
    pub fn shift(&mut self, other: &PodInfo, slot: Slot, by: i64) {
        for users in &mut self.0 {
            if Used::by(other).any(|name| name == users.name) {
                *users.by_node.entry(slot).or_insert(0) += by;
            }
        }
    }

    /// Why they keep the Pod off a node, if they do.
    pub fn reject(&self, slot: Slot) -> Option<Rejection> {
        let is_in_the_way = |users: &&Users| {
            // A claim that was not always kept to one node may be on several. Each of them takes further Pods, or an
            // update of their workload could not begin.
            let joins_a_user = users.rejection == Rejection::ClaimOnOtherNode
                && users.by_node.get(&slot).is_some_and(|count| *count > 0);
            !joins_a_user && users.by_node.values().any(|count| *count > 0)
        };
        self.0.iter().find(is_in_the_way).map(|users| users.rejection.clone())
    }
}
