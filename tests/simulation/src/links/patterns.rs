//! The patterns in which firewalls block calls between members, and who must take writes under each.
//!
//! Members are numbered by position: 0 led before the calls were blocked, and a witness comes last.
//! Two members are *linked* if each can call the other.

use std::fmt;

use barque_raft_model::majority;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::harness::Topology;

/// The position of the member that led at first.
const LEADER: usize = 0;
/// The calls among three members. Two bits of a mask stand for one link.
const CALLS_OF_THREE: [(usize, usize); 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
/// Patterns among five masters that each seed draws.
const SAMPLES: usize = 4;

/// See the module's documentation.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pattern {
    pub topology: Topology,
    /// Caller and callee.
    pub blocked: Vec<(usize, usize)>,
}

impl Pattern {
    pub fn is_witness(&self, member: usize) -> bool {
        self.topology == Topology::Witness && member == self.topology.size() - 1
    }

    /// A member's letter in the pattern's name.
    pub fn letter(&self, member: usize) -> char {
        if self.is_witness(member) { 'W' } else { ['L', 'A', 'B', 'C', 'D'][member] }
    }

    /// A member and those that it is linked with.
    fn linked_with(&self, member: usize) -> Vec<usize> {
        let is_linked =
            |other: &usize| !self.blocked.contains(&(member, *other)) && !self.blocked.contains(&(*other, member));
        (0..self.topology.size()).filter(is_linked).collect()
    }

    /// The masters that are linked with a majority.
    fn possible_leaders(&self) -> Vec<usize> {
        let size = self.topology.size();
        let can_lead = |member: &usize| !self.is_witness(*member) && self.linked_with(*member).len() >= majority(size);
        (0..size).filter(can_lead).collect()
    }

    /// The masters through which a leader can take writes.
    fn served_by(&self, leader: usize) -> Vec<usize> {
        self.linked_with(leader).into_iter().filter(|member| !self.is_witness(*member)).collect()
    }

    /// Whether it is enough that `leader` leads and the `served` masters take writes.
    ///
    /// Among three members, no leader may be able to do better. Among five, a majority is enough.
    pub fn is_satisfied(&self, leader: Option<usize>, served: &[usize]) -> bool {
        let leaders = self.possible_leaders();
        if self.topology == Topology::Five {
            let is_linked = leader.is_some_and(|leader| leaders.contains(&leader));
            return is_linked && served.len() >= majority(self.topology.size());
        }
        let choices: Vec<Vec<usize>> = leaders.into_iter().map(|leader| self.served_by(leader)).collect();
        let most = choices.iter().map(Vec::len).max().unwrap_or_default();
        choices.iter().any(|owed| owed.len() == most && owed.iter().all(|member| served.contains(member)))
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", format!("{:?}", self.topology).to_lowercase())?;
        if self.blocked.is_empty() {
            return f.write_str(" none");
        }
        self.blocked.iter().try_for_each(|(from, to)| write!(f, " {}>{}", self.letter(*from), self.letter(*to)))
    }
}

/// The patterns of a seed. Only the samples among five masters depend on it.
pub fn all(seed: u64) -> Vec<Pattern> {
    let (three, witness) = (among_three(Topology::Three), among_three(Topology::Witness));
    assert_eq!((three.len(), witness.len()), (21, 37));
    [three, witness, around_the_leader(), samples(seed)].into_iter().flatten().collect()
}

/// Every pattern that leaves two members linked. Of two that only swap equal followers, one is left out.
fn among_three(topology: Topology) -> Vec<Pattern> {
    let is_distinct = |mask: &usize| {
        let (first, second, between) = (*mask & 0b11, (*mask >> 2) & 0b11, *mask >> 4);
        topology == Topology::Witness || first > second || (first == second && between != 0b10)
    };
    let pattern = |mask: usize| {
        let bits = (0..CALLS_OF_THREE.len()).filter(|bit| (mask >> *bit) & 1 == 1);
        Pattern { topology, blocked: bits.map(|bit| CALLS_OF_THREE[bit]).collect() }
    };
    let patterns = (0..64_usize).filter(is_distinct).map(pattern);
    patterns.filter(|pattern| !pattern.possible_leaders().is_empty()).collect()
}

/// One to four followers cannot call the leader, cannot be called by it, or both.
fn around_the_leader() -> Vec<Pattern> {
    let topology = Topology::Five;
    let mut patterns = Vec::new();
    for followers in 1..topology.size() {
        let inbound: Vec<(usize, usize)> = (1..=followers).map(|follower| (follower, LEADER)).collect();
        let outbound: Vec<(usize, usize)> = (1..=followers).map(|follower| (LEADER, follower)).collect();
        let both = [inbound.as_slice(), outbound.as_slice()].concat();
        patterns.extend([inbound, outbound, both].map(|blocked| Pattern { topology, blocked }));
    }
    patterns
}

/// Random patterns among five masters of which one could lead. Every other one blocks only the leader's links.
fn samples(seed: u64) -> Vec<Pattern> {
    let (topology, mut random) = (Topology::Five, StdRng::seed_from_u64(seed));
    let size = topology.size();
    let mut patterns: Vec<Pattern> = Vec::new();
    while patterns.len() < SAMPLES {
        let (of_leader, of_others) = if patterns.len().is_multiple_of(2) { (0.4, 0.0) } else { (0.3, 0.3) };
        let mut blocked: Vec<(usize, usize)> = (0..size).flat_map(|from| (0..size).map(move |to| (from, to))).collect();
        blocked.retain(|&(from, to)| {
            from != to && random.random_bool(if from == LEADER || to == LEADER { of_leader } else { of_others })
        });
        let pattern = Pattern { topology, blocked };
        if !pattern.possible_leaders().is_empty() {
            patterns.push(pattern);
        }
    }
    patterns
}
