//! Whether another master should lead: a pure function over what masters tell
//! about themselves.

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use barque_raft_model::majority;
use barque_raft_model::options::Placement;
use barque_store::MasterId;
use serde::{Deserialize, Serialize};

use crate::fitness::cpu::CpuTime;
use crate::measure::Measured;

/// A measurement older than this says nothing about now.
const OUTDATED: Duration = Duration::from_secs(30);
/// Somebody who shall lead instead of a slow leader must be faster by this
/// factor.
const CLEARLY: u32 = 3;

/// What is known of a voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Facts {
    pub id: MasterId,
    pub zone: String,
    pub witness: bool,
    /// Fit, nearly caught up, with room on its disk.
    pub able: bool,
    /// Fit, with room on its disk, and so near the leader's log that it needs no snapshot.
    pub can_catch_up: bool,
    /// Voters that it is linked with both ways, itself included.
    pub reach: usize,
    /// Most nodes that respond to any master do not respond to it.
    pub isolated: bool,
    pub cpu: CpuTime,
    /// How long its synced writes take.
    pub sync: Option<Measured>,
    /// Round trips to other voters.
    pub round_trips: Vec<Measured>,
}

impl Facts {
    fn sync_time(&self) -> Duration {
        self.sync.filter(|m| m.age < OUTDATED).map_or(Duration::ZERO, |m| m.mean)
    }

    /// The round trip that a majority needs: the slower half does not matter.
    fn quorum_trip(&self) -> Duration {
        let mut trips: Vec<_> = self.round_trips.iter().filter(|m| m.age < OUTDATED).map(|m| m.mean).collect();
        trips.sort_unstable();
        // With oneself a majority of n + 1 voters are n / 2 + 1, so that
        // (n + 1) / 2 others are needed.
        let needed = trips.len().div_ceil(2);
        needed.checked_sub(1).and_then(|at| trips.get(at)).copied().unwrap_or_default()
    }
}

/// Why another one should lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reason {
    Witness,
    Unfit,
    HalfCut,
    Isolated,
    SlowDisk,
    SlowPeers,
    CpuLimit,
    Zone,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Witness => "a witness cannot be the leader",
            Self::Unfit => "it is unfit, or its disk is full",
            Self::HalfCut => "another master reaches more voters",
            Self::Isolated => "most nodes respond only to other masters",
            Self::SlowDisk => "its disk is slow",
            Self::SlowPeers => "its round trips to a majority are slow",
            Self::CpuLimit => "its CPU limit is low",
            Self::Zone => "a master in a preferred zone is available",
        })
    }
}

/// Who should lead instead of the leader, and why; `None` if it is fine.
pub(crate) fn better(leader: &Facts, others: &[Facts], rules: &Placement) -> Option<(MasterId, Reason)> {
    let rank = |facts: &Facts| {
        let zones = &rules.preferred_zones;
        zones.iter().position(|zone| *zone == facts.zone).unwrap_or(zones.len())
    };
    // An isolated master would transfer leadership back.
    let healthy = |facts: &Facts| {
        (leader.isolated || !facts.isolated)
            && facts.sync_time() <= rules.slow_disk
            && facts.quorum_trip() <= rules.slow_peers
    };
    // The best of those that fulfil a condition.
    let best = |condition: &dyn Fn(&Facts) -> bool| {
        let candidates = others.iter().filter(|facts| facts.able && !facts.witness && condition(facts));
        candidates.min_by_key(|f| (Reverse(f.reach), rank(f), f.sync_time(), f.id)).map(|facts| facts.id)
    };
    let clearly_below = |value: Duration, limit: Duration| value * CLEARLY <= limit;
    if leader.witness {
        let anyone = best(&healthy).or_else(|| best(&|_| true));
        return anyone.map(|id| (id, Reason::Witness));
    }
    let quorum = majority(others.len() + 1);
    let is_better_linked = |facts: &Facts| facts.reach > leader.reach && facts.reach >= quorum;
    if !leader.able
        && let Some(id) = best(&|facts| facts.reach >= quorum && healthy(facts))
    {
        return Some((id, Reason::Unfit));
    }
    if let Some(id) = best(&|facts| is_better_linked(facts) && healthy(facts)) {
        return Some((id, Reason::HalfCut));
    }
    // A leader that a majority cannot call gives way to a slow master too. If it cannot call one, a witness
    // passes its log and the leadership on.
    if leader.reach < quorum {
        let has_successor = others.iter().any(|it| !it.witness && it.can_catch_up && is_better_linked(it));
        let witness = others.iter().find(|it| has_successor && it.witness && it.able && is_better_linked(it));
        if let Some(id) = best(&is_better_linked).or(witness.map(|it| it.id)) {
            return Some((id, Reason::HalfCut));
        }
    }
    if leader.isolated
        && let Some(id) = best(&|f| !f.isolated && f.reach >= leader.reach && healthy(f))
    {
        return Some((id, Reason::Isolated));
    }
    let sync = leader.sync_time();
    if sync > rules.slow_disk
        && let Some(id) =
            best(&|f| healthy(f) && f.reach >= leader.reach && f.sync.is_some() && clearly_below(f.sync_time(), sync))
    {
        return Some((id, Reason::SlowDisk));
    }
    let trip = leader.quorum_trip();
    if trip > rules.slow_peers
        && let Some(id) = best(&|f| healthy(f) && f.reach >= leader.reach && clearly_below(f.quorum_trip(), trip))
    {
        return Some((id, Reason::SlowPeers));
    }
    // Only a limit stays behind with this master. Any other shortage may follow the leadership.
    if leader.cpu == CpuTime::Limited
        && let Some(id) = best(&|f| healthy(f) && f.reach >= leader.reach && f.cpu == CpuTime::Enough)
    {
        return Some((id, Reason::CpuLimit));
    }
    let wanted = rank(leader);
    best(&|f| rank(f) < wanted && f.reach >= leader.reach && healthy(f) && f.cpu != CpuTime::Short)
        .map(|id| (id, Reason::Zone))
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
