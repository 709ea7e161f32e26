//! Scenarios of the lease, and random histories against a model of the masters' record.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const LENGTH: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(5);
const WAIT: Option<Duration> = Some(Duration::from_secs(35));

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn recorded(granted: bool, revoked: &[&str]) -> Response {
    Response::Recorded { granted, revoked: revoked.iter().copied().map(str::to_owned).collect() }
}

impl Lease {
    fn assign(&mut self, uid: &str, intent: Intent) {
        self.track(uid, "ns", "pod", intent);
    }

    /// A request that gets its response at once.
    fn exchange(&mut self, second: u64, response: &Response) {
        self.tick(at(second));
        let generation = self.request().expect("a request").generation;
        self.respond(generation, at(second), response, at(second));
    }

    fn renew(&mut self, second: u64) {
        self.exchange(second, &recorded(true, &[]));
    }

    fn asks(&self) -> Option<(Vec<&str>, Option<Duration>)> {
        self.request().map(|terms| (terms.pods.iter().map(String::as_str).collect(), terms.wait))
    }

    /// From a disarmed watchdog to a grant with a wait.
    fn arm(&mut self, second: u64) {
        self.watchdog_is(Status::Disarmed, at(second));
        self.renew(second);
        self.watchdog_is(Status::Armed(TIMEOUT), at(second));
        self.renew(second);
    }

    /// Ends the lease of [`running`], and stops its Pod.
    fn lose(&mut self) {
        self.tick(at(20));
        assert_eq!(self.release("a"), Some(Release::Force));
        self.released("a", Release::Force);
        self.tick(at(21));
    }

    fn restart(&self, length: Duration) -> Self {
        let state = serde_json::from_str(&serde_json::to_string(self.state()).unwrap()).unwrap();
        Self::restore(length, state, length == self.length)
    }
}

/// Pod `a` is assigned.
fn assigned() -> Lease {
    let mut lease = Lease::new(LENGTH, 100, false);
    lease.assign("a", Intent::Cover);
    lease.watchdog_is(Status::Disarmed, at(0));
    lease
}

/// Pod `a` may run until second 20.
fn running() -> Lease {
    let mut lease = assigned();
    lease.arm(0);
    lease
}

#[test]
fn a_node_without_such_pods_asks_for_nothing() {
    let mut lease = Lease::new(LENGTH, 100, false);
    lease.assign("a", Intent::OptOut);
    lease.assign("b", Intent::End);
    lease.watchdog_is(Status::Disarmed, at(0));
    assert_eq!((lease.asks(), lease.gate("a", at(0)), lease.is_dormant()), (None, None, true));
    lease.doubt_record();
    assert_eq!(lease.asks(), Some((vec![], None)));
    lease.renew(1);
    assert!(lease.is_dormant());
}

#[test]
fn the_wait_follows_the_watchdog_and_the_start_follows_the_wait() {
    let mut lease = assigned();
    assert_eq!((lease.asks(), lease.command()), (Some((vec!["a"], None)), Some(Command::Disarm)));
    lease.renew(1);
    lease.watchdog_is(Status::Pending, at(1));
    assert_eq!((lease.asks(), lease.command()), (Some((vec!["a"], None)), Some(Command::PingUntil(at(26)))));
    lease.watchdog_is(Status::Armed(TIMEOUT), at(2));
    assert_eq!((lease.asks(), lease.gate("a", at(2))), (Some((vec!["a"], WAIT)), Some(Gate::Waiting)));
    lease.renew(3);
    assert_eq!((lease.gate("a", at(22)), lease.gate("a", at(23))), (Some(Gate::Open), Some(Gate::Waiting)));
}

#[test]
fn the_lease_counts_from_the_request_and_only_a_grant_extends_it() {
    let mut lease = running();
    let generation = lease.request().unwrap().generation;
    lease.respond(generation, at(2), &recorded(true, &[]), at(9));
    lease.respond(generation, at(1), &recorded(true, &[]), at(10));
    lease.respond(generation - 1, at(11), &recorded(true, &[]), at(11));
    lease.exchange(12, &recorded(false, &[]));
    lease.exchange(13, &Response::Stale(5000));
    assert_eq!(lease.command(), Some(Command::PingUntil(at(27))));
    assert!(lease.request().unwrap().generation > 5000);
}

