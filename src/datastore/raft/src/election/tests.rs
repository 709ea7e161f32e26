//! The election policy under simulated time.

use std::time::Duration;

use barque_store::MasterId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::timeouts::{Latency, Timeouts};
use super::timer::{ElectionTimer, QuorumCheck};
use crate::options::Timings;
use crate::types::Vote;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn latency(round_trip: u64, sync: u64) -> Latency {
    Latency { round_trip: ms(round_trip), peak_round_trip: ms(round_trip), sync: ms(sync), delayed: false }
}

fn timeouts(round_trip: u64, sync: u64) -> Timeouts {
    Timeouts::new(&Timings::default(), latency(round_trip, sync))
}

fn following(now: Instant) -> ElectionTimer {
    let mut timer = ElectionTimer::new(now, None);
    timer.observe(now, Some(Vote::new_committed(1, 9)), None);
    timer
}

/// How long the two survivors of three masters need to replace a silent leader. An
/// election fails if their pre-votes cross, or a timer ends before it does.
fn failover(seed: u64, real: Latency, measured: &Timeouts) -> Duration {
    let (mut random, start) = (StdRng::seed_from_u64(seed), Instant::now());
    let mut timer = following(start);
    let mut decided: Option<Instant> = None;
    for term in 2..100 {
        let [one, other] = [(); 2].map(|()| timer.deadline(measured, false, random.random()));
        let (first, second) = (one.min(other), one.max(other));
        if let Some(at) = decided.filter(|at| *at <= first) {
            return at - start;
        }
        timer.campaigned(first);
        let voted = first + real.round_trip;
        timer.observe(voted, Some(Vote::new(term, 1)), None);
        decided = (second > first + real.round_trip / 2).then(|| voted + real.sync * 2 + real.round_trip);
    }
    Duration::MAX
}

#[test]
fn a_leader_is_elected_soon_with_slow_disks_or_long_round_trips() {
    for (round_trip, sync, limit) in
        [(1, 1, 620), (1, 200, 2_000), (1, 500, 5_000), (1, 5_000, 11_000), (150, 5, 5_000)]
    {
        let (real, measured) = (latency(round_trip, sync), timeouts(round_trip, sync));
        let late = (0..1000).filter(|seed| failover(*seed, real, &measured) > ms(limit)).count();
        assert!(late <= 20, "{late} of 1000 took over {limit} ms with {real:?}");
    }
}

#[test]
fn backoff_finds_a_leader_when_the_measurements_are_wrong() {
    for seed in 0..1000 {
        assert!(failover(seed, latency(1, 500), &timeouts(0, 0)) < ms(10_000), "seed {seed}");
    }
}

#[test]
fn backoff_is_bounded_and_ends_with_a_leader() {
    let (now, timeouts) = (Instant::now(), timeouts(1, 1));
    let mut timer = following(now);
    let mut wait_after = |vote| {
        timer.observe(now, Some(vote), None);
        (timer.deadline(&timeouts, false, 0.0) - now).as_millis()
    };
    assert_eq!([2, 3, 4, 5, 6, 7].map(|term| wait_after(Vote::new(term, 1))), [150, 300, 600, 1200, 2400, 2400]);
    assert_eq!([Vote::new_committed(7, 1), Vote::new(8, 1)].map(wait_after), [450, 150]);
}

#[test]
fn on_one_site_a_silent_leader_is_noticed_as_configured_whatever_the_disks() {
    let now = Instant::now();
    for timeouts in [timeouts(0, 0), timeouts(30, 5), timeouts(1, 60_000)] {
        let waits = [0.0, 1.0].map(|jitter| following(now).deadline(&timeouts, false, jitter) - now);
        assert_eq!(waits, [450, 600].map(ms));
    }
}

#[test]
fn the_lease_is_renewed_by_the_leader_and_ended_only_by_its_own_transfer() {
    let (start, timeouts, leader) = (Instant::now(), timeouts(1, 1), Vote::new_committed(1, 9));
    assert!(!ElectionTimer::new(start, Some(leader)).is_leased(start, &timeouts));
    let (mut timer, later) = (following(start), start + ms(500));
    assert!(!timer.is_leased(later, &timeouts));
    timer.campaigned(later);
    timer.observe(later, Some(leader), Some(later));
    timer.release(&Vote::new_committed(0, 8));
    assert!(timer.is_leased(later, &timeouts));
    assert_eq!(timer.deadline(&timeouts, false, 0.0), later + ms(450));
    timer.release(&leader);
    assert!(!timer.is_leased(later, &timeouts));
}

