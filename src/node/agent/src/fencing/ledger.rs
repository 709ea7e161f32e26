//! Whether an empty cgroup proves that a Pod has stopped, without asking the engine.
//!
//! It does if all of the Pod's containers are in that cgroup, and the engine owes no start.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

/// What is known of the starts of each Pod, by UID.
#[derive(Default)]
pub struct Ledger(Mutex<BTreeMap<String, Entry>>);

#[derive(Default)]
struct Entry {
    /// Containers whose start the engine has not responded to. An abandoned request stays here.
    pending: BTreeSet<String>,
    /// This agent has started a container outside the Pod's cgroup.
    has_stray: bool,
    /// No earlier agent has left such a container, or a start.
    is_audited: bool,
}

impl Ledger {
    /// Call it before reading the lease's gate, so that a stop either sees the start or prevents it.
    pub fn begin(&self, uid: &str, id: &str, is_in_cgroup: bool) {
        let mut pods = self.0.lock();
        let entry = pods.entry(uid.to_owned()).or_default();
        entry.pending.insert(id.to_owned());
        entry.has_stray |= !is_in_cgroup;
    }

    /// The engine has responded to the start, or was never asked.
    pub fn settle(&self, uid: &str, id: &str) {
        if let Some(entry) = self.0.lock().get_mut(uid) {
            entry.pending.remove(id);
        }
    }

    /// The engine has shown that nothing of the Pod runs or can start.
    pub fn clear(&self, uid: &str) {
        self.0.lock().remove(uid);
    }

    pub fn pass_audit(&self, uid: &str) {
        self.0.lock().entry(uid.to_owned()).or_default().is_audited = true;
    }

    pub fn is_audited(&self, uid: &str) -> bool {
        self.0.lock().get(uid).is_some_and(|entry| entry.is_audited)
    }

    /// See the module.
    pub fn cgroup_is_proof(&self, uid: &str) -> bool {
        self.0.lock().get(uid).is_some_and(|entry| entry.is_audited && !entry.has_stray && entry.pending.is_empty())
    }

    pub fn retain(&self, is_present: impl Fn(&str) -> bool) {
        self.0.lock().retain(|uid, _| is_present(uid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cgroup_proves_nothing_before_an_audit_or_during_a_start() {
        let ledger = Ledger::default();
        ledger.begin("pod", "a", true);
        ledger.settle("pod", "a");
        assert!(!ledger.cgroup_is_proof("pod"));
        ledger.begin("pod", "b", true);
        ledger.pass_audit("pod");
        assert!(!ledger.cgroup_is_proof("pod"));
        ledger.settle("pod", "b");
        assert!(ledger.cgroup_is_proof("pod") && !ledger.cgroup_is_proof("other"));
    }

    #[test]
    fn a_container_outside_the_cgroup_counts_until_the_engine_shows_it_stopped() {
        let ledger = Ledger::default();
        ledger.begin("pod", "a", false);
        ledger.settle("pod", "a");
        ledger.pass_audit("pod");
        assert!(!ledger.cgroup_is_proof("pod"));
        ledger.clear("pod");
        ledger.pass_audit("pod");
        assert!(ledger.cgroup_is_proof("pod"));
    }
}