#[test]
fn a_late_grant_revives_nothing_and_the_watchdog_waits_for_the_stop() {
    let mut lease = running();
    let generation = lease.request().unwrap().generation;
    lease.respond(generation, at(19), &recorded(true, &[]), at(20));
    lease.tick(at(60));
    assert_eq!((lease.gate("a", at(20)), lease.command()), (Some(Gate::Lost), Some(Command::PingUntil(at(25)))));
    lease.released("a", Release::Await);
    lease.tick(at(61));
    assert_eq!((lease.asks(), lease.release("a")), (None, Some(Release::Force)));
}

#[test]
fn after_a_stop_the_terms_stay_and_a_grant_starts_the_pod_again() {
    let mut lease = running();
    let terms = lease.request().cloned();
    lease.lose();
    assert_eq!((lease.command(), lease.request()), (Some(Command::Disarm), terms.as_ref()));
    lease.renew(30);
    assert_eq!((lease.command(), lease.gate("a", at(30))), (Some(Command::Disarm), Some(Gate::Lost)));
    lease.arm(31);
    assert_eq!((lease.gate("a", at(31)), lease.request()), (Some(Gate::Open), terms.as_ref()));
    assert_eq!(lease.pods()["a"].stops, 1);
}

#[test]
fn a_running_pod_that_opts_in_is_not_stopped_before_a_renewal_has_succeeded() {
    let mut lease = running();
    lease.assign("b", Intent::Cover);
    lease.exchange(5, &recorded(false, &[]));
    lease.lose();
    assert_eq!((lease.release("b"), lease.asks()), (None, Some((vec!["a"], WAIT))));
    lease.arm(30);
    assert_eq!((lease.gate("b", at(30)), lease.asks()), (Some(Gate::Open), Some((vec!["a", "b"], WAIT))));
}

#[test]
fn an_opt_out_counts_once_it_is_confirmed() {
    let opting_out = || {
        let mut lease = running();
        lease.assign("a", Intent::OptOut);
        lease.renew(0);
        assert_eq!((lease.asks(), lease.gate("a", at(1))), (Some((vec![], None)), Some(Gate::Waiting)));
        lease
    };
    let mut confirmed = opting_out();
    confirmed.renew(1);
    confirmed.watchdog_is(Status::Disarmed, at(99));
    assert!(confirmed.is_dormant());

    let mut fenced = opting_out();
    fenced.lose();
    fenced.exchange(60, &recorded(true, &["a"]));
    fenced.tick(at(61));
    assert_eq!(fenced.gate("a", at(61)), Some(Gate::Lost));
}

/// Keeps out a Pod that stays pending under old masters although its annotation was removed.
#[test]
fn a_pod_that_was_never_exposed_opts_out_at_once() {
    let mut lease = assigned();
    lease.assign("a", Intent::OptOut);
    assert_eq!(lease.gate("a", at(0)), Some(Gate::Open));
}

#[test]
fn a_finished_pod_leaves_the_terms_only_when_it_is_released() {
    for (revoked, how) in [(vec![], Release::Await), (vec!["a"], Release::Force)] {
        let mut lease = running();
        lease.assign("a", if revoked.is_empty() { Intent::End } else { Intent::Cover });
        lease.exchange(1, &recorded(true, &revoked));
        assert_eq!((lease.release("a"), lease.asks()), (Some(how), Some((vec!["a"], WAIT))));
        lease.released("a", how);
        lease.renew(2);
        lease.renew(3);
        lease.tick(at(4));
        assert_eq!((lease.asks(), lease.command()), (None, Some(Command::Disarm)));
        assert_eq!(lease.gate("a", at(4)), (how == Release::Force).then_some(Gate::Lost));
    }
}

#[test]
fn without_a_watchdog_one_grant_lasts_for_the_boot() {
    let mut lease = assigned();
    lease.renew(0);
    lease.watchdog_failed(at(0));
    assert_eq!(lease.gate("a", at(0)), Some(Gate::Waiting));
    lease.renew(1);
    let mut lease = lease.restart(LENGTH);
    lease.tick(at(9999));
    assert_eq!((lease.gate("a", at(9999)), lease.release("a")), (Some(Gate::Open), None));
    assert_eq!(lease.asks(), Some((vec!["a"], None)));
}