#[test]
fn only_the_first_candidate_gets_time_to_sync_its_vote() {
    let (start, timeouts) = (Instant::now(), timeouts(0, 500));
    let mut timer = following(start);
    for at in [450, 1400] {
        timer.yield_to_candidate(start + ms(at), &timeouts);
        assert_eq!(timer.deadline(&timeouts, false, 0.0), start + ms(1450));
    }
    assert!(timer.is_yielding(start + ms(1400)));
    timer.observe(start + ms(1400), Some(Vote::new_committed(1, 9)), Some(start + ms(1400)));
    assert!(!timer.is_yielding(start + ms(1400)));
}

#[test]
fn a_sole_voter_campaigns_at_once_and_then_waits_for_its_disk() {
    let (now, timeouts) = (Instant::now(), timeouts(0, 500));
    let mut timer = ElectionTimer::new(now, Some(Vote::new(1, 1)));
    assert_eq!(timer.deadline(&timeouts, true, 0.5), now);
    timer.observe(now, Some(Vote::new(2, 1)), None);
    assert!(timer.deadline(&timeouts, true, 0.0) > now + ms(500));
}

#[test]
fn a_leader_pauses_its_heartbeats_only_without_a_quorum() {
    let start = Instant::now();
    let pattern = |timeouts: Timeouts, acknowledged_every: u64| -> String {
        let mut check = QuorumCheck::<u64>::default();
        let mut sends = |at: u64| check.sends(start + ms(at), at / acknowledged_every, &timeouts);
        (0..32).map(|tick| if sends(tick * 50) { '|' } else { '.' }).collect()
    };
    assert_eq!(pattern(timeouts(1, 1), u64::MAX), "|||||............||||||||||||...");
    assert_eq!(pattern(timeouts(1, 1), 150), "|".repeat(32), "before the round trip is measured");
    assert_eq!(pattern(timeouts(400, 1), 400), "|".repeat(32));
    assert_eq!(pattern(timeouts(1, 500), 500), "|".repeat(32));
}

#[test]
fn a_slow_peer_counts_only_if_a_failover_may_need_it() {
    let (near, far) = (latency(1, 2), latency(150, 500));
    assert_eq!(Latency::of_quorum(3, &[far, near], ms(0)), far);
    assert_eq!(Latency::of_quorum(5, &[far, near, near, near], ms(0)), near);
    assert_eq!(Latency::of_quorum(5, &[far, near], ms(0)), far);
    assert_eq!(Latency::of_quorum(1, &[], ms(7)), latency(0, 7));
}

/// A follower of master 9, among the voters 1, 2 and 9.
struct Follower {
    timer: ElectionTimer,
    heard: Instant,
}

impl Follower {
    fn after_heartbeats(count: usize) -> Self {
        let heard = Instant::now();
        let mut follower = Self { timer: following(heard), heard };
        follower.hear(1, count, 50);
        follower
    }

    fn hear(&mut self, term: u64, count: usize, gap_ms: u64) {
        let leader = Vote::new_committed(term, 9);
        for _ in 0..count {
            self.heard += ms(gap_ms);
            self.timer.regularity.note_message(self.heard, leader, ms(50));
            self.timer.observe(self.heard, Some(leader), Some(self.heard));
        }
    }

    fn early_wait(&self, timeouts: &Timeouts, id: u64) -> Option<Duration> {
        self.timer.early_deadline(timeouts, MasterId(id), &[1, 2, 9].map(MasterId)).map(|due| due - self.heard)
    }

    fn is_early(&self) -> bool {
        self.early_wait(&timeouts(1, 1), 1).is_some()
    }
}

