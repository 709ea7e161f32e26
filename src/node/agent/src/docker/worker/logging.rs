//! Logs a Pod's failures, each once. Its Events say more, but expire and need a leader.

use std::collections::BTreeSet;

use tracing::warn;

use super::*;

/// The container, if any, and the reason of each lasting failure that is in the log.
pub(super) type Logged = BTreeSet<(Option<String>, String)>;

impl Worker {
    /// Logs the containers that have failed since the last look. That is in the checkpoint, so a
    /// restarted agent logs only those that it has missed.
    pub(super) fn log_exits(&self, fresh: &Observed) {
        let desired = self.latest();
        // An earlier agent may have sent the signal.
        let is_ending = desired.removed || desired.deleting() || self.memory.verdict.is_some();
        for record in &fresh.containers {
            let Some(exit) = record.exit() else { continue };
            let is_new = self.seen.containers.iter().any(|old| old.id == record.id && old.running());
            let is_requested = || is_ending || self.memory.kills.contains_key(&record.id) || self.is_fenced(&desired);
            if is_new && (exit.oom_killed || (exit.code != 0 && !is_requested())) {
                warn!(
                    namespace = desired.namespace(),
                    pod = desired.name(),
                    container = record.name,
                    exit_code = exit.code,
                    reason = exit.reason(),
                    restarts = record.restarts,
                    "container failed"
                );
            }
        }
    }

    /// Logs the stop of a container, if a probe or a hook is the cause.
    pub(super) fn log_stop(&self, desired: &Desired, id: &str, container: &str) {
        if let Some(failure) = self.memory.probes.get(id).and_then(|results| results.failed.as_ref()) {
            let (namespace, pod) = (desired.namespace(), desired.name());
            warn!(namespace, pod, container, probe = failure.probe, "stopping an unhealthy container");
        }
    }

    /// Logs the steps that keep failing: volumes, the sandbox, and each container's pull, creation and start.
    pub(super) fn log_setup_failures(&mut self, desired: &Desired) {
        let volumes = if let Volumes::Failed { failure, .. } = &self.memory.volumes { Some(failure) } else { None };
        let of_pod = volumes.into_iter().chain(&self.memory.sandbox).map(|failure| (None, failure));
        let of_containers = self.memory.starts.iter().map(|(name, failure)| (Some(name.as_str()), failure));
        let before = std::mem::take(&mut self.logged);
        for (container, failure) in of_pod.chain(of_containers) {
            let Waiting { reason, message: error } = &failure.waiting;
            // One failure is ordinary, as when a Pod arrives before its ConfigMap. But a start may get no retry.
            if failure.count < 2 && reason != "RunContainerError" {
                continue;
            }
            let key = (container.map(str::to_owned), reason.clone());
            if !before.contains(&key) {
                let (namespace, pod) = (desired.namespace(), desired.name());
                warn!(namespace, pod, container, reason, error, "Pod setup failed");
            }
            self.logged.insert(key);
        }
    }
}