#[test]
fn a_stopped_pod_starts_without_a_watchdog_only_once_the_wait_is_withdrawn() {
    let mut lease = running();
    lease.lose();
    lease.watchdog_is(Status::Disarmed, at(30));
    lease.renew(30);
    lease.watchdog_failed(at(30));
    lease.renew(31);
    assert_eq!((lease.gate("a", at(31)), lease.asks()), (Some(Gate::Lost), Some((vec!["a"], None))));
    lease.renew(32);
    assert_eq!(lease.gate("a", at(32)), Some(Gate::Open));
}

#[test]
fn a_planned_stop_disarms_after_a_confirmation_and_the_next_agent_needs_no_quorum() {
    let mut lease = running();
    lease.leave();
    lease.tick(at(1));
    assert_eq!((lease.asks(), lease.command()), (Some((vec!["a"], None)), Some(Command::PingUntil(at(25)))));
    lease.exchange(2, &recorded(false, &[]));
    assert!(!lease.has_left());
    lease.watchdog_is(Status::Disarmed, at(2));
    assert!(lease.has_left());

    let mut next = lease.restart(LENGTH);
    next.tick(at(500));
    assert_eq!((next.gate("a", at(500)), next.asks()), (Some(Gate::Open), Some((vec!["a"], None))));
    next.arm(501);
    assert_eq!((next.pods()["a"].stops, next.asks()), (0, Some((vec!["a"], WAIT))));
}

#[test]
fn a_planned_stop_without_a_master_stops_the_pods_first() {
    let mut lease = running();
    lease.leave();
    lease.tick(at(19));
    assert!(!lease.has_left() && lease.release("a").is_none());
    lease.lose();
    lease.watchdog_is(Status::Disarmed, at(21));
    assert!(lease.has_left());
}

#[test]
fn a_crash_keeps_the_deadline_and_new_options_never_extend_it() {
    let mut same = running().restart(LENGTH);
    assert_eq!(same.asks(), Some((vec!["a"], WAIT)));
    same.lose();

    let mut longer = running().restart(at(600));
    assert_eq!((longer.asks(), longer.command()), (Some((vec!["a"], None)), Some(Command::PingUntil(at(25)))));
    longer.renew(3);
    longer.arm(4);
    assert_eq!((longer.pods()["a"].stops, longer.asks()), (0, Some((vec!["a"], Some(at(615))))));
}

#[test]
fn a_watchdog_that_is_found_without_a_state_is_disarmed_only_after_a_confirmation() {
    let mut lease = Lease::new(LENGTH, 100, true);
    lease.assign("a", Intent::Cover);
    lease.tick(at(1));
    assert_eq!(lease.command(), None);
    lease.renew(2);
    assert_eq!(lease.command(), Some(Command::Disarm));
}

#[test]
fn a_slow_arming_waits_for_a_fresh_grant() {
    let mut lease = assigned();
    lease.renew(0);
    lease.watchdog_is(Status::Armed(TIMEOUT), at(15));
    assert_eq!(lease.asks(), Some((vec!["a"], None)));
    lease.tick(at(20));
    assert_eq!((lease.command(), lease.release("a")), (Some(Command::Disarm), None));
}

#[test]
fn a_slow_write_of_new_terms_stops_no_pod_and_starts_none() {
    let mut lease = running();
    assert_eq!(lease.interim_request(), None);
    lease.assign("b", Intent::Cover);
    lease.renew(1);
    let generation = lease.interim_request().unwrap().generation;
    lease.respond_interim(generation, at(15), &recorded(true, &[]), at(16));
    lease.respond_interim(generation, at(17), &recorded(false, &[]), at(17));
    lease.respond_interim(generation, at(18), &Response::Stale(generation + 1), at(18));
    assert_eq!(lease.command(), Some(Command::PingUntil(at(40))));
    assert_eq!(["a", "b"].map(|uid| lease.gate(uid, at(30))), [Some(Gate::Open), Some(Gate::Waiting)]);
    lease.respond_interim(generation, at(30), &recorded(true, &["a"]), at(30));
    assert_eq!(lease.release("a"), Some(Release::Force));
    lease.watchdog_failed(at(31));
    assert_eq!(lease.interim_request(), None);
}

