//! The protocol under a seed: the real decisions, a model node that stops as late as it may,
//! masters that lag and restart, and a network that delays, loses and reorders.

use std::time::Duration;

use super::tests::{facts, terms};
use super::*;

const SEEDS: u64 = 200;
const RUN_MS: u64 = 300_000;
const TICK_MS: u64 = 250;
const RENEWAL_MS: u64 = 2_000;
const LEASE_MS: u64 = 20_000;
const WAIT_MS: u64 = 35_000;
/// The wait on a node whose clock is 2 % slow.
const STOP_MS: u64 = WAIT_MS + WAIT_MS / 50;
const LATE_MS: u64 = 3_000;
const NODE_GRACE_MS: u64 = 10_000;

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }
}

#[derive(Clone)]
struct Request {
    sent_at: u64,
    generation: u64,
    terms: Terms,
}

enum Message {
    Request(Request),
    /// A write that is conditional on `revision`, and the response that follows its commit.
    Write {
        revision: u64,
        lease: Box<Lease>,
        response: Option<Box<(Request, Renewal)>>,
    },
    Response(Box<(Request, Renewal)>),
}

#[derive(Default)]
struct Agent {
    generation: u64,
    /// In a planned stop it asks for a lease without a wait.
    is_stopping: bool,
    /// It obeys the wait until a master confirms terms without one.
    is_armed: bool,
    granted_at: u64,
    is_running: bool,
}

impl Agent {
    fn receive(&mut self, request: &Request, renewal: &Renewal, now: u64) {
        if request.generation != self.generation || renewal.outcome == Outcome::Stale {
            return;
        }
        self.is_armed = !self.is_stopping;
        if !renewal.revoked.is_empty() {
            self.is_running = false;
        } else if renewal.outcome == Outcome::Granted {
            self.granted_at = self.granted_at.max(request.sent_at);
            self.is_running |= now < self.granted_at + LEASE_MS;
        }
    }
}

/// A master's view, which may lag, and since when it has had it.
#[derive(Default)]
struct Master {
    revision: u64,
    lease: Option<Lease>,
    since: u64,
}

struct Cluster {
    random: Random,
    now: u64,
    revision: u64,
    lease: Option<Lease>,
    masters: [Master; 3],
    leader: usize,
    agent: Agent,
    heard_at: u64,
    loses_requests: bool,
    loses_responses: bool,
    in_flight: Vec<(u64, Message)>,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        Self {
            random: Random(seed),
            now: 0,
            revision: 0,
            lease: None,
            masters: Default::default(),
            leader: 0,
            agent: Agent { generation: 1, is_armed: true, ..Agent::default() },
            heard_at: 0,
            loses_requests: false,
            loses_responses: false,
            in_flight: Vec::new(),
        }
    }

    fn facts(&self) -> Facts {
        facts(self.now - self.heard_at <= NODE_GRACE_MS)
    }

    fn send(&mut self, message: Message) {
        let longest = if self.random.one_in(10) { 60_000 } else { 500 };
        let due = self.now + self.random.below(longest);
        self.in_flight.push((due, message));
    }

    fn inject_faults(&mut self) {
        if self.random.one_in(120) {
            self.loses_requests = self.random.one_in(2);
            self.loses_responses = self.random.one_in(3);
        }
        if self.random.one_in(60) {
            self.leader = self.random.below(3) as usize;
        }
        if self.random.one_in(200) {
            let restarted = self.random.below(3) as usize;
            self.masters[restarted] = Master::default();
        }
        if self.random.one_in(if self.agent.is_stopping { 60 } else { 240 }) {
            self.agent.is_stopping = !self.agent.is_stopping;
            self.agent.generation += 1;
            self.agent.is_armed = true;
        }
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Request(request) => {
                let renewal = renew(self.lease.as_ref(), request.generation, &request.terms, &self.facts()).unwrap();
                let write = renewal.write.clone().map(Box::new);
                let (revision, response) = (self.revision, Box::new((request, renewal)));
                self.send(match write {
                    Some(lease) => Message::Write { revision, lease, response: Some(response) },
                    None => Message::Response(response),
                });
            }
            Message::Write { revision, lease, response } if revision == self.revision => {
                self.revision += 1;
                self.lease = Some(*lease);
                if let Some(response) = response {
                    self.send(Message::Response(response));
                }
            }
            Message::Response(response) if !self.loses_responses => {
                self.agent.receive(&response.0, &response.1, self.now);
            }
            Message::Write { .. } | Message::Response(_) => {}
        }
    }

    fn run_agent(&mut self) {
        if self.agent.is_armed && self.now >= self.agent.granted_at + STOP_MS {
            self.agent.is_running = false;
        }
        if self.loses_requests {
            return;
        }
        self.heard_at = self.now;
        if self.now.is_multiple_of(RENEWAL_MS) {
            let terms = terms(&["db"], (!self.agent.is_stopping).then_some(WAIT_MS));
            self.send(Message::Request(Request { sent_at: self.now, generation: self.agent.generation, terms }));
        }
    }

    fn run_masters(&mut self, early_ms: u64) {
        for master in &mut self.masters {
            if master.revision != self.revision && self.random.one_in(2) {
                *master = Master { revision: self.revision, lease: self.lease.clone(), since: self.now };
            }
        }
        let leader = &self.masters[self.leader];
        let observed = Observations {
            is_late: self.now - self.heard_at > LATE_MS,
            suspended_for: Duration::from_millis(self.now - leader.since + early_ms),
            is_powered_off: false,
            has_ready_node: true,
        };
        let revision = leader.revision;
        let step = leader.lease.as_ref().and_then(|lease| next_step(lease, &self.facts(), &observed));
        if let Some(Step::Suspend(lease) | Step::Release(lease)) = step {
            self.send(Message::Write { revision, lease: Box::new(lease), response: None });
        }
    }

    /// Whether the Pod was released, or the time at which it ran beside its replacement.
    /// Leaders release `early_ms` too soon.
    fn run(mut self, early_ms: u64) -> Result<bool, u64> {
        let mut is_replaced = false;
        while self.now < RUN_MS {
            self.now += TICK_MS;
            self.inject_faults();
            let (due, later): (Vec<_>, Vec<_>) =
                std::mem::take(&mut self.in_flight).into_iter().partition(|(due, _)| *due <= self.now);
            self.in_flight = later;
            for (_, message) in due {
                self.deliver(message);
            }
            self.run_agent();
            self.run_masters(early_ms);
            is_replaced |= self.lease.as_ref().is_some_and(|lease| !lease.fenced.is_empty());
            if is_replaced && self.agent.is_running {
                return Err(self.now);
            }
        }
        Ok(is_replaced)
    }
}

#[test]
fn a_released_pod_never_runs_beside_its_replacement() {
    let mut releases = 0;
    for seed in 0..SEEDS {
        let is_replaced = Cluster::new(seed).run(0).unwrap_or_else(|at| panic!("seed {seed}: two writers at {at} ms"));
        releases += u64::from(is_replaced);
    }
    assert!(releases >= SEEDS / 20, "only {releases} runs had a release");
}

#[test]
fn an_early_release_is_caught() {
    assert!((0..SEEDS).any(|seed| Cluster::new(seed).run(WAIT_MS / 2).is_err()));
}
