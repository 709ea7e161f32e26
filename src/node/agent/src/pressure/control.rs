//! The state that the manager shares with Pod workers. Only its worker stops a Pod.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::eviction::pods::rejection;
use crate::eviction::signals::Condition;
use crate::pods::model::{Desired, EVICTED, Verdict};
use crate::pods::resume::is_resumable;

/// A request to end a Pod for good.
pub struct Termination {
    /// What its status will say.
    pub verdict: Verdict,
    /// Upper bound on its grace period.
    pub grace_seconds: i64,
}

/// See the module.
#[derive(Default)]
pub struct Control(Mutex<State>);

#[derive(Default)]
struct State {
    conditions: BTreeSet<Condition>,
    shutting_down: bool,
    /// The Pods that this shutdown suspends, by uid.
    suspended: BTreeSet<String>,
    /// No leader responded in time after the agent's start.
    leaderless: bool,
    /// By Pod uid, until the worker takes them.
    requests: BTreeMap<String, Termination>,
    ended: BTreeMap<String, Remains>,
    /// Pods of the last complete assignment that have no worker, as they cannot be decoded.
    unreadable: Option<BTreeSet<String>>,
}

/// What becomes of an ended Pod's containers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Remains {
    /// Kept for their logs, until the disk is short.
    Kept,
    /// To be removed at once.
    Evicted,
    Removed,
}

impl Control {
    /// Why the node rejects a new Pod now.
    pub fn refuse(&self, desired: &Desired) -> Option<Verdict> {
        let state = self.0.lock();
        if desired.accepted() {
            None
        } else if state.shutting_down {
            let message = "Pod was rejected: the node is shutting down.".to_owned();
            Some(Verdict { reason: "NodeShutdown".to_owned(), message })
        } else {
            rejection(desired.spec(), &state.conditions).map(|message| Verdict { reason: EVICTED.to_owned(), message })
        }
    }

    /// Takes the pending request for a Pod.
    pub fn take(&self, uid: &str) -> Option<Termination> {
        self.0.lock().requests.remove(uid)
    }

    /// Records whether a Pod has ended, and with which `status.reason`.
    pub fn set_ended(&self, uid: &str, ended: bool, reason: Option<&str>) {
        let mut state = self.0.lock();
        if ended {
            let remains = if reason == Some(EVICTED) { Remains::Evicted } else { Remains::Kept };
            state.ended.entry(uid.to_owned()).or_insert(remains);
        } else {
            state.ended.remove(uid);
        }
    }

    /// Forgets a Pod whose worker has ended.
    pub fn forget(&self, uid: &str) {
        let mut state = self.0.lock();
        state.requests.remove(uid);
        state.ended.remove(uid);
    }

    /// Records the Pods of a complete assignment that have no worker.
    pub fn set_unreadable(&self, uids: BTreeSet<String>) {
        self.0.lock().unreadable = Some(uids);
    }

    /// `None` until a master has said which Pods belong here.
    pub fn unreadable(&self) -> Option<BTreeSet<String>> {
        self.0.lock().unreadable.clone()
    }

    pub fn request(&self, uid: &str, termination: Termination) {
        let mut state = self.0.lock();
        if state.requests.get(uid).is_none_or(|pending| termination.grace_seconds < pending.grace_seconds) {
            state.requests.insert(uid.to_owned(), termination);
        }
    }

    pub fn has_ended(&self, uid: &str) -> bool {
        self.0.lock().ended.contains_key(uid)
    }

    pub fn ended_with(&self, remains: Remains) -> Vec<String> {
        self.0.lock().ended.iter().filter(|(_, it)| **it == remains).map(|(uid, _)| uid.clone()).collect()
    }

    pub fn set_removed(&self, uid: &str) {
        if let Some(remains) = self.0.lock().ended.get_mut(uid) {
            *remains = Remains::Removed;
        }
    }

    pub fn set_conditions(&self, conditions: BTreeSet<Condition>) {
        self.0.lock().conditions = conditions;
    }

    pub fn has(&self, condition: Condition) -> bool {
        self.0.lock().conditions.contains(&condition)
    }

    /// Whether a Pod that a shutdown stopped may yet start again: not once a leader has spoken after the boot.
    pub fn is_suspended(&self, desired: &Desired) -> bool {
        let state = self.0.lock();
        if state.shutting_down {
            state.suspended.contains(desired.uid())
        } else {
            state.unreadable.is_none() && is_resumable(desired)
        }
    }

    /// Whether suspended Pods start now.
    pub fn may_resume(&self) -> bool {
        let state = self.0.lock();
        state.leaderless && !state.shutting_down
    }

    /// Returns whether no leader has sent a complete assignment yet.
    pub fn stop_waiting_for_leader(&self) -> bool {
        let mut state = self.0.lock();
        state.leaderless = state.unreadable.is_none();
        state.leaderless
    }

    pub fn begin_shutdown(&self, suspended: BTreeSet<String>) {
        let mut state = self.0.lock();
        state.shutting_down = true;
        state.suspended = suspended;
    }

    pub fn is_shutting_down(&self) -> bool {
        self.0.lock().shutting_down
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    #[test]
    fn a_suspended_pod_resumes_only_after_a_boot_without_a_leader() {
        let pod = desired(json!({"containers": [{"name": "a"}]}));
        let state = |control: &Control| (control.is_suspended(&pod), control.may_resume());

        let alone = Control::default();
        assert_eq!(state(&alone), (true, false));
        assert!(alone.stop_waiting_for_leader());
        assert_eq!(state(&alone), (true, true));
        alone.begin_shutdown(BTreeSet::from([pod.uid().to_owned()]));
        assert_eq!(state(&alone), (true, false));

        let led = Control::default();
        led.set_unreadable(BTreeSet::new());
        assert!(!led.stop_waiting_for_leader());
        assert_eq!(state(&led), (false, false));
    }
}
