//! Sets up a Pod's sandbox and its network.

use bollard::models::ContainerCreateBody;

use super::*;
use crate::docker::namespaces::{self, Host, Passed};
use crate::engine::namespaces::{Mounts, Record};

/// The label of Pods that must not run without their NetworkPolicy.
const CONFINED: &str = "barque.dev/confined";
const NOT_ENFORCED: &str = "the Pod is confined by a NetworkPolicy, which this node enforces only on Barque's Pod network; \
    move the cluster to it, or apply the Compose file with --waive networks (for `none`, --waive network_mode)";

impl Shared {
    pub(in crate::docker) fn trial_host(&self) -> Host<'_> {
        let socket = self.site.read().docker.socket.clone();
        Host { engine: &self.engine, cgroups: &self.cgroups, architecture: &self.architecture, socket }
    }
}

impl Worker {
    pub(super) async fn create_sandbox(&mut self, desired: &Desired, attempt: u32, changed: bool) {
        if changed {
            let text = "Pod sandbox changed, it will be killed and re-created.";
            self.tell(desired, "Normal", "SandboxChanged", text, "");
        }
        let created = async {
            self.create_cgroup(desired).await?;
            self.try_sandbox(desired, attempt).await
        }
        .await;
        match created {
            Ok(()) => self.memory.sandbox = None,
            Err(problem) => {
                let text = format!("Failed to create pod sandbox: {problem}");
                self.tell(desired, "Warning", "FailedCreatePodSandBox", &text, "");
                let waiting = Waiting { reason: "FailedCreatePodSandBox".to_owned(), message: text };
                self.memory.sandbox = Some(Failure::after(self.memory.sandbox.as_ref(), waiting, self.now(), SETUP));
            }
        }
    }

    pub(super) async fn try_sandbox(&self, desired: &Desired, attempt: u32) -> Result<(), String> {
        let engine = &self.shared.engine;
        if let Some(class) = desired.spec().runtime_class_name.as_ref().filter(|_| desired.runtime_handler.is_none()) {
            return Err(format!("RuntimeClass {class:?} not found"));
        }
        let mounted: Vec<(String, String)> = volumes::left_to_engine(&engine.data_dir, desired)
            .into_iter()
            .map(|(v, _)| (volumes::name_at_engine(desired.uid(), &v.name), format!("/volumes/{}", v.name)))
            .collect();
        let start_time = self.memory.start_time.unwrap_or_else(|| self.now());
        let network = match self.shared.network.get() {
            Some(network) if network.prepare(desired).await.map_err(|error| error.to_string())? => Some(network),
            _ => None,
        };
        let is_confined = desired.pod.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(CONFINED));
        if is_confined && !network.is_some_and(|network| network.enforces_policies()) {
            return Err(NOT_ENFORCED.to_owned());
        }
        if let Some(network) = network
            && mounted.is_empty()
            && create::namespaces::suits(desired)
            && let Some(passed) = self.shared.namespaces.check(self.shared.trial_host()).await
        {
            return self.mount_sandbox(desired, attempt, start_time, network, passed).await;
        }
        let image = pause::id(&engine.docker, &self.shared.architecture).await.map_err(|error| match &error {
            pause::PauseError::Engine(source) => format!("{error}: {}", message(source)),
            pause::PauseError::Architecture(_) => error.to_string(),
        })?;
        let site = self.shared.site.read().clone();
        let mut body = create::sandbox(&site, desired, attempt, start_time, &mounted).map_err(|error| error.0)?;
        // Metrics name the image by this label.
        body.labels.get_or_insert_default().insert(labels::IMAGE.to_owned(), pause::IMAGE.to_owned());
        body.image = Some(image);
        if network.is_some() {
            Network::claim(&mut body);
        }
        let id = self.create(desired, labels::SANDBOX, attempt, body).await.map_err(|error| message(&error))?;
        if !self.may_start(desired, &id) {
            return engine.remove(&id).await.map_err(|error| message(&error));
        }
        let started = self
            .shared
            .timed("run_podsandbox", self.start_created(desired, &id))
            .await
            .map_err(|error| message(&error));
        self.connect_sandbox(desired, &id, network.map(Arc::as_ref), started).await
    }

    async fn mount_sandbox(
        &self,
        desired: &Desired,
        attempt: u32,
        start_time: Timestamp,
        network: &Network,
        passed: Passed,
    ) -> Result<(), String> {
        let (id, mounts) = Mounts::allocate(&self.shared.engine.data_dir, desired.uid());
        let [start_time, created] = [start_time, self.now()].map(labels::time);
        let live_restore =
            self.shared.namespaces.live_restore.get(&self.shared.engine).await.map_err(|it| message(&it))?;
        let record = Record { attempt, start_time, created, dockerd: passed.dockerd, live_restore };
        let mounting = mounts.create(record, self.nodename(desired)?, passed.shm_bytes);
        let started = self.shared.timed("run_podsandbox", mounting).await;
        // A stop for fencing that comes after this check finds the mounts.
        if !self.holds_lease(desired) {
            return mounts.remove().await.map_err(|error| error.to_string());
        }
        let started = started.map_err(|error| format!("cannot mount the Pod's namespaces: {error}"));
        self.connect_sandbox(desired, &id, Some(network), started).await
    }

    /// Connects a sandbox that has started, or removes it.
    async fn connect_sandbox(
        &self,
        desired: &Desired,
        id: &str,
        network: Option<&Network>,
        mut started: Result<(), String>,
    ) -> Result<(), String> {
        if let Some(network) = network.filter(|_| started.is_ok()) {
            started = network.attach(desired, id).await.map_err(|error| error.to_string());
        }
        if started.is_err() {
            self.detach(desired).await;
            // A sandbox that never ran would count as one that died.
            if let Err(error) = self.shared.engine.remove(id).await {
                tracing::warn!(container = id, error = message(&error), "cannot remove failed sandbox");
            }
        }
        started
    }

    /// Makes a container that is about to be created join mounted namespaces.
    pub(super) async fn join_namespaces(
        &mut self,
        desired: &Desired,
        mounts: &Mounts,
        body: &mut ContainerCreateBody,
    ) -> Result<(), String> {
        // No process keeps the cgroup of a Pod in back-off, so it may have gone with the previous agent.
        if self.resources.cgroup.is_none() && self.shared.cgroups.root().is_some() {
            self.create_cgroup(desired).await?;
        }
        create::namespaces::join(body, mounts, self.nodename(desired)?);
        let prepared = namespaces::prepare_start(&self.shared.engine.data_dir, mounts).await;
        prepared.map_err(|error| format!("cannot join the Pod's namespaces: {error}"))
    }

    fn nodename(&self, desired: &Desired) -> Result<String, String> {
        create::nodename(desired, &self.shared.site.read().cluster_domain).map_err(|error| error.0)
    }

    pub(super) async fn detach(&self, desired: &Desired) {
        if let Some(network) = self.shared.network.get() {
            network.detach(desired.uid(), None).await;
        }
    }
}
