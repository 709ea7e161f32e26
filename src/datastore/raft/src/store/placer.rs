//! The leader's side of [placement](super::placement): it gathers the facts, waits until a reason has
//! lasted, and transfers leadership.
//!
//! A broken link is the one reason that does not wait, because a master that is not linked with the leader
//! serves nobody. Links also look broken for a moment whenever a member leaves or returns, since masters notice
//! that at different times. So a transfer is prompt only if the transferee has had its links for a while,
//! both ends of each confirm it, and a second survey agrees.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_model::member::MemberRole;
use barque_store::MasterId;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::fitness::survey::Survey;
use crate::fitness::verdict::Unfit;
use crate::store::Core;
use crate::store::administer::CAUGHT_UP;
use crate::store::placement::{Facts, Reason, better};
use crate::store::status::MemberStatus;

/// For one transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Before the second survey: a connection that was only reset is back by then.
const RECONNECT_TIME: Duration = Duration::from_millis(150);
/// A witness transfers leadership to a master that lacks at most so many entries.
const WITNESS_LAG: u64 = 0;

/// What a leader remembers during its term.
pub(crate) struct Placer {
    leading_since: Instant,
    /// Why another master should lead, and since when.
    reason: Option<(Reason, Instant)>,
    reaches: Reaches,
}

/// How many voters each voter is linked with, and when that last rose.
#[derive(Default)]
struct Reaches(BTreeMap<MasterId, (usize, Option<Instant>)>);

impl Reaches {
    fn observe(&mut self, voters: &[Facts], now: Instant) {
        let updated = voters.iter().map(|voter| {
            let rose = self.0.get(&voter.id).and_then(|(reach, at)| if voter.reach > *reach { Some(now) } else { *at });
            (voter.id, (voter.reach, rose))
        });
        self.0 = updated.collect();
    }

    fn has_risen(&self, id: MasterId, within: Duration, now: Instant) -> bool {
        self.0.get(&id).and_then(|(_, rose)| *rose).is_some_and(|at| now < at + within)
    }
}

/// A transfer that placement asks for.
struct Transfer {
    to: MasterId,
    reason: Reason,
    /// It repairs a link, by the word of both ends.
    is_prompt: bool,
}

impl Placer {
    pub fn new() -> Self {
        Self { leading_since: Instant::now(), reason: None, reaches: Reaches::default() }
    }

    /// Transfers leadership if another master should lead.
    pub async fn place(&mut self, core: &Core) {
        let mut transfer = self.decide(core, &core.recent_survey());
        if transfer.as_ref().is_some_and(|it| it.is_prompt && core.may_resign(it.reason)) {
            sleep(RECONNECT_TIME).await;
            transfer = self.decide(core, &core.survey().await);
        }
        let Some(Transfer { to, reason, is_prompt }) = transfer else {
            self.reason = None;
            return;
        };
        let since = self.reason.filter(|(held, _)| *held == reason).map_or_else(Instant::now, |(_, since)| since);
        self.reason = Some((reason, since));
        if reason != Reason::Witness {
            let rules = &core.placement;
            if !is_prompt && (since.elapsed() < rules.settle || self.leading_since.elapsed() < rules.pause) {
                return;
            }
            self.reason = None;
            // Nobody serves reads or renews fencing leases while the votes are synced.
            if core.disks().is_quorum_slow(core.timings.slow_disk) || !core.may_resign(reason) {
                return;
            }
        }
        info!(transferee = %to, %reason, "transferring leadership");
        match core.resign(vec![to], reason, TRANSFER_TIMEOUT).await {
            Ok(leads) => info!(transferee = %leads, "transferred leadership"),
            // It has seen a later term, but the new leader cannot call it.
            Err(_) if core.leadership.borrow().leader != Some(core.id) => info!(transferee = %to, "gave up leadership"),
            Err(error) => warn!(transferee = %to, %error, "leadership transfer failed"),
        }
    }

    fn decide(&mut self, core: &Core, survey: &Survey) -> Option<Transfer> {
        let voters = survey.members.iter().filter(|it| it.voter);
        let mut others: Vec<Facts> = voters.map(|voter| facts(core, survey, voter)).collect();
        let now = Instant::now();
        self.reaches.observe(&others, now);
        let leader = others.remove(others.iter().position(|it| it.id == core.id)?);
        let (to, reason) = better(&leader, &others, &core.placement)?;
        // A diverged master would refuse clients and hand leadership back.
        let has_diverged = |id: MasterId| survey.descriptions.get(&id).is_some_and(|it| it.diverged);
        if reason != Reason::Witness && has_diverged(core.id) && has_diverged(to) {
            return None;
        }
        let confirmed = survey.linked_voters(to).filter(|id| survey.descriptions.contains_key(id)).count();
        let is_prompt = reason == Reason::HalfCut
            && confirmed > leader.reach
            && !self.reaches.has_risen(to, core.placement.settle, now);
        Some(Transfer { to, reason, is_prompt })
    }
}

/// What the leader knows of a voter.
fn facts(core: &Core, survey: &Survey, voter: &MemberStatus) -> Facts {
    let id = voter.member.id;
    let described = survey.descriptions.get(&id);
    let is_voter = |peer: &MasterId| survey.members.iter().any(|it| it.voter && it.member.id == *peer);
    // A master that cannot call the leader, or has only a witness to follow, is out of sync through no fault of its own.
    let is_excused = |why: Unfit| why == Unfit::OutOfSync && (core.own.witness || !survey.are_linked(id, core.id));
    let is_fit = survey.unfit(id).is_none_or(is_excused) && described.is_some_and(|it| !it.disk_low);
    let max_lag = if core.own.witness { WITNESS_LAG } else { CAUGHT_UP };
    let is_within_log = |next: u64| core.log.next_index().saturating_sub(next) <= core.bounds.snapshot_entries;
    let round_trips = described.into_iter().flat_map(|it| &it.round_trips);
    Facts {
        id,
        zone: voter.member.zone.clone(),
        witness: voter.member.role == MemberRole::Witness,
        able: is_fit && voter.connected && voter.lag.is_some_and(|lag| lag <= max_lag),
        can_catch_up: is_fit && described.is_some_and(|it| is_within_log(it.next_log_index)),
        reach: described.map_or(0, |_| survey.linked_voters(id).count()),
        isolated: described.is_some_and(|it| it.node_links.isolated),
        cpu: core.cpu_time_of(id),
        sync: described.and_then(|it| it.sync),
        round_trips: round_trips.filter(|(peer, _)| is_voter(peer)).map(|(_, measured)| *measured).collect(),
    }
}
