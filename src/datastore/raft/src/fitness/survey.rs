//! What the members' verdicts and links mean for the group. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use barque_model::member::MemberRole;
use barque_raft_model::majority;
use barque_raft_model::options::Member;
use barque_store::MasterId;

use super::verdict::Unfit;
use crate::store::describe::Description;
use crate::store::status::MemberStatus;

/// Bounds the search over all losses. Further voters count as lost.
const MAX_VOTERS: usize = 11;

/// The fitness of all members and of their links, as one master sees them.
#[derive(Debug, Clone)]
pub struct Survey {
    /// All members.
    pub members: Vec<MemberStatus>,
    /// What those that respond say of themselves, to this master or to one that passes it on.
    pub descriptions: BTreeMap<MasterId, Description>,
    /// Those among them that are unfit.
    pub verdicts: BTreeMap<MasterId, Unfit>,
    /// Those among them that have a low CPU limit, or often wait for a CPU.
    pub short_of_cpu: BTreeSet<MasterId>,
}

impl Survey {
    /// One in which all members that respond are fit.
    pub fn new(members: Vec<MemberStatus>, descriptions: BTreeMap<MasterId, Description>) -> Self {
        Self { members, descriptions, verdicts: BTreeMap::new(), short_of_cpu: BTreeSet::new() }
    }

    /// Why a member is unfit; `None` if it is fit.
    pub fn unfit(&self, id: MasterId) -> Option<Unfit> {
        if self.descriptions.contains_key(&id) { self.verdicts.get(&id).copied() } else { Some(Unfit::Unreachable) }
    }

    /// Whether a member responds at its address: another one can call it, or no other is known to run.
    /// One whose port is closed or whose address has changed may still run, and call the others.
    pub fn is_reachable(&self, id: MasterId) -> bool {
        let mut others = self.descriptions.keys().filter(|other| **other != id).peekable();
        self.descriptions.contains_key(&id) && (others.peek().is_none() || others.any(|other| self.calls(*other, id)))
    }

    /// The members, of which only the fit ones count as connected.
    pub fn fit_members(&self) -> Vec<MemberStatus> {
        let judged = |it: &MemberStatus| MemberStatus { connected: self.unfit(it.member.id).is_none(), ..it.clone() };
        self.members.iter().map(judged).collect()
    }

    /// Whether writes would go on without some members.
    ///
    /// One voter that reaches a majority is not enough: its log may be the shortest. So this asks for voters that
    /// each reach a majority among themselves. The one with the longest log can then be elected.
    pub fn survives(&self, is_lost: impl Fn(&Member) -> bool) -> bool {
        let needed = majority(self.voters().count());
        let mut left: Vec<&Member> = self.fit_voters().filter(|it| !is_lost(it)).collect();
        while let Some(weak) =
            left.iter().position(|a| left.iter().filter(|b| self.are_linked(a.id, b.id)).count() < needed)
        {
            left.swap_remove(weak);
        }
        left.iter().any(|it| it.role != MemberRole::Witness)
    }

    /// How many more voters can fail, whichever they are.
    pub fn tolerates(&self) -> usize {
        let fit: Vec<MasterId> = self.fit_voters().map(|it| it.id).take(MAX_VOTERS).collect();
        let is_fatal = |lost: &u32| {
            let is_lost =
                |member: &Member| fit.iter().position(|id| *id == member.id).is_none_or(|at| (lost >> at) & 1 == 1);
            // A leader on a nearly full disk takes only deletions.
            let has_room = |it: &Member| self.descriptions.get(&it.id).is_some_and(|it| !it.disk_low && !it.witness);
            !self.survives(is_lost) || !self.fit_voters().any(|it| !is_lost(it) && has_room(it))
        };
        let smallest = (0..1 << fit.len()).filter(is_fatal).map(u32::count_ones).min();
        smallest.map_or(0, |count| count.saturating_sub(1) as usize)
    }

    /// The pairs of running members that are not connected both ways, by name.
    pub fn cut_links(&self) -> BTreeSet<(&str, &str)> {
        let ordered = self.blocked_calls().into_iter().map(|(a, b)| if a.id < b.id { (a, b) } else { (b, a) });
        ordered.map(|(a, b)| (&*a.name, &*b.name)).collect()
    }

    /// Each running member that reports that it cannot call another, with that one.
    pub fn blocked_calls(&self) -> Vec<(&Member, &Member)> {
        // One that joins does not know the others yet.
        let is_up = |it: &&Member| {
            self.unfit(it.id) != Some(Unfit::NoData) && self.descriptions.values().any(|by| by.reaches.contains(&it.id))
        };
        let up: Vec<&Member> = self.members.iter().map(|it| &it.member).filter(is_up).collect();
        let pairs = up.iter().flat_map(|from| up.iter().map(move |to| (*from, *to)));
        pairs.filter(|(from, to)| from.id != to.id && !self.calls(from.id, to.id)).collect()
    }

    /// The voters that a member is linked with, itself included if it votes.
    pub(crate) fn linked_voters(&self, id: MasterId) -> impl Iterator<Item = MasterId> {
        self.voters().map(|it| it.id).filter(move |voter| self.are_linked(id, *voter))
    }

    /// Whether a voter could lead, as far as links go.
    pub(crate) fn is_linked_with_majority(&self, id: MasterId) -> bool {
        self.linked_voters(id).count() >= majority(self.voters().count())
    }

    /// Why a learner gets no vote yet. Each voter raises the quorum, so it has to count towards it at once.
    pub(crate) fn promotion_obstacle(&self, learner: &Member, leader: MasterId) -> Option<String> {
        let (id, name) = (learner.id, &learner.name);
        if !self.are_linked(id, leader) {
            return Some(format!("{name} and the leader cannot call each other both ways"));
        }
        if let Some(why) = self.unfit(id) {
            return Some(format!("{name} is unfit: {why}"));
        }
        let has_majority = self.linked_voters(id).count() + 1 >= majority(self.voters().count() + 1);
        (!has_majority).then(|| format!("{name} is not linked both ways with a majority of the voters"))
    }

    /// Whether clients may be better off elsewhere: another master is fit, or those
    /// that do not respond may have a quorum.
    pub fn may_serve_without(&self, id: MasterId) -> bool {
        let others = self.members.iter().map(|it| &it.member).filter(|it| it.id != id);
        let is_unreachable = |it: &&Member| self.unfit(it.id) == Some(Unfit::Unreachable);
        // A fit witness follows a leader, which may be out of this master's reach.
        let elsewhere = self.voters().filter(|it| it.id != id && (is_unreachable(it) || self.unfit(it.id).is_none()));
        others.filter(|it| it.role != MemberRole::Witness).any(|it| self.unfit(it.id).is_none())
            || elsewhere.count() >= majority(self.voters().count())
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|it| it.voter).map(|it| &it.member)
    }

    fn fit_voters(&self) -> impl Iterator<Item = &Member> {
        self.voters().filter(|it| self.unfit(it.id).is_none())
    }

    /// The one rule for links: each can call the other. A follower needs both, because the leader
    /// sends it entries on one connection, and it sends its reads and writes on another.
    pub(crate) fn are_linked(&self, a: MasterId, b: MasterId) -> bool {
        self.calls(a, b) && self.calls(b, a)
    }

    /// True unless the first reports that it lacks the second.
    fn calls(&self, from: MasterId, to: MasterId) -> bool {
        self.descriptions.get(&from).is_none_or(|it| it.reaches.contains(&to))
    }
}
