//! Relieves pressure: reclaims garbage first, then evicts one Pod at a time and measures again.

use std::sync::Arc;
use std::time::Duration;

use barque_process::tick;
use bollard::errors::Error;
use futures::{StreamExt as _, TryStreamExt as _};
use procfs::process::Process;
use tokio::time::{Instant, sleep};

use super::{Manager, PERIOD, POLL};
use crate::cgroups::{Group, Hierarchy};
use crate::docker::storage;
use crate::engine::{is_status, labels, message};
use crate::eviction::pods;
use crate::eviction::signals::{Condition, Signal};
use crate::eviction::thresholds::Breach;
use crate::member::Member;
use crate::pods::model::{Desired, EVICTED, Verdict};
use crate::pressure::control::{Remains, Termination};

/// How long after its grace period an evicted Pod is waited for.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause when nothing could be done about a breach.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Pods measured at the same time.
const PARALLEL: usize = 4;

impl Manager {
    /// Handles the thresholds of some conditions, for ever.
    pub(super) async fn relieve(&self, member: &Member, conditions: &[Condition]) {
        // Pods that were evicted and have not ended, which must not shield the others.
        let mut stuck: Vec<String> = Vec::new();
        // The leader gets its time once for each shortage, not before each eviction.
        let mut has_waited = false;
        loop {
            tick::sleep(PERIOD).await;
            let breach = self.breaches().await.into_iter().find(|it| conditions.contains(&it.signal.condition()));
            let Some(Breach { signal, threshold, available, .. }) = breach else {
                has_waited = false;
                continue;
            };
            self.announce(member);
            tracing::warn!(signal = signal.name(), threshold, available, "eviction threshold met");
            self.node_event("Warning", "EvictionThresholdMet", format!("Attempting to reclaim {}", signal.resource()));
            stuck.retain(|uid| self.is_active(uid));
            match self.reclaim_or_evict(signal, &stuck, &mut has_waited).await {
                Ok(Some(uid)) => stuck.push(uid),
                Ok(None) if self.breach(signal).await.is_none() => {}
                Ok(None) => sleep(RETRY_PAUSE).await,
                Err(error) => {
                    tracing::warn!(signal = signal.name(), error = message(&error), "cannot relieve pressure yet");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    pub(super) async fn breach(&self, signal: Signal) -> Option<Breach> {
        self.breaches().await.into_iter().find(|breach| breach.signal == signal)
    }

    /// Returns the uid of the Pod that was evicted, if any.
    async fn reclaim_or_evict(
        &self,
        signal: Signal,
        stuck: &[String],
        has_waited: &mut bool,
    ) -> Result<Option<String>, Error> {
        // Without the engine an eviction frees nothing, and all Pods would be condemned in turn.
        self.runtime.shared.engine.docker.ping().await?;
        if signal.condition() == Condition::Disk && self.sensors.covers_engine(signal) && self.reclaim(signal).await? {
            return Ok(None);
        }
        // Shipped images lie on the disk of the volumes.
        if signal.condition() == Condition::Disk
            && self.sensors.covers_volumes(signal)
            && !std::mem::replace(has_waited, true)
            && self.await_removals(signal).await
        {
            return Ok(None);
        }
        let mut candidates = self.active_pods();
        candidates.retain(|pod| !pods::is_critical(pod.spec()) && !stuck.iter().any(|uid| uid == pod.uid()));
        let measurements: Vec<_> = candidates.into_iter().map(|pod| self.with_usage(pod, signal)).collect();
        let measured: Vec<_> = futures::stream::iter(measurements).buffer_unordered(PARALLEL).try_collect().await?;
        // Measuring takes time, in which the pressure may have passed.
        let Some(breach) = self.breach(signal).await else { return Ok(None) };
        let useful = measured.into_iter().filter(|(_, used)| pods::is_worth_evicting(&breach, *used));
        let victim = useful.min_by_key(|(pod, used)| pods::rank(pod.spec(), signal, *used));
        let Some((pod, used)) = victim else { return Ok(None) };
        self.evict(&pod, used, breach).await;
        Ok(Some(pod.uid().to_owned()))
    }

    /// Evicts a Pod, and waits until what it held is free.
    async fn evict(&self, pod: &Desired, used: u64, mut breach: Breach) {
        tracing::warn!(pod = pod.full_name(), signal = breach.signal.name(), used, "evicting Pod");
        self.runtime.shared.metrics.eviction(breach.signal.name());
        let request = |breach: &Breach| {
            let verdict = Verdict { reason: EVICTED.to_owned(), message: pods::message(pod.spec(), breach, used) };
            self.terminate(pod.uid(), Termination { verdict, grace_seconds: breach.grace_seconds });
            let grace = breach.grace_seconds.min(pod.grace_seconds());
            Instant::now() + Duration::from_secs(grace.unsigned_abs()) + CLEANUP_TIMEOUT
        };
        let mut deadline = request(&breach);
        while self.is_active(pod.uid()) && Instant::now() < deadline {
            sleep(POLL).await;
            // A hard threshold cuts a soft eviction short.
            if let Some(hard) = self.breaches().await.into_iter().find(|it| it.grace_seconds < breach.grace_seconds) {
                breach = hard;
                deadline = request(&breach);
            }
        }
        if breach.signal.condition() == Condition::Disk {
            self.remove_ended(Remains::Evicted).await;
        }
    }

    /// Fails if the engine is away. One broken container must not prevent all evictions.
    async fn with_usage(&self, pod: Arc<Desired>, signal: Signal) -> Result<(Arc<Desired>, u64), Error> {
        match self.usage(&pod, signal).await {
            Err(Error::DockerResponseServerError { message, .. }) => {
                tracing::warn!(
                    pod = pod.full_name(),
                    error = message,
                    "cannot measure a Pod's usage; ranking it as zero for eviction"
                );
                Ok((pod, 0))
            }
            used => Ok((pod, used?)),
        }
    }

    /// What a Pod uses of a signal's resource.
    async fn usage(&self, pod: &Desired, signal: Signal) -> Result<u64, Error> {
        Ok(match signal.condition() {
            Condition::Memory => self.cgroup_usage(pod, memory_of).await?,
            Condition::Pid => self.cgroup_usage(pod, Group::pids).await?,
            Condition::Disk => {
                let used = storage::measure(&self.runtime.shared.engine, pod).await?;
                let (in_engine, in_volumes) = (self.sensors.covers_engine(signal), self.sensors.covers_volumes(signal));
                let engine = used.layers.values().chain(used.logs.values()).chain([&used.other]).filter(|_| in_engine);
                let parts = engine.chain(used.volumes.values().filter(|_| in_volumes));
                parts.map(|usage| if signal.is_bytes() { usage.bytes } else { usage.inodes }).sum()
            }
        })
    }

    /// Reads the Pod's cgroup, or else those of its containers.
    async fn cgroup_usage(&self, pod: &Desired, read: fn(&Group) -> Option<u64>) -> Result<u64, Error> {
        let shared = &self.runtime.shared;
        if let Some(used) = shared.cgroups.pod(pod).as_ref().and_then(read) {
            return Ok(used);
        }
        let hierarchy = Hierarchy::detect().map_err(std::io::Error::other)?;
        let mut used = 0;
        for found in shared.engine.find(&[(labels::UID, pod.uid())]).await? {
            let state = match shared.engine.docker.inspect_container(&found.id, None).await {
                Err(error) if is_status(&error, 404) => continue,
                inspect => inspect?.state,
            };
            let pid = state.and_then(|state| u32::try_from(state.pid?).ok()).filter(|pid| *pid > 0);
            used += pid.and_then(|pid| read(&hierarchy.group_of(pid)?)).unwrap_or(0);
        }
        Ok(used)
    }
}

/// Without the memory controller, the anonymous memory of the processes stands in. If every Pod counted as
/// empty, the one that exhausts the node could be the last to go.
fn memory_of(group: &Group) -> Option<u64> {
    let anonymous = |pid: u32| Process::new(pid.cast_signed()).ok()?.status().ok()?.rssanon?.checked_mul(1024);
    group.working_set().or_else(|| group.processes().into_iter().filter_map(anonymous).reduce(u64::saturating_add))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_measured_without_the_memory_controller() {
        let dir = tempfile::tempdir().unwrap();
        let mountinfo = format!("30 20 0:26 / {} rw - cgroup2 cgroup2 rw\n", dir.path().display());
        let group = Hierarchy::parse(&mountinfo, dir.path()).unwrap().group("/");
        assert_eq!(memory_of(&group), None);
        std::fs::write(dir.path().join("cgroup.procs"), format!("{}\n", std::process::id())).unwrap();
        assert!(memory_of(&group).is_some_and(|bytes| bytes > 0));
    }
}
