//! Keeps a Pod's volumes and tokens up to date.

use super::*;
use crate::docker::nfs_volumes;
use crate::volumes::host_paths::{self, HostPathError};
use crate::volumes::{Source, claims, node_local};

impl Shared {
    /// Where a Pod's CSI volumes are, by their names.
    pub(in crate::docker) fn csi_sources(&self, desired: &Desired) -> Vec<(String, Source)> {
        let mut sources = Vec::new();
        let Some(csi) = self.csi.get() else { return sources };
        for volume in barque_node_plugins::csi::Volume::of(&desired.pod, &desired.volumes) {
            sources.extend(volume.names.iter().map(|name| (name.clone(), Source::Path(csi.path(&volume)))));
        }
        sources
    }

    /// Starts unmounting. The Pod's containers and `subPath` mounts must be gone.
    pub(in crate::docker) fn unmount_csi(&self, uid: &str) {
        if let Some(csi) = self.csi.get() {
            csi.unmount(uid);
        }
    }

    /// While this holds the Pod's object stays, which protects its claims from deletion.
    pub(in crate::docker) fn has_csi_mounts(&self, uid: &str) -> bool {
        self.csi.get().is_some_and(|csi| csi.has_mounts(uid))
    }
}

impl Worker {
    /// Has CSI volumes mounted along with the Pod's others, and postpones starts until they are.
    pub(in crate::docker) fn mount_csi(&self, desired: &Desired, decision: &mut Decision) {
        if decision.stopped || matches!(self.memory.volumes, Volumes::Missing) {
            return;
        }
        let (csi, volumes) =
            (self.shared.csi.get(), barque_node_plugins::csi::Volume::of(&desired.pod, &desired.volumes));
        if let Some(csi) = csi {
            for volume in &volumes {
                csi.mount(volume);
            }
        }
        let starts = |action: &Action| matches!(action, Action::CreateSandbox { .. } | Action::Start { .. });
        if decision.actions.iter().any(starts)
            && !volumes.iter().all(|volume| csi.is_some_and(|csi| csi.is_ready(volume)))
        {
            decision.actions.retain(|action| !starts(action));
        }
    }

    /// A Pod that waits for its twin mounts nothing, but still gets `FailedMount` for a volume that is taken.
    pub(super) fn report_contention(&mut self, desired: &Desired, decision: &Decision) {
        let waits = decision.waiting.values().any(|it| it.reason == barque_api::uniqueness::WAITING);
        let Some(csi) = self.shared.csi.get().filter(|_| waits) else {
            self.contention = None;
            return;
        };
        if self.contention.as_ref().is_none_or(|(key, _)| *key != desired.key) {
            let volumes = barque_node_plugins::csi::Volume::of(&desired.pod, &desired.volumes);
            self.contention = (!volumes.is_empty()).then(|| {
                let task = tokio::spawn(Arc::clone(csi).report_contention(volumes));
                (desired.key, AbortOnDropHandle::new(task))
            });
        }
    }

    pub(super) async fn refresh_tokens(&mut self, desired: &Desired) -> Result<(), String> {
        if !self.tokens.is_due(desired, Instant::now()) {
            return Ok(());
        }
        let source = self.shared.tokens.get().ok_or_else(|| "there is no master to request a token from".to_owned())?;
        let node = self.shared.site.read().node.clone();
        self.tokens.refresh(source.as_ref(), &node, desired, Instant::now()).await
    }

    /// Detected once for the node.
    pub(in crate::docker) async fn mount_support(&self) -> Result<Support, bollard::errors::Error> {
        self.shared.mount_support.get_or_try_init(|| Box::pin(Support::detect(&self.shared.engine))).await.copied()
    }

    /// Fails if a volume is missing. If one only keeps older content, returns why.
    async fn set_up_volumes(&mut self, desired: &Desired, facts: Runtime) -> Result<Option<String>, String> {
        let support =
            self.mount_support().await.map_err(|error| format!("cannot check mounts: {}", message(&error)))?;
        self.memory.recursive_read_only = support.recursive_read_only;
        self.memory.volumes_released = false;
        let (data_dir, pod) = (self.shared.engine.data_dir.clone(), desired.clone());
        let kubelet_dir = self.shared.csi.get().filter(|_| support.mounts).map(|csi| csi.kubelet_dir().to_owned());
        let work = move || {
            let outcome =
                volumes::SetUp { data_dir: &data_dir, desired: &pod, runtime: &facts, can_mount: support.mounts }.run();
            let published = match kubelet_dir {
                Some(root) if !outcome.incomplete => volumes::publish_in_kubelet_dir(&data_dir, &root, &pod),
                _ => Ok(()),
            };
            (outcome, published)
        };
        let (outcome, published) = tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?;
        if let Err(error) = published {
            self.report_unpublished(desired, &error.to_string());
        }
        for warning in &outcome.warnings {
            self.tell(desired, "Warning", "AlreadyMountedVolume", warning, "");
        }
        match outcome.error.map(|error| error.to_string()) {
            Some(problem) if outcome.incomplete => Err(problem),
            outdated => {
                self.record_host_paths(desired).await.map_err(|error| error.to_string())?;
                Ok(outdated)
            }
        }
    }

