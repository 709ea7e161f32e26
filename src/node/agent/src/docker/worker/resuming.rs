//! Starts a Pod again that a graceful shutdown stopped, if no leader is there to replace it.

use super::*;
use crate::eviction::shutdown::REASON;

impl Worker {
    /// Resumes a suspended Pod when it is time. Returns whether it stays suspended,
    /// and so keeps its containers, volumes and tokens.
    pub(super) fn suspend_or_resume(&mut self, desired: &Desired) -> bool {
        let control = &self.shared.pressure;
        if self.memory.verdict.as_ref().is_none_or(|it| it.reason != REASON) || !control.is_suspended(desired) {
            return false;
        }
        if !control.may_resume() {
            return true;
        }
        tracing::info!(pod = desired.full_name(), "no leader after the shutdown; starting the Pod again");
        self.tell(desired, "Normal", "Resumed", "Started again after a node shutdown, because no master responded", "");
        self.memory.verdict = None;
        false
    }
}
