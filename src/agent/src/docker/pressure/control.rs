//! The state that the manager shares with Pod workers. Only its worker stops a Pod.

use std::collections::{BTreeMap, BTreeSet};

use barque_eviction::pods::rejection;
use barque_eviction::signals::Condition;
use parking_lot::Mutex;

use crate::pods::model::{Desired, EVICTED, Verdict};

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
    /// By Pod uid, until the worker takes them.
    requests: BTreeMap<String, Termination>,
    ended: BTreeMap<String, Remains>,
    /// Pods of the last complete assignment that have no worker, as they cannot be decoded.
    unreadable: Option<BTreeSet<String>>,
}

/// What becomes of an ended Pod's containers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remains {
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
    pub(super) fn unreadable(&self) -> Option<BTreeSet<String>> {
        self.0.lock().unreadable.clone()
    }

    pub(super) fn request(&self, uid: &str, termination: Termination) {
        let mut state = self.0.lock();
        if state.requests.get(uid).is_none_or(|pending| termination.grace_seconds < pending.grace_seconds) {
            state.requests.insert(uid.to_owned(), termination);
        }
    }

    pub(super) fn has_ended(&self, uid: &str) -> bool {
        self.0.lock().ended.contains_key(uid)
    }

    pub(super) fn ended_with(&self, remains: Remains) -> Vec<String> {
        self.0.lock().ended.iter().filter(|(_, it)| **it == remains).map(|(uid, _)| uid.clone()).collect()
    }

    pub(super) fn set_removed(&self, uid: &str) {
        if let Some(remains) = self.0.lock().ended.get_mut(uid) {
            *remains = Remains::Removed;
        }
    }

    pub(super) fn set_conditions(&self, conditions: BTreeSet<Condition>) {
        self.0.lock().conditions = conditions;
    }

    pub(super) fn has(&self, condition: Condition) -> bool {
        self.0.lock().conditions.contains(&condition)
    }

    pub(super) fn begin_shutdown(&self) {
        self.0.lock().shutting_down = true;
    }

    pub(super) fn is_shutting_down(&self) -> bool {
        self.0.lock().shutting_down
    }
}
