//! A Pod's cgroup from sandbox to exit, and in-place resize.
//!
//! A container's limit must never exceed its Pod's. So a resize raises the Pod's limits, then
//! changes the containers, and lowers the Pod's limits last.

use super::*;
use crate::cgroups::{PodCgroup, Resources};
use crate::docker::cgroups::blocking;
use crate::docker::create::resources;

/// Time before a failed resize is tried again: memory may have been freed.
const RETRY: Duration = Duration::from_secs(5);

/// What a worker has applied to its Pod.
#[derive(Default)]
pub(super) struct State {
    pub cgroup: Option<Arc<PodCgroup>>,
    /// The resources that the cgroup has at least.
    widened: Option<Resources>,
    /// The resources that it has exactly.
    applied: Option<Resources>,
    /// Limits that the engine accepted last, by container id.
    accepted: BTreeMap<String, Limits>,
    /// The generation at which a resize failed, the time of the retry, and its timer.
    retry: Option<(Option<i64>, Instant, AbortOnDropHandle<()>)>,
}

impl Worker {
    /// Creates the Pod's cgroup before a sandbox.
    pub(super) async fn create_cgroup(&mut self, desired: &Desired) -> Result<(), String> {
        let cgroup = self.shared.cgroups.claim(desired).map_err(|error| error.to_string())?;
        self.resources = State { cgroup, ..State::default() };
        if self.resources.cgroup.is_none() && desired.spec().resources.as_ref().is_some_and(|own| own.limits.is_some())
        {
            let text = "The node has no Pod cgroups: spec.resources limits each container, but not their sum";
            self.tell(desired, "Warning", "PodLimitsNotEnforced", text, "");
        }
        let wanted = resources::pod(desired.spec(), self.shared.cgroups.support().pod_pids);
        self.set_cgroup(wanted, PodCgroup::apply)
            .await
            .map_err(|error| format!("cannot create the Pod's cgroup: {error}"))?;
        (self.resources.widened, self.resources.applied) = (Some(wanted), Some(wanted));
        self.limit_pod_huge_pages(desired);
        Ok(())
    }

    /// Lets the cgroup of a stopped Pod be removed.
    pub(super) fn release_cgroup(&mut self) {
        self.memory.pod_not_resized = None;
        if std::mem::take(&mut self.resources).cgroup.is_some() {
            self.shared.cgroups.changed();
        }
    }

    /// Gives the Pod and its running containers their current limits. Returns whether a container changed.
    pub(super) async fn resize(&mut self, desired: &Desired) -> bool {
        if self.seen.live_sandbox().is_none() {
            return false;
        }
        if self.resources.cgroup.is_none() && self.shared.cgroups.pod(desired).is_some() {
            self.resources = State { cgroup: self.shared.cgroups.claim(desired).ok().flatten(), ..State::default() };
        }
        let generation = desired.pod.metadata.generation;
        let waits =
            self.resources.retry.as_ref().is_some_and(|(failed, at, _)| *failed == generation && Instant::now() < *at);
        if waits || desired.deleting() || desired.removed {
            return false;
        }
        let result = Box::pin(self.resize_in_order(desired)).await;
        let problem = result.as_ref().err().map(|error| format!("Error resizing the Pod's cgroup: {error}"));
        if let Some(problem) = problem.as_ref().filter(|_| self.is_new_failure(desired)) {
            self.tell(desired, "Warning", "ResizeError", problem, "");
        }
        // Usage is part of the text, and must not cause a status update with each retry.
        if problem.is_none() || self.memory.pod_not_resized.is_none() || self.is_new_failure(desired) {
            self.memory.pod_not_resized = problem;
        }
        self.resources.retry = (result.is_err() || !self.memory.not_resized.is_empty()).then(|| {
            let (wake, at) = (Arc::clone(&self.wake), Instant::now() + RETRY);
            let timer = tokio::spawn(async move {
                tokio::time::sleep_until(at).await;
                wake.notify_one();
            });
            (generation, at, AbortOnDropHandle::new(timer))
        });
        result.unwrap_or(false)
    }

