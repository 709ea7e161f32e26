//! The fencing lease as a state machine. Pure: every time is a time since boot, given by the caller.
//!
//! A Pod is *exposed* from when terms with a wait name it until a master confirms terms
//! that do not. Only then can the leader release it by time. The machine keeps one invariant:
//!
//! > An exposed Pod can be running only while the watchdog is armed, and the
//! > watchdog's deadline derives from the send time of a granted request.
//!
//! ```text
//!        grant             armed            end of the lease
//! Idle ────────► Arming ────────► Timed ────────────────────► Stopping
//!  ▲ ▲              │ failure       │ terms without a wait        │ all exposed
//!  │ └──────────────┴───────────────┘ are confirmed               │ Pods are released
//!  └──────────────────────────────────────────────────────────────┘
//! ```
//!
//! After a stop the terms keep their wait, so that the Pods can still fail over.
//!
//! New terms need a write, which on slow disks outlasts the lease. Meanwhile the confirmed terms are renewed too.
//! Their grant proves as much as any: the record was not suspended when the request was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::watchdog::{Command, Status};

/// From the end of the lease to the watchdog's deadline.
const STOP_TIME: Duration = Duration::from_secs(5);
/// How long the node does without a watchdog that could not be armed.
const REARM_AFTER: Duration = Duration::from_secs(30);
/// A jump over the record's generation also clears those that an earlier boot may have in flight.
const GENERATION_JUMP: u64 = 1000;

/// What a Pod's assignment asks of the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// It runs under the lease.
    Cover,
    /// It runs without one.
    OptOut,
    /// The cluster knows that it has ended, or it is no longer assigned.
    End,
}

/// Whether a Pod may mount volumes and start containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    Open,
    /// Not yet. What runs of it goes on.
    Waiting,
    /// No: it has been stopped, or is being stopped.
    Lost,
}

/// What must happen before a Pod counts as released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// Kill it.
    Force,
    /// Wait until its worker has stopped it.
    Await,
}

/// A master's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The terms are recorded.
    Recorded { granted: bool, revoked: Vec<String> },
    /// The record has this generation, and was not changed.
    Stale(u64),
}

/// A Pod that the lease concerns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    pub namespace: String,
    pub name: String,
    pub intent: Intent,
    /// It may have containers, mounts or unwritten data.
    pub active: bool,
    /// The masters say that it must not run. That is final.
    pub revoked: bool,
    /// How often it has lost the right to run.
    pub stops: u32,
    /// The device numbers of its network file systems, which must be flushed.
    pub file_systems: BTreeSet<String>,
    gate: Admission,
    exposed: bool,
}

/// A Pod's [`Gate`], as far as it does not depend on the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Admission {
    Waiting,
    Granted,
    Lost,
}

impl Pod {
    fn is_finished(&self) -> bool {
        self.revoked || self.intent == Intent::End
    }

    fn stop(&mut self) {
        if self.gate != Admission::Lost {
            self.gate = Admission::Lost;
            self.stops = self.stops.wrapping_add(1);
        }
    }
}

/// All but `Idle` hold the end of the lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    #[default]
    Idle,
    Arming(Duration),
    Timed(Duration),
    Stopping(Duration),
}

/// What the node asks the masters to record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    pub generation: u64,
    /// UIDs.
    pub pods: BTreeSet<String>,
    pub wait: Option<Duration>,
}

/// What outlives the agent, but no reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    terms: Terms,
    unconfirmed: bool,
    phase: Phase,
    /// By UID.
    pods: BTreeMap<String, Pod>,
}

/// See the module.
#[derive(Debug)]
pub struct Lease {
    state: State,
    /// The last terms that a master confirmed to this process.
    confirmed: Option<Terms>,
    length: Duration,
    /// The watchdog was found armed without a state, so nothing is known to allow disarming it.
    blind: bool,
    disarmed: bool,
    rearm_at: Duration,
    leaving: bool,
    hurry: bool,
}

impl Lease {
    /// The lease of an agent that found no state. Its generations will be above `generation`.
    pub fn new(length: Duration, generation: u64, found_armed: bool) -> Self {
        let state = State { terms: Terms { generation, ..Terms::default() }, ..State::default() };
        let rearm_at = Duration::ZERO;
        Self {
            state,
            confirmed: None,
            length,
            blind: found_armed,
            disarmed: false,
            rearm_at,
            leaving: false,
            hurry: false,
        }
    }