    /// See [`host_paths::record`]. A fenced Pod with data on the node's own disk leaves the lease.
    async fn record_host_paths(&self, desired: &Desired) -> Result<(), HostPathError> {
        if host_paths::paths_of(desired).next().is_none() {
            return Ok(());
        }
        let (data_dir, pod) = (self.shared.engine.data_dir.clone(), desired.clone());
        let is_starting = !self.seen.containers.iter().any(|it| it.running());
        let work = tokio::task::spawn_blocking(move || host_paths::record(&data_dir, &pod, is_starting));
        let found = work.await.map_err(std::io::Error::from)??;
        if found.has_news {
            self.shared.storage_report_due.notify_one();
        }
        if let Some(fencing) = self.shared.fencing.get().filter(|_| !found.on_own_disk.is_empty()) {
            fencing.tie_down(desired, found.on_own_disk);
        }
        Ok(())
    }

    /// Postpones the first container on a new node-local volume until the stored status shows the
    /// sandbox. Otherwise a node that is partitioned just then would write to a volume that counts as unused.
    pub(super) fn hold_first_use(&self, desired: &Desired, decision: &mut Decision) {
        // The status never shows a sandbox without an address as ready.
        let is_reported =
            self.seen.live_sandbox().is_some_and(|sandbox| desired.host_network() || !sandbox.ips.is_empty());
        if is_reported && self.seen.containers.is_empty() && node_local::has_unreported_use(desired) {
            decision.actions.retain(|action| !matches!(action, Action::Start { .. }));
        }
    }

    /// A node-local volume or a mount can vanish between two starts of a container. The volumes are then
    /// set up again, which reports the problem and holds the Pod.
    pub(super) async fn check_volumes(&mut self, desired: &Desired) -> bool {
        if self.record_host_paths(desired).await.is_err() {
            self.memory.volumes = Volumes::Missing;
            return false;
        }
        if desired.volumes.is_empty() {
            return true;
        }
        let (data_dir, pod) = (self.shared.engine.data_dir.clone(), desired.clone());
        let intact = tokio::task::spawn_blocking(move || claims::are_intact(&data_dir, &pod)).await.unwrap_or(false);
        if !intact {
            self.memory.volumes = Volumes::Missing;
        }
        intact
    }

    fn report_unpublished(&self, desired: &Desired, error: &str) {
        tracing::warn!(pod = desired.full_name(), error, "cannot publish volumes below kubeletDir");
        let text = format!("backup tools may not find this Pod's volumes: {error}");
        self.tell(desired, "Warning", "FailedPublishVolume", &text, "");
    }

    /// Frees the volumes and tokens of a Pod that has ended. A failure is retried in the next round.
    pub(super) async fn release_volumes(&mut self, desired: &Desired) {
        if self.memory.volumes_released {
            return;
        }
        (self.memory.volumes, self.tokens, self.renewal) = (Volumes::Missing, PodTokens::default(), None);
        let (data_dir, uid) = (self.shared.engine.data_dir.clone(), desired.uid().to_owned());
        let released = tokio::task::spawn_blocking(move || volumes::release(&data_dir, &uid)).await;
        match released.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => self.memory.volumes_released = true,
            Err(error) => tracing::warn!(pod = desired.full_name(), %error, "cannot release volumes; will retry"),
        }
    }

    pub(super) async fn write_volumes(&mut self, desired: &Desired) {
        let mut facts = self.shared.facts.clone();
        facts.pod_ips = self.seen.live_sandbox().map(|sandbox| sandbox.ips.clone()).unwrap_or_default();
        let tokens = self.refresh_tokens(desired).await;
        facts.tokens = self.tokens.by_wish();
        let (outdated, mut problem) = match self.set_up_volumes(desired, facts).await {
            Ok(outdated) => (tokens.err().or(outdated), None),
            Err(problem) => (None, Some(tokens.err().unwrap_or(problem))),
        };
        for (volume, options) in volumes::left_to_engine(&self.shared.engine.data_dir, desired) {
            let (engine, uid) = (&self.shared.engine, desired.uid());
            let created = if let Some(export) = volumes::nfs::Export::of(desired, volume) {
                let can_mount = self.shared.mount_support.get().is_some_and(|support| support.mounts);
                let is_new = !self.memory.volumes.usable() && self.seen.live_sandbox().is_none();
                let created =
                    nfs_volumes::set_up(&mut self.nfs, engine, desired, volume, &export, can_mount, is_new).await;
                if created.is_ok()
                    && let Some(target) = volumes::nfs_target(&engine.data_dir, desired, volume)
                    && let Err(error) =
                        self.nfs.publish(&export, &volumes::pod_dir(&engine.data_dir, uid), &volume.name, &target).await
                {
                    self.report_unpublished(desired, &error);
                }
                created
            } else {
                let name = volumes::name_at_engine(uid, &volume.name);
                engine.create_volume(&name, uid, options).await.map_err(|error| message(&error))
            };
            if let Err(error) = created {
                problem = Some(format!("MountVolume.SetUp failed for volume {:?} : {error}", volume.name));
            }
        }
        if let Err(error) =
            images::prepare(&self.shared.engine, &self.shared.images, desired, self.desired.clone()).await
        {
            problem = Some(error.to_string());
        }
        let previous = std::mem::take(&mut self.memory.volumes);
        let usable = previous.usable() || problem.is_none();
        self.memory.volumes = match problem.or(outdated) {
            None => Volumes::Ready(desired.key),
            Some(text) => {
                self.tell(desired, "Warning", "FailedMount", &text, "");
                let before = match &previous {
                    Volumes::Failed { failure, .. } => Some(failure),
                    _ => None,
                };
                let waiting = Waiting { reason: "FailedMount".to_owned(), message: text };
                let failure = Failure::after(before, waiting, self.now(), images::retries(desired, SETUP));
                Volumes::Failed { failure, usable, key: desired.key }
            }
        };
    }
}
