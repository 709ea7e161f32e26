//! Which machine gets the volumes of each node that was lost with the cluster. Pure.
//!
//! The volumes of one node go to one machine that has no others. That keeps together what Pods need together, and
//! apart what was apart, in whatever order the machines join. Only when no further machine will come does the
//! scheduler share out the rest.

use std::collections::BTreeMap;

use barque_api::k8s_openapi::api::core::v1::{Node, PodSpec, Taint};
use barque_api::node_volumes;
use barque_api::tolerations::tolerates;
use barque_api::volume_restore::{Cause, Phase};
use barque_scheduler::node::NodeInfo;
use barque_scheduler::pod::NodeTerm;

use crate::claims::Claim;
use crate::state::Placement;

/// For the next machine to join.
pub const WAIT_MINUTES: u64 = 10;
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// A node that can restore volumes now.
pub struct Machine {
    pub node: Node,
    /// What its disk can take.
    pub room: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Wait(Cause, String),
    Node(String),
    /// The volume goes where its Pod is scheduled.
    Scheduler,
}

impl Machine {
    fn name(&self) -> &str {
        self.node.metadata.name.as_deref().unwrap_or_default()
    }

    fn suits(&self, pod: &PodSpec) -> bool {
        let NodeInfo { name, labels, .. } = NodeInfo::of(&self.node);
        let affinity = pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required = affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
        let repels = |taint: &Taint| {
            taint.effect != "PreferNoSchedule" && !pod.tolerations.iter().flatten().any(|it| tolerates(it, taint))
        };
        pod.node_selector.iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
            && required
                .is_none_or(|it| it.node_selector_terms.iter().any(|term| NodeTerm::of(term).matches(&name, &labels)))
            && !self.node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(repels)
    }
}

fn phase(claim: &Claim) -> Option<Phase> {
    claim.restore().map(|restore| restore.phase)
}

/// The node that has the claim's data, or is getting it.
fn home(claim: &Claim) -> Option<&str> {
    node_volumes::node(claim.volume.as_ref()?).filter(|_| phase(claim) != Some(Phase::Awaiting))
}

/// By repository, for the claims of the plan that `is_free` to leave their nodes.
pub fn decide(
    claims: &[Claim],
    is_free: impl Fn(&Claim) -> bool,
    machines: &[Machine],
    has_waited: bool,
) -> BTreeMap<String, Decision> {
    let mut room: BTreeMap<&str, u64> = machines.iter().map(|machine| (machine.name(), machine.room)).collect();
    let mut groups = BTreeMap::<&str, Vec<(&Claim, &Placement)>>::new();
    for (claim, placement) in claims.iter().filter_map(|claim| Some((claim, claim.state.placement.as_ref()?))) {
        groups.entry(&placement.from).or_default().push((claim, placement));
        if let Some(room) = home(claim).and_then(|node| room.get_mut(node)).filter(|_| phase(claim).is_some()) {
            *room = room.saturating_sub(placement.bytes);
        }
    }
    let mut taken: Vec<&str> = claims.iter().filter_map(home).collect();
    let size = |members: &[(&Claim, &Placement)]| members.iter().map(|(_, it)| it.bytes).fold(0, u64::saturating_add);
    let mut largest_first: Vec<_> = groups.iter().collect();
    largest_first.sort_by_key(|(_, members)| std::cmp::Reverse(size(members)));
    let awaits = |name: &str| groups.get(name).is_some_and(|all| all.iter().all(|(claim, _)| home(claim).is_none()));
    let mut decisions = BTreeMap::new();
    for (from, members) in largest_first.into_iter().filter(|(_, all)| all.iter().any(|(claim, _)| is_free(claim))) {
        let (first, bytes) = (members[0].1, size(members));
        let is_candidate = |machine: &&Machine| {
            let name = machine.name();
            let is_vacant = if name == *from { awaits(name) } else { !awaits(name) && !taken.contains(&name) };
            is_vacant
                && room[name] >= bytes
                && members.iter().flat_map(|(_, it)| &it.pods).all(|pod| machine.suits(pod))
        };
        let rank = |machine: &&Machine| {
            let zone = machine.node.metadata.labels.as_ref().and_then(|labels| labels.get(ZONE));
            (machine.name() == *from, zone == first.zone.as_ref(), room[machine.name()])
        };
        let begun = members.iter().filter_map(|(claim, _)| home(claim)).find(|node| room.contains_key(node));
        let successor = begun.or_else(|| machines.iter().filter(is_candidate).max_by_key(rank).map(Machine::name));
        taken.extend(successor.filter(|_| members.iter().any(|(_, it)| !it.needs_consent)));
        let is_complete = !machines.is_empty() && (has_waited || machines.len() >= first.nodes);
        for (claim, placement) in members.iter().filter(|(claim, _)| is_free(claim)) {
            let roomiest = room.iter().max_by_key(|(_, room)| **room).map(|(name, _)| *name);
            let decision = match successor.or(roomiest.filter(|_| is_complete && placement.pods.is_empty())) {
                _ if placement.needs_consent => Decision::Wait(Cause::Unsaved, UNSAVED.to_owned()),
                Some(node) => {
                    room.entry(node).and_modify(|room| *room = room.saturating_sub(placement.bytes));
                    Decision::Node(node.to_owned())
                }
                None if is_complete => Decision::Scheduler,
                None => Decision::Wait(
                    Cause::NoMachine,
                    format!(
                        "{WAITING} of {from}, with {} free; {} of {} nodes are there",
                        barque_admin::volume_backups::size(bytes),
                        machines.len(),
                        first.nodes
                    ),
                ),
            };
            decisions.insert(claim.repository.clone(), decision);
        }
    }
    decisions
}

/// How the reason of a [`Decision::Wait`] begins.
const WAITING: &str = "it waits for a machine to take the place";
/// Or the whole of it.
const UNSAVED: &str = "its data, or the bind mount that it stands for, was in no backup";