/// A node, its watchdog and the masters' record, with messages that are lost, delayed and reordered.
struct World {
    lease: Lease,
    now: Duration,
    /// When the watchdog resets the machine at the latest.
    reset_at: Option<Duration>,
    running: BTreeSet<String>,
    record: Terms,
    suspended_since: Option<Duration>,
    requests: Vec<(Terms, Duration)>,
    responses: Vec<(u64, Duration, Response)>,
}

impl World {
    fn step(&mut self, random: &mut StdRng) {
        let uid = ["a", "b", "c"][random.random_range(0..3_usize)];
        self.lease.tick(self.now);
        match random.random_range(0..40_u8) {
            0 => self.lease.assign(uid, Intent::Cover),
            1 => {
                self.lease.assign(uid, [Intent::Cover, Intent::OptOut, Intent::End][random.random_range(0..3_usize)]);
            }
            2 => self.suspended_since = self.suspended_since.or(Some(self.now)),
            3 if random.random_bool(0.3) => self.lease = self.lease.restart(at(10 * random.random_range(1..4_u64))),
            4 if random.random_bool(0.1) => self.lease.leave(),
            5 if random.random_bool(0.1) => self.lease.watchdog_failed(self.now),
            6 if random.random_bool(0.2) => self.now += at(random.random_range(0..30_u64)),
            7..=9 => self.now += Duration::from_millis(random.random_range(0..1500_u64)),
            10..=13 => {
                let due = self.lease.request().into_iter().chain(self.lease.interim_request());
                self.requests.extend(due.map(|terms| (terms.clone(), self.now)));
            }
            14..=20 if !self.requests.is_empty() => {
                let (terms, sent) = self.requests.swap_remove(random.random_range(0..self.requests.len()));
                let response = self.serve(&terms, random.random_bool(0.7));
                self.responses.push((terms.generation, sent, response));
            }
            21..=27 if !self.responses.is_empty() => {
                let index = random.random_range(0..self.responses.len());
                let (generation, sent, response) = self.responses.swap_remove(index);
                if random.random_bool(0.9) {
                    self.lease.respond_interim(generation, sent, &response, self.now);
                    self.lease.respond(generation, sent, &response, self.now);
                }
            }
            28..=33 => {
                let (status, reset_at) = match self.lease.command() {
                    Some(Command::PingUntil(deadline)) => (Status::Armed(TIMEOUT), Some(deadline + TIMEOUT * 2)),
                    _ => (Status::Disarmed, None),
                };
                self.reset_at = reset_at;
                self.lease.watchdog_is(status, self.now);
            }
            34..=36 if self.lease.gate(uid, self.now) == Some(Gate::Open) => {
                self.running.insert(uid.to_owned());
            }
            37..=39 => {
                if let Some(how) = self.lease.release(uid) {
                    self.running.remove(uid);
                    self.lease.released(uid, how);
                }
            }
            _ => {}
        }
        if self.reset_at.is_some_and(|reset_at| self.now >= reset_at) {
            self.lease = Lease::new(LENGTH, self.lease.state.terms.generation, false);
            self.reset_at = None;
            self.running.clear();
            self.responses.clear();
        }
    }

    fn serve(&mut self, terms: &Terms, is_ready: bool) -> Response {
        if terms.generation <= self.record.generation && *terms != self.record {
            return Response::Stale(self.record.generation);
        }
        self.record = terms.clone();
        self.suspended_since = self.suspended_since.filter(|_| !is_ready);
        recorded(self.suspended_since.is_none(), &[])
    }
}

#[test]
fn no_pod_runs_when_the_leader_may_release_it() {
    let mut checked = 0;
    for seed in 0..100 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World {
            lease: Lease::new(LENGTH, 0, false),
            now: Duration::ZERO,
            reset_at: None,
            running: BTreeSet::new(),
            record: Terms::default(),
            suspended_since: None,
            requests: Vec::new(),
            responses: Vec::new(),
        };
        for step in 0..2000 {
            world.step(&mut random);
            let Some(wait) = world.record.wait.filter(|_| !world.running.is_disjoint(&world.record.pods)) else {
                continue;
            };
            // The node may hang from now on, and the leader may suspend the lease now.
            let release_at = world.suspended_since.unwrap_or(world.now) + wait;
            assert!(world.reset_at.is_some_and(|reset_at| reset_at <= release_at), "seed {seed}, step {step}");
            checked += 1;
        }
    }
    assert!(checked > 0);
}
