//! Admission of a Pod, and bookkeeping before each decision.

use super::*;
use crate::eviction::thresholds::IMMEDIATE_SECONDS;
use crate::pods::decide::is_over;
use crate::pressure::control::Termination;

impl Worker {
    /// Keeps a Pod pending that has fields which the node cannot run. One that has begun goes on.
    fn hold_unsupported(&mut self, desired: &Desired) {
        if self.seen.sandbox.is_some() || self.memory.unsupported.is_some() || already_terminal(desired) {
            return;
        }
        let fields = unsupported_by_docker_agent(&desired.pod);
        if !fields.is_empty() {
            let message = format!("the node does not support {}", fields.join(", "));
            self.tell(desired, "Warning", "Unsupported", &message, "");
            self.memory.unsupported = Some(Waiting { reason: "Unsupported".to_owned(), message });
        }
    }

    /// Bookkeeping before a decision.
    pub(super) fn admit(&mut self, desired: &Desired) {
        let now = self.now();
        if self.memory.start_time.is_none() {
            let known = self.seen.sandbox.as_ref().and_then(|sandbox| sandbox.start_time);
            let object = desired.pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
            self.memory.start_time = known.or(object).or(Some(now));
            if !already_terminal(desired) && !desired.removed {
                let forbidden = sysctls::refuse(desired, &self.shared.site.read().docker.allowed_unsafe_sysctls);
                let refusal = admission::refuse(desired).or(forbidden);
                let refusal = refusal.or_else(|| self.shared.pressure.refuse(desired).filter(|_| known.is_none()));
                let refusal = refusal.or_else(|| self.shared.ports.lock().take(desired));
                // What has a sandbox was accepted, though its object may not say so yet.
                if let Some(verdict) = refusal.filter(|_| known.is_none()) {
                    self.tell(desired, "Warning", &verdict.reason, &verdict.message, "");
                    self.memory.verdict = Some(verdict);
                }
            }
        }
        self.memory.follow_clock(now);
        self.tokens.follow_clock(now, Instant::now());
        if self.memory.status.is_none() || self.key != desired.key {
            self.hold_unsupported(desired);
        }
        if let Some(termination) = self.shared.pressure.take(desired.uid()) {
            self.terminate(desired, termination);
        }
        self.measure(desired);
        if self.key != desired.key {
            self.key = desired.key;
            // Something it waits for may have come.
            self.memory.starts.retain(|_, failure| failure.waiting.reason != "CreateContainerConfigError");
        }
        let running = |id: &String| self.seen.containers.iter().any(|record| record.running() && record.id == *id);
        self.memory.kills.retain(|id, _| running(id));
        self.hooks.retain(|id, _| running(id));
        self.probers.retain(|id, _| running(id));
        self.memory.probes.retain(|id, _| running(id));
        self.memory.hooked.retain(running);
        self.memory.pre_stop.retain(running);
        self.pardoned.retain(running);
        let exists = |id: &String| self.seen.containers.iter().any(|record| record.id == *id);
        self.memory.resized.retain(exists);
        self.memory.unhealthy.retain(exists);
        self.failed_starts.retain(exists);
        self.memory.forced_at.retain(|id, _| running(id));
        self.memory.not_resized.retain(|id, _| running(id));
        self.cancel_stale_pulls(desired);
    }

    /// Looks after what a limited Pod keeps on the disk while it runs.
    pub(super) fn measure(&mut self, desired: &Desired) {
        let over = desired.deleting() || desired.removed || already_terminal(desired) || self.memory.verdict.is_some();
        if over {
            self.measuring = None;
        } else if self.measuring.is_none() && storage::is_limited(desired) {
            let (engine, desired, answers) = (self.shared.engine.clone(), desired.clone(), self.answers.0.clone());
            self.measuring = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                let problem = storage::exceeded(&engine, &desired).await;
                let _ = answers.send(Answer::Exceeded(problem)).await;
            })));
        }
    }

    pub(super) fn evict(&mut self, desired: &Desired, message: String) {
        let verdict = Verdict { reason: EVICTED.to_owned(), message };
        self.terminate(desired, Termination { verdict, grace_seconds: IMMEDIATE_SECONDS });
    }

    /// Ends the Pod for good. One whose end is already decided keeps its result, and only hurries.
    fn terminate(&mut self, desired: &Desired, Termination { verdict, grace_seconds }: Termination) {
        self.memory.grace_override = Some(self.memory.grace_override.unwrap_or(i64::MAX).min(grace_seconds));
        if self.memory.verdict.is_none() && !already_terminal(desired) && !is_over(desired, &self.seen, &self.memory) {
            self.tell(desired, "Warning", &verdict.reason, &verdict.message, "");
            self.memory.verdict = Some(verdict);
        }
    }
}