    /// Continues an earlier agent's lease. Unless this one `keeps_terms`, its wait is withdrawn, and
    /// new options apply only after that.
    pub fn restore(length: Duration, mut state: State, keeps_terms: bool) -> Self {
        // A grant may have let Pods start after the state was saved.
        if state.terms.wait.is_none() || matches!(state.phase, Phase::Timed(_)) {
            for (uid, pod) in &mut state.pods {
                pod.active |= state.terms.pods.contains(uid);
            }
        }
        let mut lease = Self { state, ..Self::new(length, 0, false) };
        if !keeps_terms {
            lease.give_up_watchdog();
        }
        lease
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn pods(&self) -> &BTreeMap<String, Pod> {
        &self.state.pods
    }

    /// Takes in a Pod's assignment.
    pub fn track(&mut self, uid: &str, namespace: &str, name: &str, intent: Intent) {
        if let Some(pod) = self.state.pods.get_mut(uid) {
            self.hurry |= pod.intent != intent;
            pod.active |= pod.intent == Intent::OptOut && intent == Intent::Cover;
            pod.intent = intent;
        } else if intent == Intent::Cover {
            let pod = Pod {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                intent,
                // It may be running already.
                active: true,
                revoked: false,
                stops: 0,
                file_systems: BTreeSet::new(),
                gate: Admission::Waiting,
                exposed: false,
            };
            self.state.pods.insert(uid.to_owned(), pod);
            self.hurry = true;
        }
    }

    /// These Pods are no longer assigned.
    pub fn unassign(&mut self, is_gone: impl Fn(&str) -> bool) {
        for (uid, pod) in &mut self.state.pods {
            if is_gone(uid) {
                pod.intent = Intent::End;
            }
        }
    }

    /// The masters may hold terms of an earlier boot, so even empty ones must be sent.
    pub fn doubt_record(&mut self) {
        if self.state.pods.is_empty() && !self.state.unconfirmed {
            self.state.terms.generation += 1;
            self.state.unconfirmed = true;
        }
    }

    pub fn set_file_systems(&mut self, uid: &str, devices: BTreeSet<String>) {
        if let Some(pod) = self.state.pods.get_mut(uid) {
            pod.file_systems = devices;
        }
    }

    /// The agent is told to stop.
    pub fn leave(&mut self) {
        self.leaving = true;
    }

    /// Whether the agent was told to stop, and now may.
    pub fn has_left(&self) -> bool {
        self.leaving && self.state.phase == Phase::Idle && self.disarmed
    }

    /// Whether there is nothing to do until a Pod opts in.
    pub fn is_dormant(&self) -> bool {
        self.state.pods.is_empty() && !self.state.unconfirmed && self.state.phase == Phase::Idle && self.disarmed
    }

    /// Follows the passing of time and the changes of assignments.
    pub fn tick(&mut self, now: Duration) {
        if self.leaving {
            self.give_up_watchdog();
        }
        match self.state.phase {
            Phase::Arming(end) if now >= end => self.state.phase = Phase::Idle,
            Phase::Timed(end) if now >= end => self.expire(end),
            _ => {}
        }
        let has_stopped = !self.state.pods.values().any(|pod| pod.exposed && pod.active);
        if matches!(self.state.phase, Phase::Stopping(_)) && has_stopped {
            self.state.phase = Phase::Idle;
        }
        if matches!(self.state.phase, Phase::Idle | Phase::Arming(_)) && self.state.terms.wait.is_none() {
            self.propose(self.wanted_pods(true, false), None);
        }
        let listed = &self.state.terms.pods;
        self.state.pods.retain(|uid, pod| {
            let is_wanted = pod.intent == Intent::Cover || (pod.intent == Intent::OptOut && pod.revoked);
            is_wanted || pod.exposed || listed.contains(uid)
        });
    }

    fn expire(&mut self, end: Duration) {
        self.state.phase = Phase::Stopping(end);
        // A Pod whose opt-out is unconfirmed returns to the terms, or the node would never learn that it was fenced.
        let mut pods = self.state.terms.pods.clone();
        for (uid, pod) in self.state.pods.iter_mut().filter(|(_, pod)| pod.exposed) {
            pod.stop();
            pods.insert(uid.clone());
        }
        self.propose(pods, self.state.terms.wait);
    }

    /// Stays armed until a master confirms that the wait is withdrawn.
    fn give_up_watchdog(&mut self) {
        match self.state.phase {
            Phase::Arming(_) => self.state.phase = Phase::Idle,
            Phase::Timed(_) => self.propose(self.state.terms.pods.clone(), None),
            Phase::Idle | Phase::Stopping(_) => {}
        }
    }

    /// The Pods that the terms should name.
    fn wanted_pods(&self, may_add: bool, may_opt_out: bool) -> BTreeSet<String> {
        let is_wanted = |uid: &String, pod: &Pod| {
            let is_listed = self.state.terms.pods.contains(uid);
            if pod.is_finished() {
                is_listed && pod.active
            } else if pod.intent == Intent::OptOut {
                is_listed && pod.exposed && !may_opt_out
            } else {
                is_listed || may_add
            }
        };
        self.state.pods.iter().filter(|(uid, pod)| is_wanted(uid, pod)).map(|(uid, _)| uid.clone()).collect()
    }

    fn propose(&mut self, pods: BTreeSet<String>, wait: Option<Duration>) {
        let wait = wait.filter(|_| !pods.is_empty());
        if pods == self.state.terms.pods && wait == self.state.terms.wait {
            return;
        }
        for (uid, pod) in &mut self.state.pods {
            pod.exposed |= wait.is_some() && pods.contains(uid);
        }
        self.state.terms = Terms { generation: self.state.terms.generation.saturating_add(1), pods, wait };
        self.state.unconfirmed = true;
    }

    /// The terms to send, if any. They must have been saved first.
    pub fn request(&self) -> Option<&Terms> {
        let is_needed = self.state.unconfirmed || !self.state.terms.pods.is_empty();
        (is_needed && !matches!(self.state.phase, Phase::Stopping(_))).then_some(&self.state.terms)
    }

    /// The confirmed terms, to be renewed while newer ones are not. A wait that is being withdrawn is not extended.
    pub fn interim_request(&self) -> Option<&Terms> {
        let wait = self.state.terms.wait?;
        let is_needed = self.state.unconfirmed && matches!(self.state.phase, Phase::Timed(_));
        self.confirmed.as_ref().filter(|terms| is_needed && terms.wait.is_none_or(|confirmed| confirmed == wait))
    }

    /// As [`Self::respond`], for [`Self::interim_request`]. It can extend the lease, and starts no Pod.
    pub fn respond_interim(&mut self, generation: u64, sent: Duration, response: &Response, now: Duration) {
        self.tick(now);
        if let (Response::Recorded { granted: true, revoked }, Phase::Timed(end)) = (response, self.state.phase)
            && self.interim_request().is_some_and(|terms| terms.generation == generation)
        {
            self.state.phase = Phase::Timed(end.max(sent + self.length));
            for uid in revoked {
                if let Some(pod) = self.state.pods.get_mut(uid).filter(|pod| pod.active) {
                    pod.revoked = true;
                    pod.stop();
                }
            }
        }
    }

    /// Whether something waits for the next renewal, once.
    pub fn take_hurry(&mut self) -> bool {
        std::mem::take(&mut self.hurry)
    }

    /// Takes in the response to the request for `generation` that was `sent` at that time.
    pub fn respond(&mut self, generation: u64, sent: Duration, response: &Response, now: Duration) {
        self.tick(now);
        if self.request().is_none_or(|terms| terms.generation != generation) {
            return;
        }
        let (granted, revoked) = match response {
            Response::Recorded { granted, revoked } => (*granted, revoked),
            Response::Stale(recorded) => {
                self.state.terms.generation = generation.max(*recorded).saturating_add(GENERATION_JUMP);
                self.state.unconfirmed = true;
                return;
            }
        };
        self.confirm(revoked);
        let end = sent + self.length;
        if granted && now < end {
            self.grant(end, now);
        }
        self.propose(self.wanted_pods(false, false), self.state.terms.wait);
    }

    fn confirm(&mut self, revoked: &[String]) {
        (self.state.unconfirmed, self.blind) = (false, false);
        self.confirmed = Some(self.state.terms.clone());
        let terms = &self.state.terms;
        for (uid, pod) in &mut self.state.pods {
            let is_listed = terms.pods.contains(uid);
            pod.exposed = is_listed && terms.wait.is_some();
            if is_listed && revoked.contains(uid) {
                pod.revoked = true;
                pod.stop();
            } else if !is_listed && pod.gate == Admission::Granted {
                pod.gate = Admission::Waiting;
            }
        }
        if terms.wait.is_none() && matches!(self.state.phase, Phase::Timed(_)) {
            self.state.phase = Phase::Idle;
        }
    }

    fn grant(&mut self, end: Duration, now: Duration) {
        match self.state.phase {
            Phase::Timed(before) => {
                self.state.phase = Phase::Timed(before.max(end));
                self.admit();
                self.propose(self.wanted_pods(true, true), self.state.terms.wait);
            }
            Phase::Arming(before) => self.state.phase = Phase::Arming(before.max(end)),
            Phase::Idle if self.leaving => {}
            // Without a watchdog, Pods start only once the masters know that there is none.
            Phase::Idle if now < self.rearm_at && self.state.terms.wait.is_some() => {
                self.propose(self.state.terms.pods.clone(), None);
            }
            Phase::Idle if now < self.rearm_at => self.admit(),
            Phase::Idle => {
                let mut pods = self.state.pods.iter();
                if self.disarmed && pods.any(|(uid, pod)| self.state.terms.pods.contains(uid) && !pod.is_finished()) {
                    (self.state.phase, self.disarmed) = (Phase::Arming(end), false);
                }
            }
            Phase::Stopping(_) => {}
        }
    }

    fn admit(&mut self) {
        for (uid, pod) in &mut self.state.pods {
            if self.state.terms.pods.contains(uid) && !pod.is_finished() {
                (pod.gate, pod.active) = (Admission::Granted, true);
            }
        }
    }

    /// What the watchdog is to do; `None` to leave it as it is.
    pub fn command(&self) -> Option<Command> {
        match self.state.phase {
            Phase::Idle => (!self.blind).then_some(Command::Disarm),
            Phase::Arming(end) | Phase::Timed(end) | Phase::Stopping(end) => Some(Command::PingUntil(end + STOP_TIME)),
        }
    }

    /// Takes in how far the last [`Self::command`] has been carried out.
    pub fn watchdog_is(&mut self, status: Status, now: Duration) {
        self.tick(now);
        // The kernel pings a watchdog when its holder dies, so a hung holder that is killed gets a second timeout.
        let longest_run = self.length + STOP_TIME;
        let wait = |timeout: Duration| Some(longest_run + timeout * 2);
        match (status, self.state.phase) {
            (Status::Disarmed, Phase::Idle) => {
                self.hurry |= !self.disarmed;
                self.disarmed = true;
            }
            // A lease that is nearly over would stop Pods that have run well without one.
            (Status::Armed(timeout), Phase::Arming(end)) if now + self.length / 2 <= end => {
                self.propose(self.wanted_pods(true, true), wait(timeout));
                self.state.phase = if self.request().is_some() { Phase::Timed(end) } else { Phase::Idle };
                self.hurry = true;
            }
            (Status::Armed(timeout), Phase::Timed(_)) if self.state.terms.wait != wait(timeout) => {
                self.give_up_watchdog();
            }
            _ => {}
        }
    }

    /// The watchdog cannot be relied on.
    pub fn watchdog_failed(&mut self, now: Duration) {
        self.tick(now);
        self.hurry |= matches!(self.state.phase, Phase::Arming(_));
        self.rearm_at = now + REARM_AFTER;
        self.give_up_watchdog();
    }

    /// `None` for a Pod that the lease does not concern.
    pub fn gate(&self, uid: &str, now: Duration) -> Option<Gate> {
        let pod = self.state.pods.get(uid)?;
        let is_valid = match self.state.phase {
            Phase::Idle | Phase::Arming(_) => true,
            Phase::Timed(end) => now < end && self.state.terms.wait.is_some(),
            Phase::Stopping(_) => false,
        };
        Some(match pod.gate {
            _ if pod.intent == Intent::OptOut && !pod.exposed && !pod.revoked => Gate::Open,
            Admission::Granted if is_valid && !pod.is_finished() => Gate::Open,
            Admission::Granted | Admission::Waiting => Gate::Waiting,
            Admission::Lost => Gate::Lost,
        })
    }

    /// What is to be done to release a Pod, if anything.
    pub fn release(&self, uid: &str) -> Option<Release> {
        let pod = self.state.pods.get(uid).filter(|pod| pod.active)?;
        if pod.revoked || (pod.exposed && matches!(self.state.phase, Phase::Stopping(_))) {
            Some(Release::Force)
        } else {
            (pod.intent == Intent::End).then_some(Release::Await)
        }
    }

    /// A Pod's containers have stopped, and its volumes are flushed and unmounted.
    pub fn released(&mut self, uid: &str, how: Release) {
        if self.release(uid) == Some(how)
            && let Some(pod) = self.state.pods.get_mut(uid)
        {
            pod.active = false;
            pod.file_systems.clear();
            if pod.gate == Admission::Granted {
                pod.gate = Admission::Waiting;
            }
        }
    }
}

#[cfg(test)]
#[path = "lease_tests.rs"]
mod tests;