    fn is_new_failure(&self, desired: &Desired) -> bool {
        self.resources.retry.as_ref().is_none_or(|(failed, ..)| *failed != desired.pod.metadata.generation)
    }

    async fn resize_in_order(&mut self, desired: &Desired) -> Result<bool, String> {
        let wanted = resources::pod(desired.spec(), self.shared.cgroups.support().pod_pids);
        if self.resources.widened != Some(wanted) {
            (self.resources.widened, self.resources.applied) = (None, None);
            self.set_cgroup(wanted, PodCgroup::widen).await?;
            self.resources.widened = Some(wanted);
        }
        let changed = self.resize_containers(desired).await;
        let restarting =
            self.seen.containers.iter().any(|record| record.running() && self.memory.resized.contains(&record.id));
        if !changed && !restarting && self.memory.not_resized.is_empty() && self.resources.applied != Some(wanted) {
            self.set_cgroup(wanted, PodCgroup::apply).await?;
            self.resources.applied = Some(wanted);
        }
        Ok(changed)
    }

    async fn set_cgroup(
        &self,
        wanted: Resources,
        how: fn(&PodCgroup, Resources) -> Result<(), crate::cgroups::Error>,
    ) -> Result<(), String> {
        let Some(cgroup) = self.resources.cgroup.clone() else { return Ok(()) };
        blocking(move || how(&cgroup, wanted)).await?;
        self.shared.cgroups.resized();
        Ok(())
    }

    async fn resize_containers(&mut self, desired: &Desired) -> bool {
        let mut changed = false;
        self.resources.accepted.retain(|id, _| self.seen.containers.iter().any(|record| record.id == *id));
        for record in self.seen.containers.iter().filter(|record| record.running()) {
            let Some((kind, container)) = desired.container(&record.name) else { continue };
            let wanted = self.shared.cgroups.support().kept(resources::effective(desired.spec(), container));
            if record.limits == wanted || self.resources.accepted.get(&record.id) == Some(&wanted) {
                self.memory.not_resized.remove(&record.id);
                continue;
            }
            if needs_restart(container, record.limits, wanted) {
                self.memory.resized.insert(record.id.clone());
                continue;
            }
            match give(&self.shared.engine, record, wanted).await {
                Ok(()) => {
                    self.resources.accepted.insert(record.id.clone(), wanted);
                    self.memory.not_resized.remove(&record.id);
                    changed = true;
                }
                Err(error) if self.is_new_failure(desired) || !self.memory.not_resized.contains_key(&record.id) => {
                    let text = format!("Error resizing container {}: {error}", record.name);
                    self.tell(desired, "Warning", "ResizeError", &text, &kind.field_path(&record.name));
                    self.memory.not_resized.insert(record.id.clone(), text);
                }
                Err(error) => tracing::debug!(container = record.id, %error, "resize failed again"),
            }
        }
        changed
    }
}

fn needs_restart(container: &Container, current: Limits, wanted: Limits) -> bool {
    let restarts = |resource: &str| {
        let mut policies = container.resize_policy.iter().flatten();
        policies.any(|policy| policy.resource_name == resource && policy.restart_policy == "RestartContainer")
    };
    let cpu = (current.cpu_shares, current.cpu_quota) != (wanted.cpu_shares, wanted.cpu_quota);
    cpu && restarts("cpu") || current.memory != wanted.memory && restarts("memory")
}

/// Gives a running container other limits, but never less memory than it needs.
async fn give(engine: &Engine, record: &ContainerRecord, wanted: Limits) -> Result<(), String> {
    let is_less = wanted.memory > 0 && (record.limits.memory == 0 || wanted.memory < record.limits.memory);
    let used = if is_less { usage::memory(engine, &record.id).await } else { None };
    let (name, limit) = (&record.name, wanted.memory);
    match used.filter(|used| *used > limit.unsigned_abs()) {
        Some(used) => {
            Err(format!("attempting to set container {name:?} memory limit ({limit}) below current usage ({used})"))
        }
        None => engine.resize(&record.id, wanted).await.map_err(|error| message(&error)),
    }
}