#[test]
fn after_regular_heartbeats_voters_campaign_early_in_turn_and_once() {
    let (mut follower, timeouts) = (Follower::after_heartbeats(200), timeouts(1, 1));
    assert_eq!([1, 2, 3].map(|id| follower.early_wait(&timeouts, id)), [Some(ms(200)), Some(ms(225)), None]);
    assert_eq!([149, 150].map(|at| follower.timer.is_leased(follower.heard + ms(at), &timeouts)), [true, false]);
    follower.timer.yield_to_candidate(follower.heard + ms(224), &timeouts);
    assert_eq!(follower.early_wait(&timeouts, 2), Some(ms(230)));
    follower.timer.campaigned(follower.heard + ms(230));
    assert!(!follower.is_early());
}

#[test]
fn delays_and_new_leaders_rule_out_early_elections_for_a_bounded_time() {
    for (term, delays, heartbeats) in [(1, 1, 200), (1, 100, 1200), (2, 1, 20)] {
        let mut follower = Follower::after_heartbeats(200);
        follower.hear(term, delays, 101);
        follower.hear(term, heartbeats - 1, 50);
        assert!(!follower.is_early(), "{delays} delays in term {term}");
        assert!(follower.timer.is_leased(follower.heard + ms(299), &timeouts(1, 1)));
        follower.hear(term, 1, 50);
        assert!(follower.is_early(), "{delays} delays in term {term}");
    }
}

#[test]
fn a_follower_that_just_started_or_stalled_does_not_campaign_early() {
    assert!(!Follower::after_heartbeats(199).is_early());
    let mut follower = Follower::after_heartbeats(200);
    follower.timer.regularity.note_event(follower.heard + ms(300), follower.heard + ms(150), ms(50));
    assert!(!follower.is_early());
}

#[test]
fn tuned_timings_slow_disks_and_long_round_trips_rule_out_early_elections() {
    let follower = Follower::after_heartbeats(200);
    let tuned = Timeouts::new(&Timings { election_max: ms(1000), ..Timings::default() }, latency(1, 1));
    assert!(follower.timer.is_leased(follower.heard + ms(999), &tuned));
    for timeouts in [tuned, timeouts(1, 500), timeouts(150, 1)] {
        assert_eq!(follower.early_wait(&timeouts, 1), None, "{timeouts:?}");
    }
}

/// The timeouts of one of three voters, by which of its two links have had delays.
fn with_delays(links: [bool; 2]) -> Timeouts {
    let peers = links.map(|delayed| Latency { delayed, ..latency(1, 1) });
    Timeouts::new(&Timings::default(), Latency::of_quorum(3, &peers, ms(1)))
}

#[test]
fn only_repeated_short_delays_with_loss_on_all_links_lengthen_the_lease() {
    for (delays, gap, links, lease) in [
        (5, 250, [true, true], 1500),
        (4, 250, [true, true], 300),
        // Only the leader's link is bad.
        (5, 250, [true, false], 300),
        // A leader without a quorum pauses its heartbeats.
        (5, 650, [true, true], 300),
    ] {
        let (mut follower, timeouts) = (Follower::after_heartbeats(200), with_delays(links));
        follower.hear(1, delays, gap);
        let (timer, end) = (&follower.timer, follower.heard + ms(lease));
        let is_leased = [follower.heard + ms(lease - 1), end].map(|at| timer.is_leased(at, &timeouts));
        assert_eq!(is_leased, [true, false], "{delays} gaps of {gap} ms, {links:?}");
        assert_eq!(timer.deadline(&timeouts, false, 0.0), end + ms(150));
    }
}

#[test]
fn the_longer_lease_ends_with_the_loss_or_with_the_leader() {
    for (term, heartbeats, lease) in [(1, 179, 1500), (1, 180, 300), (2, 1, 300)] {
        let mut follower = Follower::after_heartbeats(200);
        follower.hear(1, 5, 250);
        follower.hear(term, heartbeats, 50);
        assert_eq!(follower.timer.full_lease(&with_delays([true, true])), ms(lease), "{heartbeats} in term {term}");
    }
}

#[test]
fn masters_that_are_short_of_cpu_time_wait_out_a_pause() {
    let (follower, timeouts) = (Follower::after_heartbeats(200), timeouts(1, 1).starved());
    assert_eq!(follower.early_wait(&timeouts, 1), None);
    assert!(follower.timer.is_leased(follower.heard + ms(2999), &timeouts));
    assert_eq!(follower.timer.deadline(&timeouts, false, 0.0), follower.heard + ms(3150));
    assert_eq!(timeouts.leader_lease(), ms(3000));
}
